import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { metaGroup } from '../../src/metadata/metadata.ts'
import { callOf, send, settle } from './scripted-calls.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const settleMs = 60_000
/** Long enough for a stopped node to be considered dead. */
const deadMs = 24_000

const replicaOf = (machine: SimMachine) => machine.node?.host.group(0)

const wait = ({ world }: SimCluster, ms: number, isDone?: () => boolean) =>
  world.run(world.nowMs + ms, isDone)

async function call(cluster: SimCluster, machine: SimMachine, ...[name, ...args]: [string, ...string[]]) {
  const sent = send(machine, callOf(name, ...args))
  await settle(cluster, [sent])
  return sent.text
}

/** Starts a cluster with one shard, in which `key` is set. */
async function boot(count: number, replicationFactor: number): Promise<SimCluster> {
  const cluster = new SimCluster(1, { shardCount: 1, replicationFactor, isWatched: true })
  assert.ok(await cluster.boot(count))
  await wait(cluster, 1_000)
  await call(cluster, cluster.machines[0]!, 'SET', 'key', 'precious')
  return cluster
}

async function assertIntact(cluster: SimCluster, machine: SimMachine): Promise<void> {
  assert.equal(await call(cluster, machine, 'GET', 'key'), 'precious')
  assert.deepEqual([...cluster.invariants!.violations, ...cluster.violations], [])
}

describe('a move that is replaced by one back to its source', () => {
  for (const factor of [1, 3])
    it(`keeps the replica of the source at replication factor ${factor}`, async () => {
      const cluster = await boot(4, factor)
      const source = cluster.machines.find(each => replicaOf(each)?.isLeader)!
      const receiver = cluster.machines.findLast(each => replicaOf(each) === undefined)!
      const { id } = replicaOf(source)!
      const { placement, administration, controller } = source.node!
      void placement.move({ shard: 0, role: 'replica', from: source.nodeId, to: receiver.nodeId })
      assert.ok(await wait(cluster, settleMs, () => controller.metadata!.shards.get(0)!.operation !== null))
      receiver.crash()
      await wait(cluster, deadMs)
      // Another replica would need a snapshot, which takes as long as that of a large shard.
      const replica = replicaOf(source)!
      const { appliedIndex } = replica
      const { checkpointer, compactor } = source.node!.host
      void checkpointer
        .cover(replica, appliedIndex)
        .then(() => compactor.compactThrough(replica, appliedIndex))
      await wait(cluster, 1_000)
      source.nextTransferMs = 30_000
      void administration.leave(receiver.nodeId, false)
      const caller = cluster.machines.find(each => each !== source && each !== receiver)!
      let failures = 0
      for (let i = 0; i < 20; i++) {
        await wait(cluster, 500)
        if ((await call(cluster, caller, 'GET', 'key')) !== 'precious') failures++
      }
      assert.equal(failures, 0)
      await assertIntact(cluster, source)
      assert.ok(cluster.isSettled(3))
      assert.equal(replicaOf(source)?.id, id)
    })
})

describe('a node that an open operation of the meta shard has promoted', () => {
  it('leaves only after it has lost its vote', async () => {
    const cluster = await boot(2, 1)
    const first = cluster.machines[0]!
    const seeds = [first.address]
    const meta = () => first.node!.host.group(metaGroup)!
    // The operation stays open until this learner is considered dead.
    const stalled = cluster.add()
    void stalled.start({ seeds })
    await wait(cluster, settleMs, () => first.node!.controller.metadata!.nodes.length === 3)
    stalled.crash()
    void cluster.add().start({ seeds })
    assert.ok(await wait(cluster, settleMs, () => meta().configuration.confState.voters.length === 3))
    await wait(cluster, 500)
    assert.equal(first.node!.controller.metadata!.shards.get(metaGroup)!.voters.length, 1)
    const leaving = cluster.machines[1]!
    cluster.machines[3]!.crash()
    void first.node!.administration.leave(leaving.nodeId, false)
    await wait(cluster, 2 * settleMs)
    assert.ok(meta().isLeader, 'the meta shard has no leader')
    assert.equal(leaving.ended, 'left')
    await assertIntact(cluster, first)
  })
})

describe('a move whose only remaining voter is down', () => {
  it('completes with the new voters', async () => {
    const cluster = await boot(5, 3)
    const holders = cluster.machines.filter(each => replicaOf(each) !== undefined)
    const spare = cluster.machines.find(each => !holders.includes(each))!
    const down = holders.findLast(each => !replicaOf(each)!.isLeader)!
    const leaving = holders.filter(each => each !== down)
    down.crash()
    await wait(cluster, deadMs)
    // The pause makes one operation replace both nodes.
    const { administration } = spare.node!
    void administration.pauseRebalance(true)
    await wait(cluster, 1_000)
    for (const { nodeId } of leaving) void administration.leave(nodeId, false)
    await wait(cluster, 3_000)
    void administration.pauseRebalance(false)
    const hasMoved = () => leaving.every(each => replicaOf(each) === undefined)
    assert.ok(await wait(cluster, settleMs, hasMoved), 'the shard has not moved')
    await assertIntact(cluster, spare)
  })
})

describe('the old directory of a node that was replaced and then removed', () => {
  for (const address of ['node4:1', 'elsewhere:1'])
    it(`learns of the removal at ${address}`, async () => {
      const cluster = await boot(4, 3)
      const [first, old] = [cluster.machines[0]!, cluster.machines[3]!]
      const state = () =>
        first.node!.controller.metadata!.nodes.find(each => each.nodeId === old.nodeId)!.state
      old.crash()
      await wait(cluster, deadMs)
      void first.node!.administration.replace(old.nodeId, old.nodeId)
      await wait(cluster, 3_000)
      void first.node!.administration.leave(old.nodeId, false)
      assert.ok(await wait(cluster, settleMs, () => state() === 'left'))
      old.moveTo(address)
      old.start({ seeds: [first.address] }).catch(() => {})
      await wait(cluster, settleMs)
      assert.deepEqual([state(), old.ended], ['left', 'left'])
      await assertIntact(cluster, first)
    })
})
