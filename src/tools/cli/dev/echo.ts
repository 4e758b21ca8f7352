import { tryJsonObject } from '../../../base/lib/try-json.ts'
import { type Colors, colorsFor } from '../core/colors.ts'
import type { Output } from '../core/shell.ts'

/** Maximum number of warnings per second that a node echoes to the terminal. The rest are only in its log. */
const echoLinesMax = 5

/** Echoes warnings and errors in short form, and non-log output, such as a crash, unchanged. */
export function echoOf(
  id: string,
  log: string,
  { output, env }: { readonly output: Output; readonly env: Readonly<Record<string, string | undefined>> },
  print: (text: string) => void,
): (line: string) => void {
  const colors = colorsFor(output, env)
  let second = 0
  let shown = 0
  return line => {
    if (line.trim() === '') return
    const text = shortOf(colors, line)
    if (text === null) return
    const now = Math.floor(Date.now() / 1_000)
    if (now !== second) shown = 0
    second = now
    shown += 1
    if (shown <= echoLinesMax) print(`${id} ${text}`)
    else if (shown === echoLinesMax + 1) print(`${id} … more in ${log}`)
  }
}

/** Fields that every line has or that are shown in another way. */
const ownFields = new Set(['level', 'time', 'msg', 'node'])

/**
 * Shortens a log line to `warn member state member=node2 from=alive to=suspect`. Returns null for levels below warn,
 * and other output unchanged.
 */
export function shortOf(colors: Colors, line: string): string | null {
  const record = tryJsonObject(line)
  if (record === null) return line

  if (record.level !== 'warn' && record.level !== 'error') return null
  const level = record.level === 'warn' ? colors.yellow('warn') : colors.red('error')
  const fields = Object.entries(record)
    .filter(([name]) => !ownFields.has(name))
    .map(([name, value]) => ` ${colors.dim(`${name}=`)}${fieldText(value)}`)
  return `${level} ${record.msg}${fields.join('')}`
}

/** Shows only the message of an error. Its stack is in the node's log. */
function fieldText(value: unknown): string {
  const shown =
    typeof value === 'object' && value !== null && 'message' in value ? String(value.message) : value
  return typeof shown === 'string' && /^[^\s"]+$/.test(shown) ? shown : JSON.stringify(shown)
}
