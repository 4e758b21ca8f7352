import assert from 'node:assert/strict'
import { it } from 'node:test'
import { featureLevels } from '../../../../src/base/feature-levels.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { encodeEnvelope } from '../../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { Overlay } from '../../../../src/core/keyspace/rows/overlay.ts'
import { prefixes } from '../../../../src/core/keyspace/rows/rows.ts'
import { CacheBudget } from '../../../../src/storage/state/caches/cache-budget.ts'
import { CachedCounts } from '../../../../src/storage/state/caches/cached-counts.ts'
import { runAsJob } from '../../commands/run-as-job.ts'
import { plain, rejection, Shard } from '../../commands/shard.ts'

const members = Array.from({ length: 2_000 }, (_, i) => `m${i}`)

for (const [create, choose, args] of [
  ['SADD', 'SRANDMEMBER', members],
  ['HSET', 'HRANDFIELD', members.flatMap(name => [name, 'v'])],
] as const)
  it(`${choose} of many elements reads a large collection in order, instead of searching for each`, t => {
    const shard = new Shard()
    shard.call(create, 'k', ...args)
    const range = t.mock.method(shard.rows, 'range')
    for (const [count, distinct] of [
      [400, 400],
      [-50_000, members.length],
    ] as const) {
      const chosen = (shard.call(choose, 'k', String(count)) as [string][]).map(([name]) => name)
      assert.equal(chosen.length, Math.abs(count))
      assert.equal(new Set(chosen).size, distinct)
      assert.equal(new Set([...members, ...chosen]).size, members.length)
      assert.notDeepEqual(chosen, chosen.toSorted())
      assert.ok(range.mock.callCount() <= 4)
    }
  })

it('SPOP of many members reads them in order, except in an entry of an earlier feature level', t => {
  for (const level of [featureLevels.orderedChoices - 1, featureLevels.orderedChoices]) {
    const shard = new Shard()
    shard.level = level
    shard.call('SADD', 'k', ...members)
    const range = t.mock.method(shard.rows, 'range')
    const popped = (shard.call('SPOP', 'k', '40') as [string][]).map(([name]) => name)
    assert.equal(range.mock.callCount() <= 4, level === featureLevels.orderedChoices)
    const left = (shard.call('SMEMBERS', 'k') as [string][]).map(([name]) => name)
    assert.deepEqual([popped.length, [...popped, ...left].sort()], [40, members.toSorted()])
  }
})

it('every element is equally likely whatever its name, also in a collection of an earlier feature level', () => {
  const names = [...members, 'vip:1', 'vip:2', '', '\u00ff'.repeat(300)]
  const shard = new Shard()
  shard.call('SADD', 'set', ...names)
  shard.call('HSET', 'hash', ...names.flatMap(name => [name, 'v']))
  shard.call('ZADD', 'zset', ...names.flatMap(name => ['0', name]))
  shard.level = featureLevels.proportionalCosts
  const draw = (command: string, key: string) =>
    (shard.call(command, key, '100') as [string][]).map(([name]) => name)
  let revision = 10
  const pop = () => {
    const [reply] = runAsJob(shard.rows, [shard.operation('SPOP', 'set', '100')], shard.level, revision++)
    return (plain(reply!) as [string][]).map(([name]) => name)
  }
  for (const next of [
    () => draw('SRANDMEMBER', 'set'),
    () => draw('HRANDFIELD', 'hash'),
    () => draw('ZRANDMEMBER', 'zset'),
    pop,
  ]) {
    const hits = new Map(names.map(name => [name, 0]))
    for (let i = 0; i < 200; i++) for (const name of next()) hits.set(name, hits.get(name)! + 1)
    const share = 20_000 / names.length
    const chiSquare = [...hits.values()].reduce((sum, each) => sum + (each - share) ** 2 / share, 0)
    assert.ok(Math.max(...hits.values()) < 3 * share && chiSquare < 1.15 * names.length, `${chiSquare}`)
  }
})

it('a draw skips expired fields, however many there are', () => {
  const shard = Object.assign(new Shard(), { level: featureLevels.proportionalCosts })
  shard.call('HSET', 'k', 'live', 'v', ...members.flatMap(name => [name, 'v']))
  shard.call('HPEXPIRE', 'k', '1', 'FIELDS', String(members.length), ...members)
  shard.nowMs++
  assert.equal(shard.call('HRANDFIELD', 'k'), 'live')
  assert.deepEqual(shard.call('HRANDFIELD', 'k', '3'), [['live', null]])
})

it('an entry of level 9 pops the same with any cache', () => {
  const shard = Object.assign(new Shard(), { level: featureLevels.proportionalCosts })
  for (const key of 'ab') shard.call('SADD', key, ...Array.from({ length: 9_000 }, (_, i) => `m${i}`))
  const operations = [...'aba'].map(key => shard.operation('SPOP', key))
  const entry = encodeEnvelope({ timestampMs: shard.nowMs, session: null, operations, level: shard.level })
  const expected = new StateMachine(shard.rows.copy(), commands).apply(3, entry)
  for (const cacheBytes of [0, 2 ** 20]) {
    const rows = shard.rows.copy()
    const cache = new CachedCounts(rows, new CacheBudget(cacheBytes))
    const machine = new StateMachine(Object.assign(rows, { counts: cache.of.bind(cache) }), commands)
    assert.deepEqual(machine.applyEntry(3, entry, 0), [expected])
  }
})

it('a script of level 9 is charged for the row that it draws, and not for the count', t => {
  const shard = new Shard()
  shard.call('MSET', ...members.flatMap(name => [name, 'v']))
  const charge = t.mock.fn()
  const rows = Object.assign(new Overlay(shard.rows), {
    meter: { read: charge, write: charge, scan: charge },
  })
  assert.equal(rows.rowAt(prefixes.header, members.length, 1_999)?.[0], `${prefixes.header}m999`)
  assert.equal(charge.mock.callCount(), 1)
})

it('a leader draws without a scan, also at level 9, and sees the earlier writes of its job', t => {
  const shard = new Shard()
  shard.call('SADD', 'k', ...members)
  const range = t.mock.method(shard.rows, 'range')
  const added = members.slice(0, 1_000).map(name => `new ${name}`)
  const operations = [
    shard.operation('SREM', 'k', ...members.slice(1_000)),
    shard.operation('SADD', 'k', ...added),
    shard.operation('SPOP', 'k', '100'),
  ]
  const reply = runAsJob(shard.rows, operations, featureLevels.proportionalCosts, 2)[2]!
  const popped = new Set((plain(reply) as [string][]).map(([name]) => name))
  const [old, fresh] = [members.slice(0, 1_000), added].map(
    names => names.filter(name => popped.has(name)).length,
  )
  assert.ok(old! + fresh! === 100 && old! > 30 && fresh! > 30, `${old} and ${fresh}`)
  assert.ok(range.mock.calls.every(({ arguments: [from] }) => !from.startsWith(prefixes.field)))
})

it('every command that draws runs at the leader alone', () => {
  for (const { name, draws, work } of commands.values())
    if (draws !== undefined || name.includes('RANDOM')) assert.equal(work, 'unbounded', name)
})

it('a count that fits in no reply is rejected before anything is chosen, unless the key is missing', t => {
  const shard = new Shard()
  const below = t.mock.method(Prng.prototype, 'below', () => assert.fail('an element was chosen'))
  for (const [choose, create, ...args] of [
    ['SRANDMEMBER', 'SADD', 'a'],
    ['HRANDFIELD', 'HSET', 'a', '1'],
    ['ZRANDMEMBER', 'ZADD', '1', 'a'],
  ] as const) {
    assert.deepEqual(shard.call(choose, create, '-9223372036854775807'), [])
    shard.call(create, create, ...args)
    assert.throws(() => shard.call(choose, create, '-9223372036854775807'), rejection('REPLY_TOO_LARGE'))
  }
  assert.equal(below.mock.callCount(), 0)
})
