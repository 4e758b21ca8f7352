import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import type { RebalanceStatus } from '../../../../src/cluster/node/control/ports.ts'
import { execute, plainCall } from '../../../../src/cluster/node/ports.ts'
import { SimCluster, type SimMachine, type SimSettings } from '../../../sim/sim-cluster.ts'

const mebibyte = 1024 * 1024
const valueBytes = 64 * 1024

/** A simulated cluster with `bytes` of values, whose logs are all still in the journal. */
async function loaded(nodes: number, bytes: number, settings: Partial<SimSettings> = {}) {
  const cluster = new SimCluster(1, {
    shardCount: 4,
    journalBudgetBytes: 64 * mebibyte,
    hostLimits: { entriesBetweenCheckpointsMax: 8, activeSharesMax: 1 },
    ...settings,
  })
  assert.ok(await cluster.boot(nodes))
  const { world } = cluster
  const first = cluster.machines[0]!
  const node = first.node!
  const run = (ms: number, isDone?: () => boolean) => world.run(world.nowMs + ms, isDone)
  for (let i = 0; i < bytes / valueBytes; i++) {
    let isWritten = false
    void execute(node, plainCall('SET', [fromUtf8(`k${i}`), new Uint8Array(valueBytes)], 5_000)).then(() => {
      isWritten = true
    })
    assert.ok(await run(5_000, () => isWritten))
  }
  await run(3_000)
  const read = () => {
    execute(node, plainCall('GET', [fromUtf8('none')], 5_000)).catch(() => {})
    first.clock.after(20, read)
  }
  /** Runs until `isDone`, and returns what the machine has received and the time from its first chunk to its last. */
  const follow = async (machine: SimMachine, isDone: () => boolean) => {
    cluster.network.limitBandwidthTo(machine.address, 10 * mebibyte)
    const { counters } = machine.node!.host.snapshotReceiver
    const times = new Map<number, number>()
    const hasEnded = () => {
      if (counters.bytesReceived > valueBytes && !times.has(counters.bytesReceived))
        times.set(counters.bytesReceived, world.nowMs)
      return isDone()
    }
    assert.ok(await run(120_000, hasEnded))
    return { ...counters, transferMs: Math.max(...times.values()) - Math.min(...times.values()) }
  }
  const join = (poll: () => void = () => {}) => {
    const machine = cluster.add()
    void machine.start({ seeds: [first.address] })
    return follow(machine, () => {
      poll()
      return cluster.isSettled(nodes + 1) && node.status().nodes.every(({ replicas }) => replicas > 0)
    })
  }
  return { cluster, node, run, startClient: read, follow, join }
}

describe('a move', () => {
  /** The seven chunks after the first take 440 ms at this bandwidth. */
  const oneShard = { shardCount: 1, rebalanceBytesPerSecond: 8 * mebibyte, nodeDownAfterMs: 5_000 }
  const assertFullSpeed = (ms: number) => assert.ok(ms > 400 && ms < 550, `${ms} ms`)

  it('sends a short log as it is', async () => {
    const { bytesReceived } = await (await loaded(1, valueBytes, oneShard)).join()
    assert.ok(bytesReceived < valueBytes, `${bytesReceived}`)
  })

  it('sends a snapshot instead of a long log, at the bandwidth if there are no clients', async () => {
    const { bytesReceived, transferMs } = await (await loaded(1, 4 * mebibyte, oneShard)).join()
    assert.ok(bytesReceived > 3 * mebibyte, `${bytesReceived}`)
    assertFullSpeed(transferMs)
  })

  const slowJournal = ({ node }: SimMachine) => Object.defineProperty(node!.host, 'syncMs', { value: 100 })

  async function transferMsWithClients({ areDelayed = false, isFullSpeed = false }): Promise<number> {
    const { cluster, node, run, startClient, join } = await loaded(1, 4 * mebibyte, oneShard)
    startClient()
    if (areDelayed) slowJournal(cluster.machines[0]!)
    if (isFullSpeed) void node.administration.setRebalanceSpeed(true)
    await run(3_000)
    // The new node learns of the clients by gossip, whose next round could come after this short transfer.
    const { transferMs } = await join(() => {
      const { node: joiner, clock } = cluster.machines[1]!
      joiner!.detector.receive(node.detector.payload(), clock.now())
    })
    return transferMs
  }

  it('does not pause for clients that it does not delay', async () => {
    assertFullSpeed(await transferMsWithClients({}))
  })

  it('pauses for clients that wait on the sender', async () => {
    const transferMs = await transferMsWithClients({ areDelayed: true })
    assert.ok(transferMs > 900, `${transferMs} ms`)
  })

  it('does not pause for them at full speed', async () => {
    assertFullSpeed(await transferMsWithClients({ areDelayed: true, isFullSpeed: true }))
  })

  it('does not pause for clients if it rebuilds a lost replica', async () => {
    const { cluster, node, startClient, follow } = await loaded(4, 4 * mebibyte, oneShard)
    startClient()
    cluster.machines.forEach(slowJournal)
    const votes = ({ nodeId }: SimMachine) => node.status().shards[0]!.voters.includes(nodeId)
    const spare = cluster.machines.find(each => !votes(each))!
    cluster.machines.findLast(votes)!.crash()
    assertFullSpeed((await follow(spare, () => votes(spare))).transferMs)
  })

  it('reports its bytes, its rate and the time remaining on a node that sends nothing', async () => {
    const bytesPerSecond = mebibyte / 2
    const { cluster, join, run } = await loaded(2, 8 * mebibyte, { rebalanceBytesPerSecond: bytesPerSecond })
    const seen: (RebalanceStatus & { atMs: number })[] = []
    const { bytesReceived } = await join(() => {
      const { nowMs } = cluster.world
      if (nowMs - (seen.at(-1)?.atMs ?? 0) >= 200)
        seen.push({ ...cluster.machines[1]!.node!.status().rebalance, atMs: nowMs })
    })
    const running = seen.filter(({ bytesDone }) => bytesDone > 0)
    const middle = running.find(({ bytesDone }) => bytesDone > bytesReceived / 2)!
    const assertNear = (actual: number, expected: number, share: number) =>
      assert.ok(Math.abs(actual - expected) <= share * expected, `${actual}, expected about ${expected}`)
    assertNear(middle.bytesTotal, bytesReceived, 0.01)
    assertNear(middle.bytesPerSecond, bytesPerSecond, 0.3)
    assertNear(1_000 * middle.etaSeconds!, running.at(-1)!.atMs - middle.atMs, 0.5)
    await run(3_000)
    for (const { node } of cluster.machines) assert.equal(node!.status().rebalance.bytesTotal, 0)
  })
})

describe('a joining node whose disk fills', () => {
  it('can leave, although it is the fifth and so is to vote in the meta shard', async () => {
    const { cluster, node, run } = await loaded(4, 4 * valueBytes)
    const joiner = cluster.add()
    void joiner.start({ seeds: [cluster.machines[0]!.address] })
    const isNamed = () =>
      [...node.controller.metadata!.shards.values()].some(({ operation }) =>
        operation?.voters.some(member => member.node === joiner.nodeId),
      )
    assert.ok(await run(30_000, isNamed))
    // The journal has space in advance, so writes must fail too.
    joiner.disk.fill(0)
    joiner.disk.fault = operation =>
      operation === 'write' ? Object.assign(new Error('no space'), { code: 'ENOSPC' }) : null
    await run(10_000)
    assert.ok(isNamed() && joiner.node !== null)
    void node.administration.leave(joiner.nodeId, false)
    const isMember = () =>
      node.controller.metadata!.nodes.some(
        ({ nodeId, state }) => nodeId === joiner.nodeId && state !== 'left',
      )
    assert.ok(await run(20_000, () => !isMember()))
  })
})
