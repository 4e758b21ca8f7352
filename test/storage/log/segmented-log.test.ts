import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { settled } from '../../../src/base/lib/deferred.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { FileDisk } from '../../../src/storage/log/file-disk.ts'
import { heapMapper, type MapFile, memoryMapper } from '../../../src/storage/log/mapped-file.ts'
import { indexHeaderBytes } from '../../../src/storage/log/offset-index.ts'
import type { Disk, File } from '../../../src/storage/log/ports.ts'
import { recordHeaderBytes } from '../../../src/storage/log/record-block.ts'
import type { DataLoss } from '../../../src/storage/log/segment.ts'
import { SegmentedLog, type SegmentedLogOptions } from '../../../src/storage/log/segmented-log.ts'
import { storeHeaderBytes } from '../../../src/storage/log/store.ts'
import { WarmSegments } from '../../../src/storage/log/warm-segments.ts'
import { SimDisk } from '../../support/sim-disk.ts'
import { append, blockOf, read, sync } from './single-records.ts'

interface LogLocation {
  readonly disk: Disk
  readonly map: MapFile
}

const roots: string[] = []
after(() => {
  for (const root of roots) rmSync(root, { recursive: true })
})

function realDisk(): { disk: FileDisk; root: string } {
  const root = mkdtempSync(join(tmpdir(), 'roundhouse-log-'))
  roots.push(root)
  return { disk: new FileDisk(root), root }
}

function simulated(): { disk: SimDisk; map: MapFile } {
  const disk = new SimDisk({ schedule: setImmediate })
  return { disk, map: heapMapper(disk) }
}

const locations: Record<string, () => LogLocation> = {
  'on a disk, its indexes mapped': () => {
    const { disk, root } = realDisk()
    return { disk, map: memoryMapper(root, heapMapper(disk)) }
  },
  'on a disk, its indexes in the heap': () => {
    const { disk } = realDisk()
    return { disk, map: heapMapper(disk) }
  },
  'on a simulated disk': simulated,
}

/** Ten-byte records, five to a segment: offset → text and back. */
const recordBytes = 10
const segmentBytesMax = storeHeaderBytes + 5 * (recordHeaderBytes + recordBytes)
const textOf = (offset: number) => `record ${String(offset).padStart(3, '0')}`
const dataOf = (offset: number) => fromUtf8(textOf(offset))
const textsOf = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => textOf(from + i))
const fileOf = (base: number, suffix: string) => `streams/1/${String(base).padStart(20, '0')}.${suffix}`

function opening(location: LogLocation, options: Partial<SegmentedLogOptions> = {}) {
  const random = new Prng(1)
  return SegmentedLog.open({
    ...location,
    directory: 'streams/1',
    random,
    timeOf: () => 0,
    warm: new WarmSegments(),
    noted: { start: 0, end: 0 },
    segmentBytesMax,
    ...options,
  })
}

function openLog(location: LogLocation, options: Partial<SegmentedLogOptions> = {}): SegmentedLog {
  const result = opening(location, options)
  assert.equal(result.kind, 'open')
  const { log } = result as { log: SegmentedLog }
  disks.set(log, location.disk)
  return log
}

const disks = new WeakMap<SegmentedLog, Disk>()
const reopened = (location: LogLocation, end: number) => openLog(location, { noted: { start: 0, end } })

function lossOf(location: LogLocation, options: Partial<SegmentedLogOptions> = {}): Partial<DataLoss> {
  const result = opening(location, options)
  assert.equal(result.kind, 'data_loss')
  const { wantedOffset, foundOffset, path } = result as DataLoss
  return { wantedOffset, foundOffset, path }
}

/** A log with `count` records, one append each. */
function filled(
  location: LogLocation,
  count: number,
  options: Partial<SegmentedLogOptions> = {},
): SegmentedLog {
  const log = openLog(location, options)
  for (let offset = log.nextOffset; offset < count; offset++)
    assert.equal(append(log, dataOf(offset)), offset)
  return log
}

function texts(log: SegmentedLog, from = log.lowestOffset, to = log.nextOffset, bytesMax = 1e9): string[] {
  return log.range(from, to, bytesMax).records.views().map(toUtf8)
}

const text = (log: SegmentedLog, offset: number) => toUtf8(read(log, offset))

/** Tracks the files of `disk` that are opened from now on and not yet closed. */
function openFilesOf(disk: Disk): ReadonlySet<File> {
  const files = new Set<File>()
  const open = disk.open.bind(disk)
  disk.open = (path, options) => {
    const file = open(path, options)
    const close = file.close.bind(file)
    file.close = () => {
      files.delete(file)
      close()
    }
    files.add(file)
    return file
  }
  return files
}

const synced = (log: SegmentedLog) => settled(done => sync(log, disks.get(log)!, done))

for (const [name, createLocation] of Object.entries(locations)) {
  describe(`a segmented log ${name}`, () => {
    it('is empty when it is new, and starts at 0 or at a given offset', () => {
      const log = openLog(createLocation())
      assert.deepEqual([log.lowestOffset, log.nextOffset, texts(log)], [0, 0, []])
      const later = openLog(createLocation(), { noted: { start: 70, end: 70 } })
      assert.deepEqual([later.lowestOffset, append(later, dataOf(70)), text(later, 70)], [70, 70, textOf(70)])
    })

    it('assigns dense offsets and reads each record back across segments', () => {
      const log = filled(createLocation(), 23)
      assert.deepEqual([log.lowestOffset, log.nextOffset], [0, 23])
      for (let offset = 0; offset < 23; offset++) assert.equal(text(log, offset), textOf(offset))
    })

    it('names files by the offset of their first record', () => {
      const location = createLocation()
      filled(location, 11)
      const names = ['00.index', '00.store', '05.index', '05.store', '10.store'].map(
        tail => '0'.repeat(18) + tail,
      )
      assert.deepEqual(location.disk.list('streams/1'), names)
    })

    it('keeps a batch in one segment, even if it exceeds the segment size', () => {
      const location = createLocation()
      const log = openLog(location)
      append(log, dataOf(0))
      assert.equal(log.appendBlock(blockOf(Array.from({ length: 8 }, (_, i) => dataOf(i + 1)))), 1)
      assert.equal(append(log, dataOf(9)), 9)
      assert.equal(log.appendBlock(blockOf([])), 10)
      const files = log.allFiles().map(file => [file.from, file.to])
      assert.deepEqual(files.flat(), [0, 1, 1, 9, 9, 10])
      assert.deepEqual(texts(log), textsOf(0, 10))
    })

    it('keeps empty records', () => {
      const log = openLog(createLocation())
      log.appendBlock(blockOf([fromUtf8(''), fromUtf8(''), fromUtf8('x')]))
      assert.deepEqual(texts(log), ['', '', 'x'])
      assert.deepEqual(texts(log, 0, 3, 0), ['', ''])
    })

    it('reads a range within its bounds and byte limit, but at least one record', () => {
      const log = filled(createLocation(), 23)
      assert.deepEqual(texts(log, 3, 14), textsOf(3, 14))
      assert.deepEqual(texts(log, 3, 99), textsOf(3, 23))
      assert.deepEqual(texts(log, 3, 20, 0), textsOf(3, 4))
      assert.deepEqual(texts(log, 3, 20, 39), textsOf(3, 6))
      assert.deepEqual(texts(log, 3, 20, 40), textsOf(3, 7))
      assert.deepEqual(texts(log, 3, 20, 20), textsOf(3, 5))
      assert.deepEqual(texts(log, 23, 30), [])
      assert.deepEqual(texts(log, 9, 9), [])
    })

    it('rejects an offset outside its range', () => {
      const log = filled(createLocation(), 12)
      log.truncateBefore(4)
      for (const offset of [3, 13]) {
        assert.throws(() => log.range(offset, 14, 100), /is outside the log/)
        assert.throws(() => log.truncateBefore(offset), /is outside the log/)
      }
    })

    it('resumes at the same offset after a reopen', () => {
      const location = createLocation()
      filled(location, 13).close()
      const log = filled(location, 23, { noted: { start: 0, end: 13 } })
      assert.deepEqual(texts(log), textsOf(0, 23))
    })

    it('hides records before its start, and deletes their files only on request', () => {
      const location = createLocation()
      const log = filled(location, 17)
      const before = location.disk.list('streams/1')
      log.truncateBefore(11)
      assert.deepEqual(texts(log), textsOf(11, 17))
      assert.deepEqual(location.disk.list('streams/1'), before)
      assert.deepEqual(log.releaseBefore(9), [fileOf(0, 'index'), fileOf(0, 'store')])
      assert.deepEqual(log.releaseBefore(17), [fileOf(5, 'index'), fileOf(5, 'store')])
      assert.deepEqual(log.releaseBefore(17), [])
      assert.deepEqual(location.disk.list('streams/1'), before)
      assert.deepEqual(texts(log), textsOf(11, 17))
    })

    it('can be trimmed to empty and continues at the same offset', () => {
      const location = createLocation()
      const log = filled(location, 13)
      log.truncateBefore(13)
      assert.deepEqual([log.lowestOffset, log.nextOffset, texts(log)], [13, 13, []])
      assert.equal(log.releaseBefore(13).length, 6)
      assert.equal(append(log, dataOf(13)), 13)
      log.close()
      assert.deepEqual(texts(openLog(location, { noted: { start: 13, end: 14 } })), textsOf(13, 14))
    })

    it('is truncated to the noted end when it is opened', () => {
      for (const end of [0, 3, 5, 9, 10, 12]) {
        const location = createLocation()
        filled(location, 13).close()
        const log = openLog(location, { noted: { start: 0, end } })
        assert.deepEqual([log.nextOffset, texts(log)], [end, textsOf(0, end)])
        for (let offset = end; offset < 13; offset++) append(log, dataOf(offset))
        assert.deepEqual(texts(log), textsOf(0, 13))
      }
    })

    it('starts at the noted start and finds the files before it again', () => {
      const location = createLocation()
      filled(location, 13).close()
      const log = openLog(location, { noted: { start: 7, end: 13 } })
      assert.deepEqual([log.lowestOffset, texts(log)], [7, textsOf(7, 13)])
      assert.deepEqual(log.releaseBefore(7), [fileOf(0, 'index'), fileOf(0, 'store')])
    })

    it('reports data loss if it ends before the noted end, and leaves the files alone', () => {
      const location = createLocation()
      filled(location, 13).close()
      const before = location.disk.list('streams/1')
      const loss = { wantedOffset: 14, foundOffset: 13, path: fileOf(10, 'store') }
      assert.deepEqual(lossOf(location, { noted: { start: 0, end: 14 } }), loss)
      assert.deepEqual(location.disk.list('streams/1'), before)
      assert.deepEqual(texts(reopened(location, 13)), textsOf(0, 13))
    })

    it('reports data loss if a file is missing or short', () => {
      const noted = { start: 2, end: 13 }
      const cases: [(disk: Disk) => void, DataLoss['foundOffset']][] = [
        [disk => disk.unlink(fileOf(0, 'store')), 2],
        [disk => disk.unlink(fileOf(5, 'store')), 5],
        [disk => disk.unlink(fileOf(10, 'store')), 10],
        [disk => disk.open(fileOf(5, 'store')).truncate(storeHeaderBytes + 2 * 18 + 3), 7],
        [disk => disk.open(fileOf(10, 'store')).truncate(storeHeaderBytes + 18 + 3), 11],
        [disk => disk.open(fileOf(5, 'store')).truncate(9), 5],
      ]
      for (const [damage, foundOffset] of cases) {
        const location = createLocation()
        filled(location, 13).close()
        damage(location.disk)
        assert.equal(lossOf(location, { noted }).foundOffset, foundOffset)
      }
    })

    it('rebuilds a missing, short or wrong index from the store', () => {
      const path = fileOf(0, 'index')
      const damages: ((disk: Disk) => void)[] = [
        disk => disk.unlink(path),
        disk => disk.open(path).truncate(20),
        disk => disk.open(path).truncate(0),
        disk => disk.open(path).write(5, fromUtf8('?')),
        disk => disk.open(path).write(indexHeaderBytes, new Uint8Array(20)),
        disk => disk.open(path).write(indexHeaderBytes, new Uint8Array(20).fill(255)),
        disk => disk.open(path).write(indexHeaderBytes + 4, new Uint8Array(16).fill(255)),
        disk => disk.open(path).write(indexHeaderBytes + 12, Uint8Array.of(storeHeaderBytes + 4 * 18)),
        disk => disk.open(path).write(0, disk.open(fileOf(5, 'index')).read(0, 60)),
      ]
      for (const damage of damages) {
        const location = createLocation()
        filled(location, 13).close()
        const intact = location.disk.open(path).read(0, 100)
        damage(location.disk)
        const log = openLog(location, { noted: { start: 0, end: 13 } })
        assert.deepEqual(texts(log, 0, 3), textsOf(0, 3))
        for (let offset = 0; offset < 5; offset++) assert.equal(text(log, offset), textOf(offset))
        assert.deepEqual(texts(log), textsOf(0, 13))
        assert.deepEqual(location.disk.open(path).read(0, 100), intact)
      }
    })

    it('keeps reading if its index is damaged while in use', () => {
      const location = createLocation()
      const log = filled(location, 13, { warm: new WarmSegments(1) })
      for (const base of [0, 5]) {
        location.disk.open(fileOf(base, 'index')).write(indexHeaderBytes + 4, new Uint8Array(8).fill(base))
      }
      assert.deepEqual(texts(log, 1, 12), textsOf(1, 12))
      assert.equal(text(log, 2), textOf(2))
    })

    it('never serves a corrupt record, and reports its location', () => {
      const location = createLocation()
      const log = filled(location, 13)
      const at = storeHeaderBytes + 2 * 18 + recordHeaderBytes
      location.disk.open(fileOf(5, 'store')).write(at, fromUtf8('R'))
      const isCorrupt = (error: unknown) =>
        error instanceof RoundhouseError && error.code === 'CORRUPT' && error.message.includes('record 7')
      assert.throws(() => read(log, 7), isCorrupt)
      assert.throws(() => log.range(5, 9, 1000), isCorrupt)
      assert.deepEqual([text(log, 6), text(log, 8)], [textOf(6), textOf(8)])
    })

    it('keeps few sealed segments open, and reopens them on demand', () => {
      const warm = new WarmSegments(2)
      const location = createLocation()
      filled(location, 53, { warm }).close()
      const log = openLog(location, { warm, noted: { start: 0, end: 53 } })
      for (const offset of [0, 7, 12, 18, 24, 31, 2, 52, 9]) assert.equal(text(log, offset), textOf(offset))
      assert.equal(warm.size, 2)
      log.close()
      assert.equal(warm.size, 0)
    })

    it('keeps few active segments open by closing those of idle logs', async () => {
      const warm = new WarmSegments(2)
      const location = createLocation()
      const open = openFilesOf(location.disk)
      const logs = Array.from({ length: 6 }, (_, i) => openLog(location, { warm, directory: `streams/${i}` }))
      for (let round = 0; round < 3; round++) {
        for (const log of logs) {
          append(log, dataOf(round))
          await synced(log)
          assert.ok(open.size <= 2, `${open.size} files are open`)
        }
        for (const log of logs) assert.deepEqual(texts(log), textsOf(0, round + 1))
      }
      for (const log of logs) log.close()
      assert.equal(open.size, 0)
    })

    it('closes no file whose records are not synced', async () => {
      const warm = new WarmSegments(1, 2)
      const location = createLocation()
      const logs = ['a', 'b', 'c'].map(directory => filled(location, 2, { warm, directory }))
      assert.equal(warm.isCrowded, true)
      for (const log of logs) read(log, 0)
      assert.deepEqual([warm.size, logs.map(log => log.needsSync)], [1, [true, true, true]])
      for (const log of logs) await synced(log)
      assert.deepEqual([warm.isCrowded, warm.size], [false, 1])
    })

    it('proposes to trim whole segments by size, never the active one', () => {
      const log = filled(createLocation(), 13)
      assert.equal(log.bytes, 2 * segmentBytesMax + storeHeaderBytes + 3 * 18)
      assert.equal(log.proposeStart(log.bytes), 0)
      assert.equal(log.proposeStart(log.bytes - 1), 5)
      assert.equal(log.proposeStart(0), 10)
      log.truncateBefore(5)
      assert.equal(log.proposeStart(log.bytes), 5)
      assert.deepEqual(texts(log), textsOf(5, 13))
    })

    it('syncs in the background while appends continue', async () => {
      const log = filled(createLocation(), 7)
      assert.ok(log.needsSync)
      const first = synced(log)
      for (let offset = 7; offset < 20; offset++) append(log, dataOf(offset))
      await first
      assert.ok(log.needsSync)
      await synced(log)
      assert.ok(!log.needsSync)
      await synced(log)
      assert.deepEqual(texts(log), textsOf(0, 20))
    })

    it('ignores and removes the leftovers of interrupted work', () => {
      const location = createLocation()
      filled(location, 7).close()
      for (const name of [`${fileOf(0, 'index')}.draft`, fileOf(99, 'index')]) {
        location.disk.open(name, { create: true }).write(0, fromUtf8('junk'))
      }
      location.disk.open(fileOf(7, 'store'), { create: true }).write(0, fromUtf8('RHS'))
      assert.deepEqual(texts(reopened(location, 7)), textsOf(0, 7))
      assert.equal(location.disk.list('streams/1').length, 4)
    })
  })
}

describe('a segmented log on a failing disk', () => {
  it('appends a batch with one write', () => {
    const location = simulated()
    const log = openLog(location)
    const before = location.disk.counts.writes
    log.appendBlock(blockOf([dataOf(0), dataOf(1), dataOf(2)]))
    assert.equal(location.disk.counts.writes - before, 1)
  })

  it('reads a range of one segment with one read, a record with one', () => {
    const location = simulated()
    const log = filled(location, 13)
    read(log, 6)
    const before = location.disk.counts.reads
    texts(log, 5, 10)
    read(log, 6)
    assert.equal(location.disk.counts.reads - before, 2)
  })

  it('opens sealed segments without reading their records', () => {
    const location = simulated()
    filled(location, 13).close()
    const seen: number[] = []
    const disk: Disk = Object.create(location.disk, {
      open: {
        value: (path: string, options?: { create?: boolean }) => {
          const file = location.disk.open(path, options)
          const original = file.read.bind(file)
          file.read = (position, length) => {
            if (path === fileOf(0, 'store')) seen.push(position + length)
            return original(position, length)
          }
          return file
        },
      },
    })
    openLog({ ...location, disk }, { noted: { start: 0, end: 13 } })
    assert.deepEqual(seen, [storeHeaderBytes])
  })

  it('adds nothing when a write fails, and continues once there is free space', () => {
    const location = simulated()
    const log = filled(location, 7)
    const cases: [records: number, failing: string][] = [
      [1, fileOf(5, 'store')], // an append
      [4, fileOf(7, 'store')], // a roll: the new store
      [4, `${fileOf(5, 'index')}.draft`], // a roll: the index of the old one
    ]
    for (const [records, failing] of cases) {
      location.disk.failOnce('write', failing)
      const batch = Array.from({ length: records }, (_, i) => dataOf(7 + i))
      assert.throws(() => log.appendBlock(blockOf(batch)), { code: 'EIO' })
      assert.deepEqual([log.nextOffset, texts(log)], [7, textsOf(0, 7)])
      assert.ok(!location.disk.exists(fileOf(7, 'store')))
    }
    for (let offset = 7; offset < 13; offset++) append(log, dataOf(offset))
    log.close()
    assert.deepEqual(texts(reopened(location, 13)), textsOf(0, 13))
  })

  it('never resurrects a record of a partially written batch', () => {
    const location = simulated()
    let isFull = false
    const disk: Disk = Object.create(location.disk, {
      open: {
        value: (path: string, options?: { create?: boolean }) => {
          const file = location.disk.open(path, options)
          const write = file.write.bind(file)
          file.write = (position, bytes) => {
            write(position, isFull ? bytes.subarray(0, bytes.byteLength - 1) : bytes)
            if (isFull) throw new Error('no space')
          }
          return file
        },
      },
    })
    const log = openLog({ ...location, disk })
    isFull = true
    assert.throws(
      () => log.appendBlock(blockOf([fromUtf8('old 0'), fromUtf8('old 1'), fromUtf8('old 2')])),
      /no space/,
    )
    isFull = false
    append(log, fromUtf8('new 0'))
    assert.deepEqual(texts(reopened(location, 1)), ['new 0'])
    assert.equal(lossOf(location, { noted: { start: 0, end: 2 } }).foundOffset, 1)
  })

  it('never resurrects a file that it truncated away, whatever a crash undoes', async () => {
    const location = simulated()
    const before = filled(location, 13)
    await synced(before)
    before.close()
    const log = openLog(location, { noted: { start: 0, end: 3 } })
    // With shorter records, the first file now extends past the offset at which the second one started.
    log.appendBlock(blockOf(Array(4).fill(fromUtf8(''))))
    await synced(log)
    location.disk.crashWith({
      names: () => 0,
      sector: () => 'lost',
      size: (_, synced) => synced,
      random: new Prng(1),
    })
    const after = openLog(location, { noted: { start: 0, end: 7 } })
    assert.deepEqual(texts(after), [...textsOf(0, 3), '', '', '', ''])
  })

  it('does not reuse an index after its records were replaced by others', () => {
    for (const isUndone of [false, true]) {
      const location = simulated()
      const log = openLog(location, { noted: { start: 0, end: 0 } })
      const [first, short, long, last] = ['first', 'short', 'much longer', 'last'].map(fromUtf8)
      log.appendBlock(blockOf([first!, short!, long!, last!]))
      log.close() // leaves an index of the four
      for (const name of ['streams/1', 'streams', '']) location.disk.syncDirectory(name)
      const again = openLog(location, { noted: { start: 0, end: 1 } })
      again.appendBlock(blockOf([long!, short!, last!]))
      const isRetained = isUndone ? 0 : 1
      location.disk.crashWith({
        names: (_, pending) => pending * isRetained,
        sector: () => 'kept',
        size: (_, _synced, last) => last,
        random: new Prng(1),
      })
      const after = openLog(location, { noted: { start: 0, end: 2 } })
      assert.deepEqual(texts(after), ['first', 'much longer'])
    }
  })

  it('also syncs trimmed records, because the noted start may be before them', async () => {
    const location = simulated()
    const log = filled(location, 13)
    const noted = { start: 2, end: 13 }
    log.truncateBefore(11)
    await synced(log)
    location.disk.crashWith({
      names: () => 0,
      sector: () => 'lost',
      size: (_, synced) => synced,
      random: new Prng(1),
    })
    assert.deepEqual(texts(openLog(location, { noted })), textsOf(2, 13))
  })

  it('continues without index files if there is no space for them', () => {
    const location = simulated()
    filled(location, 13).close()
    location.disk.unlink(fileOf(0, 'index'))
    location.disk.failOnce('write', `${fileOf(0, 'index')}.draft`)
    const log = reopened(location, 13)
    assert.ok(!location.disk.exists(fileOf(0, 'index')))
    assert.deepEqual(texts(log), textsOf(0, 13))
  })

  it('keeps reading if an index file is unreadable', () => {
    const location = simulated()
    filled(location, 13).close()
    location.disk.fault = (operation, path) =>
      operation === 'read' && path.endsWith('.index')
        ? Object.assign(new Error('EIO'), { code: 'EIO' })
        : null
    assert.deepEqual(texts(reopened(location, 13)), textsOf(0, 13))
  })

  it('accepts no more writes after a failed sync', async () => {
    const location = simulated()
    const log = filled(location, 7)
    location.disk.failOnce('sync')
    await assert.rejects(synced(log), { code: 'EIO' })
    assert.ok(log.needsSync)
    assert.throws(() => append(log, dataOf(7)), { code: 'STORAGE_FAILED' })
    assert.throws(() => log.sync(() => {}, new Set()), { code: 'STORAGE_FAILED' })
    assert.deepEqual(texts(log), textsOf(0, 7))
  })

  it('accepts no more writes after a truncation whose sync failed', () => {
    const location = simulated()
    const log = filled(location, 2)
    location.disk.failOnce('write')
    assert.throws(() => append(log, dataOf(2)), { code: 'EIO' })
    // As if some of it had reached the file.
    location.disk.open(fileOf(0, 'store')).write(segmentBytesMax - 3 * 18, fromUtf8('???'))
    location.disk.failOnce('sync')
    assert.throws(() => append(log, dataOf(2)), { code: 'EIO' })
    assert.throws(() => append(log, dataOf(2)), { code: 'STORAGE_FAILED' })
  })

  it('leaks no file of a segment that cannot be opened', () => {
    const location = simulated()
    const log = filled(location, 13, { warm: new WarmSegments(1) })
    log.close()
    const again = openLog(location, { warm: new WarmSegments(1), noted: { start: 0, end: 13 } })
    location.disk.flipBit(fileOf(0, 'store'), 3)
    assert.throws(() => read(again, 2), { code: 'CORRUPT' })
    assert.throws(() => read(again, 2), { code: 'CORRUPT' })
    location.disk.flipBit(fileOf(0, 'store'), 3)
    assert.equal(text(again, 2), textOf(2))
  })

  it('syncs its directory and the parent directories once', async () => {
    const location = simulated()
    const log = filled(location, 3)
    await synced(log)
    assert.equal(location.disk.counts.directorySyncs, 3) // streams/1, streams, the root
    append(log, dataOf(3))
    await synced(log)
    assert.equal(location.disk.counts.directorySyncs, 3)
    for (let offset = 4; offset < 7; offset++) append(log, dataOf(offset))
    await synced(log)
    assert.equal(location.disk.counts.directorySyncs, 4)
    log.close()
    await synced(openLog(location, { noted: { start: 0, end: 7 } }))
    assert.equal(location.disk.counts.directorySyncs, 4)
    // The second file is deleted on open, which changes the directory.
    await synced(openLog(location, { noted: { start: 0, end: 5 } }))
    assert.equal(location.disk.counts.directorySyncs, 5)
  })

  it('defers the removal of a file that is being synced', async () => {
    const location = simulated()
    const log = filled(location, 7)
    const first = synced(log)
    log.truncateBefore(7)
    assert.equal(log.releaseBefore(7).length, 0)
    await first
    assert.equal(log.releaseBefore(7).length, 4)
  })
})

describe('a mapped index', () => {
  it('is the file itself, not a copy, so a read detects and repairs damage to it', () => {
    const { disk, root } = realDisk()
    const location = { disk, map: memoryMapper(root, heapMapper(disk)) }
    filled(location, 13).close()
    const path = join(root, fileOf(0, 'index'))
    const intact = readFileSync(path)
    const log = openLog(location, { noted: { start: 0, end: 13 } })
    assert.equal(text(log, 4), textOf(4))
    disk.open(fileOf(0, 'index')).write(indexHeaderBytes, new Uint8Array(20).fill(1))
    assert.equal(text(log, 4), textOf(4))
    assert.deepEqual(readFileSync(path), intact)
  })
})

describe('the files of a log', () => {
  const record = new Uint8Array(32 * 1024)
  const create = () => {
    const opened = opening(simulated(), { segmentBytesMax: 64 * 2 ** 20 })
    assert.ok(opened.kind === 'open')
    return opened.log
  }

  it('double in size until it is trimmed', () => {
    const log = create()
    while (log.nextOffset < 240) append(log, record)
    assert.deepEqual(
      log.allFiles().map(({ bytes }) => Math.round(bytes / 2 ** 20)),
      [1, 1, 2, 4],
    )
  })

  it('exceed the retained records by a third or 256 KiB under steady retention', () => {
    for (const retained of [2, 100]) {
      const log = create()
      while (log.nextOffset < 400) {
        append(log, record)
        log.truncateBefore(Math.max(0, log.nextOffset - retained))
        const countMax = retained + Math.max(8, retained / 3)
        if (log.nextOffset > 2 * retained)
          assert.ok(log.bytes <= countMax * record.length, `${log.bytes} bytes`)
      }
    }
  })
})
