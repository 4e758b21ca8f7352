/** Produces each cause of a slow call in a simulated cluster, and checks that the slow log names it. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type SlowPart, slowParts } from '../../src/base/api/slow-calls.ts'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { deferred } from '../../src/base/lib/deferred.ts'
import { type Call, execute, plainCall } from '../../src/cluster/node/ports.ts'
import { CallOrder } from '../../src/cluster/node/routing/call-order.ts'
import type { SlowCall, SlowCallsQuery } from '../../src/cluster/node/slow-log/ports.ts'
import { Trace } from '../../src/cluster/node/slow-log/trace.ts'
import { keyIn } from './fork.ts'
import { longScript } from './long-runs.ts'
import { SimCluster, type SimMachine, type SimSettings } from './sim-cluster.ts'

const shardCount = 2
const [key, otherKey] = [keyIn(0, shardCount), keyIn(1, shardCount)]

/** Three nodes, of which `leader` leads shard 0. */
class Scene {
  readonly cluster: SimCluster
  private sequence = 0

  private constructor(cluster: SimCluster) {
    this.cluster = cluster
  }

  static async start(settings: Partial<SimSettings> = {}, nodes = 3) {
    const cluster = new SimCluster(1, { shardCount, ...settings })
    assert.ok(await cluster.boot(nodes))
    const scene = new Scene(cluster)
    await scene.pass(3_000)
    return scene
  }

  get leader(): SimMachine {
    return this.cluster.machines.find(({ node }) => node?.host.group(0)?.isLeader === true)!
  }

  get followers(): SimMachine[] {
    return this.cluster.machines.filter(each => each !== this.leader)
  }

  pass(ms: number): Promise<unknown> {
    return this.cluster.world.run(this.cluster.world.nowMs + ms)
  }

  after(ms: number, run: () => void): void {
    this.cluster.world.at(ms, run)
  }

  stallDisk({ disk }: SimMachine, ms: number): void {
    disk.stall()
    this.after(ms, () => disk.unstall())
  }

  /** A session lets the router retry a write. */
  session(): Pick<Call, 'session'> {
    const id = Buffer.alloc(16)
    id.writeUIntBE(Math.floor(this.cluster.world.wallMs / 60_000) * 60_000, 0, 6)
    return { session: { id, sequence: ++this.sequence, ackedBelow: 1 } }
  }

  send(at: SimMachine, [command, ...args]: readonly string[], more: Partial<Call> = {}): Promise<unknown> {
    const call = plainCall(command!, args.map(fromUtf8), 5_000, null, new Trace('grpc', 'client:1'))
    return execute(at.node!, { ...call, ...more }).catch(error => error)
  }

  async finish<Result>(running: Promise<Result>): Promise<Result> {
    const { world } = this.cluster
    let isDone = false
    void running.finally(() => {
      isDone = true
    })
    assert.ok(await world.run(world.nowMs + 20_000, () => isDone))
    return running
  }

  /** Runs a call and returns its entry. */
  async logged(at: SimMachine, words: readonly string[], more: Partial<Call> = {}): Promise<SlowCall> {
    const startedMs = this.cluster.world.nowMs
    await this.finish(this.send(at, words, more))
    const call = logOf(at).find(({ command }) => command === words[0])
    assert.ok(call !== undefined, `${words[0]} is not in the log`)
    assert.ok(Math.abs(call.durationUs / 1_000 - (this.cluster.world.nowMs - startedMs)) < 0.01)
    return call
  }
}

const logOf = ({ node }: SimMachine) => node!.slowLog.list(1_000)

/** The part must have at least 85% of the time. */
function assertCause(call: SlowCall, part: SlowPart, cause: string, at?: SimMachine): void {
  const { partsUs, durationUs } = call
  const message = JSON.stringify(call)
  assert.equal(
    slowParts.reduce((sum, each) => sum + partsUs[each], 0),
    durationUs,
  )
  assert.ok(partsUs[part] >= 0.85 * durationUs, message)
  assert.equal(call.cause, cause, message)
  if (at !== undefined) assert.equal(call.causeNode, at.nodeId, message)
}

const set = ['SET', key, 'secret']

for (const where of ['the leader', 'another node'])
  describe(`the slow log of a call to ${where}`, () => {
    const start = async (settings?: Partial<SimSettings>) => {
      const scene = await Scene.start(settings)
      const { leader, followers } = scene
      return { scene, leader, followers, called: where === 'the leader' ? leader : followers[0]! }
    }

    it('stays empty while calls are fast, however long they wait on purpose', async () => {
      const { scene, called } = await start()
      for (const words of [set, ['GET', key], ['MSET', key, '1', otherKey, '2'], ['BLPOP', 'none', '2']])
        assert.ok(!((await scene.finish(scene.send(called, words))) instanceof Error))
      assert.deepEqual(scene.cluster.machines.flatMap(logOf), [])
    })

    it('names the disk of the leader, once and without the value', async () => {
      const { scene, leader, called } = await start()
      scene.stallDisk(leader, 300)
      const call = await scene.logged(called, set)
      assertCause(call, 'disk', 'journal_sync', leader)
      assert.deepEqual([call.shard, call.subject?.name, call.error], [0, key, ''])
      assert.doesNotMatch(JSON.stringify(call), /secret/)
      assert.equal(scene.cluster.machines.flatMap(logOf).length, 1)
    })

    it('names replication if the disks of the followers are slow', async () => {
      const { scene, leader, followers, called } = await start()
      for (const each of followers) scene.stallDisk(each, 300)
      assertCause(await scene.logged(called, set), 'replication', 'replicas', leader)
    })

    it('divides the time between the disk and the followers', async () => {
      const { scene, leader, followers, called } = await start()
      scene.stallDisk(leader, 100)
      for (const each of followers) scene.stallDisk(each, 300)
      const { disk, replication } = (await scene.logged(called, set)).partsUs
      assert.ok(Math.abs(disk - 100_000) < 5_000 && Math.abs(replication - 200_000) < 5_000)
    })

    it('explains a timeout, also if the leader responds after it', async () => {
      const { scene, leader, followers, called } = await start()
      for (const each of followers) scene.stallDisk(each, 400)
      if (called !== leader)
        scene.after(180, () => scene.cluster.network.clog(leader.address, called.address, 75))
      const { error } = await scene.logged(called, set, { timeoutMs: 200 })
      assert.match(error, /^(OUTCOME_UNKNOWN|DEADLINE)$/)
      await scene.pass(500)
      assertCause(logOf(called)[0]!, 'replication', 'replicas', leader)
    })

    it('gives the writes of a pipeline the cause of those in front of them', async () => {
      const { scene, leader, called } = await start()
      const order = new CallOrder()
      scene.stallDisk(leader, 400)
      const sent: Promise<unknown>[] = []
      for (let i = 0; i < 10; i++) {
        sent.push(scene.send(called, i % 4 === 3 ? ['GET', key] : set, { order, ...scene.session() }))
        await scene.pass(10)
      }
      await scene.finish(Promise.all(sent))
      assert.equal(logOf(called).length, 10)
      for (const call of logOf(called)) assertCause(call, 'disk', 'journal_sync', leader)
    })

    it('names the lock of a transaction, for reads, writes and other transactions', async () => {
      const { scene, leader, followers, called } = await start()
      const { coordinator } = followers[1]!.node!.router.transactions
      const resumed = deferred<void>()
      coordinator.onStage = stage => (stage === 'committed' ? resumed.promise : undefined)
      const mset = ['MSET', key, '1', otherKey, '2']
      void scene.send(followers[1]!, mset)
      await scene.pass(20)
      scene.after(500, () => resumed.resolve())
      const sent = [set, ['GET', key], mset].map(words => scene.send(called, words))
      await scene.finish(Promise.all([...sent, scene.send(followers[1]!, ['DEL', key, otherKey])]))
      assert.equal(logOf(called).length, 3)
      // The MSET can wait in either of its shards.
      for (const call of logOf(called))
        assertCause(call, 'lock', 'lock', call.command === 'MSET' ? undefined : leader)
      assertCause(logOf(followers[1]!).find(({ command }) => command === 'DEL')!, 'lock', 'lock')
    })

    it('follows a transaction to the disk of one of its shards', async () => {
      const { scene, leader, called } = await start()
      scene.stallDisk(leader, 300)
      assertCause(
        await scene.logged(called, ['MSET', key, '1', otherKey, '2']),
        'disk',
        'journal_sync',
        leader,
      )
    })

    it('tells a long script from the write behind it', async () => {
      const { scene, leader, called } = await start()
      scene.cluster.longRuns.prolongNext(0, 700)
      const script = longScript("return redis.call('INCR', KEYS[1])")
      const running = scene.send(called, ['EVAL', script, '1', key])
      await scene.pass(50)
      assertCause(await scene.logged(called, set), 'queue', 'long_write', leader)
      await scene.finish(running)
      const [call, ...others] = logOf(called).filter(({ command }) => command !== 'SET')
      assertCause(call!, 'execution', 'execution', leader)
      assert.deepEqual([call!.command, call!.subject?.name, others], ['EVAL', key, []])
    })

    it('names the disk for data that is not cached', async () => {
      const { scene, called } = await start({
        coldStore: { loadMs: 300, pages: 16 },
        hostLimits: { checkpointAgeMsMax: 1_000 },
      })
      // The simulated cache switches its checks off for a while now and then.
      const keysOf = (command: string) => Array.from({ length: 50 }, (_, i) => `{${key}}${command}${i}`)
      for (const command of ['GET', 'INCR']) {
        for (const each of keysOf(command)) await scene.finish(scene.send(called, ['SET', each, '1']))
        await scene.pass(5_000)
        for (const each of keysOf(command)) await scene.finish(scene.send(called, [command, each]))
        const calls = logOf(called).filter(each => each.command === command)
        assert.ok(calls.length > 0)
        for (const call of calls) assertCause(call, 'disk', 'cold_read')
      }
    })

    it('blames a pause of the leader instead of its disk', async () => {
      const { scene, leader, called } = await start()
      scene.stallDisk(leader, 5)
      scene.after(4, () => Object.assign(leader.clock, { isPaused: true }))
      scene.after(600, () => leader.clock.resume())
      assertCause(await scene.logged(called, set), 'queue', 'busy_node', leader)
    })

    it('names a backup that holds writes', async () => {
      const { scene, leader, called } = await start()
      leader.node!.host.hold(300)
      assertCause(await scene.logged(called, set), 'queue', 'backup', leader)
    })

    it('logs appends that share an entry, each under its stream', async () => {
      const { scene, leader, called } = await start()
      const { streams } = called.node!
      const options = { name: 's', partitions: 1, retentionMs: null, retentionBytes: null, ifMissing: false }
      await scene.finish(streams.create({ ...options, slots: [0] }))
      scene.stallDisk(leader, 300)
      const batch = { stream: 's', partition: 0, session: null, timeoutMs: 5_000 }
      const records = [{ key: null, value: fromUtf8('v'), headers: [], type: 0 }]
      const produce = () => streams.produce({ ...batch, records, trace: new Trace('http', 'client:1') })
      await scene.finish(Promise.all([produce(), produce(), produce()]))
      assert.deepEqual(
        logOf(called).map(({ command, subject }) => `${command} ${subject?.name}`),
        Array(3).fill('PRODUCE s'),
      )
      for (const call of logOf(called)) assertCause(call, 'disk', 'journal_sync', leader)
    })
  })

describe('the slow log', () => {
  it('names the network between the called node and the leader', async () => {
    const scene = await Scene.start()
    const { leader, followers } = scene
    scene.cluster.network.clog(followers[0]!.address, leader.address, 250)
    assertCause(await scene.logged(followers[0]!, set), 'network', 'network', leader)
  })

  it('names replication for a read that waits for a quorum', async () => {
    const scene = await Scene.start()
    const { leader, followers } = scene
    for (const { address } of followers) scene.cluster.network.clog(address, leader.address, 250)
    assertCause(await scene.logged(leader, ['GET', key]), 'replication', 'replicas', leader)
  })

  for (const fault of ['crashed', 'been partitioned', 'frozen'])
    it(`names the leader that has ${fault}, for every kind of call and at every node`, async () => {
      const scene = await Scene.start({}, 4)
      const { leader, followers } = scene
      assert.ok(followers.some(({ node }) => node!.host.group(0) === undefined))
      // The election after a crash is too quick for the slow log, unless its first attempt is lost.
      const { faults } = scene.cluster.network
      faults.lossByKind = new Map([['MsgPreVote', 1]])
      scene.after(150, () => Object.assign(faults, { lossByKind: new Map() }))
      if (fault === 'crashed') leader.crash()
      else if (fault === 'frozen') leader.clock.isPaused = true
      else scene.cluster.network.isolate(leader.address)
      const sendAll = () =>
        followers.flatMap(at =>
          [set, ['GET', key], ['MSET', key, '1', otherKey, '2'], ['EVAL', 'return 1', '1', key]].map(words =>
            scene.send(at, words, scene.session()),
          ),
        )
      const early = sendAll()
      await scene.pass(20)
      await scene.finish(Promise.all([...early, ...sendAll()]))
      const calls = followers.flatMap(logOf)
      assert.ok(calls.length >= early.length)
      for (const call of calls.filter(({ cause }) => cause !== 'lock')) {
        assert.deepEqual([call.causeNode, call.error], [leader.nodeId, ''], JSON.stringify(call))
        // After the election, a SET may also wait for the lock of an MSET.
        const { partsUs, durationUs } = call
        const unlocked = { ...call, durationUs: durationUs - partsUs.lock, partsUs: { ...partsUs, lock: 0 } }
        if (call.command === 'SET') assertCause(unlocked, 'leader', 'no_leader', leader)
      }
    })

  it('does not blame a healthy leader on a node that is cut off', async () => {
    const scene = await Scene.start()
    const called = scene.followers[0]!
    scene.cluster.network.isolate(called.address)
    assertCause(await scene.logged(called, set, scene.session()), 'leader', 'no_leader', called)
  })

  it('merges the logs of all nodes, and lists those that do not respond', async () => {
    const scene = await Scene.start()
    const { leader, followers } = scene
    for (const [i, called] of [leader, ...followers].entries()) {
      scene.stallDisk(leader, 400 - 100 * i)
      await scene.logged(called, set)
    }
    const read = async (limit: number, more: Partial<SlowCallsQuery> = {}) => {
      const { calls, missing } = await scene.finish(leader.node!.slowCalls({ limit, ...more }))
      return [calls.map(({ node }) => node), missing]
    }
    const [first, second] = followers.map(({ nodeId }) => nodeId)
    assert.deepEqual(await read(2), [[second, first], []])
    assert.deepEqual(await read(2, { sort: 'duration' }), [[leader.nodeId, first], []])
    assert.deepEqual(await read(1, { minUs: 250_000 }), [[first], []])
    assert.deepEqual(await read(9, { sinceMs: logOf(followers[0]!)[0]!.timeMs, sort: 'duration' }), [
      [first, second],
      [],
    ])
    scene.cluster.network.isolate(followers[0]!.address)
    assert.deepEqual(await read(10), [[second, leader.nodeId], [first]])
  })
})
