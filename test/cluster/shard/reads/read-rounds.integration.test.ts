import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { type Call, execute, plainCall } from '../../../../src/cluster/node/ports.ts'
import { CallOrder } from '../../../../src/cluster/node/routing/call-order.ts'
import type { RoundFrame } from '../../../../src/cluster/shard/ports.ts'
import { shortRunLimits } from '../../../../src/core/commands/scripts/supervision.ts'
import { SimCluster, type SimMachine } from '../../../sim/sim-cluster.ts'

/** A simulated cluster that records its rounds. */
async function start(nodes: number, shardCount: number) {
  const cluster = new SimCluster(1, { shardCount, replicationFactor: nodes, cleanupIntervalMs: 3_600_000 })
  assert.ok(await cluster.boot(nodes))
  const { world, network, machines } = cluster
  await world.run(world.nowMs + 3_000)
  const requests: RoundFrame[] = []
  network.onSendRound = (_from, _to, frame) => frame.kind === 'request' && requests.push(frame)
  /** Runs the commands as a pipeline, and returns their replies. */
  const run = async (at: SimMachine, lines: readonly string[], changed: Partial<Call> = {}) => {
    const order = new CallOrder()
    let replies: string[] | undefined
    const calls = lines.map(async line => {
      const [command = '', ...args] = line.split(' ')
      const call = { ...plainCall(command, args.map(fromUtf8), 5_000), order, ...changed }
      const { reply } = await execute(at.node!, call)
      return reply.kind === 'value' ? toUtf8(reply.value) : reply.kind
    })
    void Promise.all(calls.map(call => call.catch(error => error.code))).then(all => (replies = all))
    await world.run(world.nowMs + 10_000, () => replies !== undefined)
    return replies
  }
  const leader = machines.find(({ node }) => node!.host.group(0)!.isLeader)!
  const follower = machines.find(machine => machine !== leader)!
  const forwarded = () => follower.node!.router.counters.forwarded
  return { cluster, world, network, requests, run, leader, follower, forwarded }
}

describe('a read round', () => {
  it('confirms the reads of all shards with one request per peer, and forwards none', async () => {
    const { run, requests, follower, forwarded } = await start(3, 8)
    const keys = Array.from({ length: 64 }, (_, i) => `k${i}`)
    const writes = keys.map(key => `SET ${key} ${key}`)
    await run(follower, writes)
    const before = forwarded()
    requests.length = 0
    const reads = keys.map(key => `GET ${key}`)
    assert.deepEqual(await run(follower, reads), keys)
    assert.deepEqual([requests.length, forwarded()], [2, before])
  })

  it('is dropped if it ends within a row, and confirms nothing about unknown replicas', async () => {
    const { world, network, leader, follower } = await start(3, 1)
    const responses: RoundFrame[] = []
    network.onSendRound = (_from, _to, frame) => responses.push(frame)
    const head = { epoch: 1, number: 1 }
    for (const cells of [
      [999, 1],
      [999, 1, 1],
    ])
      leader.node!.receiveRound(follower.nodeId, { kind: 'request', ...head, cells })
    await world.run(world.nowMs + 10)
    assert.deepEqual(responses, [{ kind: 'response', ...head, agreed: [0], confirmations: [] }])
  })

  it('is replaced by heartbeats and forwarding if its frames are lost', async () => {
    const { run, world, network, leader, follower } = await start(3, 1)
    await run(leader, ['SET k v'])
    network.faults.lossByKind = new Map([['round', 1]])
    for (const at of [leader, follower]) {
      const startedMs = world.nowMs
      assert.deepEqual(await run(at, ['GET k']), ['v'])
      assert.ok(world.nowMs - startedMs < 300)
    }
  })
})

describe('a leader', () => {
  /** Reads one key after another, and returns the longest time and the node of each request. */
  async function readMany({ run, world, network, leader }: Awaited<ReturnType<typeof start>>, count: number) {
    const queried: string[] = []
    network.onSendRound = (_from, to, frame) => frame.kind === 'request' && queried.push(to)
    let longestMs = 0
    for (let i = 0; i < count; i++) {
      const startedMs = world.nowMs
      assert.deepEqual(await run(leader, ['GET k']), ['nil'])
      longestMs = Math.max(longestMs, world.nowMs - startedMs)
    }
    return { queried, longestMs }
  }

  for (const voters of [3, 5])
    it(`queries only a quorum of ${voters} voters, but all of them after a pause`, async () => {
      const scene = await start(voters, 1)
      const { queried } = await readMany(scene, 100)
      assert.ok(queried.length <= (110 * (voters - 1)) / 2, `${queried.length} requests`)
      await scene.world.run(scene.world.nowMs + 200)
      assert.equal((await readMany(scene, 1)).queried.length, voters - 1)
    })

  it('delays one read by milliseconds when the follower that it relies on falls silent', async () => {
    const scene = await start(3, 1)
    const { cluster, network, world, leader, follower } = scene
    const other = cluster.machines.find(machine => machine !== leader && machine !== follower)!
    const usualMs = (await readMany(scene, 50)).longestMs
    for (const silent of [follower, other, follower]) {
      network.isolate(silent.address)
      const { longestMs } = await readMany(scene, 20)
      assert.ok(longestMs < 15 + 5 * usualMs, `${longestMs} ms`)
      const sinceMs = world.nowMs
      await readMany(scene, 50)
      assert.ok(world.nowMs - sinceMs < 50 * usualMs)
      network.heal()
    }
  })
})

describe('a follower', () => {
  it('needs a quorum of five voters, not only its leader', async () => {
    const { cluster, run, network, leader, follower, forwarded } = await start(5, 1)
    await run(leader, ['SET k v'])
    const before = forwarded()
    assert.deepEqual([await run(follower, ['GET k']), forwarded()], [['v'], before])
    network.partition([leader.address, follower.address])
    assert.match(String(await run(follower, ['GET k'])), /^(NO_LEADER|OUTCOME_UNKNOWN)$/)
    assert.deepEqual(cluster.violations, [])
  })

  it('forwards reads while it lacks committed entries, and serves them again later', async () => {
    const { run, world, leader, follower, forwarded } = await start(3, 1)
    const node = follower.node!
    const receive = node.receive.bind(node)
    node.receive = (from, frame) =>
      receive(
        from,
        frame.filter(({ message }) => message.kind !== 'MsgApp'),
      )
    await run(leader, ['SET k v'])
    assert.deepEqual(await run(follower, ['GET k']), ['v'])
    const startedMs = world.nowMs
    assert.deepEqual(await run(follower, ['GET k']), ['v'])
    assert.ok(world.nowMs - startedMs < 50, 'the second read does not wait for the follower')
    node.receive = receive
    await world.run(world.nowMs + 2_000)
    const before = forwarded()
    assert.deepEqual([await run(follower, ['GET k']), forwarded()], [['v'], before])
  })

  it('leaves an expired key to the leader, together with the reads behind it', async () => {
    const { run, world, leader, follower, forwarded } = await start(3, 1)
    await run(leader, ['SET a 1', 'SET b 2 PX 100', 'SET c 3'])
    await world.run(world.nowMs + 200)
    const before = forwarded()
    assert.deepEqual(await run(follower, ['GET a', 'GET b', 'GET c']), ['1', 'nil', '3'])
    assert.equal(forwarded(), before + 2)
    assert.deepEqual([await run(follower, ['GET b']), forwarded()], [['nil'], before + 2])
  })

  it('runs a long read in its own thread, and leaves it to the leader only if it meets an expiry', async context => {
    const { steps } = shortRunLimits
    context.after(() => Object.assign(shortRunLimits, { steps }))
    Object.assign(shortRunLimits, { steps: 1 })
    const { run, world, leader, follower, forwarded } = await start(3, 1)
    const fields = Array.from({ length: 300 }, (_, i) => `f${i} v`).join(' ')
    await run(leader, [`HSET h ${fields}`, 'SET c 3'])
    const before = forwarded()
    assert.deepEqual([await run(follower, ['HGETALL h', 'GET c']), forwarded()], [['list', '3'], before])
    await run(leader, ['HPEXPIRE h 100 FIELDS 1 f99'])
    await world.run(world.nowMs + 200)
    assert.deepEqual([await run(follower, ['HGETALL h']), forwarded()], [['list'], before + 1])
  })

  it('leaves a locked key to the leader, which waits for the transaction', async () => {
    const { run, follower } = await start(3, 8)
    const keys = Array.from({ length: 16 }, (_, i) => `k${i}`)
    // The reply comes before the other shards have applied their parts.
    await run(follower, [`MSET ${keys.map(key => `${key} ${key}`).join(' ')}`])
    const reads = keys.map(key => `GET ${key}`)
    assert.deepEqual(await run(follower, reads), keys)
  })

  it('keeps the order of a pipeline, and reports the errors of commands', async () => {
    const { run, follower } = await start(3, 1)
    const replies = await run(follower, ['GET k', 'SET k 1', 'GET k', 'LLEN k', 'SET k 2', 'GET k'])
    assert.deepEqual(replies, ['nil', 'success', '1', 'WRONG_TYPE', 'success', '2'])
    assert.deepEqual(await run(follower, ['GET k'], { forward: false }), ['NOT_LEADER'])
  })
})

describe('the reads of a pipeline', () => {
  it('run concurrently on one replica, and wait when they change to another', () => {
    const order = new CallOrder()
    const waits = [true, true, false].map(
      isAtFollower => order.enter(0, null, true, isAtFollower).previous !== null,
    )
    assert.deepEqual(waits, [false, false, true])
  })
})
