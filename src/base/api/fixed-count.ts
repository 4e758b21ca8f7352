/**
 * The client of 0.14.0 orders overlapping writes in one queue per shard, and would let a write pass an earlier one of the same key when
 * the shards get other numbers. It therefore keeps the cluster's first count, under which it also finds its database.
 */
import type { MapResponse } from '../gen/roundhouse/v1/admin.ts'

/** Later clients add this to their user agent. */
export const followsDoublings = '(doubling)'

export const needsFixedCount = (userAgent = ''): boolean =>
  userAgent.includes('roundhouse-client/') && !userAgent.includes(followsDoublings)

/**
 * A shard that has split has no leader, because its keys now have several. The client then sends the ordered calls of that shard one at a
 * time, and any node forwards them.
 */
export function withFirstCount(map: MapResponse): MapResponse {
  const { doublings = 0 } = map
  if (doublings === 0) return map
  const shardCount = map.shardCount >> doublings
  return { ...map, shardCount, leaders: new Array(shardCount).fill(''), doublings: undefined }
}
