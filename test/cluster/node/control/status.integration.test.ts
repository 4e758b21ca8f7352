import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { verdictOf } from '../../../../src/base/api/health/verdict.ts'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { execute, plainCall } from '../../../../src/cluster/node/ports.ts'
import { statusMessage } from '../../../../src/wire/admin/status-messages.ts'
import { SimCluster, type SimMachine } from '../../../sim/sim-cluster.ts'
import { SimVolume } from '../../../sim/volume.ts'

async function start(shardCount: number, prepare?: (machine: SimMachine) => void) {
  const cluster = new SimCluster(1, { shardCount })
  assert.ok(await cluster.boot(3, prepare))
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

  it('never reports a healthy doubling or the growth after it as blocked, and its progress only rises', async () => {
    const { cluster, run, node } = await start(2)
    void node.placement.setShardCount(8)
    void cluster.add().start({ seeds: [cluster.machines[0]!.address] })
    const percents = new Map<number, number>()
    const isDone = () => {
      const { rebalance, shardCount } = node.status()
      const { shardCount: from = 0, percent = 0, waitsFor } = rebalance.doubling ?? {}
      assert.deepEqual([rebalance.blockedBy, waitsFor], [null, undefined])
      assert.ok(percent >= (percents.get(from) ?? 0))
      percents.set(from, percent)
      return shardCount === 8 && rebalance.state === 'idle'
    }
    assert.ok(await run(120_000, isDone))
  })

  it('keeps the progress of a doubling while a node does not report its own', async () => {
    const { cluster, run, node } = await start(2)
    const doubling = () => node.controller.metadata!.doubling
    const silent = cluster.machines.findLast(({ nodeId }) => nodeId !== node.status().meta.leader)!
    // The doubling copies its rows, and then cannot pause the clients.
    for (const { node: each } of cluster.machines) {
      const execute = each!.controller.execute.bind(each!.controller)
      each!.controller.execute = ((command: string, ...rest: [never]) =>
        command === 'META.DOUBLING.HOLD'
          ? Promise.resolve({ hold: 0 })
          : execute(command, ...rest)) as typeof execute
    }
    void node.placement.setShardCount(4)
    assert.ok(await run(30_000, () => doubling()?.percent === 100))
    assert.ok(await run(30_000, () => node.status().rebalance.state === 'blocked'), 'a lasting wait is shown')
    silent.clock.isPaused = true
    assert.ok(await run(10_000, () => doubling()!.waitsFor === `a response from ${silent.nodeId}`))
    assert.equal(doubling()!.percent, 100)
  })

  it('shows the size of a new node within three heartbeats of its moves, and never as zero', async () => {
    const mount = (machine: SimMachine) => SimVolume.mount(machine, 2 ** 30, 2 ** 20)
    const { cluster, run, node } = await start(4, mount)
    const value = fromUtf8('v'.repeat(1_000))
    let written = 0
    for (let i = 0; i < 100; i++)
      void execute(node, plainCall('SET', [fromUtf8(`key${i}`), value], 5_000)).then(() => written++)
    assert.ok(await run(10_000, () => written === 100))
    await run(10_000)
    const totalBytes = () => node.status().nodes.reduce((sum, { bytes }) => sum + (bytes?.data ?? 0), 0)
    const before = totalBytes()
    assert.ok(before >= 3 * 100 * value.length, `${before} bytes`)

    void node.administration.pauseRebalance(true)
    const joiner = cluster.add()
    mount(joiner)
    void joiner.start({ seeds: [cluster.machines[0]!.address] })
    const joined = () => {
      const found = node.status().nodes.find(({ nodeId }) => nodeId === joiner.nodeId)
      if (found !== undefined && found.replicas > 0) assert.notEqual(found.bytes?.data, 0)
      return found
    }
    assert.ok(await run(60_000, () => joined()?.bytes?.data === 0), 'it has measured its empty directory')
    void node.administration.pauseRebalance(false)
    assert.ok(await run(60_000, () => joined()?.replicas === 3))
    // The other nodes no longer count what they have given away.
    const isMeasured = () => joined()!.bytes?.data != null && Math.abs(totalBytes() - before) < before / 20
    assert.ok(await run(3_000, isMeasured), `${totalBytes()} of ${before} bytes`)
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
      execute(follower, each).catch((error: { code: string }) => codes.push(error.code))
      await run(1_000)
    }
    assert.deepEqual(codes, ['NOT_LEADER', 'NOT_INTEGER'])
    assert.deepEqual([...follower.router.failuresByCommand], [['INCR', 1]])
  })
})
