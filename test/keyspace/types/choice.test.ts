import assert from 'node:assert/strict'
import { it } from 'node:test'
import { encodeEnvelope } from '../../../src/commands/machine/envelope.ts'
import { featureLevels } from '../../../src/feature-levels.ts'
import { Prng } from '../../../src/lib/prng.ts'
import { rejection, Shard } from '../../commands/shard.ts'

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
    (shard.call(command, key, '20') as [string][]).map(([name]) => name)
  const pop = () => {
    const popped = draw('SPOP', 'set')
    shard.call('SADD', 'set', ...popped)
    return popped
  }
  for (const next of [
    () => draw('SRANDMEMBER', 'set'),
    () => draw('HRANDFIELD', 'hash'),
    () => draw('ZRANDMEMBER', 'zset'),
    pop,
  ]) {
    const hits = new Map(names.map(name => [name, 0]))
    for (let i = 0; i < 1_000; i++) for (const name of next()) hits.set(name, hits.get(name)! + 1)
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

it('the first SPOP from a large set counts it in increments, before its entry changes anything', () => {
  const shard = Object.assign(new Shard(), { level: featureLevels.proportionalCosts })
  shard.call('SADD', 'k', ...Array.from({ length: 20_000 }, (_, i) => `m${i}`))
  const { machine, nowMs: timestampMs, level } = shard
  const entry = encodeEnvelope({
    timestampMs,
    session: null,
    operations: [shard.operation('SPOP', 'k')],
    level,
  })
  const increments = [2, 3].map(index => {
    const { size } = shard.rows
    let count = 0
    for (; machine.applyEntry(index, entry, 0).length === 0; count++)
      assert.deepEqual([machine.isPartial, shard.rows.size], [true, size])
    return count
  })
  assert.deepEqual([increments, shard.call('SCARD', 'k')], [[2, 0], 19_998])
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
