import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { Trace } from '../../../../src/cluster/node/slow-log/trace.ts'
import { merge } from '../../../../src/cluster/node/top/cluster-sample.ts'
import { HeavyRows } from '../../../../src/cluster/node/top/heavy-rows.ts'
import type { Sample, TopQuery } from '../../../../src/cluster/node/top/ports.ts'
import { prefixOf } from '../../../../src/cluster/node/top/prefix.ts'
import { Sampler } from '../../../../src/cluster/node/top/sampler.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { fixedSharding } from '../../../support/fixed-sharding.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

function setUp() {
  const clock = new ManualClock()
  const random = new Prng(1)
  const sampler = new Sampler({
    clock,
    random,
    sharding: fixedSharding(8),
    streamName: () => undefined,
  })
  const watch = (query: Partial<TopQuery> = {}) =>
    sampler.sample({ by: 'key', sort: 'calls', durationMs: 1_000, ...query })
  const call = (line: string, replyBytes = 0, trace = new Trace('grpc', '127.0.0.1:1')) => {
    const [name, ...args] = line.split(' ')
    sampler.note(trace, trace, name!, args.map(fromUtf8), 0, replyBytes)
  }
  return { clock, random, sampler, watch, call }
}

const linesOf = ({ rows }: Sample) => rows.map(row => `${row.label.name} ${row.reads} ${row.writes}`)
const assertNear = (actual: number, expected: number) =>
  assert.ok(Math.abs(actual / expected - 1) < 0.2, `${actual} is not near ${expected}`)

describe('the sampler of top', () => {
  it('runs only during a query, shares equal queries, and limits different ones', async () => {
    const { clock, sampler, watch } = setUp()
    assert.equal(sampler.isActive, false)
    assert.equal(watch(), watch())
    for (let shard = 1; shard < 32; shard++) void watch({ shard, durationMs: 2_000 })
    assert.throws(() => watch({ by: 'client' }), { code: 'OVERLOADED' })
    await clock.pass(1_000)
    assert.equal(sampler.isActive, true)
    await clock.pass(1_000)
    assert.deepEqual([sampler.isActive, clock.pending], [false, 0])
  })

  it('finds a key with 2% of the calls among a million, and a large value that is read rarely', async () => {
    const { clock, random, watch, call } = setUp()
    const [byCalls, byBytes] = [watch({ durationMs: 3_000 }), watch({ durationMs: 3_000, sort: 'bytes' })]
    for (let step = 0; step < 30; step++) {
      for (let i = 0; i < 2_000; i++) call(i % 50 === 0 ? 'GET hot' : `GET key:${random.below(1e6)}`)
      if (step % 10 === 5) call('GET large', 1e6)
      await clock.pass(100)
    }
    const { total, rows } = await byCalls
    assert.equal(rows[0]!.label.name, 'hot')
    assertNear(rows[0]!.reads, 400)
    assertNear(total.reads, 20_000)
    assert.equal(linesOf(await byBytes)[0], 'large 1 0')
  })

  it('finds a rare call that costs much time, and counts that time once', async () => {
    const { clock, watch, call } = setUp()
    const sample = watch({ by: 'command', sort: 'time' })
    const trace = new Trace('grpc', '127.0.0.1:1')
    for (let i = 0; i < 20_000; i++) call('GET a')
    trace.charge(800_000)
    for (const line of ['KEYS *', 'PING']) call(line, 0, trace)
    await clock.pass(1_000)
    const { total, rows } = await sample
    assert.deepEqual([rows[0]!.label.name, rows[0]!.timeUs], ['KEYS', 800_000])
    assertNear(total.timeUs!, 900_000)
  })

  it('counts a call once per row, and only the keys of the selected shard', async () => {
    const { clock, watch, call } = setUp()
    const shard = shardOfSlot(slotOf(fromUtf8('a:1')), 8)
    const samples = Promise.all([
      watch(),
      watch({ by: 'prefix' }),
      watch({ by: 'command' }),
      watch({ shard }),
    ])
    call('mget a:1 a:1 a:2')
    call('BLPOP a:1 0')
    await clock.pass(1_000)
    assert.deepEqual((await samples).map(linesOf), [
      ['a:1 1 1', 'a:2 1 0'],
      ['a:* 1 1'],
      ['MGET 1 0', 'BLPOP 0 1'],
      ['a:1 1 1'],
    ])
  })

  it('estimates a key of calls that have too many to count', async () => {
    const { clock, watch, call } = setUp()
    const samples = Promise.all([watch(), watch({ by: 'prefix' })])
    for (let i = 0; i < 300; i++)
      call(`MGET ${Array.from({ length: 50 }, (_, j) => `k:${i}:${j}`).join(' ')} k:hot`)
    await clock.pass(1_000)
    const [keys, prefixes] = await samples
    assertNear(keys.rows[0]!.reads, 300)
    assert.deepEqual([keys.rows[0]!.label.name, ...linesOf(prefixes)], ['k:hot', 'k:* 300 0'])
  })

  it('shows the connections of one user and host as one client', async () => {
    const { clock, watch, call } = setUp()
    const sample = watch({ by: 'client' })
    for (const from of ['127.0.0.1:1', '::ffff:127.0.0.1:2', '::1:3'])
      call('GET a', 0, new Trace('http', from))
    call('SET a b', 0, new Trace('http', '127.0.0.1:4', 'ada'))
    await clock.pass(1_000)
    assert.deepEqual(linesOf(await sample), ['127.0.0.1 2 0', '::1 1 0', '127.0.0.1 0 1'])
  })

  it('accepts any command with invalid arguments', () => {
    const { watch, call } = setUp()
    void watch({ by: 'prefix' })
    for (const name of [...commands.keys(), 'BLMPOP', 'BLMOVE', 'PUBLISH'])
      for (const args of ['', ' ', ' x', ' 9 9 x', ' -1 1 STREAMS x'])
        assert.doesNotThrow(() => call(name + args), name + args)
  })
})

describe('the samples of several nodes', () => {
  it('show which nodes were called, also for a row without time', () => {
    const sampleOf = (name: string, reads: number, timeUs: number): Sample => {
      const total = { reads, writes: 0, bytes: 0, timeUs }
      return { total, rows: [{ label: { kind: 'key', name, database: 0 }, shard: 0, ...total }] }
    }
    const samples = new Map([
      ['n1', sampleOf('hot', 3, 10)],
      ['n2', sampleOf('hot', 1, 90)],
      ['n3', sampleOf('other', 9, 0)],
    ])
    const calledBy = (sort: TopQuery['sort']) =>
      merge(samples, sort, () => 'n1').rows.map(({ called }) =>
        called.map(each => `${each.nodeId} ${each.share}`).join(', '),
      )
    assert.deepEqual(calledBy('calls'), ['n3 1', 'n1 0.75, n2 0.25'])
    assert.deepEqual(calledBy('time'), ['n2 0.9, n1 0.1', 'n3 1'])
  })
})

describe('the heavy rows', () => {
  it('keep a row that becomes hot after the table has filled with older ones', () => {
    const rows = new HeavyRows('calls', 16)
    const add = (name: string, reads = 1) =>
      rows.add({ label: { kind: 'key', name, database: 0 }, shard: 0, reads, writes: 0, bytes: 0, timeUs: 0 })
    for (let i = 0; i < 16; i++) add(`old${i}`, 20 + i)
    for (let i = 0; i < 3_000; i++) add(i % 50 < 10 ? 'hot' : `cold${i}`)
    const all = rows.heaviest(100)
    assert.ok(all.length <= 16)
    assert.equal(all[0]!.label.name, 'hot')
    assertNear(all[0]!.reads, 600)
  })
})

describe('a prefix', () => {
  it('replaces the parts of a key that identify an item', () => {
    const expected = {
      'session:17': 'session:*',
      'session:ab': 'session:*',
      'user:17:profile': 'user:*',
      'shop:17:cart:3': 'shop:*:cart:*',
      'bull:{mail}:wait': 'bull:{mail}:*',
      '{user17}:cart': '{user*}:*',
      'job:ab12:log': 'job:*',
      '/locks/a': '/locks/*',
      'order-0b9e4c1a-77f2': 'order-*',
      key17: 'key*',
      counter: 'counter',
    }
    for (const [key, prefix] of Object.entries(expected)) assert.equal(prefixOf(key), prefix)
  })
})
