import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { levelOf } from '../../../src/core/commands/machine/release.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { plain, Shard, toBytes } from './shard.ts'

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

describe('an entry', () => {
  const needed = (command: string, ...args: string[]) =>
    levelOf([{ command, args: args.map(toBytes) }], commands)

  it('needs feature level 3 for long names, values over 1 MiB and new commands', () => {
    assert.equal(needed('HSET', 'h', 'f'.repeat(512), long('v')), 1)
    assert.equal(needed('HSET', 'h', 'f', 'v', long('f'), 'v'), 3)
    for (const name of ['SADD', 'SREM', 'HDEL', 'ZREM']) assert.equal(needed(name, 'k', long('m')), 3, name)
    assert.equal(needed('ZADD', 'z', '1', long('m')), 3)
    for (const name of ['HGET', 'HMGET', 'HEXISTS', 'SISMEMBER', 'ZSCORE', 'ZRANK'])
      assert.equal(needed(name, 'k', long('m')), 3, name)
    assert.equal(needed('SET', 'k', 'v'.repeat(mebibyte)), 1)
    assert.equal(needed('SET', 'k', 'v'.repeat(mebibyte + 1)), 3)
    assert.equal(needed('LMOVE', 'a', 'b', 'LEFT', 'LEFT'), 3)
  })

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
