/** Collections at the real limits of commands, which take tens of mebibytes or many thousands of elements to reach. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { filled, mebibyte, rows } from './list-fixtures.ts'
import { rejection, Shard } from './shard.ts'

describe('in a large hash', () => {
  it('HGETALL and HKEYS return as many fields as fit in a reply', () => {
    const shard = new Shard()
    const fields = (from: number, to: number) =>
      Array.from({ length: to - from }, (_, i) => [`f${from + i}`, 'v']).flat()
    shard.call('HSET', 'h', ...fields(0, 10_000))
    assert.equal((shard.call('HGETALL', 'h') as unknown[]).length, 10_000)
    shard.call('HSET', 'h', 'one more', 'v')
    assert.equal((shard.call('HGETALL', 'h') as unknown[]).length, 10_001)
    assert.equal((shard.call('HKEYS', 'h') as unknown[]).length, 10_001)
    assert.equal(shard.call('HLEN', 'h'), 10_001)
    assert.equal(shard.call('HGET', 'h', 'f9999'), 'v')
    assert.equal(shard.call('DEL', 'h'), 1)
  })

  it('HGETALL rejects a reply over 65 MiB', () => {
    const shard = new Shard()
    for (let i = 0; i < 65; i++) shard.call('HSET', 'h', `f${i}`, new Uint8Array(1024 * 1024))
    assert.throws(() => shard.call('HGETALL', 'h'), rejection('REPLY_TOO_LARGE'))
  })

  it('the time to live of a field affects HLEN before the sweep, for any number of fields', () => {
    const shard = new Shard()
    shard.call('HSET', 'h', 'stays', 'v')
    for (let i = 0; i <= 10_000; i++) shard.call('HSET', 'h', `f${i}`, 'v', '1')
    assert.equal(shard.call('HLEN', 'h'), 10_002)
    shard.nowMs += 1000
    assert.equal(shard.call('HLEN', 'h'), 1)
    shard.sweep()
    assert.equal(shard.call('HLEN', 'h'), 1)
  })

  it('HVALS rejects a reply over 65 MiB', () => {
    const shard = new Shard()
    for (let i = 0; i < 65; i++) shard.call('HSET', 'wide', `f${i}`, new Uint8Array(1024 * 1024))
    assert.throws(() => shard.call('HVALS', 'wide'), rejection('REPLY_TOO_LARGE'))
  })
})

describe('in a large list', () => {
  it('LRANGE returns at most 65 MiB, in any number of elements', () => {
    const shard = filled(10_001)
    assert.equal((shard.call('LRANGE', 'l', '0', '-1') as unknown[]).length, 10_001)
    for (let i = 0; i < 65; i++) shard.call('RPUSH', 'wide', mebibyte)
    assert.throws(() => shard.call('LRANGE', 'wide', '0', '-1'), rejection('REPLY_TOO_LARGE'))
  })

  it('LTRIM leaves a large removal to the sweep, which preserves later pushes', () => {
    const shard = filled(30_000)
    shard.call('LTRIM', 'l', '10000', '10002')
    assert.equal(rows(shard, 'l'), 30_000)
    shard.call('LPUSH', 'l', 'x', 'y')
    shard.call('RPUSH', 'l', 'z')
    shard.call('RENAME', 'l', '{l}2')
    for (let sweeps = 0; shard.machine.nextExpiry() !== null; sweeps++) {
      assert.ok(shard.sweep() <= limits.sweepRowsMax)
      assert.ok(sweeps < 40)
      assert.deepEqual(shard.call('LRANGE', '{l}2', '0', '-1'), ['y', 'x', '10000', '10001', '10002', 'z'])
    }
    assert.equal(rows(shard, 'l'), 6)
  })

  it('deleting a list of any size writes few rows, and the sweep removes the rest 8 MiB at a time', () => {
    const shard = new Shard()
    for (let i = 0; i < 20; i++) shard.call('RPUSH', 'l', mebibyte)
    const before = rows(shard, 'l')
    shard.call('DEL', 'l')
    assert.deepEqual([rows(shard, 'l'), rows(shard, 'g')], [before, 1])
    assert.ok(shard.sweep() < 10)
    while (shard.machine.nextExpiry() !== null) shard.sweep()
    assert.deepEqual(Object.keys(shard.dump()), ['cclock', 'ckeys'])
  })

  it('LREM scans no further than necessary, and below feature level 3 at most 10,000 elements or 32 MiB', () => {
    const shard = filled(20_000)
    shard.level = 1
    assert.equal(shard.call('LREM', 'l', '1', '9000'), 1)
    assert.equal(shard.call('LREM', 'l', '-1', '19999'), 1)
    assert.throws(() => shard.call('LREM', 'l', '1', '12000'), rejection('INVALID_ARGUMENT'))
    assert.throws(() => shard.call('LREM', 'l', '0', '5'), rejection('INVALID_ARGUMENT'))
    assert.equal(shard.call('LLEN', 'l'), 19_998)
    assert.deepEqual(shard.call('LRANGE', 'l', '8999', '9000'), ['8999', '9001'])
    for (let i = 0; i < 33; i++) shard.call('RPUSH', 'wide', mebibyte)
    assert.throws(() => shard.call('LREM', 'wide', '0', 'x'), rejection('INVALID_ARGUMENT'))
  })
})

describe('in a large set', () => {
  it('SMEMBERS is limited by the reply size, but the others work on larger sets', () => {
    const shard = new Shard()
    const members = Array.from({ length: 10_000 }, (_, i) => `m${i}`)
    shard.call('SADD', 's', ...members)
    assert.equal((shard.call('SMEMBERS', 's') as unknown[]).length, 10_000)
    shard.call('SADD', 's', 'one more')
    assert.equal((shard.call('SMEMBERS', 's') as unknown[]).length, 10_001)
    for (let i = 0; i < 65; i++) shard.call('SADD', 'wide', `${i}`.padEnd(2 ** 20))
    assert.throws(() => shard.call('SMEMBERS', 'wide'), /reply too large.*SSCAN/)
    shard.call('DEL', 'wide')
    assert.deepEqual([shard.call('SCARD', 's'), shard.call('SISMEMBER', 's', 'm9999')], [10_001, 1])
    assert.equal(shard.call('DEL', 's'), 1)
    while (shard.machine.nextExpiry() !== null) shard.sweep()
    assert.deepEqual(Object.keys(shard.dump()), ['cclock', 'ckeys'])
  })
})

describe('COPY', () => {
  it('rejects values that are too large to copy', () => {
    const shard = new Shard()
    for (let part = 0; part < 10; part++)
      shard.call('SADD', '{t}s', ...Array.from({ length: 10_000 }, (_, i) => `${part}.${i}`))
    shard.call('SET', '{t}to', 'v')
    assert.equal(shard.call('COPY', '{t}s', '{t}to', 'REPLACE'), 1)
    shard.call('SADD', '{t}s', 'one more')
    assert.throws(() => shard.call('COPY', '{t}s', '{t}to', 'REPLACE'), rejection('INVALID_ARGUMENT'))
    assert.equal(shard.call('SCARD', '{t}to'), 100_000)
    for (let i = 0; i < 33; i++) shard.call('RPUSH', '{t}wide', new Uint8Array(1024 * 1024))
    assert.throws(() => shard.call('COPY', '{t}wide', '{t}x'), rejection('INVALID_ARGUMENT'))
  })
})
