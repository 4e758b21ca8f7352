/** Parses records and headers given to the CLI. */
import { type GivenRecord, NoRecord, recordOfJson } from '../../../base/api/json/record.ts'
import { UsageError } from '../core/shell.ts'

/** Parses `a=b,c=d`. Throws UsageError. */
export function headersOf(text: string): { name: string; value: Buffer }[] {
  if (text === '') return []
  return text.split(',').map(each => {
    const at = each.indexOf('=')
    if (at < 1)
      throw new UsageError([
        `--headers: ${JSON.stringify(each)} is not name=value (separate headers with commas)`,
      ])
    return { name: each.slice(0, at), value: Buffer.from(each.slice(at + 1)) }
  })
}

/** Parses one line of `produce --json`. Throws UsageError with the line number. */
export function recordOfLine(line: Buffer, number: number): GivenRecord {
  try {
    return recordOfJson(line)
  } catch (error) {
    if (error instanceof NoRecord) throw new UsageError([`line ${number}: ${error.message}`])
    throw error
  }
}
