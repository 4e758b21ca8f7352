/** The calls of a pipeline take effect in order, and a batch gives each the result that it would have had alone. */
import '../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { brokenOff } from '../../src/client/core/failure.ts'
import { NodeLink } from '../../src/client/core/node-link.ts'
import { type Client, connect } from '../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../src/testing.ts'
import { eventually } from '../support/cluster-harness.ts'

const keys = (prefix: string, length: number) => Array.from({ length }, (_, i) => `${prefix}:${i}`)
/** An error becomes its code. */
const plain = (results: readonly PromiseSettledResult<unknown>[]) =>
  results.map(each => (each.status === 'fulfilled' ? each.value : each.reason.code))

describe('a pipeline', () => {
  let cluster: Cluster
  let client: Client
  let other: Client
  const open = (database = 0) => connect({ addresses: cluster.addresses, timeout: 30_000, database })
  before(async () => {
    cluster = await startCluster({ shardCount: 8, settings: { message_timeout: '30s' } })
    await cluster.balanced()
    ;[client, other] = await Promise.all([open(), open()])
  })
  after(async () => {
    await Promise.all([client.close(), other.close()])
    await cluster.stop()
  })

  it('never shows a write before an earlier one', async () => {
    const all = keys('order', 8)
    const increment = "return redis.call('incr', ARGV[1])"
    let isWriting = true
    const writing = (async () => {
      for (let round = 0; round < 30; round++) {
        const pipeline = client.pipeline()
        for (const [i, key] of all.entries())
          if ((round + i) % 5 === 0) pipeline.eval(increment, ['declared'], [key])
          else pipeline.incr(key)
        assert.deepEqual(await pipeline.run(), new Array(all.length).fill(round + 1))
      }
    })().finally(() => {
      isWriting = false
    })
    while (isWriting) {
      const pipeline = other.pipeline()
      for (const key of all.toReversed()) pipeline.get(key)
      const seen = (await pipeline.run()).map(Number)
      assert.deepEqual(
        seen,
        seen.toSorted((a, b) => a - b),
      )
    }
    await writing
  })

  it('runs flushes, counts and blocking reads at their position', async () => {
    const pipeline = client.pipeline().set('x', 1).set('y', 1).flushdb().set('y', 2).set('z', 2).dbsize()
    assert.equal((await pipeline.run()).at(-1), 2)
    const blocked = client.pipeline().set('x', 3).xread({ events: '0' }, { block: 0 }).set('y', 3).run()
    await eventually('the first write is visible', 20_000, async () => (await other.get('x')) === '3')
    assert.equal(await other.get('y'), '2')
    await other.xadd('events', '*', { a: 1 })
    await blocked
    assert.equal(await other.get('y'), '3')
  })

  for (const [where, database, tag] of [
    ['several shards', 0, ''],
    ['one shard', 0, '{t}'],
    ['database 1', 1, ''],
  ] as const) {
    it(`gives each call its own result in ${where}`, async t => {
      const own = await open(database)
      t.after(() => own.close())
      const [a, b, c, list] = keys(`${tag}own`, 4) as [string, string, string, string]
      const results = await own
        .pipeline()
        .rpush(list, 'x')
        .set(a, 'text')
        .incr(a)
        .set(a, 1, { nx: true })
        .evalsha('0'.repeat(40), [b])
        .eval("redis.call('set', KEYS[1], 5); error('no')", [b])
        .incr(b)
        .rename(b, c)
        .get(c)
        .lrange(list, 0, -1)
        .eval('', [a])
        .incrby(c, 'many' as never)
        .settle()
      const alone = await own.incr(a).catch(error => error)
      assert.deepEqual(plain(results), [
        ...[
          1,
          true,
          alone.code,
          false,
          'NO_SCRIPT',
          'SCRIPT_ERROR',
          6,
          undefined,
          '6',
          ['x'],
          null,
          alone.code,
        ],
      ])
      assert.equal((results[2] as PromiseRejectedResult).reason.message, alone.message)
    })

    it(`keeps long replies and writes once if a response is lost in ${where}`, async t => {
      const own = await open(database)
      t.after(() => own.close())
      const all = keys(`${tag}lost`, 8)
      const text = 'x'.repeat(5_000)
      await Promise.all(all.map(key => own.set(key, text)))
      const { sendAtomic } = NodeLink.prototype
      let sent = 0
      t.mock.method(
        NodeLink.prototype,
        'sendAtomic',
        async function (this: NodeLink, ...args: Parameters<typeof sendAtomic>) {
          const attempt = await sendAtomic.apply(this, args)
          return ++sent === 1 && attempt.ok
            ? { ok: false, failure: brokenOff(this.address, 'lost') }
            : attempt
        },
      )
      const pipeline = own.pipeline()
      for (const key of all) pipeline.get(key).append(key, 'y')
      assert.deepEqual(
        await pipeline.run(),
        all.flatMap(() => [text, text.length + 1]),
      )
      assert.equal(sent, 2)
      for (const key of all) assert.equal(await own.get(key), `${text}y`)
    })
  }

  it('leaves the key of its first write as it is if that write changes nothing', async () => {
    await client.rpush('kept', 'a')
    const before = await client.keyRevision('kept')
    await client.pipeline().persist('kept').get('x').run()
    assert.deepEqual([await client.keyRevision('kept'), await client.lrange('kept', 0, -1)], [before, ['a']])
  })

  it('meets no limit of transactions', async () => {
    const all = keys('large', 12)
    const text = 'x'.repeat(900_000)
    const pipeline = client.pipeline()
    for (const key of all) pipeline.set(key, text)
    for (const key of all) pipeline.get(key).del(key)
    const results: unknown[] = await pipeline.run()
    assert.equal(results.filter(each => each === text).length, all.length)
  })

  it('has applied a prefix when its client is destroyed', async () => {
    const doomed = await open()
    const all = keys('prefix', 8_000)
    const pipeline = doomed.pipeline()
    for (const key of all) pipeline.set(key, 1)
    const settled = pipeline.settle()
    await eventually('it has started', 20_000, async () => (await other.exists(all[0]!)) === 1)
    await doomed.destroy()
    const results: PromiseSettledResult<unknown>[] = await settled
    const letters = results.map(each => (each.status === 'fulfilled' ? 'a' : each.reason.outcome[0]))
    assert.match(letters.join(''), /^a*u*r*$/)
    const found = (await other.mget(all[0]!, ...all.slice(1))).map(value => value ?? 0)
    assert.match(found.join(''), /^1+0*$/)
    assert.ok(found.every((value, i) => letters[i] === 'u' || (value === '1') === (letters[i] === 'a')))
  })
})

it('an unavailable shard fails only its own calls of a pipeline', async t => {
  const cluster = await startCluster({ nodes: 2, shardCount: 4, settings: { replication_factor: '1' } })
  t.after(() => cluster.stop())
  await cluster.balanced()
  const client = await connect({ addresses: [cluster.addresses[0]!], timeout: 4_000 })
  t.after(() => client.destroy())
  const all = keys('outage', 40)
  const owners = await Promise.all(all.map(async key => (await client.execute('SET', key, 0)).node))
  const isAlive = owners.map(node => node === cluster.addresses[0])
  assert.equal(new Set(isAlive).size, 2)
  await cluster.nodes[1]!.stop()
  const pipeline = client.pipeline()
  for (const key of all) pipeline.incr(key)
  const results: PromiseSettledResult<unknown>[] = await pipeline.settle()
  assert.deepEqual(
    results.map(each => (each.status === 'fulfilled' ? each.value : each.reason.outcome)),
    isAlive.map(each => (each ? 1 : 'refused')),
  )
})
