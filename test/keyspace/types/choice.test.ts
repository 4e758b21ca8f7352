import assert from 'node:assert/strict'
import { it } from 'node:test'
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
