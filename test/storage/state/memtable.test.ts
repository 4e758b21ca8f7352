import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { type Bytes, fromLatin1, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { type Pausable, runToEnd } from '../../../src/base/lib/pausable.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { type Cursor, merged, noRows } from '../../../src/core/keyspace/rows/cursor.ts'
import { Memtable, orderLimits, rowOverheadBytes } from '../../../src/storage/state/memtable.ts'
import { buffersOf, type MemtableImage } from '../../../src/storage/state/memtable-image.ts'
import { unpackRows } from '../../../src/storage/state/row-codec.ts'
import { scale } from '../../support/scale.ts'

type Model = Map<string, string | null>

const valueOfText = (text: string | null) => (text === null ? null : fromLatin1(text))
const textOf = (value: Bytes | null | undefined) => (value == null ? value : toLatin1(value))
const sorted = (model: Model) => [...model].sort(([a], [b]) => (a < b ? -1 : 1))
const rowsOf = (cursor: Cursor) => cursor.map(row => [row.key, row.isDeleted ? null : toLatin1(row.value)])

function unpacked(blocks: Iterable<Bytes>): Model {
  const rows = [...blocks].flatMap(block => [...unpackRows(block, what => new Error(what))])
  const model: Model = new Map(rows.map(({ key, deleted, value }) => [key, deleted ? null : toLatin1(value)]))
  assert.equal(model.size, rows.length)
  return model
}

function inOtherThread(copying: Pausable<MemtableImage>): Memtable {
  const image = runToEnd(copying)
  return Memtable.of(structuredClone(image, { transfer: buffersOf(image) }))
}

function tableOf(rows: Iterable<readonly [string, string | null]>): Memtable {
  const table = new Memtable()
  for (const [key, text] of rows) table.set(key, valueOfText(text))
  return table
}

describe('Memtable', () => {
  it('distinguishes a deleted row from an unknown one', () => {
    const table = tableOf([['a', null]])
    assert.equal(table.get('a'), null)
    assert.equal(table.get('b'), undefined)
    assert.equal(table.get('a'.repeat(5_000)), undefined)
  })

  it('continues a range after a change of its order, even if the caller has narrowed the last row', () => {
    const table = tableOf(['fa', 'fb', 'fd'].map(key => [key, '']))
    const cursor = table.range('f', 'g')
    cursor.next()!.keyAt++
    table.set('fc', null)
    table.range('f', 'g')
    assert.deepEqual(
      cursor.map(row => row.key),
      ['fb', 'fc', 'fd'],
    )
  })

  it('returns `noRows` for a range without a row or a tombstone', () => {
    const table = tableOf([['b', null]])
    assert.equal(table.range('a', 'b'), noRows)
    assert.equal(table.range('ba', 'z'), noRows)
    assert.deepEqual(rowsOf(table.range('a', 'c')), [['b', null]])
    assert.deepEqual(rowsOf(table.range('b', 'b\x00')), [['b', null]])
  })

  it('behaves like a map while rows grow, shrink and are retracted', () => {
    const prefixes = ['e', 'f', 'd\x01f', 'd\x01k', 'k\xff', '\xff']
    for (const [seed, keys] of [3, 40, 400, 4_000].entries()) {
      const random = new Prng(seed + 1)
      const oneOf = <Item>(items: readonly Item[]) => items[random.below(items.length)]!
      const someKey = () => oneOf(prefixes) + random.below(keys)
      const table = new Memtable()
      const model: Model = new Map()
      for (let step = 0; step < scale(3_000, 12_000); step++) {
        const key = someKey()
        const choice = random.below(100)
        if (choice < 55) {
          const length =
            random.below(50) === 0 ? oneOf([4_000, 8_192, 8_193, 40_000]) : oneOf([0, 1, 30, 64, 65, 300])
          const text = choice < 5 ? null : `${step}`.padEnd(length, '.').slice(0, length)
          table.set(key, valueOfText(text))
          model.set(key, text)
        } else if (choice < 90) assert.equal(table.retract(key), model.get(key) != null && model.delete(key))
        else if (choice < 99) assert.equal(textOf(table.get(key)), model.get(key))
        else {
          const [from, to] = [key, random.below(2) === 0 ? someKey() : `${key[0]}\xff\xff`].sort() as [
            string,
            string,
          ]
          assert.deepEqual(
            rowsOf(table.range(from, to)),
            sorted(model).filter(([row]) => row >= from && row < to),
          )
        }
      }
      const bytes = [...model].reduce(
        (sum, [key, text]) => sum + key.length + (text?.length ?? 0) + rowOverheadBytes,
        0,
      )
      assert.deepEqual([table.size, table.bytes], [model.size, bytes])
      assert.deepEqual(unpacked(table.pack()), model)
      const other = new Memtable()
      for (const block of table.pack()) other.setAll(block)
      assert.deepEqual(rowsOf(other.range('', '\xff\xff')), sorted(model))
      const copy = inOtherThread(table.image())
      for (const each of [copy, table]) assert.deepEqual(rowsOf(each.range('', '\xff\xff')), sorted(model))
      for (const key of Array.from({ length: 2_000 }, someKey))
        assert.equal(textOf(copy.get(key)), model.get(key))
    }
  })

  it('keeps its order when most of many rows are retracted', () => {
    const table = new Memtable()
    const keyOf = (n: number) => `e${String((n * 7_919) % 100_000).padStart(5, '0')}`
    const model: Model = new Map()
    for (let n = 0; n < 40_000; n++) {
      const text = n % 4_999 === 0 ? `${n}`.repeat(9_000) : `${n}`
      table.set(keyOf(n), fromLatin1(text))
      model.set(keyOf(n), text)
      if (n % 50 === 0) table.range('e', 'f')
      if (n >= 700 && (n - 700) % 4_999 !== 0)
        assert.equal(table.retract(keyOf(n - 700)), model.delete(keyOf(n - 700)))
    }
    assert.deepEqual(rowsOf(table.range('e', 'f')), sorted(model))
    for (const [key, text] of model) assert.equal(textOf(table.get(key)), text)
  })

  it('orders its oldest rows as it grows, so that a range has few left to order', () => {
    const random = new Prng(1)
    const table = new Memtable()
    const model: Model = new Map()
    const keys: string[] = []
    for (let n = 0; n < 5 * orderLimits.unorderedRowsMax; n++) {
      // Keys that ascend between earlier ones, random keys, and a namespace with long gaps.
      const key = n % 3_000 === 0 ? `e${n}` : n % 3 === 0 ? `k${random.below(2 ** 30)}` : `f${n}`
      table.set(key, fromLatin1(''))
      table.limitUnordered()
      model.set(key, '')
      keys.push(key)
      assert.ok(table.unorderedRows <= orderLimits.unorderedRowsMax)
      if (n === 25_000) table.range('f', 'g')
      // This removes so many rows that the rest get new numbers.
      if (n === 40_000)
        for (const each of keys.splice(1_000)) assert.equal(table.retract(each), model.delete(each))
    }
    for (const each of [inOtherThread(table.image()), table])
      assert.deepEqual(
        [...'efk'].flatMap(prefix => rowsOf(each.range(prefix, `${prefix}\xff`))),
        sorted(model),
      )
  })

  it('never changes bytes that a reader has got', () => {
    const [first, second] = ['1'.repeat(20_000), '2'.repeat(200)]
    const table = tableOf([
      ['a', first],
      ['b', second],
      ...Array.from({ length: 300 }, (_, i) => [`c${i}`, second] as const),
    ])
    const read = [table.get('a'), table.get('b'), ...table.range('a', 'c').values()]
    const copying = table.image()
    for (const key of 'ab') table.set(key, fromLatin1('3'.repeat(200)))
    table.release()
    assert.deepEqual(read.map(textOf), [first, second, first, second])
    const copy = inOtherThread(copying)
    assert.deepEqual([copy.get('a'), copy.get('b')].map(textOf), [first, second])
  })

  it('fails instead of missing a row once it is released', () => {
    const table = tableOf([
      ['a', '1'],
      ['b', '2'],
    ])
    const cursor = table.range('a', 'c')
    table.release()
    assert.throws(() => table.get('a'))
    assert.throws(() => cursor.next())
  })

  it('continues a range after the order has changed', () => {
    const table = tableOf(['e1', 'e3', 'e5'].map(key => [key, '']))
    const cursor = table.range('e', 'f')
    assert.equal(cursor.next()!.key, 'e1')
    table.retract('e1')
    assert.deepEqual(
      cursor.map(row => row.key),
      ['e3', 'e5'],
    )
  })
})

describe('layers', () => {
  it('merge in key byte order, where the upper layer wins and a tombstone hides a row', () => {
    const key = fc.constantFrom('\x00', 'a', 'ab', 'b', '\x80', '\xff')
    const layer = fc.array(fc.tuple(key, fc.option(fc.string({ maxLength: 2 }))), { maxLength: 12 })
    fc.assert(
      fc.property(fc.array(layer, { maxLength: 3 }), layers => {
        const all = layers.reduce((lower, rows) => merged(tableOf(rows).range('', '\xff\xff'), lower), noRows)
        assert.deepEqual(
          rowsOf(all),
          sorted(new Map(layers.flat())).filter(([, text]) => text !== null),
        )
      }),
    )
  })
})
