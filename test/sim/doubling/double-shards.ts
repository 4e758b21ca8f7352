import assert from 'node:assert/strict'
import { finish, settleMs, wait } from '../by-hand.ts'
import type { SimCluster } from '../sim-cluster.ts'

/** Requests that the cluster has `count` shards. */
export async function requestShards(cluster: SimCluster, count: number, isForced?: true): Promise<void> {
  const { context } = cluster.machines.find(({ node }) => node?.isServing())!.node!
  await finish(cluster, context.meta('META.SHARD_COUNT', { count, cause: 'a test', isForced }))
}

/** Whether every running node has `count` shards, and has neither a doubling in progress nor a parent. */
export function hasShards({ machines }: SimCluster, count: number): boolean {
  return machines.every(({ node }) => {
    if (node === null) return true
    const { settings, doubling } = node.controller.metadata ?? {}
    return settings?.shardCount === count && doubling === undefined && !node.host.replicas.hasAncestor(null)
  })
}

/** Doubles the shards until there are `count`, by default once. */
export async function doubleShards(cluster: SimCluster, count?: number, isForced?: true): Promise<void> {
  const target =
    count ?? 2 * Math.max(...cluster.machines.map(({ node }) => node?.context.sharding().shardCount ?? 0))
  await requestShards(cluster, target, isForced)
  const isDone = await wait(cluster, settleMs, () => hasShards(cluster, target))
  const records = cluster.machines.map(({ node }) => node?.controller.metadata?.doubling)
  assert.ok(isDone, `the shards did not double: ${JSON.stringify([records, cluster.violations])}`)
}
