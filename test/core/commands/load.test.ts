import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { Malformed } from '../../../src/base/lib/byte-reader.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { decodeWhole, encodeWhole, type WholeValue } from '../../../src/core/keyspace/types/whole-value.ts'
import { rejection, Shard } from './shard.ts'

const whole = (type: WholeValue['type'], elements: string[], others: Partial<WholeValue> = {}) =>
  encodeWhole({ type, how: 'replace', expiresAtMs: null, ...others, elements: elements.map(fromUtf8) })

describe('KEY.RAISE', () => {
  it('raises the revision above a given value, survives a restart, and never lowers it', () => {
    const shard = new Shard()
    shard.call('SET', 'a', '1')
    shard.call('KEY.RAISE', '1000')
    shard.call('SET', 'a', '2')
    assert.equal(shard.call('KEY.REVISION', 'a'), 1_001)
    shard.call('KEY.RAISE', '500')
    shard.call('SET', 'b', '1')
    assert.equal(shard.call('KEY.REVISION', 'b'), 1_003)
    const again = new StateMachine(shard.rows, commands)
    assert.equal(again.revision, shard.machine.revision)
    assert.throws(() => shard.call('KEY.RAISE', '9007199254740991'), rejection('INVALID_ARGUMENT'))
  })
})

describe('KEY.LOAD', () => {
  it('writes keys of all types as their own commands do', () => {
    const [loaded, written] = [new Shard(), new Shard()]
    const response = loaded.call(
      'KEY.LOAD',
      ...['s', whole('string', ['1']), 'h', whole('hash', ['f', 'v', '', 'g', 'w', ''])],
      ...['l', whole('list', ['a', 'b', 'a']), 't', whole('set', ['a', 'b'])],
      ...['z', whole('zset', ['1.5', 'a', '-inf', 'b'])],
    )
    assert.equal(response, 'wwwww')
    written.call('SET', 's', '1')
    written.call('HSET', 'h', 'f', 'v', 'g', 'w')
    written.call('RPUSH', 'l', 'a', 'b', 'a')
    written.call('SADD', 't', 'a', 'b')
    written.call('ZADD', 'z', '1.5', 'a', '-inf', 'b')
    const reads: [string, ...string[]][] = [
      ['GET', 's'],
      ['HGETALL', 'h'],
      ['LRANGE', 'l', '0', '-1'],
      ['SMEMBERS', 't'],
      ['ZRANGE', 'z', '0', '-1', 'WITHSCORES'],
      ['DBSIZE'],
    ]
    for (const read of reads) assert.deepEqual(loaded.call(...read), written.call(...read), read.join(' '))
  })

  it('replaces, keeps or extends an existing key, and skips an expired one', () => {
    const shard = new Shard()
    shard.call('SET', 'a', 'old')
    const soon = { expiresAtMs: shard.nowMs + 1_000 }
    assert.equal(shard.call('KEY.LOAD', 'a', whole('string', ['new'], { how: 'new' })), 'k')
    assert.equal(shard.call('KEY.LOAD', 'a', whole('list', ['1'], soon)), 'w')
    assert.equal(shard.call('KEY.LOAD', 'a', whole('list', ['2'], { ...soon, how: 'more' })), 'w')
    assert.deepEqual(shard.call('LRANGE', 'a', '0', '-1'), ['1', '2'])
    assert.equal(shard.call('PTTL', 'a'), 1_000)
    shard.nowMs += 2_000
    assert.equal(shard.call('KEY.LOAD', 'a', whole('list', ['3'], { ...soon, how: 'more' })), 'e')
    assert.equal(shard.call('KEY.LOAD', 'a', whole('string', ['x'], soon)), 'e')
    assert.equal(shard.call('EXISTS', 'a'), 0)
  })

  it('rejects an incomplete value', () => {
    const shard = new Shard()
    for (const wrong of [
      fromUtf8('text'),
      whole('hash', ['f', 'v']),
      whole('set', []),
      whole('hash', ['f', 'v', 'soon']),
      whole('zset', ['high', 'a']),
    ])
      assert.throws(
        () => shard.call('KEY.LOAD', 'a', wrong),
        error => ['INVALID_ARGUMENT', 'NOT_FLOAT'].includes((error as { code: string }).code),
      )
    assert.throws(() => shard.call('KEY.LOAD', 'a'), rejection('WRONG_ARITY'))
  })

  it('decodes only the canonical encoding of a value', () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 24 }), fc.nat(5), fc.nat(2), (rest, type, how) => {
        const bytes = Uint8Array.of(type, how, ...rest)
        try {
          assert.deepEqual(encodeWhole(decodeWhole(bytes)), bytes)
        } catch (error) {
          if (!(error instanceof Malformed)) throw error
        }
      }),
      { numRuns: 2_000 },
    )
  })
})

describe('a marked key', () => {
  const marked = (value: string, expiresAtMs: number | null = null) =>
    whole('string', [value], { how: 'marked', expiresAtMs })

  it('is replaced and deleted by a marked load, unlike a key that a client has written', () => {
    const shard = new Shard()
    const long = 'x'.repeat(20_000)
    const writes = {
      a: 'SET a own',
      b: 'PEXPIRE b 9000000',
      c: 'SETRANGE c 5 y',
      d: 'RENAME {d}moved d',
      e: 'GET e',
    }
    const names = Object.keys(writes)
    const loadAll = (value: Uint8Array) => shard.call('KEY.LOAD', ...names.flatMap(name => [name, value]))
    assert.equal(shard.call('KEY.LOAD', '{d}moved', marked('1')), 'w')
    assert.deepEqual([loadAll(marked('1')), loadAll(marked(long))], ['wwwww', 'wwwww'])
    for (const line of Object.values(writes)) shard.call(...(line.split(' ') as [string, ...string[]]))
    assert.deepEqual([loadAll(marked('2')), loadAll(marked('', 1))], ['kkkkw', 'kkkke'])
    assert.deepEqual([shard.call('GET', 'a'), shard.call('EXISTS', ...names)], ['own', 4])
  })

  it('is not created again by a load or a guard that expects it', () => {
    const shard = new Shard()
    const copied = whole('string', ['2'], { how: 'copied' })
    shard.call('KEY.LOAD', 'a', marked('1'), 'b', marked('1'))
    shard.call('DEL', 'b')
    assert.deepEqual(
      [shard.call('KEY.LOAD', 'a', copied, 'b', copied), shard.call('KEY.MARKED', 'a', 'XX')],
      ['wk', true],
    )
    assert.throws(() => shard.call('KEY.MARKED', 'b', 'XX'), rejection('CONDITION_NOT_MET'))
    assert.throws(() => shard.call('KEY.MARKED', 'b', 'NX'), rejection('INVALID_ARGUMENT'))
  })

  it('stays marked when a sweep removes one of its fields', () => {
    const shard = new Shard()
    const fields = ['a', '1', '', 'b', '2', `${shard.nowMs + 10}`]
    shard.call('KEY.LOAD', 'hash', whole('hash', fields, { how: 'marked' }))
    shard.nowMs += 20
    assert.ok(shard.sweep() > 0)
    assert.deepEqual([shard.call('HLEN', 'hash'), shard.call('KEY.MARKED', 'hash')], [1, true])
  })

  it('keeps its value and revision when it is marked, and passes KEY.MARKED until the next write', () => {
    const shard = new Shard()
    shard.call('RPUSH', 'a', '1')
    const revision = shard.call('KEY.REVISION', 'a')
    const isRejected = () =>
      assert.throws(() => shard.call('KEY.MARKED', 'a'), rejection('CONDITION_NOT_MET'))
    isRejected()
    shard.call('KEY.MARK', 'a', 'missing')
    assert.deepEqual(
      [shard.call('KEY.MARKED', 'a'), shard.call('KEY.MARKED', 'missing'), shard.call('KEY.REVISION', 'a')],
      [true, true, revision],
    )
    assert.equal(shard.call('RPUSH', 'a', '2'), 2)
    isRejected()
  })
})
