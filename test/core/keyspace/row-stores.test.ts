import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { fromLatin1, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { Overlay } from '../../../src/core/keyspace/rows/overlay.ts'
import type { RowStore } from '../../../src/core/keyspace/rows/row-store.ts'

const key = fc.string({ unit: fc.constantFrom('a', 'b', '\u0000', '\u00ff'), maxLength: 3 })
const step = fc.oneof(
  fc.record({ kind: fc.constant('put' as const), key, value: fc.string({ maxLength: 2 }) }),
  fc.record({ kind: fc.constant('delete' as const), key }),
)

function listed(rows: RowStore, from: string, to: string): [string, string][] {
  return [...rows.range(from, to)].map(([name, value]) => [name, toLatin1(value)])
}

/** `create` returns a store that already holds `before`. */
function behavesLikeRows(create: (before: ReadonlyMap<string, string>) => RowStore): void {
  it('returns the last value put, and lists rows in byte order', () => {
    fc.assert(
      fc.property(
        fc.dictionary(key, fc.string({ maxLength: 2 })),
        fc.array(step),
        key,
        key,
        (before, steps, from, to) => {
          const model = new Map(Object.entries(before))
          const rows = create(model)
          for (const { kind, ...row } of steps) {
            if (kind === 'put') {
              const value = 'value' in row ? row.value : ''
              model.set(row.key, value)
              rows.put(row.key, fromLatin1(value))
            } else {
              model.delete(row.key)
              rows.delete(row.key)
            }
          }
          const expected = [...model]
            .filter(([name]) => name >= from && name < to)
            .sort(([a], [b]) => (a < b ? -1 : 1))
          assert.deepEqual(listed(rows, from, to), expected)
          for (const [name, value] of model) assert.equal(toLatin1(rows.get(name)!), value)
          assert.equal(rows.get('no such row'), undefined)
        },
      ),
    )
  })
}

function memoryRows(before: ReadonlyMap<string, string>): MemoryRows {
  const rows = new MemoryRows()
  for (const [name, value] of before) rows.put(name, fromLatin1(value))
  return rows
}

describe('MemoryRows', () => behavesLikeRows(memoryRows))

describe('Overlay', () => {
  behavesLikeRows(before => new Overlay(memoryRows(before)))

  it('changes the underlying rows only at commit, and never applies discarded writes', () => {
    const base = memoryRows(
      new Map([
        ['a', '1'],
        ['b', '2'],
      ]),
    )
    const overlay = new Overlay(base)
    overlay.put('a', fromLatin1('x'))
    overlay.discard()
    overlay.delete('b')
    overlay.put('c', fromLatin1('3'))
    assert.deepEqual(listed(base, '', 'z'), [
      ['a', '1'],
      ['b', '2'],
    ])
    overlay.commit()
    assert.deepEqual(listed(base, '', 'z'), [
      ['a', '1'],
      ['c', '3'],
    ])
    assert.deepEqual(listed(overlay, '', 'z'), listed(base, '', 'z'))
  })
})

describe('an overlay with many rows', () => {
  it('returns the rows of a model after any writes, nested savepoints and commits', () => {
    const random = new Prng(11)
    const overlay = new Overlay(new MemoryRows())
    const key = () => `e${random.below(400)}`
    let model = new Map<string, string>()
    const mark = () => ({ savepoint: overlay.savepoint(), rows: new Map(model) })
    let marks = [mark()]
    for (let step = 0; step < 8_000; step++) {
      const [action, name] = [random.below(400), key()]
      if (action < 230) {
        overlay.put(name, fromLatin1(String(step)))
        model.set(name, String(step))
      } else if (action < 340) {
        overlay.delete(name)
        model.delete(name)
      } else if (action < 360) {
        const to = key()
        const expected = [...model].filter(([row]) => row >= name && row < to)
        assert.deepEqual(
          listed(overlay, name, to),
          expected.sort(([a], [b]) => (a < b ? -1 : 1)),
        )
      } else if (action < 365) {
        marks = marks.slice(0, 1 + random.below(marks.length))
        overlay.rollBack(marks.at(-1)!.savepoint)
        model = new Map(marks.at(-1)!.rows)
        // Later rounds start with many rows in the buffer.
        if (random.below(2) === 0) marks = [mark()]
      } else if (action < 380) marks.push(mark())
      else if (action === 399) {
        overlay.commit()
        marks = [mark()]
      } else if (marks.length > 1) overlay.release(marks.pop()!.savepoint)
    }
  })
})

describe('draining a range through an overlay', () => {
  it('returns the same rows as a plain range, after any puts, deletes and discards', () => {
    const random = new Prng(7)
    const overlay = new Overlay(new MemoryRows())
    const key = () => `${'ef'[random.below(2)]}${random.below(20)}`
    for (let step = 0; step < 5_000; step++) {
      const action = random.below(8)
      if (action < 2) overlay.put(key(), new Uint8Array(0))
      else if (action < 5) overlay.delete(key())
      else if (action < 7) overlay.commit()
      else overlay.discard()
      const [from, to] = [random.below(10) === 0 ? key() : 'e', random.below(2) === 0 ? key() : 'g']
      if (from < to) assert.deepEqual([...overlay.range(from, to, true)], [...overlay.range(from, to)])
    }
  })
})
