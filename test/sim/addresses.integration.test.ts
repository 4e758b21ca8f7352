import assert from 'node:assert/strict'
import { it } from 'node:test'
import { call, wait } from './by-hand.ts'
import { SimCluster } from './sim-cluster.ts'

it('a round trip of several heartbeat intervals is no broken link', async () => {
  const cluster = new SimCluster(1, { shardCount: 2, heartbeatIntervalMs: 100 })
  assert.ok(await cluster.boot(3))
  cluster.network.faults.delayMinMs = 125
  await wait(cluster, 5_000)
  for (const machine of cluster.machines) {
    await call(cluster, machine, 'SET', 'key', machine.nodeId)
    const states = machine.node!.status().nodes.map(({ state }) => state)
    assert.deepEqual(states, ['alive', 'alive', 'alive'])
  }
})
