import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { shardingOf, shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { fromLatin1, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Plan, Reply } from '../../../src/core/commands/command.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import {
  readElementCursor,
  readKeyCursor,
  writeElementCursor,
  writeKeyCursor,
} from '../../../src/core/commands/shared/cursor.ts'
import { commands, parseCall } from '../../../src/core/commands/table.ts'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { rejection, Shard, toBytes } from './shard.ts'

/** Shards that each hold their own keys. Plans are executed as the router does. */
class Shards {
  readonly all: Shard[]
  private readonly random = new Prng(3)
  requested = 0

  constructor(count: number) {
    this.all = Array.from({ length: count }, () => new Shard())
  }

  of(key: string): Shard {
    return this.all[shardOfSlot(slotOf(fromUtf8(key)), this.all.length)]!
  }

  follow(name: string, ...args: string[]): Reply {
    const { command, args: parsed } = parseCall(name, args.map(toBytes))
    let step: Plan | Reply = command.plan!(parsed, shardingOf({ shardCount: this.all.length }), this.random)
    while ('request' in step)
      step = step.next(
        step.request.map(({ shard, command: part = name, args }) => {
          this.requested++
          const { nowMs } = this.all[shard]!
          const result = this.all[shard]!.read(part, [...args], nowMs)
          assert.ok(result.kind === 'reply', `${name}: ${result.kind}`)
          return result.reply
        }),
      )
    return step
  }

  page(cursor: string, ...options: string[]): { keys: string[]; cursor: string } {
    return paged(this.follow('SCAN', cursor, ...options))
  }

  /** Reads all pages of a scan. */
  scan(...options: string[]): string[] {
    return pages(cursor => this.page(cursor, ...options)).flat()
  }
}

function paged(reply: Reply): { keys: string[]; values: (string | null)[]; cursor: string } {
  assert.ok(reply.kind === 'list' && reply.cursor !== undefined)
  return {
    keys: reply.items.map(({ key }) => toUtf8(key!)),
    values: reply.items.map(({ value }) => (value === undefined ? null : toUtf8(value))),
    cursor: toUtf8(reply.cursor),
  }
}

function pages(page: (cursor: string) => { keys: string[]; cursor: string }): string[][] {
  const found: string[][] = []
  let cursor = '0'
  do {
    const next = page(cursor)
    found.push(next.keys)
    cursor = next.cursor
    assert.ok(found.length < 10_000, 'a scan without end')
  } while (cursor !== '0')
  return found
}

function elements(shard: Shard, name: string, key: string, cursor: string, ...options: string[]) {
  const result = shard.read(name, [key, cursor, ...options], null)
  if (result.kind === 'rejected') throw result.error
  assert.ok(result.kind === 'reply')
  return paged(result.reply)
}

const numbers = (count: number) => Array.from({ length: count }, (_, i) => `${i}`)

describe('SCAN', () => {
  it('visits all shards and returns each key once, whatever its type', () => {
    const shards = new Shards(8)
    const keys = numbers(300).map(i => `key:${i}`)
    for (const [i, key] of keys.entries()) shards.of(key).call(i % 2 === 0 ? 'SET' : 'RPUSH', key, 'v')
    assert.deepEqual(shards.scan().sort(), [...keys].sort())
    assert.deepEqual(shards.scan('COUNT', '1').sort(), [...keys].sort())
    assert.deepEqual(shards.scan('TYPE', 'LIST', 'COUNT', '70').sort(), keys.filter((_, i) => i % 2).sort())
    assert.deepEqual(shards.scan('TYPE', 'stream'), [])
  })

  it('returns every key that exists throughout the scan, while others are created, deleted and expired', () => {
    const key = fc.tuple(fc.constantFrom('', 'a', 'user:'), fc.nat(60)).map(([prefix, n]) => `${prefix}${n}k`)
    const change = fc.record({ key, kind: fc.constantFrom('add', 'delete', 'expire') })
    fc.assert(
      fc.property(
        fc.array(key, { maxLength: 60, size: 'max' }),
        fc.array(fc.array(change, { maxLength: 6 }), { maxLength: 30, size: 'max' }),
        fc.integer({ min: 1, max: 9 }),
        (before, changes, count) => {
          const shards = new Shards(4)
          for (const key of before) shards.of(key).call('SET', key, 'v')
          const throughout = new Set(before)
          const ever = new Set(before)
          let turn = 0
          const seen = pages(cursor => {
            const page = shards.page(cursor, 'COUNT', `${count}`)
            for (const { key, kind } of changes[turn++] ?? []) {
              ever.add(key)
              if (kind === 'add') shards.of(key).call('SET', key, 'w', 'KEEPTTL')
              else throughout.delete(key)
              if (kind === 'delete') shards.of(key).call('DEL', key)
              if (kind === 'expire') shards.of(key).call('PEXPIRE', key, '0')
            }
            return page
          }).flat()
          assert.equal(new Set(seen).size, seen.length, 'a key came twice')
          for (const key of throughout) assert.ok(seen.includes(key), `${key} was there and did not come`)
          for (const key of seen) assert.ok(ever.has(key))
        },
      ),
      { numRuns: 300 },
    )
  })

  it('omits expired keys, swept or not', () => {
    const shards = new Shards(1)
    shards.all[0]!.call('SET', 'a', '1', 'PX', '10')
    shards.all[0]!.call('SET', 'b', '1')
    shards.all[0]!.call('HSET', 'h', 'f', '1', '1')
    assert.deepEqual(shards.scan(), ['a', 'b', 'h'])
    shards.all[0]!.nowMs += 1000
    shards.all[0]!.call('SET', 'c', '1')
    assert.deepEqual(shards.scan(), ['b', 'c'])
  })

  it('advances the log clock before it omits a key that has expired only by the wall clock', () => {
    const shard = new Shard()
    shard.call('SET', 'a', '1', 'PX', '10')
    assert.equal(shard.read('SCAN', ['0.'], shard.nowMs + 9).kind, 'reply')
    assert.equal(shard.read('SCAN', ['0.'], shard.nowMs + 10).kind, 'clock-wanted')
  })

  it('filters by MATCH, and visits only keys with the prefix of the pattern', () => {
    const shards = new Shards(1)
    for (const i of numbers(2000)) shards.all[0]!.call('SET', `other:${i}`, 'v')
    for (const i of numbers(15)) shards.all[0]!.call('SET', `user:${i}`, 'v')
    assert.deepEqual(shards.page('0', 'MATCH', 'user:*', 'COUNT', '20').keys.length, 15)
    assert.deepEqual(shards.scan('MATCH', 'user:1[0-2]'), ['user:10', 'user:11', 'user:12'])
    assert.deepEqual(shards.scan('MATCH', 'user:7'), ['user:7'])
    assert.deepEqual(shards.page('0', 'MATCH', '*:nothing', 'COUNT', '100').keys, [])
    assert.notEqual(shards.page('0', 'MATCH', '*:nothing', 'COUNT', '100').cursor, '0')
    // Try a cursor before, within and after the prefix of the pattern.
    const at = (name: string) => toUtf8(writeKeyCursor({ shard: 0, after: fromUtf8(name) }))
    const behind = (name: string) => shards.page(at(name), 'MATCH', 'user:1*', 'COUNT', '20').keys.length
    assert.deepEqual(['a', 'user:11', 'user:14', 'z'].map(behind), [6, 3, 0, 0])
  })

  it('visits COUNT keys per page, 10 by default and at most 10,000', () => {
    const shards = new Shards(1)
    for (let i = 0; i < 12_000; i += 3000)
      shards.all[0]!.call('MSET', ...numbers(3000).flatMap(n => [`k${i + Number(n)}`, 'v']))
    assert.equal(shards.page('0').keys.length, 10)
    assert.equal(shards.page('0', 'COUNT', '9223372036854775807').keys.length, 10_000)
  })

  it('ends a page early if values are large or the pattern is expensive', () => {
    const shards = new Shards(1)
    for (const i of numbers(12)) shards.all[0]!.call('SET', i, new Uint8Array(1024 * 1024))
    assert.equal(shards.page('0', 'COUNT', '100').keys.length, 2)
    assert.equal(shards.scan('COUNT', '100').length, 12)
    const costly = new Shards(1)
    for (const i of numbers(50)) costly.all[0]!.call('SET', 'a'.repeat(1000) + i, 'v')
    const pattern = `*${'a'.repeat(500)}b`
    const found = pages(cursor => costly.page(cursor, 'MATCH', pattern, 'COUNT', '10000'))
    assert.ok(found.length > 1 && found.flat().length === 0, `${found.length} pages`)
  })

  it('visits up to 256 shards per page while they have too few keys', () => {
    const shards = new Shards(1024)
    assert.equal(pages(cursor => shards.page(cursor)).length, 4)
    assert.equal(shards.requested, 1024)
  })

  it('rejects an invalid cursor, shard or option', () => {
    const shards = new Shards(4)
    for (const cursor of ['', 'x', '1', '-1.', '01.', '1.a', '1.=', '1.a+b', '4.', '99999.', '1.YR'])
      assert.throws(() => shards.page(cursor), /ERR invalid cursor/, cursor)
    assert.throws(() => shards.page('0', 'COUNT', '0'), rejection('SYNTAX'))
    assert.throws(() => shards.page('0', 'COUNT', 'x'), rejection('NOT_INTEGER'))
    assert.throws(() => shards.page('0', 'COUNT'), rejection('SYNTAX'))
    assert.throws(() => shards.page('0', 'NOVALUES'), rejection('SYNTAX'))
    assert.throws(
      () => shards.page('0', 'MATCH', '*'.repeat(limits.patternBytesMax + 1)),
      rejection('TOO_LARGE'),
    )
  })

  it('encodes a key of any bytes in its cursor', () =>
    fc.assert(
      fc.property(fc.nat(4095), fc.uint8Array({ minLength: 1 }), (shard, bytes) => {
        const key = fromLatin1(String.fromCharCode(...bytes))
        assert.deepEqual(readKeyCursor(writeKeyCursor({ shard, after: key })), { shard, after: key })
        assert.deepEqual(readElementCursor(writeElementCursor(key)), key)
      }),
    ))
})

describe('HSCAN, SSCAN and ZSCAN', () => {
  const add: Record<string, (shard: Shard, name: string) => void> = {
    HSCAN: (shard, name) => void shard.call('HSET', 'k', name, `v${name}`),
    SSCAN: (shard, name) => void shard.call('SADD', 'k', name),
    ZSCAN: (shard, name) => void shard.call('ZADD', 'k', `${name.length}`, name),
  }
  const remove: Record<string, string> = { HSCAN: 'HDEL', SSCAN: 'SREM', ZSCAN: 'ZREM' }

  it('return fields with values, members, and members with scores', () => {
    const shard = new Shard()
    shard.call('HSET', 'h', 'b', '2', 'a', '1')
    shard.call('SADD', 's', 'b', 'a')
    shard.call('ZADD', 'z', '1', 'b', '2.5', 'a')
    assert.deepEqual(elements(shard, 'HSCAN', 'h', '0'), {
      keys: ['a', 'b'],
      values: ['1', '2'],
      cursor: '0',
    })
    assert.deepEqual(elements(shard, 'HSCAN', 'h', '0', 'novalues').values, [null, null])
    assert.deepEqual(elements(shard, 'SSCAN', 's', '0'), {
      keys: ['a', 'b'],
      values: [null, null],
      cursor: '0',
    })
    assert.deepEqual(elements(shard, 'ZSCAN', 'z', '0'), {
      keys: ['a', 'b'],
      values: ['2.5', '1'],
      cursor: '0',
    })
    assert.deepEqual(elements(shard, 'HSCAN', 'none', '0', 'COUNT', '5').keys, [])
  })

  it('return each element that exists throughout exactly once, while others are added, removed and changed', () => {
    const name = fc.nat(40).map(n => (n === 0 ? '' : `m${n}`))
    const change = fc.record({ name, isRemoval: fc.boolean() })
    fc.assert(
      fc.property(
        fc.constantFrom('HSCAN', 'SSCAN', 'ZSCAN'),
        fc.uniqueArray(name, { minLength: 1, maxLength: 30, size: 'max' }),
        fc.array(fc.array(change, { maxLength: 4 }), { maxLength: 20 }),
        fc.integer({ min: 1, max: 4 }),
        (command, before, changes, count) => {
          const shard = new Shard()
          for (const name of before) add[command]!(shard, name)
          const throughout = new Set(before)
          let turn = 0
          const seen = pages(cursor => {
            const page = elements(shard, command, 'k', cursor, 'COUNT', `${count}`)
            for (const { name, isRemoval } of changes[turn++] ?? []) {
              if (isRemoval) throughout.delete(name)
              if (isRemoval) shard.call(remove[command]!, 'k', name)
              else if (command === 'ZSCAN') shard.call('ZINCRBY', 'k', '-50', name)
              else add[command]!(shard, name)
            }
            return page
          }).flat()
          assert.equal(new Set(seen).size, seen.length)
          for (const name of throughout) assert.ok(seen.includes(name), `${name} was there and did not come`)
        },
      ),
      { numRuns: 300 },
    )
  })

  it('obey COUNT unless the encoding is flat, from feature level 5 on', () => {
    const shard = new Shard()
    const long = numbers(72).map(n => n.padStart(90, 'x'))
    const cases = [
      ['HSCAN', 'HSET', long.flatMap(name => [name, '1']), 20],
      ['HSCAN', 'HSET', numbers(72).flatMap(name => [name, 'v'.repeat(65)]), 20],
      ['HSCAN', 'HSET', numbers(129).flatMap(name => [name, '1']), 20],
      ['HSCAN', 'HSET', numbers(128).flatMap(name => [name, '1']), 128],
      ['ZSCAN', 'ZADD', long.flatMap(name => ['1', name]), 20],
      ['ZSCAN', 'ZADD', numbers(72).flatMap(name => ['1', name]), 72],
      ['SSCAN', 'SADD', long, 20],
      ['SSCAN', 'SADD', numbers(512), 512],
    ] as const
    for (const [i, [scan, write, args, size]] of cases.entries()) {
      shard.call(write, `k${i}`, ...args)
      assert.equal(elements(shard, scan, `k${i}`, '0', 'COUNT', '20').keys.length, size, `case ${i}`)
    }
    const sizes = [4, 5].map(level => {
      const operations = [shard.operation('HSCAN', 'k0', '0', 'COUNT', '20')]
      const applied = shard.apply(
        encodeEnvelope({ timestampMs: shard.nowMs, session: null, operations, level }),
      )
      return applied.kind === 'rejected' ? applied.error : paged(applied.replies[0]!).keys.length
    })
    assert.deepEqual(sizes, [72, 20])
  })

  it('filter by MATCH, visit 128 elements per page without COUNT, and omit expired fields', () => {
    const shard = new Shard()
    shard.call('HSET', 'h', ...numbers(30).flatMap(n => [`f${n}`, 'v']))
    shard.call('HSET', 'h', 'f0', 'v', '1')
    assert.deepEqual(
      pages(cursor => elements(shard, 'HSCAN', 'h', cursor, 'MATCH', 'f1?', 'COUNT', '7')).flat().length,
      10,
    )
    assert.equal(elements(shard, 'HSCAN', 'h', '0', 'COUNT', '7').cursor, '0')
    shard.call('HSET', 'large', ...numbers(300).flatMap(n => [`f${n}`, 'v']))
    assert.equal(elements(shard, 'HSCAN', 'large', '0').keys.length, 128)
    assert.equal(elements(shard, 'HSCAN', 'large', '0', 'COUNT', '200').keys.length, 200)
    shard.nowMs += 1000
    shard.call('SET', 'a', '1')
    assert.ok(
      !pages(cursor => elements(shard, 'HSCAN', 'h', cursor))
        .flat()
        .includes('f0'),
    )
  })

  it('end a page early if values are large', () => {
    const shard = new Shard()
    for (const i of numbers(9)) shard.call('HSET', 'h', i, new Uint8Array(1024 * 1024))
    const { keys, cursor } = elements(shard, 'HSCAN', 'h', '0', 'COUNT', '100')
    assert.deepEqual([keys.length, cursor === '0'], [2, false])
  })

  it('reject other types, invalid cursors and unknown options', () => {
    const shard = new Shard()
    shard.call('SET', 's', 'v')
    for (const name of ['HSCAN', 'SSCAN', 'ZSCAN']) {
      assert.throws(() => elements(shard, name, 's', '0'), rejection('WRONG_TYPE'))
      for (const cursor of ['', '1', '0.', '.!', '.a', 'a.'])
        assert.throws(() => elements(shard, name, 'k', cursor), /ERR invalid cursor/, cursor)
      assert.throws(() => elements(shard, name, 'k', '0', 'TYPE', 'hash'), rejection('SYNTAX'))
      assert.throws(() => elements(shard, name, 'k', '0', 'COUNT', '-1'), rejection('SYNTAX'))
      assert.throws(() => shard.call(name, 'k'), rejection('WRONG_ARITY'))
    }
    assert.throws(() => elements(shard, 'SSCAN', 'k', '0', 'NOVALUES'), rejection('SYNTAX'))
  })
})

describe('RANDOMKEY', () => {
  const draw = (shards: Shards) => {
    const reply = shards.follow('RANDOMKEY')
    return reply.kind === 'value' ? toUtf8(reply.value) : null
  }

  it('returns nil if there are no keys or all have expired', () => {
    const shards = new Shards(4)
    assert.equal(draw(shards), null)
    shards.of('a').call('SET', 'a', 'v', 'PX', '1')
    for (const shard of shards.all) shard.nowMs += 1
    shards.of('a').call('DEL', 'none')
    assert.equal(draw(shards), null)
  })

  it('finds the only key in any shard', () => {
    for (const key of numbers(30)) {
      const shards = new Shards(16)
      shards.of(key).call('SET', key, 'v')
      assert.equal(draw(shards), key)
    }
  })

  it('can return every key of a small database, but no expired one', () => {
    const shards = new Shards(2)
    for (const key of numbers(20)) shards.of(key).call('SET', key, 'v')
    shards.of('3').call('DEL', '3')
    shards.of('4').call('PEXPIRE', '4', '0')
    const drawn = new Set(Array.from({ length: 1000 }, () => draw(shards)))
    assert.deepEqual(
      [...drawn].sort(),
      numbers(20)
        .filter(key => key !== '3' && key !== '4')
        .sort(),
    )
  })

  it('favors neither unusual names nor the keys of a small shard', () => {
    const shards = new Shards(4)
    const rare = ['{a}vip:1', '{a}vip:2', '{b}vip:3', '{c}vip:4', '{d}vip:5']
    for (const key of rare) shards.of(key).call('SET', key, 'v')
    shards.of('{a}').call('MSET', ...numbers(995).flatMap(n => [`{a}user:${n}`, 'v']))
    const hits = Array.from({ length: 6_000 }, () => draw(shards)!).filter(key => rare.includes(key)).length
    assert.ok(hits > 15 && hits < 50, `${hits} instead of about 30`)
  })

  it('samples the whole of a large database', () => {
    const shard = new Shard()
    for (const prefix of ['a', 'session:long:prefix:', 'z'])
      for (let i = 0; i < 3000; i += 1000)
        shard.call('MSET', ...numbers(1000).flatMap(n => [`${prefix}${i + Number(n)}`, 'v']))
    const shards = new Shards(1)
    shards.all[0] = shard
    const drawn = Array.from({ length: 600 }, () => draw(shards)!)
    assert.ok(new Set(drawn).size > 300, `${new Set(drawn).size} of 9,000 in 600 draws`)
    for (const start of ['a', 's', 'z'])
      assert.ok(drawn.filter(key => key.startsWith(start)).length > 100, `keys that begin with ${start}`)
  })

  it('accepts no argument except the seed that nodes pass to each other', () => {
    assert.throws(() => parseCall('RANDOMKEY', [toBytes('x')]), rejection('SYNTAX'))
    assert.throws(() => parseCall('RANDOMKEY', ['1', '2'].map(toBytes)), rejection('WRONG_ARITY'))
    assert.equal(commands.get('RANDOMKEY')!.access, 'read')
  })
})
