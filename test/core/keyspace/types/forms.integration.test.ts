import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels } from '../../../../src/base/feature-levels.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { packedLimits } from '../../../../src/core/keyspace/limits.ts'
import { decodeHeader, isPacked, prefixes } from '../../../../src/core/keyspace/rows/rows.ts'
import { wrongRowsIn } from '../../../sim/row-rules.ts'
import { randomCall } from '../../commands/redis/random-calls.ts'
import { PureRedis, type Seen } from '../../commands/redis/target.ts'
import { Shard } from '../../commands/shard.ts'
import { neverPacked, packedLimitsOf, withPackedLimits } from '../packed-limits.ts'

const newShard = (level: number = featureLevels.packedCollections) => Object.assign(new Shard(), { level })
const isPackedKey = ({ rows }: Shard, key: string) => isPacked(decodeHeader(rows.get(prefixes.header + key)!))
const rowsOf = (shard: Shard) => Object.keys(shard.dump()).filter(row => row[0] !== prefixes.clock)
const names = (count: number, from = 0) => Array.from({ length: count }, (_, i) => `e${1_000 + from + i}`)

/** For each type: its command, the arguments of an element, and the command that counts. */
const types = [
  ['HSET', (name: string) => [name, 'v'], 'HLEN'],
  ['RPUSH', (name: string) => [name], 'LLEN'],
  ['SADD', (name: string) => [name], 'SCARD'],
  ['ZADD', (name: string) => ['1', name], 'ZCARD'],
] as const

describe('a small collection', () => {
  for (const [add, argsOf, count] of types) {
    it(`that ${add} has written is one row, up to the limit`, () => {
      const shard = newShard()
      for (const name of names(packedLimits.elementsMax)) shard.call(add, 'k', ...argsOf(name))
      assert.deepEqual(rowsOf(shard), ['kk'])
      shard.call('COPY', 'k', 'k{k}')
      shard.call('DEL', 'k{k}')
      assert.deepEqual([rowsOf(shard), shard.machine.nextExpiry()], [['kk'], null])

      shard.call('PEXPIRE', 'k', '5000')
      shard.call(add, 'k', ...argsOf('one more'))
      assert.equal(isPackedKey(shard, 'k'), false)
      assert.deepEqual(
        [shard.call(count, 'k'), shard.call('PTTL', 'k')],
        [packedLimits.elementsMax + 1, 5_000],
      )
      assert.equal(wrongRowsIn(shard.rows), null)
    })

    it(`is not packed by ${add} below feature level 8, but such an entry can change and convert one`, () => {
      const shard = newShard()
      shard.call(add, 'new', ...argsOf('a'))
      shard.level = 7
      shard.call(add, 'old', ...argsOf('a'))
      shard.call(add, 'new', ...argsOf('b'))
      assert.deepEqual([isPackedKey(shard, 'old'), isPackedKey(shard, 'new')], [false, true])
      shard.call(add, 'new', ...names(200).flatMap(argsOf))
      assert.equal(shard.call(count, 'new'), 202)
      assert.equal(wrongRowsIn(shard.rows), null)
    })
  }

  it('converts for a large value, a long name and the expiry of a field', () => {
    for (const [command, ...args] of [
      ['HSET', 'f', 'v'.repeat(packedLimits.bytesMax)],
      ['HSET', 'f'.repeat(513), 'v'],
      ['HEXPIRE', '100', 'FIELDS', '1', 'f'],
    ]) {
      const shard = newShard()
      shard.call('HSET', 'k', 'f', 'v', 'g', 'w')
      shard.call(command!, 'k', ...args)
      assert.deepEqual([isPackedKey(shard, 'k'), shard.call('HGET', 'k', 'g')], [false, 'w'])
      assert.equal(wrongRowsIn(shard.rows), null)
    }
  })

  it('stays packed at the limit if a write adds nothing', () => {
    const shard = newShard()
    shard.call('SADD', 'k', ...names(packedLimits.elementsMax))
    assert.equal(shard.call('SADD', 'k', ...names(100), ...names(100)), 0)
    assert.deepEqual(rowsOf(shard), ['kk'])
  })
})

describe('a scan', () => {
  const scan = (redis: PureRedis, cursor: string) =>
    redis.call(['SSCAN', 's', cursor, 'COUNT', '50']) as [string, string[]]

  it('returns a set whole that is packed, or that Redis would keep in a listpack', () => {
    for (const members of [
      names(65),
      names(3).map(name => name.repeat(60)),
      names(128).map(name => name.padEnd(64, '.')),
    ]) {
      const redis = new PureRedis()
      redis.call(['SADD', 's', ...members])
      assert.deepEqual(scan(redis, '0'), ['0', members])
    }
  })

  it('continues in a packed collection that has replaced the one in rows', () => {
    const redis = new PureRedis()
    redis.call(['SADD', 's', ...names(200)])
    const [cursor, page] = scan(redis, '0')
    assert.deepEqual(page, names(50))
    redis.call(['SADD', '{s}few', ...names(120)])
    redis.call(['SINTERSTORE', 's', 's', '{s}few'])
    assert.deepEqual(scan(redis, cursor), ['0', names(70, 50)])
  })
})

describe('random calls', () => {
  it('get the same replies whatever the limits are, and leave consistent rows', () => {
    const random = new Prng(5)
    const isKnown = (name: string) =>
      commands.get(name)?.redis !== undefined && !/^(X|PF|OBJECT|MEMORY)/.test(name)
    for (let run = 0; run < 42; run++) {
      const calls = Array.from({ length: 400 }, () => randomCall(random, isKnown))
      const replay = (): Seen[] => {
        const redis = new PureRedis()
        const shard = redis.shards[0]!
        const replies = calls.map((call, i) => {
          shard.nowMs += 2_000
          const reply = redis.call(call)
          // A sweep leaves different amounts of garbage, so only its time must be the same.
          if (i % 50 === 49) shard.sweep()
          return reply
        })
        assert.equal(wrongRowsIn(shard.rows), null)
        return replies
      }
      const expected = withPackedLimits(neverPacked, replay)
      for (const [i, reply] of withPackedLimits(packedLimitsOf(run), replay).entries())
        assert.deepEqual(reply, expected[i], `run ${run}: ${calls[i]!.join(' ')}`)
    }
  })
})
