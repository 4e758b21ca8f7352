/**
 * The partition that gets an object's fence events.
 *
 * A fence divides the slots into equal ranges, and writes the events of each range to the stream's first partition in that range. One entry
 * moves an object and appends its events, so a range must lie within one shard. An object therefore keeps its partition while the shard
 * count is at most the number of ranges. A higher count divides the ranges, and changes the partitions.
 *
 * A stream records the number of its ranges by having a partition in the first slot of each, which is called the *mark*. A copy with the
 * same slots thus has the same ranges in any cluster. Without the mark, the ranges are the shards.
 */
import { shardOfSlot, slotCount } from '../../base/api/slot.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import type { FenceRecord } from './metadata.ts'

/** The number of ranges of a new stream, unless the cluster has more shards. */
export const fenceRangesMin = 64

export const rangeStarts = (rangeCount: number): number[] =>
  Array.from({ length: rangeCount }, (_, range) => range * (slotCount / rangeCount))

/** The number of ranges that a new fence gets if its stream has partitions in these slots. */
export function rangeCountOf(slots: readonly number[], shardCount: number): number {
  const taken = new Set(slots)
  let count = shardCount
  while (rangeStarts(2 * count).every(slot => taken.has(slot))) count *= 2
  return count
}

/** The first partition in each range, or -1. */
export function partitionsOfRanges(slots: readonly number[], rangeCount: number): number[] {
  const partitions = new Array<number>(rangeCount).fill(-1)
  for (let partition = slots.length - 1; partition >= 0; partition--)
    partitions[shardOfSlot(slots[partition]!, rangeCount)] = partition
  return partitions
}

/** Returns the slots for a copy of a fence's stream, changed so that they have the mark. Each partition stays in its range. */
export function markedSlots(slots: readonly number[], shardCount: number): number[] {
  const count = rangeCountOf(slots, shardCount)
  const [marked, starts] = [[...slots], rangeStarts(count)]
  for (const [range, partition] of partitionsOfRanges(slots, count).entries())
    if (partition !== -1) marked[partition] = starts[range]!
  return marked
}

/** Whether a copy of the stream needs the same slots. */
export const hasRanges = (slots: readonly number[]): boolean => rangeCountOf(slots, 1) > 1

export interface CopiedStream {
  readonly slots: readonly number[]
  readonly shardCount: number
  readonly level: number
}

/** Whether a new fence on the copy gives each object the partition that it has in the original, whose slots have the mark. */
export function keepsPartitions(original: readonly number[], copy: CopiedStream): boolean {
  const { slots, shardCount, level } = copy
  const count = level >= featureLevels.fenceRanges ? rangeCountOf(slots, shardCount) : shardCount
  return (
    String(partitionsOfRanges(slots, count)) ===
    String(partitionsOfRanges(original, rangeCountOf(original, 1)))
  )
}

/** Returns a fence whose objects would get other partitions if the shards doubled from `current` to `wanted`. */
export function reorderedFence(
  fences: readonly FenceRecord[] = [],
  current: number,
  wanted: number,
): FenceRecord | undefined {
  return wanted <= current ? undefined : fences.find(({ rangeCount = current }) => rangeCount < wanted)
}

/** Describes the effect that `reorderedFence` detects, as a clause for messages. */
export const reorderText = ({ name, stream }: Pick<FenceRecord, 'name' | 'stream'>): string =>
  `fence ${name} would send an object's later events to another partition of stream ${stream}`
