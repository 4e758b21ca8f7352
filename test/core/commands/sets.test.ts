import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { rejection, Shard } from './shard.ts'

const names = (reply: unknown) => (reply as [string, unknown][]).map(([name]) => name)

describe('SADD, SREM, SMEMBERS, SISMEMBER and SCARD', () => {
  it('SADD adds and SREM removes, and each counts the members that changed', () => {
    const shard = new Shard()
    assert.equal(shard.call('SADD', 's', 'b', 'a', 'b'), 2)
    assert.equal(shard.call('SADD', 's', 'a', 'c'), 1)
    assert.equal(shard.call('SREM', 's', 'a', 'a', 'x'), 1)
    assert.equal(shard.call('SCARD', 's'), 2)
    assert.deepEqual([shard.call('SISMEMBER', 's', 'b'), shard.call('SISMEMBER', 's', 'a')], [1, 0])
  })

  it('SMEMBERS lists members in byte order, including the empty one', () => {
    const shard = new Shard()
    shard.call('SADD', 's', 'b', '', 'a')
    assert.deepEqual(names(shard.call('SMEMBERS', 's')), ['', 'a', 'b'])
  })

  it('a missing set has no members, and removing the last member deletes the key', () => {
    const shard = new Shard()
    assert.deepEqual(
      [shard.call('SMEMBERS', 's'), shard.call('SCARD', 's'), shard.call('SREM', 's', 'a')],
      [[], 0, 0],
    )
    shard.call('SADD', 's', 'a', 'b')
    shard.call('SREM', 's', 'a', 'b')
    assert.deepEqual([shard.call('EXISTS', 's'), shard.call('DBSIZE')], [0, 0])
    assert.deepEqual(Object.keys(shard.dump()), ['cclock', 'ckeys'])
  })

  it('keep the expiry, and treat an expired set as missing', () => {
    const shard = new Shard()
    shard.call('SADD', 's', 'a')
    shard.call('PEXPIRE', 's', '100')
    shard.call('SADD', 's', 'b')
    assert.equal(shard.call('PTTL', 's'), 100)
    shard.nowMs += 100
    assert.equal(shard.call('SCARD', 's'), 0)
    assert.equal(shard.call('SADD', 's', 'a'), 1)
    shard.sweep()
    assert.deepEqual(names(shard.call('SMEMBERS', 's')), ['a'])
  })

  it('reject keys of other types and a missing member argument', () => {
    const shard = new Shard()
    shard.call('HSET', 'h', 'f', 'v')
    for (const call of [
      ['SADD', 'h', 'a'],
      ['SREM', 'h', 'f'],
      ['SMEMBERS', 'h'],
      ['SISMEMBER', 'h', 'f'],
      ['SCARD', 'h'],
    ] as [string, ...string[]][])
      assert.throws(() => shard.call(...call), rejection('WRONG_TYPE'), call.join(' '))
    assert.throws(() => shard.call('SADD', 's'), rejection('WRONG_ARITY'))
    shard.call('SADD', 's', 'a')
    assert.throws(() => shard.call('HGET', 's', 'a'), rejection('WRONG_TYPE'))
    assert.equal(shard.call('TYPE', 's'), 'set')
  })
})
