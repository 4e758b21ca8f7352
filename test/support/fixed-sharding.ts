import { type Sharding, shardingOf } from '../../src/base/api/slot.ts'

/** The `sharding` of a node whose shards never double. Like the real one, it always returns the same object. */
export function fixedSharding(shardCount: number): () => Sharding {
  const sharding = shardingOf({ shardCount })
  return () => sharding
}
