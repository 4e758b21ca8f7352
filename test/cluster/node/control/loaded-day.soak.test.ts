/** The bounds that docs/operations/scaling.md states for a day of load. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type Demand, LoadedCluster, on } from './loaded-cluster.ts'

/** There are as many hot shards as nodes, on top of an even load. */
function skewed(cluster: LoadedCluster): Demand {
  const hot = on(cluster.draw(cluster.nodes.length))
  const loads = cluster.shards.map((_, shard) => 4_000 + hot(shard, 0) * (0.5 + cluster.random.next()))
  return shard => loads[shard]!
}

function changing(cluster: LoadedCluster, count: number, minutes: number): Demand {
  const phases = Array.from({ length: count }, () => skewed(cluster))
  return (shard, minute) => phases[Math.floor(minute / minutes) % count]!(shard, minute)
}

function noisy(cluster: LoadedCluster): Demand {
  const steady = skewed(cluster)
  return (shard, minute) => steady(shard, minute) * (0.5 + cluster.random.next())
}

/** Transfers are per shard, and copied bytes a multiple of all bytes stored. */
const lasting = { plans: 6, transfers: 2, copied: 0.5 }
const shifting = { plans: 50, transfers: 25, copied: 5 }
const days = [
  { name: 'steady', demand: skewed, max: lasting },
  { name: 'noisy', demand: noisy, max: lasting },
  { name: 'saturating', demand: skewed, max: lasting, capacity: 200_000 },
  { name: 'noisy, with hourly restarts', demand: noisy, max: lasting, hasRestarts: true },
  {
    name: 'alternating every 5 minutes',
    demand: (each: LoadedCluster) => changing(each, 2, 5),
    max: shifting,
  },
  { name: 'alternating every hour', demand: (each: LoadedCluster) => changing(each, 2, 60), max: shifting },
  { name: 'moving every 30 minutes', demand: (each: LoadedCluster) => changing(each, 48, 30), max: shifting },
]

describe('a day of load on shards of 100 MB', () => {
  for (const [nodes, shardCount] of [
    [6, 64],
    [20, 64],
    [100, 256],
  ] as const)
    for (const { name, demand, max, capacity, hasRestarts } of days)
      it(`stays within its bounds on ${nodes} nodes: ${name}`, context => {
        const cluster = new LoadedCluster(nodes, { shardCount })
        cluster.demand = demand(cluster)
        cluster.shardBytes = 100e6
        cluster.capacity = capacity ?? cluster.capacity
        const before = cluster.ratio
        for (let hour = 0; hour < 24; hour++) {
          if (hasRestarts) cluster.restart(cluster.nodes[hour % nodes]!)
          cluster.run(60)
        }
        const { plans } = cluster.moved
        const transfers = cluster.moved.transfers / shardCount
        const copied = cluster.moved.copies / (3 * shardCount)
        const text = `${plans} plans, ${transfers.toFixed(2)} transfers, ${copied.toFixed(2)} copied; busiest ${before.toFixed(2)} → ${cluster.ratio.toFixed(2)}`
        context.diagnostic(text)
        assert.ok(plans <= max.plans && transfers <= max.transfers && copied <= max.copied, text)
        if (name === 'steady') assert.ok(cluster.ratio <= 1.2, text)
      })
})
