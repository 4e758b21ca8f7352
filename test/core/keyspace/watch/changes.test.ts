import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { encodeHeader, prefixes } from '../../../../src/core/keyspace/rows/rows.ts'
import {
  type Change,
  ChangeRing,
  changeLimits,
  type Target,
} from '../../../../src/core/keyspace/watch/changes.ts'

const everything: Target = { kind: 'prefix', prefix: '' }
const rows = new MemoryRows()

/** An entry that sets these keys. */
function set(ring: ChangeRing, index: number, keys: readonly string[], valueBytes = 1): void {
  ring.startOperation(index, 1_000 + index, false)
  for (const key of keys) {
    const value = new Uint8Array(valueBytes).fill(index)
    const header = encodeHeader({ type: 'string', revision: index, expiresAtMs: null, value })
    ring.note(prefixes.header + key, header, rows)
  }
}

const keysOf = (changes: readonly Change[]) => changes.map(each => `${each.index}.${each.number} ${each.key}`)

describe('a change ring', () => {
  it('gives each child its changes in bounded steps, whatever it records and trims between them', () => {
    const entry = fc.record({
      keys: fc.uniqueArray(fc.constantFrom(...'abcdef'), { minLength: 1 }),
      countMax: fc.nat(8),
    })
    const halfOf = (key: Uint8Array) => key[0]! % 2
    fc.assert(
      fc.property(fc.array(entry, { maxLength: 200, size: 'max' }), fc.nat(30_000), (entries, bytesMax) => {
        const parent = new ChangeRing()
        parent.limit(bytesMax, 0)
        const halves = [new ChangeRing(), new ChangeRing()]
        let divided = 0
        const step = parent.divide(halves, key => {
          divided++
          return halfOf(key)
        })
        for (const [i, { keys, countMax }] of entries.entries()) {
          set(parent, i + 1, keys, 50)
          divided = 0
          step(countMax)
          assert.ok(divided <= countMax)
        }
        while (!step(3));
        assert.equal(halves[0]!.byteSize + halves[1]!.byteSize, parent.byteSize)
        const changesOf = (ring: ChangeRing) => ring.read(0, 0, everything, 2 ** 30).changes
        for (const [half, ring] of halves.entries()) {
          const child = new ChangeRing()
          child.inherit(parent, ring)
          assert.equal(child.start, parent.start)
          const own = changesOf(parent).filter(({ key }) => halfOf(fromUtf8(key)) === half)
          assert.deepEqual(changesOf(child), own)
        }
      }),
    )
  })

  it('leaves no child full because of one large entry', () => {
    const parent = new ChangeRing()
    parent.limit(1_000, 0)
    set(parent, 1, ['a', 'b', 'c'], 2_000)
    const [child, half] = [new ChangeRing(), new ChangeRing()]
    assert.ok(parent.divide([half, new ChangeRing()], () => 0)(3))
    child.inherit(parent, half)
    child.limit(500, 0)
    assert.deepEqual([child.size, child.isFull], [3, false])
  })

  it('returns the changes after an entry in order, for the selected keys only', () => {
    const ring = new ChangeRing()
    set(ring, 1, ['a', 'b'])
    set(ring, 3, ['ab'])
    set(ring, 4, ['b'])
    assert.deepEqual(keysOf(ring.read(0, 5, everything, 1_000).changes), [
      '1.0 a',
      '1.1 b',
      '3.0 ab',
      '4.0 b',
    ])
    assert.deepEqual(keysOf(ring.read(1, 5, everything, 1_000).changes), ['3.0 ab', '4.0 b'])
    assert.deepEqual(ring.read(4, 5, everything, 1_000), { changes: [], upTo: 5 })
    const ofKey = ring.read(0, 5, { kind: 'key', key: 'b' }, 1_000)
    assert.deepEqual(keysOf(ofKey.changes), ['1.1 b', '4.0 b'])
    assert.deepEqual(keysOf(ring.read(0, 5, { kind: 'prefix', prefix: 'a' }, 1_000).changes), [
      '1.0 a',
      '3.0 ab',
    ])
  })

  it('never splits an entry, and reports how far it read', () => {
    const ring = new ChangeRing()
    set(ring, 1, ['a', 'b', 'c'])
    set(ring, 2, ['d'])
    const first = ring.read(0, 2, everything, 1)
    assert.deepEqual([keysOf(first.changes), first.upTo], [['1.0 a', '1.1 b', '1.2 c'], 1])
    const second = ring.read(first.upTo, 2, everything, 1)
    assert.deepEqual([keysOf(second.changes), second.upTo], [['2.0 d'], 2])
  })

  it('evicts values before changes when it is full, and reports where it starts', () => {
    const ring = new ChangeRing()
    ring.limit(0)
    const size = 16 * 1024
    const fits = Math.floor(changeLimits.bytesMin / size)
    for (let index = 1; index <= 4 * fits; index++) set(ring, index, ['key'], size)
    assert.equal(ring.start, 0)
    const { changes } = ring.read(0, 4 * fits, everything, Number.POSITIVE_INFINITY)
    assert.equal(changes.length, 4 * fits)
    assert.deepEqual(
      changes.map(each => each.value !== null),
      changes.map((_, i) => i > 3 * fits),
    )
    assert.ok(ring.byteSize <= changeLimits.bytesMin)
    for (let index = 1_000; ring.start === 0; index++) set(ring, index, ['x'.repeat(900)])
    assert.ok(ring.byteSize <= changeLimits.bytesMin)
    assert.ok(ring.size < changeLimits.changesMax)
  })

  it('does not store large values', () => {
    const ring = new ChangeRing()
    set(ring, 1, ['a'], changeLimits.valueBytesMax + 1)
    set(ring, 2, ['a'], 1_000)
    const values = ring.read(0, 2, everything, 1_000_000).changes.map(each => each.value?.byteLength ?? null)
    assert.deepEqual(values, [null, 1_000])
  })

  it('keeps the last entry whole with any number of changes, unless it exceeds the hard limit', () => {
    const ring = new ChangeRing()
    const many = (count: number) => Array.from({ length: count }, (_, i) => `k${i}`)
    set(ring, 1, ['before'])
    set(ring, 2, many(changeLimits.changesMax + 10))
    assert.equal(ring.start, 1)
    assert.equal(ring.read(1, 2, everything, 1).changes.length, changeLimits.changesMax + 10)
    set(ring, 3, ['after'])
    assert.equal(ring.start, 2)
    assert.deepEqual(keysOf(ring.read(2, 3, everything, 1).changes), ['3.0 after'])
    set(ring, 4, many(changeLimits.entryChangesMax + 1))
    assert.deepEqual([ring.start, ring.startOf({}), ring.startOf({ database: 1 })], [4, 4, 0])
    set(ring, 5, ['again'])
    assert.deepEqual(keysOf(ring.read(4, 5, everything, 1).changes), ['5.0 again'])
  })

  it('keeps the changes after an index with their values, and is full at twice its budget', () => {
    const ring = new ChangeRing()
    ring.limit(0)
    set(ring, 1, ['history'])
    ring.keepAfter(1)
    let end = 1
    while (!ring.isFull) set(ring, ++end, ['key'], 16 * 1024)
    assert.ok(ring.byteSize > 2 * changeLimits.bytesMin && ring.byteSize < 3 * changeLimits.bytesMin)
    const { changes } = ring.read(1, end, everything, Number.POSITIVE_INFINITY)
    assert.deepEqual([ring.start, changes.filter(each => each.value !== null).length], [0, end - 1])
    ring.keepAfter(end)
    assert.ok(!ring.isFull && ring.byteSize <= changeLimits.bytesMin)
  })

  it('is not full because of one large entry', () => {
    const ring = new ChangeRing()
    ring.limit(0)
    ring.keepAfter(0)
    set(
      ring,
      1,
      Array.from({ length: 20_000 }, (_, i) => `k${i}`),
    )
    for (let index = 2; index < 100; index++) set(ring, index, ['small'])
    assert.deepEqual([ring.start, ring.isFull], [0, false])
  })

  it('accepts changes read from another ring', () => {
    const [one, other] = [new ChangeRing(), new ChangeRing()]
    set(one, 1, ['a', 'b'], 10)
    const found = one.read(0, 1, everything, 1_000)
    other.append(found.changes)
    assert.deepEqual(other.read(0, 1, everything, 1_000), found)
  })

  it('is a suffix of all changes, however they are batched', () => {
    const entry = fc.record({
      gap: fc.integer({ min: 1, max: 3 }),
      keys: fc.uniqueArray(fc.constantFrom('a', 'b', 'ab', 'abc', 'x'.repeat(1_000)), { maxLength: 5 }),
      size: fc.constantFrom(0, 100, 70_000, 20_000),
    })
    const target = fc.constantFrom<Target>(
      everything,
      { kind: 'prefix', prefix: 'ab' },
      { kind: 'key', key: 'ab' },
      { kind: 'key', key: 'b' },
    )
    const property = fc.property(
      fc.array(entry, { maxLength: 200, size: 'max' }),
      fc.array(
        fc.record({ target, from: fc.double({ min: 0, max: 1, noNaN: true }), bytes: fc.nat(100_000) }),
      ),
      (entries, readers) => {
        const ring = new ChangeRing()
        ring.limit(0)
        const all: Change[] = []
        let index = 0
        for (const { gap, keys, size } of entries) {
          index += gap
          set(ring, index, keys, size)
          for (const [number, key] of keys.entries())
            all.push({ index, number, key, kind: 'set', type: 'string', timeMs: 1_000 + index, value: null })
        }
        // The ring is complete from its start: no newer change is missing.
        assert.ok(ring.size <= all.length && all.filter(each => each.index > ring.start).length <= ring.size)
        const end = index
        for (const { target, from, bytes } of readers) {
          const found: string[] = []
          const start = Math.floor(ring.start + from * (end - ring.start))
          for (let at = start; ; ) {
            const { changes, upTo } = ring.read(at, end, target, bytes)
            assert.ok(upTo > at || at === end)
            found.push(...keysOf(changes))
            for (const { value, index } of changes)
              assert.ok(value === null || value.every(byte => byte === index % 256))
            if (upTo === end) break
            at = upTo
          }
          const wanted = all.filter(
            each =>
              each.index > start &&
              (target.kind === 'key' ? each.key === target.key : each.key.startsWith(target.prefix)),
          )
          assert.deepEqual(found, keysOf(wanted))
        }
      },
    )
    fc.assert(property, { numRuns: 150 })
  })

  it('records only writes to header rows', () => {
    const ring = new ChangeRing()
    ring.startOperation(9, 1, false)
    for (const row of ['ckeys', 'ekey', 'fkey', 'skey']) ring.note(row, fromUtf8('x'), rows)
    assert.equal(ring.size, 0)
  })
})
