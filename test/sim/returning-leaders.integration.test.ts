import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { SimCluster } from './sim-cluster.ts'

describe('the leaders that must return to a restarted node', () => {
  it('are counted while it catches up, but not while it is down', async () => {
    const cluster = new SimCluster(1, { shardCount: 4 })
    const { world, machines } = cluster
    assert.ok(await cluster.boot(3), 'the cluster boots')
    const [node, absent] = [machines[0]!.node!, machines[2]!]
    absent.crash()
    await world.run(world.nowMs + 10_000)
    for (let i = 0; i < 100; i++) {
      const args = [`key${i}`, 'x'.repeat(8_000)].map(text => fromUtf8(text))
      await Promise.all([execute(node, plainCall('SET', args, 5_000)), world.run(world.nowMs + 200)])
    }
    assert.equal(node.status().rebalance.leadersToMove, 0)

    cluster.network.limitBandwidthTo(absent.address, 100_000)
    void absent.start()
    const isCatchingUp = () => node.status().lagging.filter(({ state }) => state === 'log').length >= 4
    assert.ok(await world.run(world.nowMs + 20_000, isCatchingUp), 'the node catches up')
    assert.notEqual(node.status().rebalance.leadersToMove, 0)
    assert.ok(
      await world.run(world.nowMs + 60_000, () => node.status().rebalance.leadersToMove === 0),
      'leaders settle',
    )
  })
})
