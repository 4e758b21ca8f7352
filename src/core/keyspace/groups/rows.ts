import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { ByteReader } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, fromUtf8, latin1Of, toUtf8 } from '../../../base/lib/bytes.ts'
import type { RowStore } from '../rows/row-store.ts'
import { endOf, generationBytes, numberKey, prefixes, readNumberKey } from '../rows/rows.ts'
import { type Strategy, strategies } from './assignment.ts'

/**
 * The row encoding of consumer groups. See groups.ts for the protocol.
 *
 * ```
 *  'o' 'g' name                      life(12), strategy(1), flags(1: bit 0 grace, bits 1 to 5 the optional fields), generation,
 *                                    filed ms, members, offsets, [empty since ms], [resumes ms], [offsets due ms]  (both since level 12),
 *                                    [postponed rebalance: due ms, bytes, reads]  (since level 13), [since ms]  (since level 14),
 *                                    streams: count, then each: ID delta, partitions
 *  'o' 'm' name 0 member             generation, joined ms, revoked ms (0 = no revocation),
 *                                    reads:   count, then each stream as above
 *                                    holds:   count, then each: stream, partition, from, to (0 = open)
 *                                    awaits:  count, then each: stream, partition
 *  'o' 'b' name 0 member             last heartbeat ms, timeout ms (separate: most heartbeats change nothing else)
 *  'f' life(12) stream(8) partition(8)   offset, generation, committed ms [, negative(1), metadata  (since level 5)
 *                                        [, leader epoch]]  (since level 7)
 *  'o' and any other letter          see kafka/rows.ts
 *  'e' filed(8) 'o' name             when the sweep checks the group
 * ```
 * Numbers without a width are varints, and lists are sorted by (stream, partition). A name has no control characters,
 * so 0 terminates it. Offsets belong to one incarnation of the group, like the elements of a collection, so
 * deleting a group leaves a single garbage row.
 */
export const groupKeys = {
  group: (name: string) => `${prefixes.group}g${name}`,
  groups: `${prefixes.group}g`,
  members: (name: string) => `${prefixes.group}m${name}\0`,
  beats: (name: string) => `${prefixes.group}b${name}\0`,
  kafkaGroup: (name: string) => `${prefixes.group}k${name}`,
  kafkaMembers: (name: string) => `${prefixes.group}n${name}\0`,
  kafkaMetadata: (name: string) => `${prefixes.group}p${name}\0`,
  kafkaAssignments: (name: string) => `${prefixes.group}a${name}\0`,
  consumers: (name: string) => `${prefixes.group}c${name}\0`,
  leftStreams: (name: string) => `${prefixes.group}l${name}\0`,
  subscriptionTimes: (name: string) => `${prefixes.group}s${name}\0`,
  allPendingOffsets: `${prefixes.group}t`,
  pendingOffsets: (name: string) => `${prefixes.group}t${name}\0`,
  offsets: (incarnation: string) => prefixes.field + incarnation,
} as const

export interface Subscription {
  /** The stream's ID in the catalog, which is never reused. */
  readonly stream: number
  /** The stream's partition count, as the member reported it. */
  readonly partitions: number
}

export interface Partition {
  readonly stream: number
  readonly partition: number
}

/** A member owns the partition in the generations from ≤ g < to. `to` is null until the partition is revoked. */
export interface Holding extends Partition {
  from: number
  to: number | null
}

export interface GroupRow {
  readonly incarnation: string
  strategy: Strategy
  generation: number
  /** The time of the group's entry in the due index. */
  filedMs: number
  /** A late sweep has given the members a grace period. */
  isGraced: boolean
  members: number
  /** Partitions with a committed offset. */
  offsets: number
  /** Null while the group has members. */
  emptySinceMs: number | null
  /** The union of the members' subscriptions, sorted by stream. */
  streams: readonly Subscription[]
  /** Set if the last members have used Kafka's consumer protocol. No member's epoch advances before `resumesMs`. */
  kafka?: { resumesMs: number; postponed?: PostponedRebalance } | undefined
  /** No offset expires before this time (offset-retention.ts). */
  offsetsDueMs?: number
  /** When the group was created. One from before `featureLevels.groupAges` has the time of its oldest offset. */
  sinceMs?: number
}

/** The size of the subscriptions of all members: the bytes of their names, and the pairs of member and stream. */
export interface SubscriptionSize {
  bytes: number
  reads: number
}

/** See kafka/postponed.ts. The size is an upper bound. */
export interface PostponedRebalance extends SubscriptionSize {
  readonly dueMs: number
}

export interface MemberRow {
  /** The latest generation that the member has acknowledged or, in Kafka's consumer protocol, was sent. */
  generation: number
  joinedMs: number
  /** When its pending revocation started, or null if it has none. */
  revokedMs: number | null
  reads: readonly Subscription[]
  /** Keyed by `partitionKey`. */
  readonly holds: Map<string, Holding>
  /** Partitions that it receives once their current owners release them. */
  readonly awaits: Map<string, Partition>
}

/** What a member's row says without its partitions, which can be many. */
export interface MemberSummary extends Pick<MemberRow, 'generation' | 'reads'> {
  /** It has a revocation of its own generation or an earlier one. */
  readonly isRevoking: boolean
  readonly isAwaiting: boolean
}

/** Keyed by member ID. */
export type Members = Map<string, MemberRow>

export interface Beat {
  readonly lastMs: number
  readonly timeoutMs: number
}

export interface OffsetRow {
  /** Only Kafka clients commit a negative offset, and only they see it. It means the same as none. */
  readonly offset: number
  /** What a Kafka client has stored with the offset. Absent if empty. */
  readonly metadata?: string | undefined
  /** The leader epoch that a Kafka client has stored with the offset, if any. */
  readonly leaderEpoch?: number | undefined
  /** The group's generation at the time of the commit, or `startGeneration`. */
  readonly generation: number
  readonly committedMs: number
}

/** Marks an offset that GROUP.START has recorded. Commits have a generation of at least 1. */
export const startGeneration = 0

export function isStart({ generation }: OffsetRow): boolean {
  return generation === startGeneration
}

export function partitionKey({ stream, partition }: Partition): string {
  return numberKey(stream) + numberKey(partition)
}

/** Whether a row of the group's generation is an offset, and not an element of a key that shares it (../damage.ts). */
export function isOffsetKey(key: string): boolean {
  return key.length === 16 && key[0] === '\0' && key.startsWith('\0\0\0\0', 8)
}

export const isOffsetRow = (row: string) =>
  row.length === 1 + generationBytes + 16 &&
  row[0] === prefixes.field &&
  isOffsetKey(row.slice(1 + generationBytes))

/** The start of the row keys of each group's offsets. */
export function offsetPrefixesIn(rows: RowStore): Set<string> {
  const groups = rows.range(groupKeys.groups, endOf(groupKeys.groups))
  return new Set(Array.from(groups, ([, group]) => groupKeys.offsets(latin1Of(group, 0, generationBytes))))
}

export function readPartitionKey(key: string, position: number): Partition {
  return { stream: readNumberKey(key, position), partition: readNumberKey(key, position + 8) }
}

const flagGraced = 1
const flagEmpty = 2
const flagKafka = 4
const flagOffsetsDue = 8
const flagPostponed = 16
const flagSince = 32

export function encodeGroup(row: GroupRow): Bytes {
  const writer = new ByteWriter(64 + row.streams.length * 4)
  const postponed = row.kafka?.postponed
  for (let i = 0; i < row.incarnation.length; i++) writer.byte(row.incarnation.charCodeAt(i))
  writer.byte(strategies.indexOf(row.strategy))
  writer.byte(
    (row.isGraced ? flagGraced : 0) |
      (row.emptySinceMs === null ? 0 : flagEmpty) |
      (row.kafka === undefined ? 0 : flagKafka) |
      (row.offsetsDueMs === undefined ? 0 : flagOffsetsDue) |
      (postponed === undefined ? 0 : flagPostponed) |
      (row.sinceMs === undefined ? 0 : flagSince),
  )
  for (const number of [row.generation, row.filedMs, row.members, row.offsets]) writer.varint(number)
  if (row.emptySinceMs !== null) writer.varint(row.emptySinceMs)
  if (row.kafka !== undefined) writer.varint(row.kafka.resumesMs)
  if (row.offsetsDueMs !== undefined) writer.varint(row.offsetsDueMs)
  if (postponed !== undefined)
    for (const number of [postponed.dueMs, postponed.bytes, postponed.reads]) writer.varint(number)
  if (row.sinceMs !== undefined) writer.varint(row.sinceMs)
  writeSubscriptions(writer, row.streams)
  return writer.finish()
}

export function decodeGroup(bytes: Bytes): GroupRow {
  const reader = new ByteReader(bytes)
  const incarnation = String.fromCharCode(...reader.raw(12))
  const strategy = strategies[reader.byte()]
  assert(strategy !== undefined, 'a group has an unknown strategy')
  const flags = reader.byte()
  const row: GroupRow = {
    incarnation,
    strategy,
    generation: reader.varint(),
    filedMs: reader.varint(),
    isGraced: (flags & flagGraced) !== 0,
    members: reader.varint(),
    offsets: reader.varint(),
    emptySinceMs: (flags & flagEmpty) === 0 ? null : reader.varint(),
    streams: [],
  }
  if ((flags & flagKafka) !== 0) row.kafka = { resumesMs: reader.varint() }
  if ((flags & flagOffsetsDue) !== 0) row.offsetsDueMs = reader.varint()
  if ((flags & flagPostponed) !== 0) {
    assert(row.kafka !== undefined, 'a native group has a postponed rebalance')
    row.kafka.postponed = { dueMs: reader.varint(), bytes: reader.varint(), reads: reader.varint() }
  }
  if ((flags & flagSince) !== 0) row.sinceMs = reader.varint()
  row.streams = readSubscriptions(reader)
  reader.end()
  return row
}

export function encodeMember(row: MemberRow): Bytes {
  const { reads, holds, awaits } = row
  const writer = new ByteWriter(32 + reads.length * 4 + holds.size * 8 + awaits.size * 4)
  for (const number of [row.generation, row.joinedMs, row.revokedMs ?? 0]) writer.varint(number)
  writeSubscriptions(writer, reads)
  writer.varint(holds.size)
  for (const { stream, partition, from, to } of inOrder(holds)) {
    writer.varint(stream)
    writer.varint(partition)
    writer.varint(from)
    writer.varint(to ?? 0)
  }
  writer.varint(awaits.size)
  for (const { stream, partition } of inOrder(awaits)) {
    writer.varint(stream)
    writer.varint(partition)
  }
  return writer.finish()
}

export function decodeMember(bytes: Bytes): MemberRow {
  const reader = new ByteReader(bytes)
  const row: MemberRow = {
    generation: reader.varint(),
    joinedMs: reader.varint(),
    revokedMs: reader.varint() || null,
    reads: readSubscriptions(reader),
    holds: new Map(),
    awaits: new Map(),
  }
  for (let left = reader.varint(); left > 0; left--) {
    const partition = { stream: reader.varint(), partition: reader.varint() }
    const from = reader.varint()
    const to = reader.varint()
    row.holds.set(partitionKey(partition), {
      stream: partition.stream,
      partition: partition.partition,
      from,
      to: to === 0 ? null : to,
    })
  }
  for (let left = reader.varint(); left > 0; left--) {
    const partition = { stream: reader.varint(), partition: reader.varint() }
    row.awaits.set(partitionKey(partition), partition)
  }
  reader.end()
  return row
}

export function decodeMemberSummary(bytes: Bytes): MemberSummary {
  const reader = new ByteReader(bytes)
  /** Returns the last of so many numbers. */
  const lastOf = (count: number) => {
    for (; count > 1; count--) reader.varint()
    return reader.varint()
  }
  const generation = reader.varint()
  lastOf(2)
  const reads = readSubscriptions(reader)
  let isRevoking = false
  for (let left = reader.varint(); left > 0; left--) {
    const to = lastOf(4)
    isRevoking ||= to !== 0 && to <= generation
  }
  return { generation, reads, isRevoking, isAwaiting: reader.varint() > 0 }
}

export function encodeBeat({ lastMs, timeoutMs }: Beat): Bytes {
  const writer = new ByteWriter(16)
  writer.varint(lastMs)
  writer.varint(timeoutMs)
  return writer.finish()
}

export function decodeBeat(bytes: Bytes): Beat {
  const reader = new ByteReader(bytes)
  const beat = { lastMs: reader.varint(), timeoutMs: reader.varint() }
  reader.end()
  return beat
}

export function encodeOffset({
  offset,
  generation,
  committedMs,
  metadata = '',
  leaderEpoch,
}: OffsetRow): Bytes {
  const writer = new ByteWriter(24)
  for (const number of [Math.abs(offset), generation, committedMs]) writer.varint(number)
  if (offset < 0 || metadata !== '' || leaderEpoch !== undefined) {
    writer.byte(Number(offset < 0))
    writer.sized(fromUtf8(metadata))
    if (leaderEpoch !== undefined) writer.varint(leaderEpoch)
  }
  return writer.finish()
}

export function decodeOffset(bytes: Bytes): OffsetRow {
  const reader = new ByteReader(bytes)
  const row = { offset: reader.varint(), generation: reader.varint(), committedMs: reader.varint() }
  if (reader.isAtEnd) return row
  const offset = reader.byte() === 0 ? row.offset : -row.offset
  const metadata = toUtf8(reader.sized())
  const epoch = reader.isAtEnd ? {} : { leaderEpoch: reader.varint() }
  reader.end()
  return { ...row, offset, ...(metadata === '' ? {} : { metadata }), ...epoch }
}

/** Returns the values of a map keyed by `partitionKey`, sorted by stream and partition. */
export function inOrder<Kind extends Partition>(filed: ReadonlyMap<string, Kind>): Kind[] {
  return [...filed.values()].sort((a, b) => a.stream - b.stream || a.partition - b.partition)
}

/** Whether `streams` has every partition of `reads`. */
export function includesAll(streams: readonly Subscription[], reads: readonly Subscription[]): boolean {
  const sizes = new Map(streams.map(({ stream, partitions }) => [stream, partitions]))
  return reads.every(({ stream, partitions }) => partitions <= (sizes.get(stream) ?? -1))
}

/** Groups partition numbers by stream, preserving the order of both. */
export function byStream(partitions: readonly Partition[]): Map<number, number[]> {
  const streams = new Map<number, number[]>()
  for (const { stream, partition } of partitions) {
    const numbers = streams.get(stream)
    if (numbers === undefined) streams.set(stream, [partition])
    else numbers.push(partition)
  }
  return streams
}

function writeSubscriptions(writer: ByteWriter, streams: readonly Subscription[]): void {
  writer.varint(streams.length)
  let last = 0
  for (const { stream, partitions } of streams) {
    writer.varint(stream - last)
    writer.varint(partitions)
    last = stream
  }
}

function readSubscriptions(reader: ByteReader): Subscription[] {
  const streams: Subscription[] = []
  let stream = 0
  for (let left = reader.varint(); left > 0; left--) {
    stream += reader.varint()
    streams.push({ stream, partitions: reader.varint() })
  }
  return streams
}

export function throwFull(what: string, max: number): never {
  throw new RoundhouseError('GROUP_FULL', { what, max })
}
