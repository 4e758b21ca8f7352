/** A fence's stream needs a partition in every shard, so a doubling beyond its ranges (fence-ranges.ts) adds partitions to it. */
import { slotsOfShard } from '../../base/api/slot.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import type { Fence } from '../keyspace/geo/fences.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { reorderedFence, reorderText } from './fence-ranges.ts'
import { loadFences } from './fences.ts'
import type { ClusterMetadata, StreamRecord } from './metadata.ts'
import { eventsIn, shardsWithout } from './partition-slots.ts'
import { loadCluster } from './rows.ts'
import { StreamCatalog } from './stream-catalog.ts'
import { storeExtended, streamLimits } from './streams.ts'

/** Lists the streams of fences with the slots of the partitions that they would lack with this count. */
function missingSlots(keyspace: Keyspace, shardCount: number): [StreamRecord, number[]][] {
  const used = new Set(loadFences(keyspace).fences.map(({ streamId }) => streamId))
  const streams = used.size === 0 ? [] : new StreamCatalog(keyspace).all().filter(({ id }) => used.has(id))
  return streams.map(stream => [
    stream,
    shardsWithout(stream, shardCount).map(shard => slotsOfShard(shard, shardCount).from),
  ])
}

/** Returns the reason why the fences rule out this shard count, or null. */
export function fenceObstacle(keyspace: Keyspace, shardCount: number, isForced = false): string | null {
  const { partitionsMax } = streamLimits
  if (!isForced && keyspace.level >= featureLevels.fenceRanges) {
    const current = loadCluster(keyspace).settings.shardCount
    const fence = reorderedFence(loadFences(keyspace).fences, current, shardCount)
    if (fence !== undefined) return reorderText(fence)
  }
  for (const [{ name, partitions }, slots] of missingSlots(keyspace, shardCount))
    if (partitions + slots.length > partitionsMax)
      return `fences need a partition of stream ${name} in every shard, and it can have at most ${partitionsMax}`
  return null
}

/** Adds the missing partitions, even beyond the limit on all partitions of a cluster, because the fences would otherwise lose events. */
export function spreadFenceStreams(keyspace: Keyspace, shardCount: number): void {
  for (const [stream, slots] of missingSlots(keyspace, shardCount))
    if (slots.length > 0) storeExtended(keyspace, loadCluster(keyspace), stream, slots)
}

/** The partitions for the fences of a parent's children, as of metadata that has the new count. */
export function fenceEventsOfChildren(metadata: ClusterMetadata, parent: number): Fence['events'][] {
  const used = new Set(metadata.fences?.fences.map(({ streamId }) => streamId))
  return [...metadata.streams.values()]
    .filter(({ id }) => used.has(id))
    .flatMap(stream =>
      [0, 1].flatMap(half => eventsIn(stream, 2 * parent + half, metadata.settings.shardCount) ?? []),
    )
}
