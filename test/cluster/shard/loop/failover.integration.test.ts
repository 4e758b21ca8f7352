import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { metaGroup } from '../../../../src/core/metadata/metadata.ts'
import type { MessageKind } from '../../../../src/core/raft/types.ts'
import { keyIn } from '../../../sim/fork.ts'
import { callOf, send } from '../../../sim/scripted-calls.ts'
import { SimCluster, type SimMachine } from '../../../sim/sim-cluster.ts'

const replicaOf = ({ node }: SimMachine) => node!.host.group(0)!
const put = (machine: SimMachine) => send(machine, callOf('SET', 'k', 'v'))

/** A simulated cluster with one shard, which every node replicates. */
async function boot(seed: number, count = 3) {
  const cluster = new SimCluster(seed, { shardCount: 1, replicationFactor: count })
  assert.ok(await cluster.boot(count))
  const { world, machines, network } = cluster
  const run = (ms: number, isDone?: () => boolean) => world.run(world.nowMs + ms, isDone)
  await run(1_500)
  const leader = machines.find(each => replicaOf(each).isLeader)!
  const followers = machines.filter(each => each !== leader)
  const writes = (machine: SimMachine, withinMs: number) => {
    const sent = put(machine)
    return run(withinMs, () => sent.outcome === 'done')
  }
  /** Runs `then` as soon as the shard has sent a message of this kind. */
  const after = (kind: MessageKind, then: () => void) => {
    network.onSend = (_, sent) => {
      if (!sent.some(({ group, message }) => group === 0 && message.kind === kind)) return
      network.onSend = null
      world.at(0, then)
    }
  }
  const kill = (machine: SimMachine) => {
    machine.crash()
    network.resetConnections(machine.endpoint)
  }
  return { network, run, leader, followers, writes, after, kill, term: replicaOf(leader).raft.term }
}

describe('the survivors of a dead leader', () => {
  it('elect a leader in one term and without a timer, whichever of them lacks entries', async () => {
    for (const [count, behind] of [
      [3, 0],
      [3, 1],
      [5, 2],
    ] as const) {
      const { network, leader, followers, writes, kill, term } = await boot(1, count)
      const lagging = followers[behind]!
      network.disconnect(leader.address, lagging.address)
      assert.ok(await writes(leader, 50))
      kill(leader)
      assert.ok(await writes(lagging, 25), `${count} nodes`)
      assert.equal(replicaOf(lagging).raft.term, term + 1)
    }
  })

  it('elect a leader as soon as the last of them knows of the death', async () => {
    for (const first of [0, 1]) {
      const { network, run, leader, followers, writes, kill } = await boot(2)
      const late = followers[1 - first]!
      network.clog(leader.address, late.address, 30)
      kill(leader)
      await run(30)
      assert.ok(await writes(late, 25))
    }
  })

  it('campaign again soon if their requests are lost', async () => {
    const { network, run, leader, followers, writes, kill } = await boot(3)
    network.faults.lossByKind = new Map([['MsgPreVote', 1]])
    kill(leader)
    await run(20)
    network.faults.lossByKind = new Map()
    assert.ok(await writes(followers[0]!, 300))
  })
})

describe('a node that has refused a connection', () => {
  it('gets no call, event or announcement during the elections', async t => {
    const cluster = new SimCluster(1, { shardCount: 4, replicationFactor: 3 })
    assert.ok(await cluster.boot(5))
    const { world, machines, network } = cluster
    await world.run(world.nowMs + 3_500)
    const victim = machines.find(({ node }) => node!.host.group(metaGroup)!.isLeader)!
    const led = [...victim.node!.host.all()].find(({ isLeader, group }) => isLeader && group !== metaGroup)!
    const called = machines.find(({ node }) => node!.host.group(led.group) === undefined)!
    const spies = machines.flatMap(({ node }) =>
      (['submit', 'request', 'heartbeat'] as const).map(name => t.mock.method(node!.options.peers, name)),
    )
    victim.crash()
    network.resetConnections(victim.endpoint)
    await world.run(world.nowMs + 3)
    const sent = send(called, callOf('SET', keyIn(led.group, 4), 'v'))
    await world.run(world.nowMs + 40)
    assert.equal(sent.outcome, 'done')
    const addresses = spies.flatMap(({ mock }) => mock.calls.map(call => call.arguments[0]))
    assert.ok(addresses.length > 0 && !addresses.includes(victim.address))
  })
})

describe('a planned transfer', () => {
  it('blocks no write while its successor is silent', async () => {
    const { run, leader, followers, writes } = await boot(4)
    followers[0]!.clock.isPaused = true
    leader.node!.controller.transfer(0, followers[0]!.nodeId)
    await run(5)
    assert.ok(await writes(leader, 10))
  })

  it('waits until its successor has the cluster metadata', async t => {
    const { run, leader, followers, term } = await boot(8)
    const successor = followers[0]!
    const metadata = t.mock.getter(successor.node!.controller, 'metadata', () => null)
    leader.node!.controller.transfer(0, successor.nodeId)
    await run(500)
    assert.equal(replicaOf(leader).raft.term, term)
    metadata.mock.restore()
    assert.ok(await run(200, () => replicaOf(successor).isLeader))
  })

  it('is aborted if its successor freezes, and the leader returns at once when that one campaigns late', async () => {
    const { run, leader, followers, writes, after, term } = await boot(5)
    const { clock, nodeId } = followers[0]!
    after('MsgTimeoutNow', () => (clock.isPaused = true))
    leader.node!.controller.transfer(0, nodeId)
    assert.ok(await run(200, () => clock.isPaused))
    assert.ok(await writes(leader, 125))
    clock.resume()
    assert.ok(await run(50, () => replicaOf(leader).raft.term > term))
    assert.ok(await writes(followers[1]!, 25))
  })

  it('is reclaimed if its successor cannot store its vote', async () => {
    const { run, leader, followers, writes, after } = await boot(6)
    after('MsgTimeoutNow', () => followers[0]!.disk.stall())
    leader.node!.controller.transfer(0, followers[0]!.nodeId)
    assert.ok(await run(200, () => !replicaOf(leader).isLeader))
    assert.ok(await writes(followers[1]!, 300))
  })

  it('from a hung disk goes to another successor if the first one is silent', async () => {
    const { run, leader, followers, writes, after } = await boot(10, 5)
    const { raft } = replicaOf(leader).raft
    const first = () => followers.find(each => replicaOf(each).id === raft.leadTransferee)
    after('MsgTimeoutNow', () => (first()!.clock.isPaused = true))
    leader.disk.stall()
    put(leader)
    assert.ok(await run(700, () => first()?.clock.isPaused === true))
    assert.ok(await run(200, () => followers.some(each => replicaOf(each).isLeader)))
    assert.ok(await writes(followers.find(({ clock }) => !clock.isPaused)!, 25))
  })

  it('reaches a successor with a slow disk in the end', async () => {
    const { run, leader, followers } = await boot(7)
    const slow = followers[0]!
    slow.diskDelay.minMs = 300
    const request = () => {
      if (replicaOf(leader).isLeader) leader.node!.controller.transfer(0, slow.nodeId)
      return run(500, () => replicaOf(slow).isLeader)
    }
    for (let attempts = 1; !(await request()); attempts++) assert.ok(attempts < 20)
  })
})

describe('a stopping node', () => {
  it('hands over its shards a few at a time, and all of them before it stops', async () => {
    const cluster = new SimCluster(1, { shardCount: 16 })
    assert.ok(await cluster.boot(3))
    const { world, machines } = cluster
    const { host } = machines[0]!.node!
    const leads = () => [...host.all()].filter(({ isLeader }) => isLeader).length
    await world.run(world.nowMs + 3_000)
    const before = leads()
    void machines[0]!.stop()
    await world.run(world.nowMs + 40)
    assert.ok(leads() >= before - 4 && before > 4)
    assert.ok(await world.run(world.nowMs + 500, () => leads() === 0))
    assert.equal(host.isStopped, false)
  })
})

describe('a write without a session', () => {
  it('ends with an unknown outcome soon after its leader has died', async () => {
    const { run, leader, followers, kill } = await boot(8)
    leader.disk.stall()
    followers[1]!.disk.stall()
    const sent = put(followers[0]!)
    await run(20)
    followers[1]!.clock.soon(1, () => followers[1]!.disk.unstall())
    kill(leader)
    await run(400)
    assert.equal(sent.outcome, 'unknown')
  })

  it('fails within two election timeouts at a node that is cut off, whether it leads or not', async () => {
    for (const isLeader of [true, false]) {
      const { network, run, leader, followers } = await boot(9)
      const cut = isLeader ? leader : followers[0]!
      network.isolate(cut.address)
      const sent = put(cut)
      await run(2_300)
      assert.equal(sent.outcome, 'unknown')
      const later = put(cut)
      await run(100)
      assert.equal(later.outcome, 'rejected')
    }
  })
})
