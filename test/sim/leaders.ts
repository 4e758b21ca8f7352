import type { SimCluster } from './sim-cluster.ts'

const settleMs = 60_000
const steadyMs = 5_000

/** The leader of each shard, as the first running node knows it. */
export function leadersOf({ machines }: SimCluster): (string | null)[] {
  const { node } = machines.find(each => each.node?.isServing())!
  return node!.status().shards.map(({ leader }) => leader)
}

/** Waits until no leader has moved for a while and none must. Returns what is wrong then, or null. */
export async function unsettledLeaders(cluster: SimCluster): Promise<string | null> {
  const { world, machines } = cluster
  for (const untilMs = world.nowMs + settleMs; world.nowMs < untilMs; ) {
    const before = leadersOf(cluster).join()
    await world.run(world.nowMs + steadyMs)
    const nodes = machines.flatMap(({ node }) => (node?.isServing() ? [node] : []))
    if (leadersOf(cluster).join() !== before) continue
    if (nodes.some(node => node.status().rebalance.leadersToMove !== 0)) continue
    const { loads, pins = [] } = nodes[0]!.controller.metadata!
    const { shards } = nodes[0]!.status()
    const gathers = nodes[0]!.gathering.isPossible && loads === undefined && pins.length === 0
    const isEverywhere = shards.every(({ voters }) => voters.length === nodes.length)
    return gathers && isEverywhere && new Set(leadersOf(cluster)).size > 1
      ? `the leaders stay apart: ${before}`
      : null
  }
  return `the leaders do not settle: ${leadersOf(cluster)}`
}
