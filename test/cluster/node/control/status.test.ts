import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { verdictOf } from '../../../../src/base/api/health/verdict.ts'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { plainCall } from '../../../../src/cluster/node/ports.ts'
import { statusMessage } from '../../../../src/wire/admin/status-messages.ts'
import { SimCluster } from '../../../sim/sim-cluster.ts'

async function start(shardCount: number) {
  const cluster = new SimCluster(1, { shardCount })
  assert.ok(await cluster.boot(3))
  const run = (ms: number, isDone?: () => boolean) => cluster.world.run(cluster.world.nowMs + ms, isDone)
  const node = cluster.machines[0]!.node!
  return { cluster, run, node, verdict: () => verdictOf(statusMessage(node.status())) }
}

describe('the status of a simulated cluster', () => {
  it('stays healthy while a node joins and takes over leaderships', async () => {
    const { cluster, run, node, verdict } = await start(8)
    const joiner = cluster.add()
    void joiner.start({ seeds: [cluster.machines[0]!.address] })
    const states = new Set<string>()
    let sawTransfer = false
    const isDone = () => {
      states.add(verdict().state)
      sawTransfer ||= node.status().shards.some(({ leader }) => leader === null)
      return cluster.isSettled(4) && node.status().nodes.every(({ leaders }) => leaders > 0)
    }
    assert.ok(await run(120_000, isDone))
    assert.deepEqual([sawTransfer, ...states], [true, 'healthy'])
  })

  it('is degraded without one node, unavailable without two, and healthy after they restart', async () => {
    const { cluster, run, verdict } = await start(4)
    const others = cluster.machines.slice(1)
    others[0]!.crash()
    assert.ok(
      await run(3_000, () => verdict().state === 'degraded'),
      'a closed port is noticed before gossip suspects',
    )
    others[1]!.crash()
    assert.ok(await run(10_000, () => verdict().state === 'unavailable'))
    for (const machine of others) void machine.start()
    assert.ok(await run(60_000, () => verdict().state === 'healthy'))
  })

  it('counts the errors that clients see, but not redirects', async () => {
    const { cluster, run, node } = await start(1)
    const leader = node.status().shards[0]!.leader
    const follower = cluster.machines.find(({ nodeId }) => nodeId !== leader)!.node!
    const call = (...words: string[]) => plainCall(words[0]!, words.slice(1).map(fromUtf8), 5_000)
    const codes: string[] = []
    for (const each of [call('SET', 'k', 'v'), { ...call('GET', 'k'), forward: false }, call('INCR', 'k')]) {
      follower.execute(each).catch((error: { code: string }) => codes.push(error.code))
      await run(1_000)
    }
    assert.deepEqual(codes, ['NOT_LEADER', 'NOT_INTEGER'])
    assert.deepEqual([...follower.router.failuresByCommand], [['INCR', 1]])
  })
})
