import { hashTag, shardOfSlot, slotOf, slotsOfShard, tagOfSlot } from '../../base/api/slot.ts'
import type { Compression } from '../../base/api/streams/compression.ts'
import { type Bytes, fromUtf8, toLatin1 } from '../../base/lib/bytes.ts'
import type { Random } from '../../base/lib/prng.ts'
import type { Fence } from '../keyspace/geo/fences.ts'
import { partitionsOfRanges } from './fence-ranges.ts'
import type { StreamRecord } from './metadata.ts'

/**
 * The fields that locate a stream's partitions. The catalog permanently records the slot of each partition. Streams
 * created below feature level 3 have no recorded slots, so partition 3 of `orders` is in the slot of the key
 * `orders/3`. The same holds for a stream whose name has a hash tag, which keeps it with the keys of that tag.
 */
export type StreamPlacement = Pick<StreamRecord, 'name' | 'slots'>

/** The routing key of a partition. It hashes to the partition's slot. */
export function partitionKey({ name, slots }: StreamPlacement, partition: number): Uint8Array {
  const key = fromUtf8(`${name}/${partition}`)
  const slot = slots?.[partition]
  return slot === undefined || slot === slotOf(key)
    ? key
    : fromUtf8(`{${tagOfSlot(slot)}}${name}/${partition}`)
}

function slotOfPartition({ name, slots }: StreamPlacement, partition: number): number {
  return slots?.[partition] ?? slotOf(fromUtf8(`${name}/${partition}`))
}

export type PlacedStream = Pick<StreamRecord, 'name' | 'partitions' | 'slots'>

export const slotsOfStream = ({ name, partitions, slots }: PlacedStream): readonly number[] =>
  slots?.length ? slots : slotsByName(name, partitions)

/** Where a shard's fences write their events to the stream. Null if the stream has no partition there. */
export function eventsIn(stream: StreamRecord, shard: number, shardCount: number): Fence['events'] | null {
  const partition = slotsOfStream(stream).findIndex(slot => shardOfSlot(slot, shardCount) === shard)
  if (partition === -1) return null
  return { stream: stream.id, partition, key: toLatin1(partitionKey(stream, partition)) }
}

/** The partition and slot of each range, if a fence has several ranges in the shard (fence-ranges.ts). */
export function rangesIn(
  stream: StreamRecord,
  rangeCount: number,
  shard: number,
  shardCount: number,
): Pick<Fence, 'ranges'> {
  if (rangeCount <= shardCount) return {}
  const [slots, width] = [slotsOfStream(stream), rangeCount / shardCount]
  const partitions = partitionsOfRanges(slots, rangeCount).slice(shard * width, (shard + 1) * width)
  return { ranges: partitions.map(partition => [partition, slots[partition]!]) }
}

export function shardsWithout(stream: StreamRecord, shardCount: number): number[] {
  return partitionsOfRanges(slotsOfStream(stream), shardCount).flatMap((partition, shard) =>
    partition === -1 ? [shard] : [],
  )
}

export interface SlotChoiceInput {
  readonly shardCount: number
  readonly streams: Iterable<StreamRecord>
  readonly leaderOf: (shard: number) => string | null
  readonly random: Random
}

/**
 * Chooses the slots of a stream's partitions after those in `existing`, spread over as many shards and leaders as possible. Ties go first
 * to the slot that follows from the name, which saves a hop for clients that know only names, and then to the shard with the fewest
 * partitions. Returns null if the name has a hash tag.
 */
export function chooseSlots(
  name: string,
  partitions: number,
  input: SlotChoiceInput,
  existing: readonly number[] = [],
): number[] | null {
  const { shardCount, streams, leaderOf, random } = input
  const named = Array.from({ length: partitions }, (_, partition) => fromUtf8(`${name}/${partition}`))
  if (hashTag(named[0]!).length < named[0]!.length) return null
  const leaders = Array.from({ length: shardCount }, (_, shard) => leaderOf(shard) ?? '')
  const held = new Array<number>(shardCount).fill(0)
  for (const stream of streams)
    for (let partition = 0; partition < stream.partitions; partition++)
      held[shardOfSlot(slotOfPartition(stream, partition), shardCount)]!++
  const own = new Array<number>(shardCount).fill(0)
  const ownOfLeader = new Map(leaders.map(leader => [leader, 0]))
  const take = (shard: number) => {
    own[shard]!++
    ownOfLeader.set(leaders[shard]!, ownOfLeader.get(leaders[shard]!)! + 1)
  }
  for (const slot of existing) take(shardOfSlot(slot, shardCount))
  return named.slice(existing.length).map(key => {
    const slot = slotOf(key)
    const natural = shardOfSlot(slot, shardCount)
    const cost = (shard: number) => [
      own[shard]!,
      ownOfLeader.get(leaders[shard]!)!,
      shard === natural ? 0 : 1,
      held[shard]!,
    ]
    let best = natural
    for (let shard = 0; shard < shardCount; shard++) if (isLess(cost(shard), cost(best))) best = shard
    take(best)
    if (best === natural) return slot
    const { from, to } = slotsOfShard(best, shardCount)
    // A random slot lets partitions separate when they are restored into a cluster with more shards.
    return from + random.below(to - from)
  })
}

/** The slots of a stream whose catalog entry does not record them. */
export function slotsByName(name: string, partitions: number): number[] {
  return Array.from({ length: partitions }, (_, partition) => slotOf(fromUtf8(`${name}/${partition}`)))
}

function isLess(one: readonly number[], other: readonly number[]): boolean {
  const at = one.findIndex((each, i) => each !== other[i])
  return at !== -1 && one[at]! < other[at]!
}

/** The leading arguments of every command on a partition. */
export function argsOf({ key, id, partition }: PartitionLocation): Bytes[] {
  return [key, fromUtf8(String(id)), fromUtf8(String(partition))]
}

/**
 * The location of a partition. It includes the stream's ID, because a recreated stream has new partitions under the
 * same name.
 */
export interface PartitionLocation {
  readonly stream: string
  /** The stream's ID. */
  readonly id: number
  readonly partition: number
  readonly shard: number
  /** The routing key, which determines the partition's slot. */
  readonly key: Bytes
  /** Present if the stream is compacted. */
  readonly isCompacted?: true
  /** Present if the stream has Kafka's `LogAppendTime`. */
  readonly usesAppendTime?: true
  /** Absent for the default. */
  readonly compression?: Exclude<Compression, 'producer'>
}
