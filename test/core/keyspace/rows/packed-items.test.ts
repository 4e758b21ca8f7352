import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { isError } from '../../../../src/base/errors.ts'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { damageOf } from '../../../../src/core/keyspace/check.ts'
import { PackedItems } from '../../../../src/core/keyspace/rows/packed-items.ts'
import {
  decodeHeader,
  encodeHeader,
  encodeScore,
  type PackedType,
} from '../../../../src/core/keyspace/rows/rows.ts'
import { soundHeader } from '../../../../src/core/keyspace/rows/sound-header.ts'
import { scale } from '../../../support/scale.ts'
import { Shard } from '../../commands/shard.ts'

const headerOf = (type: PackedType, items: readonly Bytes[]) =>
  encodeHeader({
    type,
    revision: 1,
    expiresAtMs: null,
    generation: null,
    items: PackedItems.none.splice(0, 0, items),
  })
const texts = (...all: string[]) => all.map(fromLatin1)
const scored = (score: number, member: string) => encodeScore(score, fromLatin1(member))

describe('packed items', () => {
  it('have a fixed encoding', () => {
    assert.equal(
      Buffer.from(headerOf('hash', texts('f', '', 'gg', 'v'))).toString('hex'),
      '1200' + '0000000000000001' + '0004' + '0001000100030004' + '66676776',
    )
  })

  it('splice like an array', () => {
    const item = fc.nat(90).map(length => `${length}`.repeat(length).slice(0, length))
    const splice = fc.tuple(fc.nat(), fc.nat(3), fc.array(item, { maxLength: 4 }))
    fc.assert(
      fc.property(fc.array(splice, { maxLength: 15 }), splices => {
        const model: string[] = []
        let items = PackedItems.none
        for (const [position, removed, inserted] of splices) {
          const index = position % (model.length + 1)
          items = items.splice(index, model.splice(index, removed, ...inserted).length, texts(...inserted))
          assert.deepEqual(items.cursor(0, items.count, 1).values().map(toLatin1), model)
          assert.equal(PackedItems.decode(items.bytes, 0, 0)?.count ?? 0, model.length)
        }
      }),
    )
  })

  it('are not sound if they are empty, unpaired, out of order, repeated, too long or without a score', () => {
    const unsound = [
      headerOf('list', []),
      headerOf('list', texts('x'.repeat(8_000))),
      headerOf('hash', texts('f')),
      headerOf('hash', texts('g', '1', 'f', '2')),
      headerOf('set', texts('a', 'a')),
      headerOf('set', texts('a'.repeat(513))),
      headerOf('zset', texts('short')),
      headerOf('zset', [scored(Number.NaN, 'a')]),
      headerOf('zset', [scored(2, 'a'), scored(1, 'b')]),
      headerOf('zset', [scored(1, 'a'), scored(2, 'a')]),
    ]
    for (const header of unsound) {
      assert.equal(soundHeader(header), null)
      assert.notEqual(damageOf(new Shard().rows, decodeHeader(header)), null)
    }
    assert.notEqual(soundHeader(headerOf('zset', [scored(1, 'b'), scored(2, 'a')])), null)
  })

  it('never crash a command, whatever their bytes are', () => {
    const random = new Prng(1)
    const samples = [
      [
        headerOf('hash', texts('a', '1', 'b', '2', 'c', '')),
        'HGETALL k,HSET k b 3,HDEL k a,HRANDFIELD k -3,HSCAN k 0,HEXPIRE k 9 FIELDS 1 c',
      ],
      [headerOf('list', texts('a', '', 'ccc')), 'LRANGE k 0 -1,LREM k -1 a,LPOP k,LINSERT k AFTER ccc d'],
      [headerOf('set', texts('a', 'b', 'cc')), 'SMEMBERS k,SADD k bb,SREM k a,SPOP k 2,SUNION k k'],
      [
        headerOf('zset', [scored(1, 'b'), scored(2, 'a'), scored(3, '')]),
        'ZRANGE k 0 -1 WITHSCORES,ZINCRBY k 1 a,ZREM k b,ZPOPMAX k 2,ZSCAN k 0',
      ],
    ] as const
    for (let run = 0; run < scale(300, 2_000); run++) {
      const [header, calls] = samples[run % samples.length]!
      const bytes = header.slice(0, header.length - (random.below(8) === 0 ? random.below(12) : 0))
      for (let flips = 1 + random.below(2); flips > 0; flips--)
        bytes[10 + random.below(bytes.length - 10)] = random.below(random.below(2) === 0 ? 12 : 256)
      const shard = Object.assign(new Shard(), { level: supportedLevel })
      shard.call('SET', 'k', '')
      shard.rows.put('kk', bytes)
      for (const [name, ...args] of calls.split(',').map(call => call.split(' ')))
        try {
          shard.call(name!, ...args)
        } catch (error) {
          assert.ok(isError(error), `${name} on ${Buffer.from(bytes).toString('hex')}: ${error}`)
        }
      shard.call('DEL', 'k')
      assert.equal(shard.rows.get('kk'), undefined)
    }
  })
})
