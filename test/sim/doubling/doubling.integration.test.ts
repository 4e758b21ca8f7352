import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { call, deadMs, settleMs, wait } from '../by-hand.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { doubleShards, hasShards, requestShards } from './double-shards.ts'

const keys = Array.from({ length: 40 }, (_, i) => `key:${i}`)

async function boot(nodes = 3, seed = 1): Promise<SimCluster> {
  const cluster = new SimCluster(seed, { shardCount: 2, isWatched: false })
  assert.ok(await cluster.boot(nodes))
  await wait(cluster, 1_000)
  await call(cluster, cluster.machines[0]!, 'MSET', ...keys.flatMap(key => [key, `value of ${key}`]))
  return cluster
}

async function assertIntact(cluster: SimCluster, machine: SimMachine): Promise<void> {
  for (const key of keys) assert.equal(await call(cluster, machine, 'GET', key), `value of ${key}`)
  assert.equal(await call(cluster, machine, 'DBSIZE'), String(keys.length))
  await wait(cluster, 1_000)
  cluster.compareReplicas()
  assert.deepEqual([...(cluster.invariants?.violations ?? []), ...cluster.violations], [])
}

describe('a doubling', () => {
  for (const nodes of [1, 3, 5])
    it(`keeps every key on ${nodes} nodes`, async () => {
      const cluster = await boot(nodes)
      await doubleShards(cluster, 8)
      assert.ok(await wait(cluster, settleMs, () => cluster.isSettled(nodes)))
      await assertIntact(cluster, cluster.machines.at(-1)!)
    })

  it('gives snapshots to a node that has missed two of them', async () => {
    const cluster = await boot()
    const [first, , last] = cluster.machines as [SimMachine, SimMachine, SimMachine]
    last.crash()
    await wait(cluster, deadMs)
    await doubleShards(cluster, 8)
    void last.start()
    await wait(cluster, deadMs)
    assert.ok(hasShards(cluster, 8))
    first.crash()
    await wait(cluster, 5_000)
    await assertIntact(cluster, last)
  })

  it('leaves nothing behind if it is canceled', async () => {
    const cluster = await boot()
    const { node } = cluster.machines[0]!
    cluster.machines[2]!.crash()
    await requestShards(cluster, 4)
    assert.ok(await wait(cluster, 5_000, () => node!.splits.report().ready.length === 2))
    await requestShards(cluster, 2)
    await wait(cluster, 1_000)
    assert.equal(node!.options.state.replicas().length <= 3, true)
    assert.ok(hasShards(cluster, 2))
    await assertIntact(cluster, cluster.machines[0]!)
  })
})
