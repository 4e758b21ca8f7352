import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { filled, mebibyte } from './list-fixtures.ts'
import { rejection, Shard } from './shard.ts'

describe('LPUSH, RPUSH, LPOP, RPOP and LLEN', () => {
  it('push elements one by one at their end and return the length', () => {
    const shard = new Shard()
    assert.equal(shard.call('RPUSH', 'l', 'a', 'b'), 2)
    assert.equal(shard.call('LPUSH', 'l', 'c', 'd'), 4)
    assert.deepEqual(shard.call('LRANGE', 'l', '0', '-1'), ['d', 'c', 'a', 'b'])
    assert.deepEqual([shard.call('LLEN', 'l'), shard.call('LLEN', 'x')], [4, 0])
  })

  it('pop one element or a given count, the outermost first', () => {
    const shard = new Shard()
    shard.call('RPUSH', 'l', 'a', 'b', 'c', 'd', 'e')
    assert.equal(shard.call('LPOP', 'l'), 'a')
    assert.equal(shard.call('RPOP', 'l'), 'e')
    assert.deepEqual(shard.call('RPOP', 'l', '2'), ['d', 'c'])
    assert.deepEqual(shard.call('LPOP', 'l', '0'), [])
    assert.deepEqual(shard.call('LPOP', 'l', '99'), ['b'])
  })

  it('pop nothing from a missing list, even with a count, and delete the key with the last element', () => {
    const shard = new Shard()
    assert.deepEqual([shard.call('LPOP', 'l'), shard.call('RPOP', 'l', '3')], [null, null])
    shard.call('LPUSH', 'l', 'a')
    shard.call('RPOP', 'l')
    assert.deepEqual(
      [shard.call('EXISTS', 'l'), shard.call('TYPE', 'l'), shard.call('DBSIZE')],
      [0, 'none', 0],
    )
    assert.deepEqual(Object.keys(shard.dump()), ['cclock', 'ckeys'])
  })

  it('keep the expiry of the list, and treat an expired list as missing', () => {
    const shard = new Shard()
    shard.call('RPUSH', 'l', 'a', 'b')
    shard.call('PEXPIRE', 'l', '100')
    shard.call('RPUSH', 'l', 'c')
    shard.call('LPOP', 'l')
    assert.equal(shard.call('PTTL', 'l'), 100)
    shard.nowMs += 100
    assert.equal(shard.call('LPOP', 'l'), null)
    assert.equal(shard.call('RPUSH', 'l', 'x'), 1)
    assert.equal(shard.call('PTTL', 'l'), -1)
    shard.sweep()
    assert.deepEqual(shard.call('LRANGE', 'l', '0', '-1'), ['x'])
  })

  it('reject a count that is not a non-negative integer', () => {
    const shard = new Shard()
    shard.call('RPUSH', 'l', 'a')
    assert.throws(
      () => shard.call('LPOP', 'l', '-1'),
      /^RoundhouseError: ERR value is out of range, must be positive/,
    )
    assert.throws(() => shard.call('RPOP', 'l', 'all'), rejection('NOT_INTEGER'))
    assert.throws(() => shard.call('LPOP', 'l', '1', '2'), rejection('WRONG_ARITY'))
    assert.throws(() => shard.call('LPUSH', 'l'), rejection('WRONG_ARITY'))
  })

  it('reject a pop of more than 10,000 elements or 8 MiB below feature level 3, without changing the list', () => {
    const shard = filled(10_001)
    shard.level = 1
    assert.throws(() => shard.call('LPOP', 'l', '10001'), rejection('REPLY_TOO_LARGE'))
    assert.equal(shard.call('LLEN', 'l'), 10_001)
    assert.equal((shard.call('LPOP', 'l', '10000') as unknown[]).length, 10_000)
    for (let i = 0; i < 9; i++) shard.call('RPUSH', 'wide', mebibyte)
    assert.throws(() => shard.call('RPOP', 'wide', '9'), rejection('REPLY_TOO_LARGE'))
    assert.equal(shard.call('LLEN', 'wide'), 9)
  })
})

describe('LRANGE, LINDEX and LTRIM', () => {
  it('index from the front, or from the back with negative numbers, and clamp ranges', () => {
    const shard = new Shard()
    shard.call('RPUSH', 'l', 'a', 'b', 'c', 'd')
    const cases: [start: string, stop: string, found: string][] = [
      ['0', '-1', 'abcd'],
      ['1', '2', 'bc'],
      ['-2', '-1', 'cd'],
      ['-99', '1', 'ab'],
      ['2', '99', 'cd'],
      ['3', '1', ''],
      ['9', '12', ''],
      ['-3', '-9', ''],
      ['-9223372036854775808', '9223372036854775807', 'abcd'],
    ]
    for (const [start, stop, found] of cases) {
      assert.deepEqual(shard.call('LRANGE', 'l', start, stop), [...found], `${start} ${stop}`)
      shard.call('DEL', 't')
      shard.call('RPUSH', 't', 'a', 'b', 'c', 'd')
      assert.equal(shard.call('LTRIM', 't', start, stop), true)
      assert.deepEqual(shard.call('LRANGE', 't', '0', '-1'), [...found], `LTRIM ${start} ${stop}`)
      assert.equal(shard.call('EXISTS', 't'), found === '' ? 0 : 1)
    }
    assert.deepEqual(
      ['0', '3', '-1', '-4', '4', '-5'].map(index => shard.call('LINDEX', 'l', index)),
      ['a', 'd', 'd', 'a', null, null],
    )
    assert.deepEqual([shard.call('LRANGE', 'x', '0', '-1'), shard.call('LINDEX', 'x', '0')], [[], null])
    assert.equal(shard.call('LTRIM', 'x', '0', '1'), true)
  })

  it('a trimmed list leaves nothing behind if it is deleted before the sweep', () => {
    const shard = filled(5_000)
    shard.call('LTRIM', 'l', '4000', '4000')
    shard.call('LPOP', 'l')
    assert.equal(shard.call('EXISTS', 'l'), 0)
    while (shard.machine.nextExpiry() !== null) shard.sweep()
    assert.deepEqual(Object.keys(shard.dump()), ['cclock', 'ckeys'])
  })

  it('reject non-integer arguments', () => {
    const shard = new Shard()
    assert.throws(() => shard.call('LRANGE', 'l', 'a', '1'), rejection('NOT_INTEGER'))
    assert.throws(() => shard.call('LTRIM', 'l', '0', '1.5'), rejection('NOT_INTEGER'))
    assert.throws(() => shard.call('LINDEX', 'l', ''), rejection('NOT_INTEGER'))
    assert.throws(() => shard.call('LRANGE', 'l', '0'), rejection('WRONG_ARITY'))
  })
})

describe('LSET', () => {
  it('sets the element at an index', () => {
    const shard = new Shard()
    shard.call('RPUSH', 'l', 'a', 'b', 'c')
    assert.equal(shard.call('LSET', 'l', '0', 'x'), true)
    assert.equal(shard.call('LSET', 'l', '-1', 'z'), true)
    assert.deepEqual(shard.call('LRANGE', 'l', '0', '-1'), ['x', 'b', 'z'])
  })

  it('rejects a missing key and an out-of-range index', () => {
    const shard = new Shard()
    assert.throws(() => shard.call('LSET', 'l', '0', 'x'), /^RoundhouseError: ERR no such key/)
    shard.call('RPUSH', 'l', 'a')
    assert.throws(() => shard.call('LSET', 'l', '1', 'x'), /^RoundhouseError: ERR index out of range/)
    assert.throws(() => shard.call('LSET', 'l', '-2', 'x'), /^RoundhouseError: ERR index out of range/)
  })

  it('without an index sets the whole list, as GOKV does, and keeps its expiry', () => {
    const shard = new Shard()
    assert.equal(shard.call('LSET', 'l', 'a', 'b', 'c'), true)
    shard.call('PEXPIRE', 'l', '100')
    assert.equal(shard.call('LSET', 'l', 'x', 'y'), true)
    assert.deepEqual([shard.call('LRANGE', 'l', '0', '-1'), shard.call('PTTL', 'l')], [['x', 'y'], 100])
    assert.equal(shard.call('LSET', 'l', '1'), true)
    assert.deepEqual(shard.call('LRANGE', 'l', '0', '-1'), ['1'])
  })
})

describe('LREM', () => {
  it('removes the first N, the last N or all matching elements', () => {
    const removed = (count: string) => {
      const shard = new Shard()
      shard.call('RPUSH', 'l', 'a', 'b', 'a', 'c', 'a')
      const response = shard.call('LREM', 'l', count, 'a')
      return [response, (shard.call('LRANGE', 'l', '0', '-1') as string[]).join('')]
    }
    assert.deepEqual(removed('2'), [2, 'bca'])
    assert.deepEqual(removed('-2'), [2, 'abc'])
    assert.deepEqual(removed('0'), [3, 'bc'])
    assert.deepEqual(removed('9'), [3, 'bc'])
    assert.deepEqual(removed('-9223372036854775808'), [3, 'bc'])
    const shard = new Shard()
    shard.call('RPUSH', 'l', 'a')
    assert.deepEqual([shard.call('LREM', 'l', '1', 'x'), shard.call('LREM', 'none', '1', 'x')], [0, 0])
    assert.deepEqual([shard.call('LREM', 'l', '0', 'a'), shard.call('EXISTS', 'l')], [1, 0])
  })
})

describe('list commands', () => {
  it('reject keys of other types', () => {
    const shard = new Shard()
    shard.call('SADD', 's', 'a')
    const calls = [
      ['LPUSH', 's', 'a'],
      ['RPOP', 's'],
      ['LLEN', 's'],
      ['LRANGE', 's', '0', '1'],
      ['LINDEX', 's', '0'],
      ['LSET', 's', '0', 'a'],
      ['LSET', 's', 'a', 'b', 'c'],
      ['LTRIM', 's', '0', '1'],
      ['LREM', 's', '0', 'a'],
    ] as [string, ...string[]][]
    for (const call of calls)
      assert.throws(() => shard.call(...call), rejection('WRONG_TYPE'), call.join(' '))
    shard.call('RPUSH', 'l', 'a')
    assert.throws(() => shard.call('GET', 'l'), /WRONGTYPE .*: it holds a list, not a string/)
    assert.throws(() => shard.call('HGETALL', 'l'), rejection('WRONG_TYPE'))
    assert.equal(shard.call('TYPE', 'l'), 'list')
    assert.equal(shard.call('SET', 'l', 'v'), true)
  })
})
