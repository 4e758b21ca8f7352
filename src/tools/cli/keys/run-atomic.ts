/**
 * `run --atomic FILE` applies a file of commands as one transaction. Each line is a command, quoted as in a shell.
 * PRODUCE appends a record to the named partition of a stream, or else to the partition that `produce` would choose for
 * the key.
 */
import { readFileSync } from 'node:fs'
import type { AtomicResponse } from '../../../base/gen/clusterpb/cluster.ts'
import { textOf, UnreadableText } from '../../../base/lib/saved-text.ts'
import { systemReason } from '../../../base/lib/system-reason.ts'
import { splitWords, UnfinishedLine } from '../../../base/lib/words.ts'
import { type AtomicAppend, type AtomicCommand, sendAtomic } from '../../../client/commands/atomic.ts'
import { Partitions } from '../../../client/streams/partitions.ts'
import type { Nodes } from '../core/connection.ts'
import { UsageError } from '../core/shell.ts'

/** A larger file cannot fit in one entry, whose arguments are limited to 8 MiB. */
const fileBytesMax = 16 * 2 ** 20
/** The largest partition number that the protocol can encode. The stream's actual count is checked later. */
const partitionMax = 0xffff_ffff
const produceUsage = 'PRODUCE STREAM[/PARTITION] VALUE [KEY]'

/** A parsed line. The partition is null if the key determines it. */
export type OperationLine =
  | { readonly kind: 'command'; readonly command: AtomicCommand }
  | {
      readonly kind: 'produce'
      readonly where: string
      readonly stream: string
      readonly partition: number | null
      readonly value: Buffer
      readonly key: Buffer | undefined
    }

/** `given` stands for the file's contents. Throws UsageError with the line number. */
export function readLines(path: string, given?: Buffer): OperationLine[] {
  let bytes: Buffer
  try {
    bytes = given ?? readFileSync(path)
  } catch (error) {
    throw new UsageError([`--atomic ${path}: ${systemReason(error)}`])
  }
  try {
    return parseLines(textOf(bytes), path)
  } catch (error) {
    throw error instanceof UnreadableText ? new UsageError([`--atomic ${path}: ${error.message}`]) : error
  }
}

/** `path` is for error messages. Throws UsageError. */
export function parseLines(text: string, path: string): OperationLine[] {
  if (text.length > fileBytesMax)
    throw new UsageError([`--atomic ${path}: larger than ${fileBytesMax} bytes`])
  const lines: OperationLine[] = []
  for (const [i, line] of text.split('\n').entries()) {
    const where = `--atomic ${path}, line ${i + 1}`
    try {
      const words = line.trimStart().startsWith('#') ? [] : splitWords(line)
      if (words.length > 0) lines.push(lineOf(words, where))
    } catch (error) {
      if (error instanceof UnfinishedLine) throw new UsageError([`${where}: ${error.message}`])
      throw error
    }
  }
  if (lines.length === 0) throw new UsageError([`--atomic ${path}: the file contains no commands`])
  return lines
}

function lineOf([command = '', ...args]: readonly string[], where: string): OperationLine {
  const [location = '', ...rest] = args
  if (command.toUpperCase() !== 'PRODUCE') return { kind: 'command', command: [command, location, ...rest] }
  const [value, key] = rest.map(each => Buffer.from(each))
  const match = /^(.+)\/(\d+)$/.exec(location)
  if (location === '' || value === undefined || args.length > 3)
    throw new UsageError([`${where}: usage ${produceUsage}`])
  const [stream, partition] = match === null ? [location, null] : [match[1]!, Number(match[2])]
  if (partition !== null && partition > partitionMax)
    throw new UsageError([`${where}: partition ${match![2]} exceeds the maximum of ${partitionMax}`])
  return { kind: 'produce', where, stream, partition, value, key }
}

/**
 * Applies all commands or none. Throws UsageError if a stream has several partitions and a line does not select one.
 */
export async function runAtomic(nodes: Nodes, lines: readonly OperationLine[]): Promise<AtomicResponse> {
  const { engine, timeoutMs, signal } = nodes
  const partitions = new Partitions(engine)
  const operations: (AtomicCommand | Required<AtomicAppend>)[] = []
  for (const line of lines) {
    if (line.kind === 'command') {
      operations.push(line.command)
      continue
    }
    const { where, stream, value, key } = line
    let { partition } = line
    if (partition === null) {
      const partitioning =
        partitions.cached(stream) ?? (await partitions.lookUp(stream, { timeoutMs, signal }))
      const count = partitioning.partitions
      if (count > 1 && key === undefined)
        throw new UsageError([
          `${where}: ${stream} has ${count} partitions: name one (${stream}/0) or give a key`,
        ])
      partition = key === undefined ? 0 : partitions.ofKey(key, partitioning)
    }
    operations.push({ stream, partition, records: [{ value, key }] })
  }
  return await sendAtomic(engine, operations, { timeoutMs, signal })
}
