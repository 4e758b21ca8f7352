import type { Sharding } from '../../../base/api/slot.ts'
import { requireSharding } from '../require.ts'
import type { NodeContext } from './context.ts'

/**
 * Runs work that keeps the numbers of shards across several calls, and runs it again if the shards have doubled meanwhile. The
 * outcome of such an attempt is discarded, so the work must be harmless in the wrong shard, and safe to repeat.
 */
export async function underOneCount<Result>(
  node: Pick<NodeContext, 'sharding'>,
  work: (sharding: Sharding) => Promise<Result>,
): Promise<Result> {
  for (;;) {
    const sharding = requireSharding(node)
    try {
      const result = await work(sharding)
      if (node.sharding() === sharding) return result
    } catch (error) {
      if (node.sharding() === sharding) throw error
    }
  }
}
