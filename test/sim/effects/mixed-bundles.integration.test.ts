import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { before, describe, it, mock } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Call } from '../../../src/cluster/node/ports.ts'
import { bundleLimits } from '../../../src/cluster/node/routing/bundle.ts'
import { CallOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { replyLimits } from '../../../src/cluster/node/routing/reply-budget.ts'
import { bundledReplyBytesMax } from '../../../src/cluster/shard/jobs/computed-series.ts'
import { keyIn } from '../fork.ts'
import { callOf, send, settle } from '../scripted-calls.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { plays } from './mixed-bundles.ts'
import { evalOf, type Scene, sceneOn, sendPipeline } from './scene.ts'

describe('a pipeline of reads, writes, scripts and transactions', () => {
  const cluster = new SimCluster(3, { isWatched: true, shardCount: 2 })
  const sceneOf = (name: string) => sceneOn(cluster, new Prng(name.length), name)!
  const incr = "return redis.call('incr', KEYS[1])"
  before(async () => assert.ok(await cluster.boot(3)))

  async function entriesOf<Result>(
    { replica }: Scene,
    run: () => Promise<Result>,
  ): Promise<[number, Result]> {
    const { lastIndex } = replica.raft
    const result = await run()
    return [replica.raft.lastIndex - lastIndex, result]
  }

  const rounds = (count: number, calls: readonly Call[]) =>
    new Array<readonly Call[]>(count).fill(calls).flat()

  for (const where of ['leader', 'other'] as const)
    it(`takes one entry if it is sent to the ${where === 'other' ? 'follower' : where}`, async () => {
      const scene = sceneOf(`one entry ${where}`)
      const { key, run } = scene
      await run(evalOf(incr, key), scene[where])
      const multi = callOf('KEY.EXEC', key, 'INCR', '1', key)
      const calls = rounds(10, [evalOf(incr, key), callOf('GET', key), multi, callOf('INCR', key)])
      const [entries, sent] = await entriesOf(scene, () => sendPipeline(scene, scene[where]!, calls))
      assert.deepEqual(
        sent.filter((_, i) => i % 4 === 1).map(({ text }) => Number(text)),
        Array.from({ length: 10 }, (_, i) => 2 + 3 * i),
      )
      assert.equal(entries, 1)
    })

  it('is forwarded as one bundle even without a session', async () => {
    const scene = sceneOf('no session')
    const { key, other } = scene
    const order = new CallOrder()
    const calls = rounds(10, [callOf('RPUSH', key, 'a', 'b'), callOf('LLEN', key), callOf('LPOP', key)])
    const [entries, sent] = await entriesOf(scene, async () => {
      const sent = calls.map(call => send(other!, { ...call, order }))
      await settle(cluster, sent)
      return sent
    })
    assert.deepEqual([entries, sent.at(-2)!.text, sent.at(-1)!.text], [1, '11', 'b'])
  })

  for (const keyCount of [0, 1])
    it(`orders a stream's script that declares ${keyCount} keys in the shards that it does not name`, async () => {
      const [order, { other }] = [new CallOrder(), sceneOf('undeclared')]
      const [declared, key] = [0, 1].map(shard => `{${keyIn(shard, 2)}}undeclared-${keyCount}`) as [
        string,
        string,
      ]
      const script = `return redis.call('incr', ARGV[1]) -- ${keyCount}`
      const calls = rounds(4, [
        callOf('INCR', key),
        callOf('EVAL', script, String(keyCount), ...[declared].slice(0, keyCount), key),
        callOf('GET', key),
      ])
      // The second time, the node knows the script.
      for (const start of [0, 8]) {
        const sent = calls.map(call => send(other!, { ...call, order }))
        await settle(cluster, sent)
        assert.deepEqual(
          sent.map(({ text }) => Number(text) - start),
          [1, 2, 2, 3, 4, 4, 5, 6, 6, 7, 8, 8],
        )
      }
    })

  it('keeps a write that waits for a lock behind the retry of an earlier one', async () => {
    const cluster = new SimCluster(3, { isWatched: true, shardCount: 2 })
    assert.ok(await cluster.boot(1))
    const { world, machines } = cluster
    const [leader, order] = [machines[0]!, new CallOrder()]
    const replica = leader.node!.host.group(0)!
    const [locked, key] = [keyIn(0, 2), `{${keyIn(0, 2)}}free`]
    send(leader, callOf('MSET', locked, 'second', keyIn(1, 2), 'v'))
    assert.ok(await world.run(world.nowMs + 1_000, () => replica.locks.size > 0))
    // Raft drops one proposal, as during a transfer of leadership that is then aborted.
    mock.method(replica.raft, 'proposeAll', () => 'transferring', { times: 1 })
    const calls = [callOf('SET', key, 'first'), callOf('RENAME', locked, key), callOf('GET', key)]
    const sent = calls.map(call => send(leader, { ...call, order }))
    await settle(cluster, sent)
    assert.equal(sent[2]!.text, 'second')
  })

  it('does not run an EVALSHA with the body of an EVAL behind it', async () => {
    const scene = sceneOf('later body')
    const { key, other } = scene
    const script = `${incr} -- later`
    const bySha = callOf('EVALSHA', createHash('sha1').update(script).digest('hex'), '1', key)
    const calls = [bySha, callOf('INCR', key), bySha, evalOf(script, key), bySha]
    const sent = await sendPipeline(
      scene,
      other!,
      calls.map(call => ({ ...call, database: 1 })),
    )
    assert.deepEqual(
      sent.map(({ outcome, text }) => text || outcome),
      ['rejected', '1', 'rejected', '2', '3'],
    )
  })

  it('adds nothing to the log for reads that no write precedes, or none follows', async () => {
    const scene = sceneOf('plain reads')
    const { key, other, replica } = scene
    const { revision } = replica
    const reads = rounds(5, [callOf('GET', key)])
    const sent = await sendPipeline(scene, other!, [...reads, callOf('INCR', key), ...reads])
    assert.deepEqual([sent[4]!.text, sent[10]!.text, replica.revision - revision], ['', '1', 1])
  })

  it('keeps large replies out of the log', async () => {
    const scene = sceneOf('large replies')
    const { key, run, other, replica } = scene
    await run(callOf('SET', key, '.'.repeat(2 * bundledReplyBytesMax)))
    const { appliedBytes } = replica
    const sent = await sendPipeline(
      scene,
      other!,
      rounds(20, [callOf('INCR', `${key}n`), callOf('GET', key)]),
    )
    assert.deepEqual(new Set(sent.map(({ outcome }) => outcome)), new Set(['done']))
    assert.ok(replica.appliedBytes - appliedBytes < bundledReplyBytesMax)
  })

  it('returns the error of a read, and continues', async () => {
    const scene = sceneOf('wrong type')
    const { key, other } = scene
    const sent = await sendPipeline(
      scene,
      other!,
      rounds(2, [callOf('INCR', key), callOf('LLEN', key), callOf('INCR', key)]),
    )
    assert.deepEqual(
      sent.map(({ outcome, text }) => text || outcome),
      ['1', 'rejected', '2', '3', 'rejected', '4'],
    )
  })

  it('returns replies that exceed one response in full', async () => {
    const scene = sceneOf('long replies')
    const { key, run, other } = scene
    const value = '.'.repeat(1024 * 1024)
    await run(callOf('SET', key, value))
    const sent = await sendPipeline(scene, other as SimMachine, rounds(7, [callOf('GETEX', key, 'PERSIST')]))
    assert.deepEqual(
      sent.map(({ text }) => text.length),
      new Array(7).fill(value.length),
    )
  })

  it('runs writes with large replies only while there is memory for them', async () => {
    const scene = sceneOf('no memory')
    const { key, run, leader, newSession } = scene
    const { replies } = leader.node!.router.shards
    await run(callOf('SET', key, '.'.repeat(1024 * 1024)))
    const [order, session] = [new CallOrder(), newSession()]
    replies.charge(replyLimits.bytesMax)
    const sent = rounds(30, [callOf('GETEX', key)]).map((call, i) =>
      send(leader, { ...call, order, session: { ...session, sequence: i + 1 } }),
    )
    await cluster.world.run(cluster.world.nowMs + replyLimits.reviewMs / 2)
    assert.equal(sent.filter(({ outcome }) => outcome === 'done').length, bundleLimits.blindWritesMax + 2)
    replies.charge(-replyLimits.bytesMax)
    await settle(cluster, sent)
    assert.deepEqual(new Set(sent.map(({ outcome }) => outcome)), new Set(['done']))
  })

  for (const [name, play] of Object.entries(plays))
    it(`survives the race ${name}`, async () => {
      const scene = sceneOf(name)
      assert.equal(await play(scene), null)
      // A scenario checks nothing if its calls fail.
      if (name !== 'deposeLeader') assert.match((await scene.run(callOf('GET', scene.key))).text, /^\.*abc$/)
      assert.deepEqual([...cluster.invariants!.violations, ...cluster.violations], [])
    })
})
