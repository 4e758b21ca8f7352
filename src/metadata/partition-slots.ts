import { hashTag, shardOfSlot, slotOf, slotsOfShard, tagOfSlot } from '../api/slot.ts'
import { type Bytes, fromUtf8 } from '../lib/bytes.ts'
import type { Random } from '../lib/prng.ts'
import type { PartitionPlace } from '../node/ports.ts'
import type { StreamRecord } from './metadata.ts'

/**
 * Where the partitions of streams lie. The catalogue names the slot of each, for ever; streams that were made before it did
 * have none there, and then partition 3 of `orders` lies where the key `orders/3` does. So does every partition of a stream
 * whose name has a hash tag: it is there to be with the tag's keys.
 */
export type Placed = Pick<StreamRecord, 'name' | 'slots'>

/** The key by which commands find a partition: its slot is the partition's. */
export function partitionKey({ name, slots }: Placed, partition: number): Uint8Array {
  const key = fromUtf8(`${name}/${partition}`)
  const slot = slots?.[partition]
  return slot === undefined || slot === slotOf(key)
    ? key
    : fromUtf8(`{${tagOfSlot(slot)}}${name}/${partition}`)
}

/** Where a shard's own records of a stream go, one that lies in all shards: to the first of its partitions there; null: none is. */
export function partitionIn(stream: StreamRecord, shard: number, shardCount: number): number | null {
  for (let partition = 0; partition < stream.partitions; partition++)
    if (shardOfSlot(slotOf(partitionKey(stream, partition)), shardCount) === shard) return partition
  return null
}

/** One in each shard. */
export function slotsInAllShards(shardCount: number, random: Random): number[] {
  return Array.from({ length: shardCount }, (_, shard) => {
    const { from, to } = slotsOfShard(shard, shardCount)
    return from + random.below(to - from)
  })
}

export interface SlotChoiceInput {
  readonly shardCount: number
  readonly streams: Iterable<StreamRecord>
  readonly leaderOf: (shard: number) => string | null
  readonly random: Random
}

/**
 * Slots for a new stream: over as many shards, and over as many leaders, as there are; where there is a choice, where
 * clients that know only the names look (elsewhere their calls take one hop more), then where the fewest partitions are. null:
 * a hash tag decides.
 */
export function chooseSlots(name: string, partitions: number, around: SlotChoiceInput): number[] | null {
  const { shardCount, streams, leaderOf, random } = around
  const named = Array.from({ length: partitions }, (_, partition) => fromUtf8(`${name}/${partition}`))
  if (hashTag(named[0]!).length < named[0]!.length) return null
  const leaders = Array.from({ length: shardCount }, (_, shard) => leaderOf(shard) ?? '')
  const held = new Array<number>(shardCount).fill(0)
  for (const stream of streams)
    for (let partition = 0; partition < stream.partitions; partition++)
      held[shardOfSlot(slotOf(partitionKey(stream, partition)), shardCount)]!++
  const own = new Array<number>(shardCount).fill(0)
  const ownOfLeader = new Map(leaders.map(leader => [leader, 0]))
  return named.map(key => {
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
    own[best]!++
    ownOfLeader.set(leaders[best]!, ownOfLeader.get(leaders[best]!)! + 1)
    if (best === natural) return slot
    const { from, to } = slotsOfShard(best, shardCount)
    // Any of the shard's would do; restored into a cluster of more shards they part.
    return from + random.below(to - from)
  })
}

/** Where the partitions of a stream lie whose catalogue entry does not say it. */
export function slotsByName(name: string, partitions: number): number[] {
  return Array.from({ length: partitions }, (_, partition) => slotOf(fromUtf8(`${name}/${partition}`)))
}

function isLess(one: readonly number[], other: readonly number[]): boolean {
  const at = one.findIndex((each, i) => each !== other[i])
  return at !== -1 && one[at]! < other[at]!
}

/** The arguments with which every command on a partition begins. */
export function argsOf({ key, id, partition }: PartitionPlace): Bytes[] {
  return [key, fromUtf8(String(id)), fromUtf8(String(partition))]
}
