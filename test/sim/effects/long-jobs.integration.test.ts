/** What one long script or read may delay, and what it must not. */
import assert from 'node:assert/strict'
import { afterEach, before, describe, it, type TestContext } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { sleep } from '../../../src/base/lib/clock.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Call } from '../../../src/cluster/node/ports.ts'
import { CallOrder } from '../../../src/cluster/node/routing/call-order.ts'
import type { LongRunner } from '../../../src/cluster/shard/jobs/long-runner.ts'
import { stallMs } from '../../../src/cluster/shard/jobs/stalls.ts'
import type { Replica } from '../../../src/cluster/shard/replica/replica.ts'
import { shortRunLimits } from '../../../src/core/commands/scripts/supervision.ts'
import { readPiece } from '../../../src/core/commands/transactions/commands.ts'
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import { keyIn } from '../fork.ts'
import { callOf, type Sent, send, withSession } from '../scripted-calls.ts'
import { SimCluster } from '../sim-cluster.ts'
import { evalOf, sceneOn, withLongRuns } from './scene.ts'

const shardCount = 4
const runMs = 12_000
const cluster = new SimCluster(3, { isWatched: true, shardCount })
const { world } = cluster
const pass = (ms: number) => world.run(world.nowMs + ms)
const long = (body: string) => `for i = 1, ${2 * shortRunLimits.steps} do end ${body}`

async function finished(sent: Sent, ms = 2 * runMs): Promise<string> {
  await world.run(world.nowMs + ms, () => sent.outcome !== 'pending')
  return sent.outcome === 'done' ? sent.text : sent.outcome
}

const longRunnerOf = ({ writes }: Replica) =>
  (writes as unknown as { options: { longRunner: LongRunner } }).options.longRunner

let scenes = 0
let restore = () => {}

/** Makes the long runs of a shard take `ms`, and counts them. */
function slowShard(shard: number, ms = runMs) {
  const scene = sceneOn(cluster, { below: () => shard } as unknown as Prng, `long-${scenes++}`)!
  const random = new Prng(scenes)
  const longRunner = longRunnerOf(scene.replica)
  const { start } = longRunner
  const runs = { count: 0 }
  longRunner.start = (run, done) => {
    runs.count++
    return start(run, outcome => scene.leader.clock.soon(ms, () => done(outcome)))
  }
  restore = () => Object.assign(longRunner, { start })
  const newSession = sceneOn(cluster, random, '')!.newSession
  const keyOf = (other: number) => `{${keyIn(other, shardCount)}}${scenes}`
  /** Returns the reply to a call that must not wait for the long run. */
  const promptly = (call: Call, at = scene.leader) => finished(send(at, call), 500)
  return { ...scene, newSession, runs, keyOf, promptly }
}

before(async () => {
  assert.ok(await cluster.boot(3))
  // The leaders move to their planned nodes.
  await pass(15_000)
})
afterEach(() => {
  restore()
  assert.deepEqual([...cluster.invariants!.violations, ...cluster.violations], [])
})

describe('a long script', () => {
  const increment = long("return redis.call('incr', KEYS[1])")

  it('runs once while its shard is verified in a loop', async () => {
    const { leader, replica, key, runs } = slowShard(0, 2_000)
    const sent = send(leader, evalOf(increment, key))
    for (let i = 0; i < 20; i++) {
      await pass(200)
      const index = replica.proposeVerify()
      leader.node!.host.touch(replica)
      assert.ok(await world.run(world.nowMs + 1_000, () => replica.marks.verified?.index === index))
    }
    assert.deepEqual([sent.text, runs.count], ['1', 1])
  })

  it('is not restarted to balance the leaders', async () => {
    const { leader, other, key, runs } = slowShard(0, 3_000)
    const sent = send(leader, evalOf(increment, key))
    await pass(stallMs + 100)
    leader.node!.controller.balanceLeader(0, other!.nodeId)
    await pass(500)
    assert.ok(leader.node!.host.group(0)!.isLeader)
    assert.deepEqual([await finished(sent), runs.count], ['1', 1])
  })

  it('does not run again if it is killed during a change of leader', async () => {
    const { leader, other, replica, key, newSession } = slowShard(0)
    let kill = () => {}
    longRunnerOf(replica).start = (_, done) => {
      kill = () => done(new RoundhouseError('SCRIPT_KILLED', {}))
      return () => {}
    }
    const sent = send(leader, { ...evalOf(increment, key), session: newSession(), isSessionOwn: true })
    await pass(100)
    leader.node!.controller.transfer(0, other!.nodeId)
    await world.run(world.nowMs + 100, () => other!.node!.host.group(0)!.raft.term > replica.raft.term)
    kill()
    assert.equal(await finished(sent, 1_000), 'rejected')
    await pass(15_000)
    assert.equal(await finished(send(leader, callOf('EXISTS', key))), '0')
  })

  it('runs once if VERIFY entries fall between the chunks of its effects', async () => {
    const scene = slowShard(0, 0)
    const { leader, replica, key, runs, run } = scene
    const setAll = "for i = 1, 20 do redis.call('set', KEYS[1] .. i, i) end return 1"
    let verified = 0
    const play = async () => {
      const sent = send(leader, evalOf(setAll, key))
      while (sent.outcome === 'pending' && verified++ < 200) {
        replica.proposeVerify()
        leader.node!.host.touch(replica)
        await pass(5)
      }
      return sent.text
    }
    assert.equal(await withLongRuns(scene, () => {}, play), '1')
    assert.deepEqual([runs.count, verified > 2, (await run(callOf('GET', `${key}20`))).text], [1, true, '20'])
  })

  it('does not let a read see a key expire that it renews', async () => {
    const { leader, replica, key, run, promptly } = slowShard(0, 4_000)
    await run(callOf('SET', key, 'alive', 'PX', '500'))
    const sent = send(leader, evalOf(long("return redis.call('persist', KEYS[1])"), key))
    await pass(3_000)
    replica.proposeVerify()
    leader.node!.host.touch(replica)
    await pass(300)
    const waiting = send(leader, callOf('GET', key))
    for (const machine of cluster.machines)
      assert.equal(await promptly({ ...callOf('GET', key), read: 'stale' }, machine), 'alive', machine.nodeId)
    assert.deepEqual([await finished(sent), await finished(waiting)], ['1', 'alive'])
  })

  for (const [role, stalled, healthy] of [
    ['primary shard', 2, 0],
    ['participant', 1, 0],
  ] as const)
    it(`in the ${role} of a transaction keeps no key of another shard locked`, async () => {
      const { leader, other, key, keyOf, promptly, runs } = slowShard(stalled)
      const [shared, free] = [keyOf(healthy), keyOf(3 - stalled - healthy)]
      const script = send(leader, evalOf(increment, key))
      await pass(100)
      const transaction = send(other!, callOf('MSET', shared, 'last', key, 'last', free, 'last'))
      await pass(2_000)
      assert.equal(await promptly(callOf('APPEND', shared, 'a')), '1')
      await promptly(callOf('MSET', shared, 'b', free, 'b'), other)
      assert.equal(await promptly(callOf('GET', free)), 'b')
      assert.equal(await finished(script), '1')
      await finished(transaction)
      assert.deepEqual([transaction.outcome, runs.count], ['done', 1])
      for (const each of [shared, key, free]) assert.equal(await promptly(callOf('GET', each)), 'last')
    })

  it('keeps the order of pipelined scripts across shards if only the first needs its shard', async () => {
    const { leader, other, key, keyOf, promptly, newSession } = slowShard(2, 4_000)
    const append = "for _, key in ipairs(KEYS) do redis.call('append', key, ARGV[1]) end"
    const across = (second: string, text: string) => callOf('EVAL', append, '2', keyOf(0), second, text)
    await promptly(across(keyOf(1), 'a'), other)
    send(leader, evalOf(increment, key))
    await pass(100)
    const [order, session] = [new CallOrder(), newSession()]
    const sent = [across(keyOf(2), 'b'), across(keyOf(1), 'c'), across(keyOf(1), 'd')].map((call, i) =>
      send(other!, { ...call, order, session: { ...session, sequence: i + 1 }, isSessionOwn: true }),
    )
    await pass(2_000)
    assert.equal(await promptly(callOf('GET', keyOf(0))), 'a')
    await finished(sent[2]!)
    assert.equal(await promptly(callOf('GET', keyOf(0))), 'abcd')
  })

  for (const [hasSession, length] of [
    [true, '1'],
    [false, '5'],
  ] as const)
    it(`does not keep its shard from ending the transaction of a coordinator that has stopped, ${hasSession ? 'with' : 'without'} a session`, async () => {
      const { leader, other, key, keyOf, promptly, runs } = slowShard(2)
      const { coordinator } = other!.node!.router.transactions
      const { onStage } = coordinator
      coordinator.onStage = () => new Promise(() => {})
      const mset = callOf('MSET', keyOf(0), 'late', keyOf(2), 'late')
      send(other!, hasSession ? withSession(other!.node!, mset) : mset)
      await pass(100)
      coordinator.onStage = onStage
      const script = send(leader, evalOf(increment, key))
      await pass(3_000)
      assert.equal(await promptly(callOf('APPEND', keyOf(0), 'a')), length)
      assert.deepEqual([await finished(script), runs.count], ['1', 1])
    })
})

describe('a long read', () => {
  const readOf = (key: string) => callOf('EVAL_RO', long("return redis.call('get', KEYS[1])"), '1', key)
  const load = (key: string) => callOf('SCRIPT', 'LOAD', new TextDecoder().decode(readOf(key).args[0]))

  it('lets the writes of its shard continue, and does not time out', async () => {
    const { other, key, run, promptly } = slowShard(0)
    await run(callOf('SET', key, 'a'))
    await run(load(key))
    const read = send(other!, readOf(key))
    await pass(100)
    assert.equal(await promptly(callOf('APPEND', key, 'b')), '2')
    assert.equal(await finished(read), 'a')
  })

  /** Also slows the runs of a follower, which it returns as `follower`. `hash` is too large for the main thread. */
  async function slowHash(t: TestContext) {
    const scene = slowShard(0)
    const { key: hash, run } = scene
    const follower = scene.other!
    const longRunner = longRunnerOf(follower.node!.host.group(0)!)
    const [{ start }, { steps }] = [longRunner, shortRunLimits]
    t.after(() => {
      Object.assign(longRunner, { start })
      Object.assign(shortRunLimits, { steps })
    })
    await run(callOf('HSET', hash, ...Array.from({ length: 600 }, (_, i) => `f${i}`)))
    await pass(100)
    longRunner.start = (job, done) => start(job, outcome => follower.clock.soon(runMs, () => done(outcome)))
    Object.assign(shortRunLimits, { steps: 1 })
    return { ...scene, hash, follower }
  }

  for (const role of ['leader', 'follower'] as const)
    it(`does not let the write behind it in a pipeline time out at a ${role}`, async t => {
      const scene = await slowHash(t)
      const order = new CallOrder()
      const read = send(scene[role], { ...callOf('HGETALL', scene.hash), order })
      const write = send(scene[role], { ...callOf('INCR', `${scene.hash}n`), order })
      assert.deepEqual([await finished(write), read.outcome], ['1', 'done'])
    })

  it('does not time out if a follower leaves it to the leader after a long wait', async t => {
    const { follower, hash, run, promptly } = await slowHash(t)
    const read = send(follower, callOf('HGETALL', hash))
    await pass(runMs / 2)
    await run(callOf('SET', `${hash}e`, 'v', 'PX', '50'))
    await pass(60)
    assert.equal(await promptly(callOf('EXISTS', `${hash}e`), follower), '0')
    await finished(read)
    assert.equal(read.outcome, 'done')
  })

  it('is not overtaken by the next read of a pipeline if both are stale', async t => {
    const { follower, hash, run } = await slowHash(t)
    const stale = { order: new CallOrder(), read: 'stale' } as const
    const first = send(follower, { ...callOf('HGETALL', hash), ...stale })
    const second = send(follower, { ...callOf('HGET', hash, 'f0'), ...stale })
    await run(callOf('HSET', hash, 'f0', 'later'))
    assert.deepEqual([await finished(second), first.outcome], ['later', 'done'])
  })

  for (const isOwnKey of [false, true])
    it(`across shards is ${isOwnKey ? 'repeated if one of its keys' : 'not repeated if another key'} is written`, async t => {
      const { leader, replica, keyOf, run, runs, promptly } = slowShard(0, 0)
      const keys = [...Array.from({ length: 600 }, (_, i) => `${keyOf(0)}:${i}`), keyOf(1)]
      await run(callOf('SET', keys[0]!, 'v'))
      await pass(100)
      const longRunner = longRunnerOf(replica)
      const [{ start }, { steps }] = [longRunner, shortRunLimits]
      t.after(() => Object.assign(shortRunLimits, { steps }))
      Object.assign(shortRunLimits, { steps: 1 })
      longRunner.start = (job, done) => leader.clock.after(300, () => void start(job, done))
      const read = send(leader, callOf('EXISTS', ...keys))
      await pass(100)
      await promptly(isOwnKey ? callOf('DEL', keys[0]!) : callOf('SET', keyOf(0), 'v'))
      assert.deepEqual([await finished(read), runs.count], isOwnKey ? ['0', 2] : ['1', 1])
    })

  it('reports an expiry only once it is in the log', async () => {
    const { replica, key, run, runs } = slowShard(0, 100)
    await run(load(key))
    await run(callOf('SET', key, 'a', 'PX', '200'))
    const expiresAtMs = Number((await run(callOf('PEXPIRETIME', key))).text)
    await pass(300)
    assert.deepEqual([await run(readOf(key)).then(finished), runs.count], ['', 2])
    assert.ok(replica.logClockMs >= expiresAtMs)
  })
})

describe('a large transaction', () => {
  it('makes only one shard at a time wait for its piece, and lets small transactions pass', async t => {
    const usual = { ...transactionLimits }
    t.after(() => Object.assign(transactionLimits, usual))
    const limits = {
      inFlightArgumentsMax: 100,
      runningKeysMax: 100,
      largePieceBytes: 100,
      incrementItemsMax: 1,
    }
    Object.assign(transactionLimits, limits)
    const { leader, keyOf, promptly } = slowShard(0)
    const keys = Array.from({ length: 400 }, (_, i) => `large:${i}`)
    const large = send(leader, callOf('MSET', ...keys.flatMap(key => [key, 'v'])))
    const small = send(leader, callOf('MSET', keyOf(0), 'v', keyOf(1), 'v'))
    const leaders = cluster.machines
      .flatMap(({ node }) => [...node!.host.all()])
      .filter(each => each.isLeader)
    let partialMax = 0
    let inFlightMax = 0
    let isSmallFirst = false
    await world.run(world.nowMs + 500, () => {
      partialMax = Math.max(partialMax, leaders.filter(each => each.isPartial).length)
      inFlightMax = Math.max(inFlightMax, leaders.filter(each => each.raft.uncommittedBytes > 500).length)
      isSmallFirst ||= small.outcome === 'done' && large.outcome === 'pending'
      return false
    })
    assert.deepEqual([large.outcome, partialMax, inFlightMax, isSmallFirst], ['done', 1, 1, true])
    assert.equal(await promptly(callOf('EXISTS', ...keys)), '400')
  })

  it('does not make the calls that wait for its keys time out while its pieces take turns', async t => {
    const usual = { ...transactionLimits }
    t.after(() => Object.assign(transactionLimits, usual))
    Object.assign(transactionLimits, {
      inFlightArgumentsMax: 100,
      unpausedArgumentsMax: 200,
      largePieceBytes: 100,
    })
    const { leader, keyOf, promptly } = slowShard(0)
    const { steps } = leader.node!.router.transactions
    const finish = steps.finish.bind(steps)
    // Each piece is applied just before the coordinator would stop waiting for it, and together they outlast a call's timeout.
    t.mock.method(steps, 'finish', async (...args: Parameters<typeof finish>) => {
      await sleep(leader.clock, 1_900)
      return finish(...args)
    })
    const pairs = Array.from({ length: 400 }, (_, i) => [`${keyOf(i % shardCount)}:${i}`, 'v'])
    await promptly(callOf('MSET', ...pairs.flat()))
    const [first, second, last] = pairs.map(([key]) => key!)
    const sentSteps = t.mock.method(leader.node!.router.shards, 'call').mock
    const waiting = cluster.machines.flatMap(machine => [
      send(machine, callOf('STRLEN', last!)),
      send(machine, callOf('EXISTS', first!, second!, last!)),
    ])
    await pass(5_000)
    assert.deepEqual(new Set(waiting.map(({ outcome }) => outcome)), new Set(['pending']))
    await pass(2_000)
    assert.deepEqual(
      waiting.map(({ outcome, text }) => `${outcome} ${text}`),
      cluster.machines.flatMap(() => ['done 1', 'done 3']),
    )
    // EXISTS has read again after its wait, and has had its whole timeout for that.
    const reads = sentSteps.calls
      .map(each => each.arguments[1])
      .filter(call => call.command === readPiece.name)
    assert.ok(reads.length >= 6 && reads.every(({ timeoutMs }) => timeoutMs > 4_000), `${reads.length} reads`)
  })
})
