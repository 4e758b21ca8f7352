import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { metaGroup } from '../../src/metadata/metadata.ts'
import type { JournalWriter } from '../../src/shard/loop/journal-writer.ts'
import { encodeConfiguration } from '../../src/shard/replica/configuration.ts'
import { forceConfiguration } from '../../src/shard/replica/forced.ts'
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
async function boot(count: number, replicationFactor: number, isWatched = true): Promise<SimCluster> {
  const cluster = new SimCluster(1, { shardCount: 1, replicationFactor, isWatched })
  assert.ok(await cluster.boot(count))
  await wait(cluster, 1_000)
  await call(cluster, cluster.machines[0]!, 'SET', 'key', 'precious')
  return cluster
}

function move({ machines }: SimCluster, from: SimMachine, to: SimMachine): void {
  void machines[0]!.node!.placement.move({ shard: 0, role: 'replica', from: from.nodeId, to: to.nodeId })
}

describe('a leaving node', () => {
  it('stays if a copy of its leave arrives after the cancellation, and can still leave later', async () => {
    const cluster = await boot(4, 3)
    const { administration, controller } = cluster.machines[0]!.node!
    const leaver = cluster.machines.findLast(each => replicaOf(each) !== undefined)!
    const execute = controller.execute.bind(controller)
    const requests: unknown[] = []
    controller.execute = (command, request, hops) => {
      if (command === 'META.STATE') requests.push(request)
      return execute(command, request, hops)
    }
    void administration.leave(leaver.nodeId, false).then(() => administration.cancelLeave(leaver.nodeId))
    await wait(cluster, 5_000)
    void execute('META.STATE', requests[0])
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
    assert.equal(await call(cluster, first, 'GET', 'key'), 'precious')
    assert.equal(receiver.ended, 'left')
    assert.deepEqual([...cluster.invariants!.violations, ...cluster.violations], [])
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
      node!.controller.execute = (command, request, hops) => {
        if (command === 'META.OPEN') plans.push(request)
        return execute(command, request, hops)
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
    assert.equal(await call(cluster, first, 'GET', 'key'), 'precious')
    assert.deepEqual([...cluster.invariants!.violations, ...cluster.violations], [])
  })
})

/** Writes what `recover` writes, and stops the node. */
async function force(cluster: SimCluster, survivor: SimMachine, lost: readonly SimMachine[]): Promise<void> {
  const { host } = survivor.node!
  const { journal } = host as unknown as { journal: JournalWriter }
  for (const { id, configuration, state, raft } of host.all()) {
    const applied = state.checkpointed ?? { index: 1, term: 1 }
    const replica = { replica: id, configuration, applied, lastIndex: raft.lastIndex }
    const verdict = forceConfiguration(replica, new Set(lost.map(each => each.nodeId)), false, 1)
    assert.ok(verdict.kind === 'forced')
    const bytes = encodeConfiguration(verdict.configuration)
    void journal.persist({ replica: id, hardState: null, entries: [], configuration: bytes })
  }
  await wait(cluster, 100)
  survivor.crash()
}

/** Follows the documented recovery from a lost majority, until the lost nodes are back with empty directories. */
async function rebuild(
  cluster: SimCluster,
  survivor: SimMachine,
  lost: readonly SimMachine[],
): Promise<void> {
  for (const machine of lost) machine.wipe()
  await wait(cluster, 3_000)
  await force(cluster, survivor, lost)
  void survivor.start()
  await wait(cluster, deadMs)
  for (const machine of lost) {
    void survivor.node!.administration.replace(machine.nodeId, machine.nodeId)
    await wait(cluster, 3_000)
    void machine.start({ seeds: [survivor.address] })
  }
  assert.ok(await wait(cluster, settleMs, () => cluster.isSettled(lost.length + 1)), 'it is not rebuilt')
}

describe('a shard with a forced configuration', () => {
  it('is rebuilt although the surviving metadata lacks its last moves', async () => {
    const cluster = await boot(4, 3, false)
    const { machines } = cluster
    const metaOf = ({ node }: SimMachine) => node!.host.group(metaGroup)!
    const { voters } = machines[0]!.node!.controller.metadata!.shards.get(metaGroup)!
    const followers = machines.slice(1).filter(each => replicaOf(each) !== undefined)
    const survivor = followers.find(each => voters.some(({ node }) => node === each.nodeId))!
    let [from, to] = [followers.find(each => each !== survivor)!, machines.find(each => !replicaOf(each))!]
    metaOf(survivor).raft.step = () => 'ok'
    for (let i = 0; i < 20; i++) {
      move(cluster, from, to)
      await wait(cluster, 3_000)
      ;[from, to] = [to, from]
    }
    await rebuild(
      cluster,
      survivor,
      machines.filter(each => each !== survivor),
    )
    assert.equal(await call(cluster, survivor, 'GET', 'key'), 'precious')
  })

  it('outlives its survivor once it has new voters, even if its log is short', async () => {
    // Forcing breaks the invariants of Raft on purpose.
    const cluster = await boot(3, 3, false)
    const [survivor, ...lost] = cluster.machines as [SimMachine, SimMachine, SimMachine]
    await rebuild(cluster, survivor, lost)
    await wait(cluster, 3_000)
    survivor.crash()
    assert.ok(await wait(cluster, settleMs, () => lost.some(each => replicaOf(each)?.isLeader)), 'no leader')
    assert.equal(await call(cluster, lost[0], 'GET', 'key'), 'precious')
  })
})
