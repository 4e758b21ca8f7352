import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import type { StatusResponse } from '../../src/base/gen/roundhouse/v1/admin.ts'
import { Cluster, eventually, fastFlags } from '../support/cluster-harness.ts'
import { Load } from '../support/cluster-load.ts'
import { assertBalanced, countingFlags, replicasMoved } from '../support/cluster-placement.ts'
import { scale } from '../support/scale.ts'

const shardCount = scale(16, 64)
const replicas = 3 * shardCount
const keys = scale(1_000, 200_000)
const balanceMs = scale(90_000, 900_000)
/** A join moves at most this multiple of the minimum number of replicas. */
const moveFactorMax = 1.15

/** Waits until replicas and leaders are balanced, and returns the status. */
async function balanced(cluster: Cluster): Promise<StatusResponse> {
  await cluster.settled(balanceMs)
  return await eventually('leaders are within their bound', 30_000, async () => {
    const status = await cluster.settled(10_000)
    assertBalanced(status)
    return status
  })
}

describe('a cluster under load', () => {
  it('adds a fourth node and removes an old one, and no reader ever misses a key', async (t: TestContext) => {
    await Cluster.with({ shardCount, flags: [...fastFlags, ...countingFlags] }, async cluster => {
      const load = new Load(cluster.client, {
        prefix: 'resize',
        keys,
        writers: 12,
        readers: 12,
        counters: 8,
        incrementers: 8,
        valueBytes: 100,
        pick: cluster.anyNode,
      })
      await load.fill()
      t.diagnostic(`${keys} keys`)
      const three = await balanced(cluster)
      load.start()
      await load.writesMore(100)

      const joiner = (await cluster.add()).start()
      const joinedMs = Date.now()
      const four = await balanced(cluster)
      const took = replicasMoved(three, four)
      const min = Math.floor(replicas / 4)
      t.diagnostic(`joined in ${Date.now() - joinedMs} ms: ${took} replicas moved, ${min} would be the least`)
      assert.ok(took >= min * 0.9, `${took} replicas moved`)
      assert.ok(took <= min * moveFactorMax, `${took} replicas moved, ${min} would have done`)
      await load.writesMore(200)

      const leaver = cluster.node(2)
      const held = four.nodes.find(node => node.nodeId === leaver.id)!.replicas
      const leftMs = Date.now()
      await cluster.client.leave(joiner.address, leaver.id)
      const exit = await eventually('the process that leaves has ended', balanceMs, () =>
        Promise.race([leaver.ended, Promise.resolve(null)]),
      )
      assert.deepEqual(exit, { code: 0, signal: null })
      const after = await balanced(cluster)
      t.diagnostic(
        `left in ${Date.now() - leftMs} ms: ${replicasMoved(four, after)} replicas moved, it held ${held}`,
      )
      assert.ok(
        replicasMoved(four, after) <= held * moveFactorMax,
        `${replicasMoved(four, after)} replicas moved, ${held} would have done`,
      )
      assert.deepEqual(after.nodes.map(node => node.nodeId).sort(), ['node1', 'node3', 'node4'])
      await load.writesMore(200)
      await load.stop()
      await load.verify(cluster.awake.map(node => node.address))
      assert.deepEqual(load.violations, [])
      t.diagnostic(JSON.stringify(load.counts))
    })
  })
})
