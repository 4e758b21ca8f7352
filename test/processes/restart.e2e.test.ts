import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot, slotOf } from '../../src/base/api/slot.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { Load } from '../support/cluster-load.ts'
import { countingFlags } from '../support/cluster-placement.ts'
import { assertTimely } from '../support/elapsed.ts'

/**
 * On an idle machine, a stopping node transfers leadership and exits within this time. Tests report it but do not
 * assert it.
 */
const stopMsPromised = 8_000
const stopMsMax = 20_000

/** The failover target is 3 s. The test allows more because the machine may be busy. */
const gapMsMax = 10_000

describe('three nodes with the default Raft timeouts', () => {
  // The documented guarantees apply to the default timeouts.
  const shared = Cluster.shared({ shardCount: 64, flags: countingFlags })

  it(
    'fail no call in a rolling restart, and keep leadership balanced',
    shared(async (cluster, t) => {
      const load = new Load(cluster.client, {
        prefix: 'rolling',
        keys: 300,
        writers: 8,
        readers: 8,
        counters: 4,
        incrementers: 4,
        pick: cluster.anyNode,
      })
      load.start()
      await load.writesMore(100)
      for (const node of cluster.nodes) {
        const stoppedMs = Date.now()
        // The node still receives calls while it stops. It rejects them with a definite error, and the client tries
        // another node.
        assert.deepEqual(await node.stop(), { code: 0, signal: null })
        const tookMs = Date.now() - stoppedMs
        t.diagnostic(`${node.id} handed over and ended in ${tookMs} ms (promised: ${stopMsPromised})`)
        assertTimely(tookMs < stopMsMax, `${node.id} took ${tookMs} ms to stop`)
        await load.writesMore(100)
        node.start()
        await cluster.settled()
      }
      await load.writesMore(100)
      await load.stop()
      await load.verify(cluster.nodes.map(node => node.address))
      assert.deepEqual(load.violations, [])
      t.diagnostic(JSON.stringify(load.counts))
      await eventually('leaders are spread', 30_000, async () => {
        const { nodes } = await cluster.status(cluster.node(1))
        return nodes.every(node => node.leaders >= 19 && node.leaders <= 23)
      })
    }),
  )

  it(
    'resume writing within seconds when the node that leads the most shards is killed',
    shared(async (cluster, t) => {
      const load = new Load(cluster.client, {
        prefix: 'gap',
        keys: 500,
        writers: 8,
        readers: 4,
        counters: 4,
        incrementers: 4,
        pick: cluster.anyNode,
      })
      load.start()
      await load.writesMore(200)
      const victim = await cluster.busiestLeader()
      const { shards } = await cluster.status(victim)
      const led = shards.filter(shard => shard.leader === victim.id).map(shard => shard.shardId)
      assert.ok(led.length >= 64 / 3)
      const killedMs = Date.now()
      const dead = victim.kill()
      // Send one write to each of its shards while they have no leader.
      const gaps = await Promise.all(
        led.map(async shard => {
          const key = keyIn(shard, shards.length)
          await cluster.client
            .session()
            .write(cluster.anyNode, { command: 'SET', key, args: ['after'] }, killedMs + 3 * gapMsMax)
          return Date.now() - killedMs
        }),
      )
      await dead
      const gapMs = Math.max(...gaps)
      t.diagnostic(`leader killed: ${led.length} shards wrote again within ${gapMs} ms (promised: 3000)`)
      assertTimely(gapMs < gapMsMax, `${gapMs} ms without writes`)
      await load.writesMore(100)
      victim.start()
      await cluster.settled()
      await load.stop()
      await load.verify(cluster.nodes.map(node => node.address))
      assert.deepEqual(load.violations, [])
      await eventually('the node leads its share again', 20_000, async () => {
        const { nodes } = await cluster.status(victim)
        return nodes.every(node => node.leaders <= 23 && node.leaders >= 19)
      })
    }),
  )
})

function keyIn(shard: number, shardCount: number): string {
  for (let i = 0; ; i++) {
    const key = `in${i}`
    if (shardOfSlot(slotOf(Buffer.from(key)), shardCount) === shard) return key
  }
}
