import type { NodeContext } from './context.ts'

/**
 * Runs work that keeps the numbers of shards across several calls, and runs it again if the shards have doubled meanwhile. The
 * outcome of such an attempt is discarded, so the work must be harmless in the wrong shard, and safe to repeat.
 */
export async function underOneCount<Result>(
  { doublings }: Pick<NodeContext, 'doublings'>,
  work: () => Promise<Result>,
): Promise<Result> {
  for (;;) {
    const before = doublings()
    try {
      const result = await work()
      if (doublings() === before) return result
    } catch (error) {
      if (doublings() === before) throw error
    }
  }
}
