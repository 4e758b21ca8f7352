import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { shareMin } from '../../../../src/base/transfer/bulk-share.ts'
import { slowStart } from '../../../../src/cluster/node/control/slow-start.ts'
import { execute, plainCall } from '../../../../src/cluster/node/ports.ts'
import { SimCluster, type SimSettings } from '../../../sim/sim-cluster.ts'

/** The log is short, so a new replica needs a snapshot. */
const hostLimits = { entriesBetweenCheckpointsMax: 5, entriesRetained: 0 }

/** Three nodes, of which node1 serves a client and has data for snapshots. */
async function busyCluster(settings: Partial<SimSettings> = {}) {
  const cluster = new SimCluster(1, { shardCount: 4, ...settings })
  assert.ok(await cluster.boot(3))
  const { world, machines } = cluster
  const until = async (holds: () => boolean) => assert.ok(await world.run(world.nowMs + 30_000, holds))
  const finish = async (work: Promise<unknown>) => {
    let isDone = false
    const ended = work.finally(() => (isDone = true))
    await until(() => isDone)
    await ended
  }
  const node = machines[0]!.node!
  let count = 0
  const write = () => {
    void execute(node, plainCall('SET', [fromUtf8(`key${count++}`), new Uint8Array(1_000)], 5_000)).catch(
      () => {},
    )
    world.at(20, write)
  }
  write()
  await until(() => count > 300)
  /** Makes a node's ticks see a slow journal. */
  const slowDown = (index: number, syncMs: number) =>
    Object.defineProperty(machines[index]!.node!.host, 'syncMs', { value: syncMs, configurable: true })
  const join = async () => {
    const joiner = cluster.add()
    void joiner.start({ seeds: [machines[0]!.address] })
    await until(() => node.status().rebalance.movesTotal > 0)
    return joiner.node!
  }
  return { cluster, node, until, finish, slowDown, join }
}

describe('the pace of moves', () => {
  it('follows the delay on the sender, and only on that one', async () => {
    const { node, until, slowDown } = await busyCluster()
    assert.deepEqual([node.pace.yieldsToClients, node.pace.shareOf('node2')], [true, 1])
    slowDown(1, 100)
    await until(() => node.pace.shareOf('node2') === shareMin)
    assert.deepEqual([node.pace.shareOf(), node.pace.shareOf('node3')], [1, 1])
    slowDown(1, 1)
    await until(() => node.pace.shareOf('node2') === 1)
  })

  it('gives a new node its replicas at intervals, and its leaders afterward', async () => {
    const { cluster, node, until, join } = await busyCluster({ shardCount: 32 })
    await join()
    const startedMs = cluster.world.nowMs
    const joined = () => node.status().nodes.find(({ nodeId }) => nodeId === 'node4')!
    await until(() => joined().leaders > 0)
    assert.equal(node.status().rebalance.state, 'idle')
    const paceMs = (joined().replicas - 1) * slowStart.moveEveryMs
    const tookMs = cluster.world.nowMs - startedMs
    assert.ok(tookMs >= paceMs && tookMs < paceMs + 3_000, `the moves took ${tookMs} ms`)
    await until(() => node.status().rebalance.leadersToMove === 0)
    assert.ok(joined().leaders >= 7)
  })

  it('takes no survey between the first moves', async t => {
    const { node, until, join } = await busyCluster({ shardCount: 32, surveySpeedup: 60 })
    const { mock } = t.mock.method(node.sizes, 'collect')
    await join()
    await until(() => node.controller.slowStart.isActive)
    const surveys = mock.callCount()
    await until(() => !node.controller.slowStart.isActive)
    assert.equal(mock.callCount(), surveys)
    await until(() => mock.callCount() > surveys)
  })

  it('names the bandwidth as the limit', async () => {
    const { node, until, join } = await busyCluster({ hostLimits, rebalanceBytesPerSecond: 4_096 })
    await join()
    await until(() => node.status().rebalance.limitedBy === '--rebalance-bandwidth of node4')
  })

  it('names the node whose clients wait, until an operator chooses full speed', async () => {
    const { cluster, node, until, finish, slowDown, join } = await busyCluster({ hostLimits })
    for (let i = 0; i < 3; i++) slowDown(i, 100)
    await finish(node.administration.setRebalanceSpeed(true))
    // Without moves, the snapshots of a replica that catches up still yield.
    assert.deepEqual([node.status().rebalance.isFullSpeed, node.pace.yieldsToClients], [true, true])
    const joiner = await join()
    cluster.machines[3]!.diskBytesPerSecond = 1_000
    await until(() => node.status().rebalance.limitedBy === 'the CPU and disk of node4')
    assert.deepEqual([node.pace.yieldsToClients, joiner.pace.yieldsToClients], [false, false])
    // A scheduled backup yields all the same.
    assert.equal(node.pace.shareOf(), shareMin)

    await finish(node.administration.setRebalanceSpeed(false))
    assert.deepEqual([node.status().rebalance.isFullSpeed, node.pace.yieldsToClients], [undefined, true])
    await until(() => joiner.pace.yieldsToClients)
    for (let i = 0; i < 3; i++) slowDown(i, 1)
    slowDown(3, 100)
    await until(() => node.status().rebalance.limitedBy === 'clients that wait for the disk of node4')
  })
})
