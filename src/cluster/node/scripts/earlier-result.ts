/**
 * A script without keys is applied in the shard of the first key that it uses, and only that shard's session has its result.
 * Once the script has been flushed or evicted, a retry cannot find that shard by running it, so it queries all shards.
 */
import { hasCode, outcomeUnknown } from '../../../base/errors.ts'
import type { CallResult } from '../ports.ts'

/** No script has this name. A shard responds with what its session has stored, or else stores NO_SCRIPT there. */
export const missingSha = '-'.repeat(40)

/**
 * `query` sends the call with `missingSha` to a shard, and resolves with null if the script did not run there. Returns null
 * if no attempt was applied. None can be later, because each session has stored a rejection. Throws OUTCOME_UNKNOWN.
 */
export async function findEarlierResult(
  shardCount: number,
  query: (shard: number) => Promise<CallResult | null>,
): Promise<CallResult | null> {
  const results = await Promise.allSettled(Array.from({ length: shardCount }, (_, shard) => query(shard)))
  for (const result of results)
    if (result.status === 'fulfilled' && result.value !== null) return result.value
  for (const result of results) {
    if (result.status === 'fulfilled') continue
    const error: unknown = result.reason
    if (!hasCode(error)) throw error
    if (error.kind !== 'precondition' && error.kind !== 'invalid')
      throw outcomeUnknown(
        `the script is not stored, and a shard that may have run it did not respond (${error.message})`,
      )
  }
  return null
}
