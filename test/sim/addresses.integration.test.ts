import assert from 'node:assert/strict'
import { it } from 'node:test'
import { addressFaults, runAddresses } from './addresses.ts'
import { call, wait } from './by-hand.ts'
import { SimCluster } from './sim-cluster.ts'

const names = Object.keys(addressFaults)

for (let seed = 0; seed < Number(process.env.SIM_SEEDS ?? names.length); seed++)
  it(`the cluster copes if ${names[seed % names.length]} (seed ${seed})`, async () => {
    assert.equal(await runAddresses(seed), null)
  })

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
