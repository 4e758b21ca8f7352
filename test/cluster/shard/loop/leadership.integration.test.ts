import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import type { Settled } from '../../../../src/cluster/shard/writes/proposal.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { SimCluster, type SimMachine } from '../../../sim/sim-cluster.ts'
import { defaultRaftSettings } from '../raft-settings.ts'

/** A three-node cluster with one shard, whose replicas the test calls directly. */
async function three(seed: number): Promise<SimCluster> {
  const cluster = new SimCluster(seed, { shardCount: 1 })
  assert.ok(await cluster.boot(3), JSON.stringify(cluster.describe()))
  return cluster
}

const replicaOf = (machine: SimMachine): Replica => machine.node!.host.group(0)!
const run = (cluster: SimCluster, ms: number, isDone?: () => boolean) =>
  cluster.world.run(cluster.world.nowMs + ms, isDone)

/** The shard's leader in the highest term that any node knows. */
function leaderOf({ machines }: SimCluster): SimMachine | undefined {
  const running = machines.filter(machine => machine.node?.host.group(0) !== undefined)
  const term = Math.max(...running.map(machine => replicaOf(machine).raft.term))
  return running.find(machine => replicaOf(machine).isLeader && replicaOf(machine).raft.term === term)
}

async function newLeader(cluster: SimCluster, not: SimMachine): Promise<SimMachine> {
  const changed = () => leaderOf(cluster) !== undefined && leaderOf(cluster) !== not
  assert.ok(await run(cluster, 20_000, changed), 'nobody else is elected')
  return leaderOf(cluster)!
}

const outcome = (settled: Settled) =>
  settled.ok ? 'done' : settled.isDefinite ? 'rejected' : (settled.error as { code?: string }).code

/** Proposes SET key value. The returned list receives every outcome that the caller gets. */
function put(machine: SimMachine, key: string, value = 'v'): Settled[] {
  const reported: Settled[] = []
  replicaOf(machine).enqueueWrite({
    operations: [{ command: 'SET', args: [fromUtf8(key), fromUtf8(value)] }],
    session: null,
    deadline: machine.clock.now() + 5_000,
    settle: result => void reported.push(result),
  })
  machine.node!.host.touch(replicaOf(machine))
  return reported
}

function get(machine: SimMachine, key: string): Settled[] {
  const reported: Settled[] = []
  replicaOf(machine).enqueueRead({
    command: commands.get('GET')!,
    args: [fromUtf8(key)],
    deadline: machine.clock.now() + 5_000,
    settle: result => void reported.push(result),
  })
  machine.node!.host.touch(replicaOf(machine))
  return reported
}

const textOf = (settled: Settled | undefined) => {
  const reply = settled?.ok ? settled.replies[0] : undefined
  return reply?.kind === 'value' ? Buffer.from(reply.value).toString() : (reply?.kind ?? 'no answer')
}

describe('a partitioned leader', () => {
  it('settles each call once, and none successfully', async () => {
    const cluster = await three(3)
    const old = leaderOf(cluster)!
    cluster.network.isolate(old.address)
    const reported = Array.from({ length: 6 }, (_, i) => put(old, `k${i}`))
    const next = await newLeader(cluster, old)
    assert.equal(outcome((await settledBy(cluster, put(next, 'other')))!), 'done')
    cluster.network.heal()
    await run(cluster, 10_000)
    for (const each of reported) {
      assert.equal(each.length, 1)
      assert.notEqual(outcome(each[0]!), 'done')
    }
  })

  it('settles each call once even if it leads again and proposes at the same indexes', async () => {
    for (const seed of [3, 4, 5]) {
      const cluster = await three(seed)
      const old = leaderOf(cluster)!
      cluster.network.isolate(old.address)
      const before = Array.from({ length: 6 }, (_, i) => put(old, `k${i}`))
      const next = await newLeader(cluster, old)
      cluster.network.heal()
      await run(cluster, 300)
      for (let i = 0; i < 20 && leaderOf(cluster) !== old; i++) {
        replicaOf(next).raft.transferLeader(replicaOf(old).id)
        next.node!.host.touch(replicaOf(next))
        await run(cluster, 200, () => leaderOf(cluster) === old)
      }
      assert.equal(leaderOf(cluster), old)
      const after = Array.from({ length: 6 }, (_, i) => put(old, `n${i}`))
      await run(cluster, 10_000)
      assert.deepEqual(
        [...before, ...after].map(each => each.length),
        Array(12).fill(1),
      )
      assert.deepEqual(
        after.map(each => outcome(each[0]!)),
        Array(6).fill('done'),
      )
      cluster.compareReplicas()
      assert.deepEqual(cluster.violations, [])
    }
  })

  it('serves no read, because it cannot know whether another replica leads', async () => {
    const cluster = await three(6)
    const old = leaderOf(cluster)!
    await settledBy(cluster, put(old, 'k', 'old'))
    cluster.network.isolate(old.address)
    const read = get(old, 'k')
    const next = await newLeader(cluster, old)
    await settledBy(cluster, put(next, 'k', 'new'))
    await run(cluster, 6_000)
    assert.deepEqual(read.map(outcome), ['rejected'])
  })

  it('rejects waiting reads on the tick at which it steps down', async () => {
    const cluster = await three(6)
    const old = leaderOf(cluster)!
    await settledBy(cluster, put(old, 'k'))
    cluster.network.isolate(old.address)
    const read = get(old, 'k')
    assert.ok(await run(cluster, 5_000, () => !replicaOf(old).isLeader))
    await run(cluster, 10)
    assert.deepEqual(read.map(outcome), ['rejected'])
  })

  it('reports an unknown outcome for a write whose fate can no longer be determined', async () => {
    const cluster = await three(7)
    const old = leaderOf(cluster)!
    cluster.network.isolate(old.address)
    const reported = put(old, 'k')
    await run(cluster, 6_000)
    assert.deepEqual(reported.map(outcome), ['OUTCOME_UNKNOWN'])
  })
})

async function settledBy(cluster: SimCluster, reported: Settled[]): Promise<Settled | undefined> {
  await run(cluster, 10_000, () => reported.length > 0)
  return reported[0]
}

describe('a leader that no other replica knows yet', () => {
  it('is elected by a voter that has not applied the configuration that added it', async () => {
    const cluster = await three(11)
    const { network } = cluster
    const fourth = cluster.add()
    void fourth.start({ seeds: [cluster.machines[0]!.address] }).catch(() => {})
    assert.ok(await run(cluster, 60_000, () => cluster.isSettled(4)))
    const leader = leaderOf(cluster)!
    const { voters } = leader.node!.status().shards[0]!
    const spare = cluster.machines.find(machine => !voters.includes(machine.nodeId))!
    const [lagging, leaving] = cluster.machines.filter(
      machine => voters.includes(machine.nodeId) && machine !== leader,
    ) as [SimMachine, SimMachine]
    network.isolate(lagging.address)
    await run(cluster, 300)
    void leader.node!.administration.leave(leaving.nodeId, true).catch(() => {})
    const isMoved = () => {
      const { confState, members } = replicaOf(leader).configuration
      return confState.votersOutgoing.length === 0 && !members.some(each => each.node === leaving.nodeId)
    }
    assert.ok(await run(cluster, 30_000, isMoved), 'the replica does not move')
    const knows = replicaOf(lagging).configuration.members.some(each => each.node === spare.nodeId)
    assert.equal(knows, false, 'the lagging voter has heard of the new one')
    leader.crash()
    network.heal()
    const isLed = () => [spare, lagging].some(machine => replicaOf(machine).isLeader)
    assert.ok(await run(cluster, 60_000, isLed), 'two of three voters elect nobody')
  })
})

describe('a stopping node', () => {
  it('leaves no accepted write undecided, and does not get leadership back', async () => {
    for (const seed of [3, 4, 5, 6]) {
      const cluster = await three(seed)
      const old = leaderOf(cluster)!
      const id = replicaOf(old).id
      const reported = Array.from({ length: 4 }, (_, i) => put(old, `before${i}`))
      let isGone = false
      void old.stop().then(() => (isGone = true))
      let offered = 0
      for (let ms = 0; !isGone; ms += 10) {
        assert.ok(ms < 10_000, 'it does not stop')
        if (old.node !== null) reported.push(put(old, `k${ms}`))
        const next = cluster.machines.find(machine => machine !== old && replicaOf(machine).isLeader)
        if (next !== undefined && offered++ % 5 === 0) {
          assert.ok(!replicaOf(old).isLeader || replicaOf(old).raft.term < replicaOf(next).raft.term)
          replicaOf(next).raft.transferLeader(id)
          next.node!.host.touch(replicaOf(next))
        }
        await run(cluster, 10)
      }
      assert.ok(offered > 0, 'nobody took over')
      await run(cluster, 100)
      for (const each of reported) {
        assert.equal(each.length, 1)
        assert.match(outcome(each[0]!) ?? '', /^(done|rejected)$/)
      }
      const others = cluster.machines.filter(machine => machine !== old)
      assert.ok(others.some(machine => replicaOf(machine).isLeader))
      assert.ok(others.every(machine => machine.node!.detector.view.member(old.nodeId)?.isStopping === true))
      old.start()
      const isBack = () =>
        others.every(machine => machine.node!.detector.view.member(old.nodeId)?.isStopping !== true)
      assert.ok(await run(cluster, 20_000, isBack), 'it passes for stopping after its start')
      assert.deepEqual(cluster.violations, [])
    }
  })
})

/** The result of a stale read of a key, or its error. */
function stale(machine: SimMachine, key: string): string {
  const replica = machine.node?.host.group(0)
  if (replica === undefined) return 'NOT_READY'
  try {
    const { reply } = replica.readStale(commands.get('GET')!, [fromUtf8(key)])!
    return reply.kind === 'value' ? Buffer.from(reply.value).toString() : reply.kind
  } catch (error) {
    return (error as { code: string }).code
  }
}

describe('a responsive follower', () => {
  it('always counts as caught up, even right after its leader’s quorum check', async () => {
    const cluster = await three(5)
    const leader = leaderOf(cluster)!
    await settledBy(cluster, put(leader, 'k'))
    await run(cluster, 2_000)
    const others = replicaOf(leader).configuration.confState.voters.filter(id => id !== replicaOf(leader).id)
    assert.equal(others.length, 2)
    // After a failed handover, the leader's quorum check falls between two heartbeats.
    for (const { node } of cluster.machines) {
      const receive = node!.receive.bind(node)
      node!.receive = (from, frame) =>
        receive(
          from,
          frame.filter(({ message: { kind } }) => kind !== 'MsgTimeoutNow'),
        )
    }
    await run(cluster, 130)
    replicaOf(leader).raft.transferLeader(others[0]!)
    leader.node!.host.touch(replicaOf(leader))
    for (let ms = 0; ms < 3_000; ms += 10) {
      await run(cluster, 10)
      for (const id of others) assert.ok(replicaOf(leader).isCaughtUp(id, 0), `${id} after ${ms} ms`)
    }
  })
})

describe('the count of leader changes', () => {
  it('includes every change, however rarely it is read', async () => {
    const cluster = await three(4)
    const count = () => cluster.machines.reduce((sum, { node }) => sum + node!.stats().leader_changes!, 0)
    await run(cluster, 5_000)
    const before = count()
    const { term } = replicaOf(leaderOf(cluster)!).raft
    for (let i = 0; i < 6; i++) {
      const old = leaderOf(cluster)!
      replicaOf(old).raft.transferLeader(replicaOf(old).otherVoters()[0]!)
      old.node!.host.touch(replicaOf(old))
      await newLeader(cluster, old)
      await run(cluster, 50)
    }
    assert.equal(replicaOf(leaderOf(cluster)!).raft.term, term + 6)
    assert.equal(count(), before + 6)
  })
})

describe('a leader whose turns are long', () => {
  it('stays the leader, because it sends heartbeats after each', async () => {
    const cluster = await three(9)
    const leader = leaderOf(cluster)!
    const { term } = replicaOf(leader).raft
    for (let i = 0; i < 15; i++) {
      leader.clock.isPaused = true
      await run(cluster, 600)
      leader.clock.resume()
      await run(cluster, 10)
    }
    assert.deepEqual([leaderOf(cluster)?.nodeId, replicaOf(leader).raft.term], [leader.nodeId, term])
  })
})

describe('an idle cluster', () => {
  it('sends one frame per peer and heartbeat interval, and keeps its leaders', async () => {
    const cluster = new SimCluster(5, { shardCount: 4 })
    assert.ok(await cluster.boot(3))
    await run(cluster, 5_000)
    const terms = () => [...cluster.machines[0]!.node!.host.all()].map(({ raft }) => raft.term)
    const before = terms()
    let frames = 0
    cluster.network.onSend = () => frames++
    await run(cluster, 10_000)
    const intervals = 10_000 / (50 * defaultRaftSettings.heartbeatTicks)
    assert.ok(frames <= 6 * (intervals + 1), `${frames} frames`)
    assert.deepEqual(terms(), before)
    for (const machine of cluster.machines) {
      const { activeTick } = replicaOf(machine)
      await run(cluster, 1_000)
      assert.equal(replicaOf(machine).activeTick, activeTick, 'a heartbeat has made a replica dirty')
    }
  })

  it('gives up a silent leader on both sides within the election timeouts', async () => {
    const cluster = await three(7)
    await run(cluster, 5_000)
    const old = leaderOf(cluster)!
    const { id } = replicaOf(old)
    cluster.network.isolate(old.address)
    const isGivenUp = () => cluster.machines.every(machine => replicaOf(machine).raft.lead !== id)
    const { electionTicks, heartbeatTicks } = defaultRaftSettings
    assert.ok(await run(cluster, 50 * (2 * electionTicks + heartbeatTicks), isGivenUp))
    await run(cluster, 1)
    assert.equal(replicaOf(old).isRoleNew, false)
    assert.equal(outcome((await settledBy(cluster, put(await newLeader(cluster, old), 'k')))!), 'done')
  })
})

describe('a stale read', () => {
  const lagOf = (machine: SimMachine) =>
    replicaOf(machine).readStale(commands.get('GET')!, [fromUtf8('k')])!.lagMs

  it('is at most as stale as the leader’s last message', async () => {
    const cluster = await three(13)
    await settledBy(cluster, put(leaderOf(cluster)!, 'k', 'v'))
    await run(cluster, 2_000)
    for (const machine of cluster.machines) assert.ok(lagOf(machine) <= 500, `${lagOf(machine)} ms`)
  })

  it('does not count as recent because of messages that were held back', async () => {
    const cluster = await three(13)
    await run(cluster, 5_000)
    const leader = leaderOf(cluster)!
    const follower = cluster.machines.find(machine => machine !== leader)!
    await settledBy(cluster, put(leader, 'k', 'old'))
    await run(cluster, 500)
    cluster.network.clog(leader.address, follower.address, 4_000)
    await run(cluster, 1_000)
    await settledBy(cluster, put(leader, 'k', 'new'))
    const writtenMs = cluster.world.nowMs
    const isUnderstated = () =>
      stale(follower, 'k') === 'old' && lagOf(follower) < cluster.world.nowMs - writtenMs
    assert.equal(await run(cluster, 5_000, isUnderstated), false)
    assert.equal(stale(follower, 'k'), 'new')
    assert.ok(lagOf(follower) <= 500, `${lagOf(follower)} ms`)
  })

  it('grows staler while the leader is silent', async () => {
    const cluster = await three(13)
    const follower = cluster.machines.find(machine => machine !== leaderOf(cluster))!
    await run(cluster, 2_000)
    cluster.network.isolate(follower.address)
    await run(cluster, 10_000)
    assert.ok(lagOf(follower) >= 9_000, `${lagOf(follower)} ms`)
  })

  it('is served by a replica that has only ever led, after it loses its quorum', async () => {
    const cluster = await three(13)
    const [first, ...others] = cluster.machines as [SimMachine, ...SimMachine[]]
    assert.equal(leaderOf(cluster), first)
    await run(cluster, 60_000)
    await settledBy(cluster, put(first, 'k', 'v'))
    for (const machine of others) machine.crash()
    await run(cluster, 10_000)
    assert.equal(replicaOf(first).isLeader, false)
    assert.equal(stale(first, 'k'), 'v')
    assert.ok(lagOf(first) >= 10_000 && lagOf(first) < 11_000, `${lagOf(first)} ms`)
  })

  it('grows staler even if an old message from the leader arrives late', async () => {
    const cluster = await three(15)
    const leader = leaderOf(cluster)!
    const follower = cluster.machines.find(machine => machine !== leader)!
    const node = follower.node!
    const receive = node.receive.bind(node)
    let early: (() => void) | null = null
    node.receive = (from, frame) => {
      if (from === leader.nodeId && frame.some(({ message }) => message.leaderCommit > 0))
        early ??= () => receive(from, frame)
      receive(from, frame)
    }
    await run(cluster, 2_000)
    await settledBy(cluster, put(leader, 'k', 'v'))
    await run(cluster, 2_000)
    cluster.network.isolate(follower.address)
    await run(cluster, 10_000)
    early!()
    await run(cluster, 100)
    assert.ok(lagOf(follower) >= 9_000, `${lagOf(follower)} ms`)
  })

  it('grows staler while heartbeats arrive but entries do not', async () => {
    const cluster = await three(14)
    const leader = leaderOf(cluster)!
    const follower = cluster.machines.find(machine => machine !== leader)!
    await settledBy(cluster, put(leader, 'k', 'v'))
    await run(cluster, 2_000)
    const node = follower.node!
    const receive = node.receive.bind(node)
    node.receive = (from, frame) =>
      receive(
        from,
        frame.filter(({ message: { kind } }) => kind !== 'MsgApp' && kind !== 'MsgSnap'),
      )
    await settledBy(cluster, put(leader, 'k', 'w'))
    await run(cluster, 10_000)
    assert.equal(stale(follower, 'k'), 'v')
    assert.ok(lagOf(follower) >= 9_000, `${lagOf(follower)} ms`)
  })
})

describe('a restarted replica', () => {
  it('serves stale reads only after applying a commit index that a leader sent since the restart', async () => {
    const cluster = await three(8)
    const leader = leaderOf(cluster)!
    await settledBy(cluster, put(leader, 'k', 'v'))
    const follower = cluster.machines.find(machine => machine !== leader)!
    await run(cluster, 2_000)
    follower.crash()
    cluster.network.isolate(follower.address)
    void follower.start({ seeds: [leader.address] }).catch(() => {})
    await run(cluster, 3_000)
    const read = () => replicaOf(follower).readStale(commands.get('GET')!, [fromUtf8('k')])
    assert.throws(read, { code: 'NOT_READY' })
    await settledBy(cluster, put(leader, 'k', 'w'))
    cluster.network.heal()
    assert.ok(await run(cluster, 10_000, () => stale(follower, 'k') === 'w'))
  })

  it('never serves a stale read that is older than one that it served before', async () => {
    const cluster = await three(2)
    const leader = leaderOf(cluster)!
    const follower = cluster.machines.find(machine => machine !== leader)!
    await settledBy(cluster, put(leader, 'k', 'v'))
    await run(cluster, 2_000)
    // The leader receives nothing more from the follower, and so does not know which entries it has.
    cluster.network.disconnect(follower.address, leader.address)
    await settledBy(cluster, put(leader, 'k', 'w'))
    // The next entry carries the commit index of those before it. Heartbeats commit only what was acknowledged.
    await settledBy(cluster, put(leader, 'other', 'x'))
    assert.ok(await run(cluster, 2_000, () => stale(follower, 'k') === 'w'))
    follower.crash()
    void follower.start().catch(() => {})
    const seen = new Set<string>()
    await run(cluster, 5_000, () => {
      seen.add(stale(follower, 'k'))
      return false
    })
    assert.equal(seen.has('v'), false)
  })

  it('has all acknowledged writes after all three nodes lose power at once', async () => {
    const cluster = await three(9)
    const reported = Array.from({ length: 20 }, (_, i) => put(leaderOf(cluster)!, `k${i}`))
    await run(cluster, 2_000, () => reported.filter(each => each.length > 0).length >= 10)
    const acknowledged = reported.flatMap((each, i) => (each[0]?.ok ? [`k${i}`] : []))
    assert.ok(acknowledged.length > 0)
    for (const machine of cluster.machines) machine.crash()
    for (const machine of cluster.machines) void machine.start().catch(() => {})
    assert.ok(await run(cluster, 30_000, () => leaderOf(cluster) !== undefined))
    for (const key of acknowledged)
      assert.equal(textOf(await settledBy(cluster, get(leaderOf(cluster)!, key))), 'v', key)
  })
})

describe('an idle node', () => {
  it('sends the heartbeats of all groups that it leads in one frame per peer and interval', async () => {
    const cluster = new SimCluster(4, { shardCount: 16 })
    assert.ok(await cluster.boot(3), JSON.stringify(cluster.describe()))
    await run(cluster, 30_000)
    const frames = new Map<string, number[]>()
    cluster.network.onSend = (from, sent) => {
      const heartbeats = sent.filter(({ message }) => message.kind === 'MsgHeartbeat').length
      if (heartbeats > 0) frames.set(from, [...(frames.get(from) ?? []), heartbeats])
    }
    const intervals = 20
    const intervalMs = defaultRaftSettings.heartbeatTicks * 50
    await run(cluster, intervals * intervalMs)
    assert.equal(frames.size, 3, 'not everybody leads something')
    for (const sizes of frames.values()) {
      assert.ok(Math.max(...sizes) > 1)
      // There are two peers. A read index request may add a few frames.
      assert.ok(sizes.length <= 2 * intervals * 1.3, `${sizes.length} frames`)
    }
  })
})
