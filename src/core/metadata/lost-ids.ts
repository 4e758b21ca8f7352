import { featureLevels } from '../../base/feature-levels.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { metaGroup, type ShardRecord } from './metadata.ts'
import { load, shardKey } from './rows.ts'

/**
 * Returns the value to use for a counter that data shards remember. A forced meta shard may have lost entries that advanced
 * it, so it continues at the time of the recovery in ms, which is far above the lost values.
 */
export function pastLostIds(keyspace: Keyspace, next: number): number {
  if (keyspace.level < featureLevels.recoveredIds) return next
  return Math.max(next, load<ShardRecord>(keyspace, shardKey(metaGroup))?.forcedAt ?? 0)
}
