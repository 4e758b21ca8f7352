/** Pipelines that meet a failure at a moment which random faults rarely choose. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { levelMin } from '../../../src/base/feature-levels.ts'
import { pairLimits } from '../../../src/cluster/node/total-order/total-order.ts'
import { decide, finish, prepare, resolve } from '../../../src/core/commands/transactions/commands.ts'
import { decodeFinish, decodePrepare } from '../../../src/core/commands/transactions/messages.ts'
import { conflict } from '../../../src/core/commands/transactions/participant.ts'
import { pieceSteps } from '../../../src/core/keyspace/transactions/rows.ts'
import { textOf } from '../client.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { keyOf, openConnection } from './pipeline-rules.ts'
import type { Words } from './scene.ts'

const { commitMsMax } = pairLimits
// Most scenes need a batch of exactly two shards.
pairLimits.commitMsMax = 0

const shards = [0, 1, 2, 3, 4, 5, 6, 7]
const ledBy = ({ node }: SimMachine) => shards.filter(shard => node!.host.group(shard)?.isLeader)
const increments = (name: string, ...of: number[]) => of.map((shard): Words => ['INCR', keyOf(shard, name)])

async function start(settings: Partial<SimMachine> = {}) {
  const cluster = new SimCluster(7, { shardCount: shards.length })
  const { world, machines } = cluster
  assert.ok(await cluster.boot(3, machine => Object.assign(machine, settings)))
  await world.runPatiently(
    world.nowMs + 10_000,
    () => machines[0]!.node!.status().rebalance.leadersToMove === 0,
  )
  await world.run(world.nowMs + 500)
  const last = machines.find(each => ledBy(each).includes(7))!
  const [own, other] = machines.filter(each => each !== last) as [SimMachine, SimMachine]
  /** Sends the calls through `own`. Returns a function that runs the cluster until they have ended. */
  const pipeline = (calls: readonly Words[]) => {
    const send = openConnection(cluster, own)
    const sentMs = world.nowMs
    let result: { readonly texts: (string | null)[]; readonly ms: number } | null = null
    const replies = calls.map(words =>
      send(words).then(
        ({ reply }) => textOf(reply),
        error => String(error.code),
      ),
    )
    void Promise.all(replies).then(texts => (result = { texts, ms: world.nowMs - sentMs }))
    return async () => {
      assert.ok(await world.run(world.nowMs + 20_000, () => result !== null), 'no response')
      return result!
    }
  }
  const pass = (ms: number) => new Promise<void>(end => world.at(ms, end))
  return { world, machines, own, other, last, pipeline, pass }
}

describe('the MSETs of several connections', () => {
  it('share a commit, and each sets all its keys', async () => {
    const { own, pipeline } = await start()
    const { counters } = own.node!.router.transactions.coordinator
    const before = counters.committed
    const names = ['a', 'b', 'c', 'd', 'e', 'f']
    const ends = names.map(name => pipeline([['MSET', keyOf(0, name), name, keyOf(7, name), name]]))
    for (const end of ends) await end()
    assert.ok(counters.committed - before <= 3, `${counters.committed - before} commits`)
    for (const shard of [0, 7])
      assert.deepEqual((await pipeline(names.map(name => ['GET', keyOf(shard, name)]))()).texts, names)
  })
})

describe('a pipeline on healthy shards', () => {
  const neighbors: Record<string, (healthy: number, frozen: number[]) => Words[]> = {
    'has only frozen shards': (_, frozen) => increments('a', ...frozen),
    'has one frozen shard': healthy => increments('a', healthy, 7),
    'draws in a frozen shard': healthy => [['SPOP', keyOf(7, 'set')], ...increments('a', healthy)],
  }
  for (const featureLevelMax of [undefined, levelMin])
    for (const [name, callsOf] of Object.entries(neighbors))
      it(`does not wait for one that ${name}${featureLevelMax ? ', at the previous level' : ''}`, async () => {
        const { own, other, last, pipeline } = await start(featureLevelMax ? { featureLevelMax } : {})
        const healthy = [ledBy(own)[0]!, ledBy(other)[0]!]
        await pipeline([['SADD', keyOf(7, 'set'), 'a', 'b', 'c']])()
        last.clock.isPaused = true
        pipeline(callsOf(healthy[0]!, ledBy(last)))
        pipeline(callsOf(healthy[1]!, ledBy(last)))
        const { texts, ms } = await pipeline(increments('b', ...healthy))()
        assert.deepEqual(texts, ['1', '1'])
        assert.ok(ms < 500, `${ms} ms`)
      })
})

describe('a pipeline', () => {
  for (const [syncMs, commits] of [
    [0.1, 0],
    [5, 1],
  ] as const)
    it(`of two calls takes ${commits} transactions if a sync takes ${syncMs} ms`, async context => {
      pairLimits.commitMsMax = commitMsMax
      context.after(() => (pairLimits.commitMsMax = 0))
      const { world, own, pipeline } = await start({ diskDelay: { minMs: syncMs, meanMs: 0.01 } })
      await pipeline(increments('first', ledBy(own)[0]!))()
      await world.run(world.nowMs + 100)
      assert.deepEqual((await pipeline(increments('a', 0, 7))()).texts, ['1', '1'])
      assert.equal(own.node!.stats().transactions_committed, commits)
    })

  for (const ahead of [0, 7])
    it(`commits although the log clock of shard ${ahead} is beyond the deadline of its first attempt`, async () => {
      const { machines, pipeline } = await start()
      const replica = machines.find(each => ledBy(each).includes(ahead))!.node!.host.group(ahead)!
      const stampMs = replica.stampMs.bind(replica)
      replica.stampMs = () => stampMs()! + 60_000
      await pipeline([['SET', keyOf(ahead, 'time'), '1']])()
      replica.stampMs = stampMs
      const { texts, ms } = await pipeline(increments('a', 0, 7))()
      assert.deepEqual(texts, ['1', '1'])
      assert.ok(ms < 500, `${ms} ms`)
    })

  it('releases its keys although the shard that should record its abort does not respond', async () => {
    const { own, other, pipeline } = await start()
    const [mine, theirs] = [ledBy(own)[0]!, ledBy(other)[0]!]
    const { steps } = own.node!.router.transactions
    const { call } = steps
    let isAborted = false
    steps.call = async (shard, command, ...rest) => {
      if (command === decide && shard === 7) isAborted = true
      if (command === decide && shard === 7) return await new Promise(() => {})
      if (shard === 7 && !isAborted) return { status: 'rejected', error: conflict('a key is locked') }
      return await call.call(steps, shard, command, ...rest)
    }
    const { texts, ms } = await pipeline(increments('a', mine, theirs, 7))()
    assert.deepEqual(texts, ['1', '1', '1'])
    assert.ok(ms < 500, `${ms} ms`)
  })

  it('does not wait for a trial that has a key in common and reads a silent shard', async () => {
    const { world, own, other, pipeline } = await start()
    const healthy = [ledBy(own)[0]!, ledBy(other)[0]!]
    const { host, router } = own.node!
    const [{ readable }, { call }] = [host, router.transactions.steps]
    host.readable = (shard, ...rest) => (shard === 7 ? null : readable.call(host, shard, ...rest))
    router.transactions.steps.call = (shard, ...rest) =>
      shard === 7 ? new Promise(() => {}) : call.call(router.transactions.steps, shard, ...rest)
    pipeline([
      ['EVAL', "return redis.call('GET', KEYS[1])", '1', keyOf(7, 'a')],
      ...increments('a', ...healthy),
    ])
    await world.run(world.nowMs + 30)
    const { texts, ms } = await pipeline(increments('a', ...healthy))()
    assert.deepEqual(texts, ['1', '1'])
    assert.ok(ms > 30 && ms < 500, `${ms} ms`)
  })

  it('is applied once if recovery has started while it held only locks', async () => {
    const { world, machines, pipeline, pass } = await start()
    const until = async (isMet: () => boolean) => {
      while (!isMet()) await pass(0.5)
    }
    const { resolver } = machines.find(each => ledBy(each).includes(0))!.node!.router.transactions
    let [locking, prepared, isFinished] = ['', 0, false]
    for (const { node } of machines) {
      const { steps } = node!.router.transactions
      const { call } = steps
      steps.call = async (shard, command, args, ...rest) => {
        const request = command === prepare ? decodePrepare(args) : null
        if (request?.step === pieceSteps.locks) locking ||= request.id
        if (request !== null && locking === '')
          return { status: 'rejected', error: conflict('a key is locked') }
        const isPiece = request?.id === locking && request.step === pieceSteps.parallel
        if (isPiece && shard === 0) {
          Object.assign(resolver, { isOrphan: (id: string) => id === locking })
          resolver.review()
          Reflect.deleteProperty(resolver, 'isOrphan')
        }
        if (command === resolve) await until(() => prepared === 2)
        const outcome = await call.call(steps, shard, command, args, ...rest)
        isFinished ||= command === finish && decodeFinish(args).id === locking
        if (isPiece) prepared++
        // The coordinator loses its patience, and withdraws at shard 0.
        if (isPiece && shard === 7) await until(() => isFinished).then(() => pass(200))
        return outcome
      }
    }
    await pipeline(increments('a', 0, 7))()
    assert.ok(isFinished)
    await world.run(world.nowMs + 3_000)
    const { texts } = await pipeline([0, 7].map((shard): Words => ['GET', keyOf(shard, 'a')]))()
    assert.deepEqual(texts, ['1', '1'])
  })
})
