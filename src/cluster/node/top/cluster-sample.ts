import { type TopSort, topRows, topWaitMs } from '../../../base/api/top.ts'
import { extended } from '../../../base/lib/extended.ts'
import { queryNodes } from '../every-node.ts'
import { requireShard, requireSharding } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import { addCounts, HeavyRows, idOf, weightOf } from './heavy-rows.ts'
import type { ClusterSample, Counts, Row, Sample, TopQuery } from './ports.ts'
import type { Sampler } from './sampler.ts'

/** Samples all nodes at once and adds up their rates. Throws INVALID_ARGUMENT for an unknown shard, and OVERLOADED. */
export async function sampleCluster(
  context: NodeContext,
  own: Sampler,
  query: TopQuery,
): Promise<ClusterSample> {
  if (query.shard !== undefined) requireShard(query.shard, requireSharding(context).shardCount)
  const waitMs = topWaitMs(query.durationMs)
  const { responses, missing } = await queryNodes(context, 'top', query, waitMs, own.sample(query))
  return { ...merge(responses, query.sort, shard => context.leaderOf(shard)), missing }
}

/** Adds up the samples, which are given by node. */
export function merge(
  samples: ReadonlyMap<string, Sample>,
  sort: TopSort,
  leaderOf: (shard: number) => string | null,
): Omit<ClusterSample, 'missing'> {
  const total: Counts = { reads: 0, writes: 0, bytes: 0, timeUs: 0 }
  const merged = new HeavyRows(sort, Number.POSITIVE_INFINITY)
  const parts = new Map<string, Map<string, Row>>()
  for (const [nodeId, sample] of samples) {
    addCounts(total, sample.total)
    for (const row of sample.rows) {
      merged.add(row)
      const id = idOf(row.label)
      parts.set(id, (parts.get(id) ?? new Map<string, Row>()).set(nodeId, row))
    }
  }
  const rows = merged.heaviest(topRows.max).map(row => {
    // A row may have no bytes or no time, but it always has calls.
    const by = weightOf(row, sort) > 0 ? sort : 'calls'
    const called = [...parts.get(idOf(row.label))!]
      .map(([nodeId, part]) => ({ nodeId, share: weightOf(part, by) / weightOf(row, by) }))
      .sort((a, b) => b.share - a.share)
    return extended(row, { leader: row.shard === null ? null : leaderOf(row.shard), called })
  })
  return { total, rows }
}
