import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, fromUtf8, quote, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Membership } from '../../keyspace/groups/groups.ts'
import { byStream, type Partition } from '../../keyspace/groups/rows.ts'
import { limits } from '../../keyspace/limits.ts'
import type { Command, ListItem, Reply } from '../command.ts'
import { parseSafeInteger } from './integer.ts'

/**
 * The arguments and replies of the GROUP commands; keyspace/groups explains the groups themselves. Numbers are decimal
 * text, `stream` is a stream's ID in the catalog, and `offset` is the next record to read.
 *
 * ```
 *  GROUP.JOIN group member timeoutMs range|sticky stream partitions [stream partitions …]   write → membership
 *  GROUP.HEARTBEAT group member generation                                                 write → membership
 *  GROUP.LEAVE group member [generation]                                                   write → success
 *  GROUP.EXTEND group stream partitions                                                    write → success
 *  GROUP.START group stream partition offset [stream partition offset …]                   write → success
 *  GROUP.COMMIT group member generation stream partition offset [stream partition offset …]  write → success
 *  GROUP.MOVE group member generation stream partition limit|ANY offset [stream …]         write → success
 *  GROUP.RESET group [FORCE] [UNCHECKED] stream partition offset|NONE [stream …]           write → success
 *  GROUP.DELETE group [FORCE]                                                              write → success
 *  GROUP.OFFSETS group [stream]                       read → list, key `stream partition`, value the offset
 *  GROUP.DESCRIBE group                               read → value, JSON (group-describe.ts)
 *  GROUP.LIST [stream]                                read of all shards → list, key the group, value `members generation`
 *
 *  membership: a list. key `generation`, value the generation; then for each stream that has any partitions
 *              key `assigned` or `revoked`, value `stream partitions`, partitions as in `0-3,7`
 * ```
 *
 * These commands may be repeated without a session: a second JOIN starts over, and a late COMMIT changes nothing. The
 * exceptions are RESET and MOVE, because a late copy would undo commits.
 */
export function membershipReply({ generation, assigned, revoked }: Membership): Reply {
  const items: ListItem[] = [{ key: fromLatin1('generation'), value: fromLatin1(`${generation}`) }]
  for (const [key, partitions] of [
    ['assigned', assigned],
    ['revoked', revoked],
  ] as const)
    for (const [stream, numbers] of byStream(partitions))
      items.push({ key: fromLatin1(key), value: fromLatin1(`${stream} ${rangesOf(numbers)}`) })
  return { kind: 'list', items }
}

/** Formats ascending numbers as ranges: `0-3,7`. */
function rangesOf(numbers: readonly number[]): string {
  const ranges: { from: number; to: number }[] = []
  for (const number of numbers) {
    const last = ranges.at(-1)
    if (last?.to === number - 1) last.to = number
    else ranges.push({ from: number, to: number })
  }
  return ranges.map(({ from, to }) => (from === to ? `${from}` : `${from}-${to}`)).join(',')
}

// --- Arguments --------------------------------------------------------------------------------------------------------

/** Throws EMPTY_KEY, TOO_LARGE, INVALID_ARGUMENT. */
export function checkGroup(command: Pick<Command, 'name'>, group: Bytes): void {
  checkName(command, 'group name', group)
}

/** Throws EMPTY_KEY, TOO_LARGE, INVALID_ARGUMENT. */
export function checkMember(command: Pick<Command, 'name'>, member: Bytes): void {
  checkName(command, 'member id', member)
}

function checkName({ name }: Pick<Command, 'name'>, what: string, text: Bytes): void {
  if (text.length === 0) throw new RoundhouseError('EMPTY_KEY', { command: name })
  if (text.length > limits.groupNameBytesMax)
    throw new RoundhouseError('TOO_LARGE', { what, bytes: text.length, max: limits.groupNameBytesMax })
  if (text.some(byte => byte < 0x20 || byte === 0x7f))
    throw invalid(`${what} ${quote(text)}`, 'text without control characters')
}

/** Parses a safe integer from `min` to `max`. Throws INVALID_ARGUMENT. */
export function parseNumber(
  description: string,
  text: Bytes,
  min: number,
  max = Number.MAX_SAFE_INTEGER,
): number {
  const number = parseSafeInteger(text)
  if (number === undefined || number < min || number > max)
    throw invalid(
      `${description} ${quote(text)}`,
      max === Number.MAX_SAFE_INTEGER ? `an integer of at least ${min}` : `an integer from ${min} to ${max}`,
    )
  return number
}

export const parseGeneration = (text: Bytes) => parseNumber('generation', text, 1)
export const parseStream = (text: Bytes) => parseNumber('stream id', text, 0)

export function isWord(text: Bytes | undefined, word: string): boolean {
  return text !== undefined && text.length === word.length && toLatin1(text).toUpperCase() === word
}

/** Parses `stream partition offset` triples, at most one per partition. Throws WRONG_ARITY, INVALID_ARGUMENT. */
export function parseOffsets<Offset>(
  { name, usage }: Pick<Command, 'name' | 'usage'>,
  args: readonly Bytes[],
  parseOffset: (text: Bytes) => Offset,
): (Partition & { offset: Offset })[] {
  if (args.length === 0 || args.length % 3 !== 0)
    throw new RoundhouseError('WRONG_ARITY', { command: name, usage: `${name} ${usage}` })
  if (args.length > 3 * limits.groupPartitionsMax)
    throw invalid(`number of offsets ${args.length / 3}`, `at most ${limits.groupPartitionsMax}`)
  const seen = new Set<string>()
  return Array.from({ length: args.length / 3 }, (_, i) => {
    const stream = parseStream(args[3 * i]!)
    const partition = parseNumber('partition', args[3 * i + 1]!, 0)
    const offset = parseOffset(args[3 * i + 2]!)
    if (seen.size === seen.add(`${stream}/${partition}`).size)
      throw invalid(`second offset of partition ${partition} of stream ${stream}`, 'one per partition')
    return { stream, partition, offset }
  })
}

export const parseOffset = (text: Bytes) => parseNumber('offset', text, 0)

export function json(value: unknown): Reply {
  return { kind: 'value', value: fromUtf8(JSON.stringify(value)) }
}
