import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../src/base/errors.ts'
import type { JournalWriter } from '../../src/cluster/shard/loop/journal-writer.ts'
import { metaGroup, namedBy } from '../../src/core/metadata/metadata.ts'
import {
  assertIntact,
  boot,
  call,
  deadMs,
  duplicate,
  finish,
  move,
  replicaOf,
  settleMs,
  wait,
} from './by-hand.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

describe('nodes that leave together', () => {
  it('receive no replica, and all stay if the rules reject their removal', async () => {
    const cluster = new SimCluster(1, { shardCount: 8 })
    assert.ok(await cluster.boot(5))
    const { administration, controller } = cluster.machines[0]!.node!
    const leave = (...others: string[]) => administration.leave('node5', false, false, null, others)
    const states = () => controller.metadata!.nodes.map(({ state }) => state).join(' ')
    await assert.rejects(finish(cluster, leave('node4', 'node3')), /2 members would be left/)
    assert.equal(states(), 'member member member member member')
    const leavers = ['node4', 'node5']
    const onLeavers = () =>
      [...controller.metadata!.shards.values()]
        .flatMap(namedBy)
        .flatMap(({ node, replica }) => (leavers.includes(node) ? replica : []))
    const before = new Set(onLeavers())
    await finish(cluster, leave('node4'))
    const haveLeft = () => {
      assert.ok(onLeavers().every(replica => before.has(replica)))
      return states() === 'member member member left left'
    }
    assert.ok(await wait(cluster, settleMs, haveLeft))
  })
})

describe('a leaving node', () => {
  it('stays if a copy of its leave arrives after the cancellation, and can still leave later', async () => {
    const cluster = await boot(4, 3)
    const { administration } = cluster.machines[0]!.node!
    const leaver = cluster.machines.findLast(each => replicaOf(each) !== undefined)!
    const deliver = duplicate(cluster.machines[0]!, 'META.STATE')
    void administration.leave(leaver.nodeId, false).then(() => administration.cancelLeave(leaver.nodeId))
    await wait(cluster, 5_000)
    void deliver()
    await wait(cluster, 10_000)
    assert.equal(leaver.ended, null)
    void administration.leave(leaver.nodeId, false)
    assert.ok(await wait(cluster, settleMs, () => leaver.ended === 'left'))
  })

  it('stays while it may vote because of a move that was replaced', async () => {
    const cluster = await boot(5, 1)
    const [first, receiver] = [cluster.machines[0]!, cluster.machines[4]!]
    move(cluster, first, receiver)
    assert.ok(await wait(cluster, settleMs, () => replicaOf(receiver)?.isLeader === true))
    receiver.crash()
    await wait(cluster, deadMs)
    void first.node!.administration.leave(receiver.nodeId, false)
    await wait(cluster, 10_000)
    void receiver.start({ seeds: [first.address] })
    await wait(cluster, settleMs, () => receiver.ended === 'left' && cluster.isSettled(4))
    assert.equal(receiver.ended, 'left')
    await assertIntact(cluster, first)
  })
})

describe('a late plan', () => {
  it('does not bring back the first replica of a shard as the only voter of an empty one', async () => {
    const cluster = await boot(4, 3)
    const first = cluster.machines[0]!
    const spare = cluster.machines.find(each => replicaOf(each) === undefined)!
    const other = cluster.machines.find(each => each !== first && each !== spare)!
    const plans: unknown[] = []
    for (const { node } of cluster.machines) {
      const execute = node!.controller.execute.bind(node!.controller)
      node!.controller.execute = (command, request, hops, once) => {
        if (command === 'META.OPEN') plans.push(request)
        return execute(command, request, hops, once)
      }
    }
    for (const [from, to] of [
      [other, spare],
      [first, other],
    ] as const) {
      move(cluster, from, to)
      assert.ok(await wait(cluster, settleMs, () => replicaOf(from) === undefined && cluster.isSettled(4)))
    }
    void other.node!.controller.execute('META.OPEN', plans[0])
    await wait(cluster, 10_000)
    await assertIntact(cluster, first)
  })
})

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

describe('a replica that was removed by a move that did not close', () => {
  for (const [by, restarts] of [
    ['the log', false],
    ['the log', true],
    ['a snapshot', false],
    ['a snapshot', true],
  ] as const)
    it(`returns with the next operation${restarts ? ' after a restart' : ''}, and catches up by ${by}`, async () => {
      const cluster = await boot(4, 3)
      const source = cluster.machines.findLast(each => replicaOf(each)?.isLeader === false)!
      const receiver = cluster.machines.find(each => replicaOf(each) === undefined)!
      const leader = () => cluster.machines.find(each => replicaOf(each)?.isLeader)!
      const { id } = replicaOf(source)!
      const record = () => leader().node!.controller.metadata!.shards.get(0)!
      const { voters } = record()
      let mayClose = false
      for (const { controller } of cluster.machines.map(({ node }) => node!)) {
        const execute = controller.execute.bind(controller)
        controller.execute = (command, request, hops, once) =>
          command === 'META.CLOSE' && !mayClose
            ? Promise.reject(new RoundhouseError('NO_META_LEADER', { waitedMs: 0 }))
            : execute(command, request, hops, once)
      }
      move(cluster, source, receiver)
      const isMember = () => replicaOf(leader())!.configuration.members.some(({ replica }) => replica === id)
      assert.ok(await wait(cluster, settleMs, () => leader() !== undefined && !isMember()))
      assert.equal(await call(cluster, leader(), 'SET', 'later', 'written'), 'true')
      if (by === 'a snapshot') {
        const replica = replicaOf(leader())!
        const { appliedIndex } = replica
        const { checkpointer, compactor } = leader().node!.host
        void checkpointer
          .cover(replica, appliedIndex)
          .then(() => compactor.compactThrough(replica, appliedIndex))
      }
      void leader().node!.administration.pauseRebalance(true)
      await wait(cluster, 1_000)
      if (restarts) {
        source.crash()
        void source.start()
        await wait(cluster, 3_000)
      }
      const { counters } = source.node!.host.snapshotReceiver
      const snapshots = counters.received
      const request = { group: 0, replaces: record().operation!.id, voters, learners: [] }
      void leader().node!.controller.execute('META.OPEN', request)
      assert.ok(await wait(cluster, settleMs, isMember))
      mayClose = true
      assert.ok(await wait(cluster, settleMs, () => replicaOf(receiver) === undefined))
      assert.equal(counters.received - snapshots, by === 'a snapshot' ? 1 : 0)
      const isInSync = () => leader().node!.host.catchUp.syncOf(replicaOf(leader())!, id) === 'in_sync'
      assert.ok(await wait(cluster, settleMs, () => isInSync() && replicaOf(leader())!.isCaughtUp(id, 0)))
      leader().node!.controller.transfer(0, source.nodeId)
      assert.ok(await wait(cluster, settleMs, () => leader() === source))
      assert.equal(replicaOf(source)!.id, id)
      assert.equal(await call(cluster, source, 'GET', 'later'), 'written')
      await assertIntact(cluster, source)
    })
})

describe('a node that an open operation of the meta shard has promoted', () => {
  it('leaves only after it has lost its vote', async () => {
    const cluster = await boot(2, 1, true)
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
    assert.equal(first.node!.controller.metadata!.shards.get(metaGroup)!.voters.length, 2)
    const leaving = cluster.machines[3]!
    const { id } = leaving.node!.host.group(metaGroup)!
    void first.node!.administration.leave(leaving.nodeId, false)
    const hasLeft = () => first.node!.controller.metadata!.nodes.some(({ state }) => state === 'left')
    assert.ok(await wait(cluster, 2 * settleMs, hasLeft))
    const { voters, votersOutgoing } = meta().configuration.confState
    assert.ok(![...voters, ...votersOutgoing].includes(id), 'it has left with its vote')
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

describe('a node that replaces a lost one', () => {
  async function replaced() {
    const cluster = await boot(3, 3)
    const [first, lost] = [cluster.machines[0]!, cluster.machines[2]!]
    lost.wipe()
    await wait(cluster, deadMs)
    await finish(cluster, first.node!.administration.replace(lost.nodeId, lost.nodeId))
    return { cluster, first, lost, seeds: [first.address] }
  }

  it('resumes its first join after a crash just after it has recorded the cluster', async () => {
    const { cluster, first, lost, seeds } = await replaced()
    void lost.start({ seeds })
    assert.ok(await wait(cluster, settleMs, () => lost.node!.membership.clusterId !== null))
    lost.crash()
    await finish(cluster, lost.start({ seeds }))
    assert.ok(await wait(cluster, settleMs, () => cluster.isSettled(3)))
    await assertIntact(cluster, first)
  })

  it('resumes a first join that could not record the cluster, with the same meta replica', async () => {
    const { cluster, first, lost, seeds } = await replaced()
    lost.start({ seeds }).catch(() => {})
    const { options } = lost.node!
    const setClusterId = () => {
      throw new RoundhouseError('STORAGE_FAILED', { what: 'identity', why: 'it is read-only' })
    }
    Object.assign(options, { setClusterId })
    await wait(cluster, 3_000)
    const { id, raft } = lost.node!.host.group(metaGroup)!
    assert.equal(raft.term, 0, 'it has received a message')
    lost.crash()
    await finish(cluster, lost.start({ seeds }))
    assert.ok(await wait(cluster, settleMs, () => cluster.isSettled(3)))
    assert.equal(lost.node!.host.group(metaGroup)!.id, id)
    await assertIntact(cluster, first)
  })

  it('does not create its meta replica again after it has lost its journal', async () => {
    const { cluster, lost, seeds } = await replaced()
    await finish(cluster, lost.start({ seeds }))
    lost.crash()
    lost.disk.removeTree('journal')
    await assert.rejects(finish(cluster, lost.start({ seeds })), /the replica of the meta shard is missing/)
  })
})

describe('the meta replica of an unfinished join', () => {
  for (const isBootstrap of [true, false])
    it(`is destroyed if the node then ${isBootstrap ? 'bootstraps a' : 'joins another'} cluster`, async () => {
      const cluster = isBootstrap ? new SimCluster(1, { shardCount: 1 }) : await boot(1, 1)
      const machine = cluster.add()
      machine.start({ seeds: ['nowhere:1'] }).catch(() => {})
      await finish(cluster, machine.node!.host.replicas.create(metaGroup, 99))
      machine.crash()
      const options = isBootstrap ? { isBootstrap } : { seeds: [cluster.machines[0]!.address] }
      await finish(cluster, machine.start(options))
      assert.equal(machine.node!.host.replicas.has(99), false)
    })
})

describe('a quarantined replica whose configuration is lost', () => {
  it('is destroyed once it is replaced, but not while the metadata has not assigned its ID', async () => {
    const cluster = await boot(3, 3, false)
    const machine = cluster.machines[2]!
    const { id } = replicaOf(machine)!
    const unassigned = 1_000
    const { journal } = machine.node!.host as unknown as { journal: JournalWriter }
    for (const replica of [id, unassigned])
      void journal.persist({ replica, hardState: null, entries: [], configuration: Uint8Array.of(1) })
    await wait(cluster, 100)
    machine.crash()
    void machine.start()
    const { replicas } = machine.node!.host
    assert.equal(replicas.quarantined.get(id)?.group, null)
    assert.ok(await wait(cluster, settleMs, () => !replicas.has(id)), 'it is never destroyed')
    assert.ok(replicas.has(unassigned))
    assert.ok(replicaOf(machine)!.id > id)
    await assertIntact(cluster, machine)
  })
})

describe('an archive that reads nothing', () => {
  /** Returns whether a follower's replica is gone ten seconds after `replace` has started its replacement. */
  async function isRemovedSoon(
    replace: (cluster: SimCluster, holder: SimMachine) => unknown,
  ): Promise<boolean> {
    const cluster = await boot(4, 3, false)
    const { archives, controller } = cluster.machines[0]!.node!
    await finish(cluster, archives.open({ id: 'stalled', location: 'memory', nonce: 1 }))
    const holder = cluster.machines.findLast(each => replicaOf(each)?.isLeader === false)!
    const { id } = replicaOf(holder)!
    await finish(cluster, Promise.resolve(replace(cluster, holder)))
    const isRemoved = () =>
      !namedBy(controller.metadata!.shards.get(0)!).some(({ replica }) => replica === id)
    const wasSoon = await wait(cluster, 10_000, isRemoved)
    assert.ok(await wait(cluster, settleMs, isRemoved))
    return wasSoon
  }

  it('delays the removal of a replica that has moved', async () => {
    const isSoon = await isRemovedSoon((cluster, holder) =>
      move(cluster, holder, cluster.machines.find(each => replicaOf(each) === undefined)!),
    )
    assert.equal(isSoon, false)
  })

  it('does not delay the removal of an unfit replica', async () => {
    const isSoon = await isRemovedSoon((_, holder) =>
      holder.node!.controller.execute('META.UNFIT', { group: 0, replica: replicaOf(holder)!.id }),
    )
    assert.equal(isSoon, true)
  })
})
