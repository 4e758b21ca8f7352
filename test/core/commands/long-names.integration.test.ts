import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels } from '../../../src/base/feature-levels.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { scale } from '../../support/scale.ts'
import { plain, Shard } from './shard.ts'

const long = (letter: string) => letter.repeat(600)
const mebibyte = 1024 * 1024

describe('names over 512 bytes', () => {
  it('work as hash fields', () => {
    const shard = new Shard()
    assert.equal(shard.call('HSET', 'h', long('b'), '1', 'a', '2', long('c'), '3'), 3)
    assert.equal(shard.call('HSET', 'h', long('b'), '4'), 0)
    assert.equal(shard.call('HGET', 'h', long('b')), '4')
    assert.deepEqual(shard.call('HGETALL', 'h'), [
      ['a', '2'],
      [long('b'), '4'],
      [long('c'), '3'],
    ])
    shard.call('COPY', 'h', '{h}2')
    assert.equal(shard.call('HINCRBY', '{h}2', long('b'), '1'), 5)
    assert.equal(shard.call('HDEL', 'h', long('b'), long('x')), 1)
    assert.deepEqual(shard.call('HSCAN', 'h', '0', 'MATCH', 'c*'), [[long('c'), '3']])
  })

  it('are distinct members if they differ only after the first 512 bytes', () => {
    const shard = new Shard()
    const members = ['x', 'y', 'z'].map(end => long('m') + end)
    assert.equal(shard.call('SADD', 's', ...members, members[0]!), 3)
    assert.equal(shard.call('SISMEMBER', 's', members[1]!), 1)
    assert.equal(shard.call('SISMEMBER', 's', long('m')), 0)
    const found = shard.call('SMEMBERS', 's') as [string, null][]
    assert.deepEqual(found.map(([name]) => name).sort(), members)
    assert.equal(shard.call('SREM', 's', ...members), 3)
    assert.equal(shard.call('EXISTS', 's'), 0)
  })

  it('work in sorted sets of any size', () => {
    const shard = new Shard()
    const members = Array.from({ length: 200 }, (_, i) => `${i}`.padStart(4, '0') + long('m'))
    for (const [i, member] of members.entries()) shard.call('ZADD', 'z', `${i % 7}`, member)
    assert.equal(shard.call('ZSCORE', 'z', members[9]!), '2')
    const ranked = members
      .map((member, i): [string, string] => [member, `${i % 7}`])
      .sort(([a, x], [b, y]) => Number(x) - Number(y) || (a < b ? -1 : 1))
    assert.deepEqual(shard.call('ZRANGE', 'z', '0', '-1', 'WITHSCORES'), ranked)
    assert.equal(shard.call('ZRANK', 'z', ranked[77]![0]), 77)
    assert.equal(shard.call('ZREM', 'z', ...members), 200)
  })
})

describe('members with equal scores that share their first 512 bytes', () => {
  /** `levelAt` is the feature level of each write. */
  function compareWithModel(seed: number, levelAt: (step: number, random: Prng) => number): void {
    const random = new Prng(seed)
    const shard = new Shard()
    const scores = new Map<string, number>()
    const anyScore = () => (seed % 2 === 0 ? 0 : random.below(3))
    const anyMember = () =>
      random.below(8) === 0
        ? 'ab'[random.below(2)]!.repeat(510 + random.below(4))
        : 'ab'[random.below(2)]!.repeat(512) + random.below(150)
    const ranked = () => [...scores].sort(([a, x], [b, y]) => x - y || (a < b ? -1 : 1)).map(([name]) => name)
    const namesOf = (reply: unknown) => (reply as [string, unknown][]).map(([name]) => name)
    for (let step = 0; step < 700; step++) {
      shard.level = levelAt(step, random)
      const member = anyMember()
      const kind = random.below(step < 350 ? 20 : 7)
      const [from, to] = [random.below(scores.size + 1), random.below(4)]
      if (kind === 0 || kind === 1)
        assert.equal(shard.call('ZREM', 'z', member), Number(scores.delete(member)))
      else if (kind === 2 && shard.level >= featureLevels.tiedMembers) {
        for (const each of ranked().slice(from, from + to + 1)) scores.delete(each)
        shard.call('ZREMRANGEBYRANK', 'z', `${from}`, `${from + to}`)
      } else if (kind === 3 && shard.level >= featureLevels.tiedMembers) {
        const lowest = ranked().slice(0, 1)
        assert.deepEqual(namesOf(shard.call('ZPOPMIN', 'z')), lowest)
        scores.delete(lowest[0]!)
      } else {
        scores.set(member, anyScore())
        shard.call('ZADD', 'z', `${scores.get(member)}`, member)
      }
      if (step % 7 !== 0) continue
      const all = ranked()
      assert.deepEqual(namesOf(shard.call('ZRANGE', 'z', '0', '-1')), all)
      assert.deepEqual(
        namesOf(shard.call('ZRANGE', 'z', `${from}`, `${from + to}`)),
        all.slice(from, from + to + 1),
      )
      if (scores.has(member)) assert.equal(shard.call('ZRANK', 'z', member), all.indexOf(member))
      if (seed % 2 === 0)
        assert.equal(
          shard.call('ZLEXCOUNT', 'z', '-', `[${member}`),
          all.filter(each => each <= member).length,
        )
    }
  }

  const level = featureLevels.tiedMembers
  it('are in the order of their bytes', () => {
    for (const seed of [1, 2].slice(0, scale(1, 2))) compareWithModel(seed, () => level)
  })

  it('are in that order also if entries of an earlier level wrote some of them', () => {
    for (const seed of [3, 4].slice(0, scale(1, 2)))
      compareWithModel(seed, step => (step < 200 ? level - 1 : level))
    for (const seed of [5, 6].slice(0, scale(1, 2)))
      compareWithModel(seed, (_, random) => level - random.below(2))
  })

  it('are found by reading a logarithmic number of rows', t => {
    const shard = new Shard()
    shard.call('ZADD', 'z', ...Array.from({ length: 2_000 }, (_, i) => ['0', long('m') + i]).flat())
    const get = t.mock.method(shard.rows, 'get')
    assert.deepEqual(shard.call('ZPOPMAX', 'z'), [[`${long('m')}999`, '0']])
    assert.ok(get.mock.callCount() < 200, `${get.mock.callCount()} rows`)
  })
})

describe('an entry', () => {
  it('is checked against the limits of the level at which it was written', () => {
    const responses = [1, 3].map(level => {
      const shard = new Shard()
      const run = (name: string, ...args: (string | Uint8Array)[]) => {
        const operations = [shard.operation(name, ...args)]
        const applied = shard.apply(
          encodeEnvelope({ timestampMs: shard.nowMs, session: null, operations, level }),
        )
        return applied.kind === 'rejected' ? applied.error.code : plain(applied.replies[0]!)
      }
      run('SET', 'k', new Uint8Array(mebibyte))
      for (let i = 0; i < 3; i++) run('RPUSH', 'l', ...new Array<string>(5_000).fill('v'))
      const lengthOf = (response: unknown) => (Array.isArray(response) ? response.length : response)
      const popped = lengthOf(run('LPOP', 'l', '12000'))
      run('HSET', 'h', ...Array.from({ length: 100 }, (_, i) => [`${i}`, 'v']).flat())
      run('ZADD', 'z', '1', 'a', '2', 'b', '3', 'c')
      const scanned = lengthOf(run('HSCAN', 'h', '0'))
      return [run('APPEND', 'k', 'x'), popped, scanned, lengthOf(run('ZRANGE', 'z', '[b', '+', 'BYLEX'))]
    })
    assert.deepEqual(responses, [
      ['TOO_LARGE', 'REPLY_TOO_LARGE', 10, 0],
      [mebibyte + 1, 12_000, 100, 2],
    ])
  })
})
