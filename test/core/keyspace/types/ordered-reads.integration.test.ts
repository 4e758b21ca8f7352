/** Lists and sets that are large enough for the cursors and windows that small ones never need. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { wrongRowsIn } from '../../../sim/row-rules.ts'
import { scale } from '../../../support/scale.ts'
import { PureRedis } from '../../commands/redis/target.ts'
import { Shard } from '../../commands/shard.ts'

describe('a list in rows', () => {
  for (const level of [7, supportedLevel])
    it(`behaves like an array at feature level ${level}`, () => {
      const random = new Prng(level)
      const redis = Object.assign(new PureRedis(), { level })
      const someValue = () => `v${random.below(random.below(2) === 0 ? 30 : 900)}`
      // Two of these end the windows of a walk from the tail.
      const model = Array.from({ length: 1_500 }, (_, i) =>
        i === 300 || i === 301 ? 'x'.repeat(600_000) : someValue(),
      )
      redis.call(['RPUSH', 'l', ...model])
      for (let step = 0; step < 150; step++) {
        const value = someValue()
        const count = random.below(7) - 3
        const all = model.flatMap((each, i) => (each === value ? [i] : []))
        const found = (count < 0 ? all.toReversed() : all).slice(0, Math.abs(count) || undefined)
        assert.deepEqual(
          redis.call(['LPOS', 'l', value, 'RANK', count < 0 ? '-1' : '1', 'COUNT', `${Math.abs(count)}`]),
          found,
        )
        if (random.below(3) > 0) {
          assert.equal(redis.call(['LREM', 'l', `${count}`, value]), found.length)
          for (const index of found.sort((a, b) => b - a)) model.splice(index, 1)
        } else {
          if (all.length > 0) model.splice(all[0]! + (step % 2), 0, 'new')
          assert.equal(
            redis.call(['LINSERT', 'l', step % 2 === 0 ? 'BEFORE' : 'AFTER', value, 'new']),
            all.length > 0 ? model.length : -1,
          )
        }
      }
      assert.deepEqual(redis.call(['LRANGE', 'l', '0', '-1']), model)
      assert.equal(wrongRowsIn(redis.shards[0]!.rows), null)
      assert.equal([...redis.shards[0]!.rows.range('l', 'm')].length, model.length)
    })

  it('shifts its shorter side', () => {
    const shard = Object.assign(new Shard(), { level: supportedLevel })
    shard.call('RPUSH', 'l', ...Array.from({ length: 1_000 }, (_, i) => `${i}`))
    for (const call of [
      'LREM l 0 997',
      'LREM l 0 2',
      'LREM l -1 3',
      'LINSERT l AFTER 996 a',
      'LINSERT l AFTER 1 a',
    ]) {
      const [name, ...args] = call.split(' ')
      const before = shard.machine.rowsWritten
      shard.call(name!, ...args)
      assert.ok(shard.machine.rowsWritten - before <= 4, call)
    }
  })
})

describe('set operations', () => {
  it('agree with a model for sets of any size, with names that share their first 512 bytes', () => {
    const random = new Prng(2)
    const long = 'm'.repeat(512)
    const universe = Array.from({ length: 600 }, (_, i) =>
      i === 0 ? long : i % 10 === 1 ? long + i : `${i % 2 === 0 ? 'a' : 'z'}${i}`,
    )
    for (let run = 0; run < scale(12, 60); run++) {
      const redis = new PureRedis()
      const keys = ['{s}1', '{s}2', '{s}3'].slice(0, 1 + random.below(3))
      const sets = keys.map(key => {
        const share = [0, 0.02, 0.15, 0.6, 0.95][random.below(5)]!
        const pool = random.below(2) === 0 ? universe : universe.filter(member => member.length <= 512)
        const members = pool.filter(() => random.next() < share)
        if (members.length > 0) redis.call(['SADD', key, ...members])
        return new Set(members)
      })
      const expected = {
        SINTER: (member: string) => sets.every(set => set.has(member)),
        SUNION: (member: string) => sets.some(set => set.has(member)),
        SDIFF: (member: string) => sets.every((set, i) => set.has(member) === (i === 0)),
      }
      for (const [name, isIn] of Object.entries(expected)) {
        const members = universe.filter(isIn).sort()
        assert.deepEqual((redis.call([name, ...keys]) as string[]).toSorted(), members)
        redis.call([`${name}STORE`, '{s}to', ...keys])
        assert.deepEqual((redis.call(['SMEMBERS', '{s}to']) as string[]).toSorted(), members)
      }
    }
  })
})
