import { topRows, topWaitMs } from '../../../base/api/top.ts'
import { extended } from '../../../base/lib/extended.ts'
import { memberIds, queryNodes } from '../every-node.ts'
import { requireJoined, requireShard } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import { addCounts, HeavyRows } from './heavy-rows.ts'
import type { ClusterSample, Counts, TopQuery } from './ports.ts'
import type { Sampler } from './sampler.ts'

/** Samples all nodes at once and adds up their rates. Throws INVALID_ARGUMENT for an unknown shard, and OVERLOADED. */
export async function sampleCluster(
  context: NodeContext,
  own: Sampler,
  query: TopQuery,
): Promise<ClusterSample> {
  if (query.shard !== undefined) requireShard(query.shard, requireJoined(context.shardCount()))
  const { responses, missing } = await queryNodes(
    context,
    memberIds(context),
    { method: 'top', request: query, timeoutMs: topWaitMs(query.durationMs) },
    own.sample(query),
  )
  const total: Counts = { reads: 0, writes: 0, bytes: 0 }
  const merged = new HeavyRows(query.sort, Number.POSITIVE_INFINITY)
  for (const sample of responses) {
    addCounts(total, sample.total)
    for (const row of sample.rows) merged.add(row)
  }
  const rows = merged
    .heaviest(topRows.max)
    .map(row => extended(row, { leader: row.shard === null ? null : context.leaderOf(row.shard) }))
  return { total, rows, missing }
}
