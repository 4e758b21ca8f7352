import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { rejection, Shard } from './shard.ts'

describe('PING and ECHO', () => {
  it('PING returns PONG, or the message', () => {
    const shard = new Shard()
    assert.equal(shard.call('PING'), 'PONG')
    assert.equal(shard.call('PING', 'hello'), 'hello')
  })

  it('ECHO returns the message', () => assert.equal(new Shard().call('ECHO', 'a b'), 'a b'))
})

describe('SET and GET', () => {
  it('GET returns what SET wrote, byte for byte', () => {
    const shard = new Shard()
    assert.equal(shard.call('SET', 'k', 'v'), true)
    assert.equal(shard.call('GET', 'k'), 'v')
    const bytes = Uint8Array.from({ length: 256 }, (_, i) => i)
    shard.call('SET', bytes, bytes)
    const result = shard.read('GET', [bytes], null)
    assert.deepEqual(result.kind === 'reply' && result.reply.kind === 'value' && [...result.reply.value], [
      ...bytes,
    ])
  })

  it('a missing key is nil, an empty value is not', () => {
    const shard = new Shard()
    assert.equal(shard.call('GET', 'k'), null)
    shard.call('SET', 'k', '')
    assert.equal(shard.call('GET', 'k'), '')
  })

  it('NX sets only a missing key, XX only an existing one', () => {
    const shard = new Shard()
    assert.equal(shard.call('SET', 'k', '1', 'XX'), false)
    assert.equal(shard.call('SET', 'k', '2', 'NX'), true)
    assert.equal(shard.call('SET', 'k', '3', 'NX'), false)
    assert.equal(shard.call('SET', 'k', '4', 'XX'), true)
    assert.equal(shard.call('GET', 'k'), '4')
  })

  it('IFEQ sets only if the current value matches', () => {
    const shard = new Shard()
    assert.equal(shard.call('SET', 'k', '1', 'IFEQ', '0'), false)
    shard.call('SET', 'k', '0')
    assert.equal(shard.call('SET', 'k', '1', 'IFEQ', '0'), true)
    assert.equal(shard.call('SET', 'k', '2', 'IFEQ', '0'), false)
    assert.equal(shard.call('GET', 'k'), '1')
  })

  it('IFREV sets only if the revision of the last change matches', () => {
    const shard = new Shard()
    const revision = () => String((shard.call('GETREV', 'k') as readonly string[])[1])
    assert.equal(shard.call('SET', 'k', '1', 'IFREV', '1'), false)
    assert.equal(shard.call('GETREV', 'k'), null)
    shard.call('SET', 'k', '0')
    const first = revision()
    assert.equal(shard.call('SET', 'k', '1', 'IFREV', first), true)
    assert.equal(shard.call('SET', 'k', '2', 'IFREV', first), false)
    assert.deepEqual(shard.call('GETREV', 'k'), ['1', revision()])
    assert.throws(() => shard.call('SET', 'k', '2', 'IFREV', 'x'), rejection('NOT_INTEGER'))
  })

  it('IFREV 0 sets only a missing key', () => {
    const shard = new Shard()
    const create = (value: string) => shard.call('SET', 'k', value, 'IFREV', '0')
    assert.deepEqual([shard.call('KEY.REVISION', 'k'), create('1'), create('2')], [0, true, false])
    assert.equal(shard.call('GET', 'k'), '1')
  })

  it('DELEX deletes only if its condition matches', () => {
    const shard = new Shard()
    shard.call('SET', 'k', '0')
    assert.equal(shard.call('DELEX', 'k', 'IFEQ', '1'), 0)
    assert.equal(shard.call('DELEX', 'k', 'IFREV', '0'), 0)
    assert.equal(shard.call('DELEX', 'k', 'ifeq', '0'), 1)
    assert.equal(shard.call('DELEX', 'k'), 0)
    assert.throws(() => shard.call('DELEX', 'k', 'IF', '0'), rejection('SYNTAX'))
  })

  it('the GET option returns the previous value, whether or not it was replaced', () => {
    const shard = new Shard()
    assert.equal(shard.call('SET', 'k', '1', 'GET'), null)
    assert.equal(shard.call('SET', 'k', '2', 'GET'), '1')
    assert.equal(shard.call('SET', 'k', '3', 'NX', 'GET'), '2')
    assert.equal(shard.call('GET', 'k'), '2')
  })

  it('SET replaces a hash, but rejects one with GET or IFEQ', () => {
    const shard = new Shard()
    shard.call('HSET', 'h', 'f', 'v')
    assert.throws(() => shard.call('SET', 'h', 'v', 'GET'), rejection('WRONG_TYPE'))
    assert.throws(() => shard.call('SET', 'h', 'v', 'IFEQ', 'v'), rejection('WRONG_TYPE'))
    assert.throws(() => shard.call('GET', 'h'), /^RoundhouseError: WRONGTYPE Operation against a key/)
    assert.equal(shard.call('SET', 'h', 'v'), true)
    assert.equal(shard.call('TYPE', 'h'), 'string')
    assert.equal(shard.call('DBSIZE'), 1)
  })

  it('EX, PX, EXAT and PXAT set an expiry', () => {
    const shard = new Shard()
    const nowS = shard.nowMs / 1000
    shard.call('SET', 'ex', 'v', 'EX', '10')
    shard.call('SET', 'px', 'v', 'px', '2500')
    shard.call('SET', 'exat', 'v', 'EXAT', `${nowS + 7}`)
    shard.call('SET', 'pxat', 'v', 'PXAT', `${shard.nowMs + 77}`)
    const left = ['ex', 'px', 'exat', 'pxat'].map(key => shard.call('PTTL', key))
    assert.deepEqual(left, [10_000, 2500, 7000, 77])
    shard.nowMs += 2500
    const found = ['ex', 'px', 'exat', 'pxat'].map(key => shard.call('GET', key))
    assert.deepEqual(found, ['v', null, 'v', null])
  })

  it('a plain SET clears the expiry, while KEEPTTL and a failed SET keep it', () => {
    const shard = new Shard()
    shard.call('SET', 'k', '1', 'EX', '10')
    shard.call('SET', 'k', '2', 'KEEPTTL')
    shard.call('SET', 'k', '3', 'NX')
    assert.equal(shard.call('TTL', 'k'), 10)
    shard.call('SET', 'k', '4')
    assert.equal(shard.call('TTL', 'k'), -1)
  })

  it('KEEPTTL on an expired key keeps no expiry', () => {
    const shard = new Shard()
    shard.call('SET', 'k', '1', 'PX', '5')
    shard.nowMs += 5
    shard.call('SET', 'k', '2', 'KEEPTTL')
    assert.equal(shard.call('TTL', 'k'), -1)
  })

  it('SET rejects what Redis rejects, before an entry is proposed', () => {
    const shard = new Shard()
    const set = (...options: string[]) => shard.call('SET', 'k', 'v', ...options)
    assert.throws(() => set('NX', 'XX'), rejection('SYNTAX'))
    assert.throws(() => set('EX', '1', 'PX', '1'), rejection('SYNTAX'))
    assert.throws(() => set('EX', '1', 'KEEPTTL'), rejection('SYNTAX'))
    assert.throws(() => set('EX'), rejection('SYNTAX'))
    assert.throws(() => set('NX', 'IFEQ', 'v'), rejection('SYNTAX'))
    assert.throws(() => set('constructor'), rejection('SYNTAX'))
    assert.throws(() => set('EX', 'soon'), rejection('NOT_INTEGER'))
    assert.throws(() => set('EX', '0'), /ERR invalid expire time in 'set' command/)
    assert.throws(() => set('PX', '-1'), rejection('INVALID_EXPIRE'))
    assert.throws(() => set('EX', '9223372036854775807'), rejection('INVALID_EXPIRE'))
    assert.equal(shard.entries.length, 0)
  })
})

describe('MSET and MGET', () => {
  it('MSET sets all keys, uses the last value of a repeated key, and clears expiries', () => {
    const shard = new Shard()
    shard.call('SET', 'a', '0', 'EX', '9')
    assert.equal(shard.call('MSET', 'a', '1', 'b', '2', 'a', '3'), true)
    assert.deepEqual(shard.call('MGET', 'a', 'b', 'c'), ['3', '2', null])
    assert.equal(shard.call('TTL', 'a'), -1)
  })

  it('MGET returns nil for a hash', () => {
    const shard = new Shard()
    shard.call('HSET', 'h', 'f', 'v')
    assert.deepEqual(shard.call('MGET', 'h'), [null])
  })

  it('MSET rejects a key without a value', () =>
    assert.throws(() => new Shard().call('MSET', 'a', '1', 'b'), rejection('WRONG_ARITY')))

  it('MGET returns 64 MiB and no more', () => {
    const shard = new Shard()
    shard.call('SET', 'k', new Uint8Array(1024 * 1024))
    const keys = (count: number) => new Array<string>(count).fill('k')
    assert.equal(shard.read('MGET', keys(64), null).kind, 'reply')
    assert.throws(() => shard.call('MGET', ...keys(65)), rejection('REPLY_TOO_LARGE'))
  })
})

describe('INCR, INCRBY, DECR and DECRBY', () => {
  it('count from 0 when the key is missing', () => {
    const shard = new Shard()
    assert.equal(shard.call('INCR', 'a'), 1)
    assert.equal(shard.call('DECR', 'b'), -1)
    assert.equal(shard.call('INCRBY', 'a', '41'), 42)
    assert.equal(shard.call('DECRBY', 'a', '-8'), 50)
    assert.equal(shard.call('GET', 'a'), '50')
  })

  it('are exact over 64 bits and reject overflow', () => {
    const shard = new Shard()
    shard.call('SET', 'max', '9223372036854775806')
    assert.equal(shard.call('INCR', 'max'), 9223372036854775807n)
    assert.throws(() => shard.call('INCR', 'max'), rejection('OVERFLOW'))
    assert.equal(shard.call('GET', 'max'), '9223372036854775807')
    shard.call('SET', 'min', '-9223372036854775808')
    assert.throws(() => shard.call('DECR', 'min'), rejection('OVERFLOW'))
    assert.equal(shard.call('INCRBY', 'min', '9223372036854775807'), -1)
    assert.throws(() => shard.call('DECRBY', 'min', '-9223372036854775808'), {
      code: 'OVERFLOW',
      message: 'ERR decrement would overflow: -(-9223372036854775808)',
    })
  })

  it('keep the expiry', () => {
    const shard = new Shard()
    shard.call('SET', 'a', '1', 'EX', '10')
    shard.call('INCR', 'a')
    assert.equal(shard.call('TTL', 'a'), 10)
  })

  it('reject anything but a canonical integer', () => {
    const shard = new Shard()
    for (const text of ['', ' 1', '+1', '01', '-0', '1.0', 'x', '9223372036854775808', '1e3']) {
      shard.call('SET', 'a', text)
      assert.throws(() => shard.call('INCR', 'a'), /ERR value is not an integer or out of range/)
      assert.throws(() => shard.call('INCRBY', 'b', text), rejection('NOT_INTEGER'))
    }
    assert.equal(shard.call('EXISTS', 'b'), 0)
  })

  it('reject a hash', () => {
    const shard = new Shard()
    shard.call('HSET', 'h', 'f', '1')
    assert.throws(() => shard.call('INCR', 'h'), rejection('WRONG_TYPE'))
  })
})

describe('GETDEL, APPEND and STRLEN', () => {
  it('GETDEL returns the value and deletes the key with its expiry', () => {
    const shard = new Shard()
    shard.call('SET', 'k', 'v', 'EX', '10')
    assert.deepEqual([shard.call('GETDEL', 'k'), shard.call('GETDEL', 'k')], ['v', null])
    assert.deepEqual(Object.keys(shard.dump()), ['cclock', 'ckeys'])
  })

  it('APPEND extends or creates a value, returns its length in bytes and keeps the expiry', () => {
    const shard = new Shard()
    assert.equal(shard.call('APPEND', 'k', 'grü'), 4)
    shard.call('PEXPIRE', 'k', '100')
    assert.equal(shard.call('APPEND', 'k', 'n'), 5)
    assert.equal(shard.call('APPEND', 'k', ''), 5)
    assert.deepEqual(
      [shard.call('GET', 'k'), shard.call('STRLEN', 'k'), shard.call('PTTL', 'k')],
      ['grün', 5, 100],
    )
    shard.nowMs += 100
    assert.deepEqual([shard.call('STRLEN', 'k'), shard.call('APPEND', 'k', 'x')], [0, 1])
    assert.equal(shard.call('TTL', 'k'), -1)
  })

  it('APPEND rejects a result over 8 MiB and leaves the value unchanged', () => {
    const shard = new Shard()
    shard.call('SET', 'k', new Uint8Array(8 * 1024 * 1024))
    assert.throws(() => shard.call('APPEND', 'k', 'x'), rejection('TOO_LARGE'))
    assert.equal(shard.call('STRLEN', 'k'), 8 * 1024 * 1024)
  })

  it('reject a hash', () => {
    const shard = new Shard()
    shard.call('HSET', 'h', 'f', 'v')
    for (const call of [
      ['GETDEL', 'h'],
      ['APPEND', 'h', 'x'],
      ['STRLEN', 'h'],
    ] as [string, ...string[]][])
      assert.throws(() => shard.call(...call), rejection('WRONG_TYPE'))
    assert.equal(shard.call('HLEN', 'h'), 1)
  })
})
