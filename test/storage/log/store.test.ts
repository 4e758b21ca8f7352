import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { type Bytes, fromUtf8, toLatin1, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { recordHeaderBytes } from '../../../src/storage/log/record-block.ts'
import { Store, type StoreLocation, storeHeaderBytes } from '../../../src/storage/log/store.ts'
import { SimDisk } from '../../support/sim-disk.ts'
import { blockOf } from './single-records.ts'

const createDisk = () => new SimDisk({ schedule: setImmediate })
const salt = 0xdeadbeef

/** Opens the store as a segment does after a crash: it keeps the valid records and truncates the rest. */
function recovered(disk: SimDisk): { store: Store; records: string[] } {
  const store = Store.open(disk, 's')
  const records: string[] = []
  const first = { position: storeHeaderBytes, offset: store.baseOffset }
  const end = store.scan(first, (_, data) => records.push(toLatin1(data)))
  store.resume(end)
  store.truncate(end)
  return { store, records }
}

const textAt = (store: Store, position: number, end: number, offset: number) =>
  toUtf8(store.readRange({ position, offset }, { position: end, offset: offset + 1 }).view(0))

describe('a store', () => {
  it('reads what was appended, one by one, batched and as a range', () => {
    const store = Store.create(createDisk(), 's', { salt, baseOffset: 7 })
    const first = appendAll(store, [fromUtf8('a')])[0]!
    const rest = appendAll(store, [fromUtf8(''), fromUtf8('c'.repeat(5000)), fromUtf8('d')])
    assert.equal(first, storeHeaderBytes)
    assert.equal(store.endLocation.offset, 11)
    const starts = [first, ...rest, store.endLocation.position]
    const texts = [0, 1, 2, 3].map(i => textAt(store, starts[i]!, starts[i + 1]!, 7 + i))
    assert.deepEqual(texts, ['a', '', 'c'.repeat(5000), 'd'])
    const range = store.readRange({ position: first, offset: 7 }, store.endLocation)
    assert.deepEqual(range.views().map(toUtf8), texts)
  })

  it('recovers offset and end after a clean close', () => {
    const disk = createDisk()
    const before = Store.create(disk, 's', { salt, baseOffset: 3 })
    appendAll(before, [fromUtf8('x'), fromUtf8('y'.repeat(3_000_000)), fromUtf8('z')])
    before.close()
    const { store, records } = recovered(disk)
    assert.deepEqual([store.baseOffset, store.endLocation.offset], [3, 6])
    assert.deepEqual(records, ['x', 'y'.repeat(3_000_000), 'z'])
    appendAll(store, [fromUtf8('more')])
    assert.equal(recovered(disk).records[3], 'more')
  })

  it('resumes a scan from a known position', () => {
    const disk = createDisk()
    const store = Store.create(disk, 's', { salt, baseOffset: 0 })
    appendAll(store, [fromUtf8('a')])
    const from = store.endLocation
    appendAll(store, [fromUtf8('b')])
    const again = Store.open(disk, 's')
    const seen: StoreLocation[] = []
    again.scan(from, location => seen.push(location))
    assert.deepEqual(seen, [from])
  })

  it('needs resume before an append', () => {
    const disk = createDisk()
    const end = Store.create(disk, 's', { salt, baseOffset: 0 }).endLocation
    const store = Store.open(disk, 's')
    assert.throws(() => appendAll(store, [fromUtf8('a')]), /not resumed/)
    store.resume(end)
    appendAll(store, [fromUtf8('a')])
  })

  it('rejects a record with the wrong offset or position, or with a flipped bit', () => {
    const disk = createDisk()
    const store = Store.create(disk, 's', { salt, baseOffset: 0 })
    const [a, b] = appendAll(store, [fromUtf8('same'), fromUtf8('same')])
    const read = (position: number, offset: number) => textAt(store, position, position + b! - a!, offset)
    assert.throws(() => read(a!, 1), { code: 'CORRUPT' })
    assert.throws(() => read(b!, 0), { code: 'CORRUPT' })
    assert.throws(() => read(a! + 1, 0), { code: 'CORRUPT' })
    assert.throws(() => read(store.endLocation.position, 2), { code: 'CORRUPT' })
    disk.flipBit('s', b! + recordHeaderBytes)
    assert.throws(() => read(b!, 1), { code: 'CORRUPT' })
    assert.throws(() => store.readRange({ position: a!, offset: 0 }, store.endLocation), {
      code: 'CORRUPT',
    })
    assert.equal(read(a!, 0), 'same')
  })

  it('rejects a file with a different header', () => {
    const disk = createDisk()
    Store.create(disk, 's', { salt, baseOffset: 0 })
    for (const position of [0, 8, 12, 16, 24, 28]) {
      const copy = disk.clone()
      copy.flipBit('s', position)
      assert.throws(() => Store.open(copy, 's'), { code: 'CORRUPT' })
    }
    disk.open('s').truncate(storeHeaderBytes - 1)
    assert.throws(() => Store.open(disk, 's'), { code: 'CORRUPT' })
  })

  it('leaves no trace of a write that failed', () => {
    const disk = createDisk()
    const store = Store.create(disk, 's', { salt, baseOffset: 0 })
    disk.failOnce('write')
    assert.throws(() => appendAll(store, [fromUtf8('lost')]), { code: 'EIO' })
    appendAll(store, [fromUtf8('kept')])
    assert.deepEqual(recovered(disk).records, ['kept'])
  })

  it('truncates durably, so truncated records never reappear after later appends', () => {
    const disk = createDisk()
    const store = Store.create(disk, 's', { salt, baseOffset: 0 })
    disk.syncDirectory('')
    const positions = appendAll(store, ['a', 'b', 'c'].map(fromUtf8))
    store.sync()
    store.truncate({ position: positions[1]!, offset: 1 })
    appendAll(store, [fromUtf8('B')])
    disk.crashWith({
      random: new Prng(1),
      names: (_, pending) => pending,
      sector: () => 'kept',
      size: (_, __, last) => last,
    })
    assert.deepEqual(recovered(disk).records, ['a', 'B'])
  })

  it('recovers after any crash a prefix of what was appended, at least what was synced', () => {
    const step = fc.oneof(
      fc.record({ kind: fc.constant('append' as const), sizes: fc.array(fc.nat(900), { maxLength: 4 }) }),
      fc.record({ kind: fc.constant('sync' as const) }),
      fc.record({ kind: fc.constant('crash' as const), seed: fc.nat() }),
      fc.record({ kind: fc.constant('truncate' as const), keep: fc.nat(20) }),
    )
    fc.assert(
      fc.property(fc.array(step, { maxLength: 30 }), fc.nat(), (steps, seed) => {
        const disk = createDisk()
        const random = new Prng(seed)
        let store = Store.create(disk, 's', { salt: random.uint32(), baseOffset: 5 })
        store.sync()
        disk.syncDirectory('')
        let model: string[] = []
        let positions: number[] = []
        let synced = 0
        for (const step of steps) {
          if (step.kind === 'append') {
            const records = step.sizes.map(size => random.bytes(size))
            positions.push(...appendAll(store, records))
            model.push(...records.map(bytes => toLatin1(bytes)))
          } else if (step.kind === 'sync') {
            store.sync()
            synced = model.length
          } else if (step.kind === 'truncate') {
            const keep = Math.min(step.keep, model.length)
            if (keep === model.length) continue
            store.truncate({ position: positions[keep]!, offset: 5 + keep })
            model = model.slice(0, keep)
            positions = positions.slice(0, keep)
            synced = keep
          } else {
            disk.crash(new Prng(step.seed))
            const { store: reopened, records: found } = recovered(disk)
            store = reopened
            assert.ok(found.length >= synced, `${found.length} of ${synced} synced records`)
            assert.deepEqual(found, model.slice(0, found.length))
            model = found
            positions = positions.slice(0, found.length)
            // Recovery makes the records readable, not durable. The caller must sync before it promises more.
            synced = Math.min(synced, found.length)
          }
        }
      }),
      { numRuns: 200 },
    )
  })
})

/** Returns the position of each record. */
function appendAll(store: Store, records: readonly Bytes[]): number[] {
  const block = blockOf(records)
  const first = store.appendBlock(block)
  return records.map((_, i) => first + block.position(i))
}
