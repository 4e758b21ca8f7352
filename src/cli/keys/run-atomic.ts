/**
 * `run --atomic FILE`: a file of commands as one entry. A line a command, words as in a shell; PRODUCE appends a record to
 * a partition of a stream: the one that is named, else the one that `produce` would put the key into.
 */
import { readFileSync } from 'node:fs'
import { type AtomicAppend, type AtomicCommand, sendAtomic } from '../../client/commands/atomic.ts'
import { Partitions } from '../../client/streams/partitions.ts'
import type { AtomicResponse } from '../../gen/clusterpb/cluster.ts'
import { textOf, UnreadableText } from '../../lib/saved-text.ts'
import { systemReason } from '../../lib/system-reason.ts'
import { splitWords, UnfinishedLine } from '../../lib/words.ts'
import type { Nodes } from '../core/connection.ts'
import { UsageError } from '../core/shell.ts'

/** A file that is longer is no list of commands for one entry: that has 8 MiB of arguments. */
const fileBytesMax = 16 * 2 ** 20
/** What the wire can carry; how many there are is for the stream. */
const partitionMax = 0xffff_ffff
const produceUsage = 'PRODUCE STREAM[/PARTITION] VALUE [KEY]'

/** What a line asks for. The partition is null where the key decides. */
export type Line =
  | { readonly kind: 'command'; readonly command: AtomicCommand }
  | {
      readonly kind: 'produce'
      readonly where: string
      readonly stream: string
      readonly partition: number | null
      readonly value: Buffer
      readonly key: Buffer | undefined
    }

/** Throws UsageError, which names the line. */
export function readLines(path: string): Line[] {
  let bytes: Buffer
  try {
    bytes = readFileSync(path === '-' ? 0 : path)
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
export function parseLines(text: string, path: string): Line[] {
  if (text.length > fileBytesMax)
    throw new UsageError([`--atomic ${path}: longer than ${fileBytesMax} bytes`])
  const lines: Line[] = []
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
  if (lines.length === 0) throw new UsageError([`--atomic ${path}: there is no command in it`])
  return lines
}

function lineOf([command = '', ...args]: readonly string[], where: string): Line {
  const [place = '', ...rest] = args
  if (command.toUpperCase() !== 'PRODUCE') return { kind: 'command', command: [command, place, ...rest] }
  const [value, key] = rest.map(each => Buffer.from(each))
  const match = /^(.+)\/(\d+)$/.exec(place)
  if (place === '' || value === undefined || args.length > 3)
    throw new UsageError([`${where}: usage ${produceUsage}`])
  const [stream, partition] = match === null ? [place, null] : [match[1]!, Number(match[2])]
  if (partition !== null && partition > partitionMax)
    throw new UsageError([`${where}: partition ${match![2]}, which is more than ${partitionMax}`])
  return { kind: 'produce', where, stream, partition, value, key }
}

/** All of them or none. Throws UsageError where a stream has several partitions and nothing says which. */
export async function runAtomic(nodes: Nodes, lines: readonly Line[]): Promise<AtomicResponse> {
  const { engine, timeoutMs, signal } = nodes
  const partitions = new Partitions(engine)
  const operations: (AtomicCommand | AtomicAppend)[] = []
  for (const line of lines) {
    if (line.kind === 'command') {
      operations.push(line.command)
      continue
    }
    const { where, stream, value, key } = line
    let { partition } = line
    if (partition === null) {
      const count = partitions.countOf(stream) ?? (await partitions.ask(stream, { timeoutMs, signal }))
      if (count > 1 && key === undefined)
        throw new UsageError([
          `${where}: ${stream} has ${count} partitions: name one (${stream}/0) or give a key`,
        ])
      partition = key === undefined ? 0 : partitions.ofKey(key, count)
    }
    operations.push({ stream, partition, records: [{ value, key }] })
  }
  return await sendAtomic(engine, operations, { timeoutMs, signal })
}
