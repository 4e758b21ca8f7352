/**
 * A segment's offset index maps a record's offset to its position in the store. Entries have a fixed width, so a lookup
 * is arithmetic and the file needs no parsing. A sealed segment's index is memory-mapped; the active segment's is a
 * heap array. The same file holds the time index (time-index.ts), so both are written, mapped and rebuilt together.
 *
 *     0       8         12     16           24      28             32      36         40           48          52
 *     | magic | version | salt | baseOffset | count | end position | times | body crc | first time | crc 0..48 |
 *     | position u32 | position u32 | …                              body: `count` positions (all little-endian),
 *     | time f64, record u32 | …                                     then `times` time entries,
 *     | end offset u32 | …                                           and in version 3, `count` end offsets
 *
 * Records are *numbered* from 0 in each segment. In version 2, a record's offset is `baseOffset` plus its number. Only
 * a segment in which a record spans several offsets (store.ts) has version 3, where a lookup is a binary search.
 *
 * `salt` must match the store's, which rejects an index left by an earlier file of the same name. The header is
 * verified on every open, but the body is not, to avoid a pass over all of it. A bad entry points at bytes that fail
 * the record's checksum, and the index is then rebuilt. The index holds only derived data, so it is never synced: a
 * missing or corrupt index costs a scan of the store and loses nothing.
 */
import { BrokenInvariant } from '../../base/lib/assert.ts'
import { firstWhere } from '../../base/lib/bisect.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { crc32 } from '../../base/lib/crc.ts'
import type { MappedFile } from './mapped-file.ts'
import type { Disk } from './ports.ts'
import type { RecordBlock } from './record-block.ts'
import type { StoreLocation } from './store.ts'
import {
  HeapTimes,
  SealedTimes,
  type TimeIndex,
  type TimeOf,
  timeEntryBytes,
  timeIntervalBytes,
  writeTimes,
} from './time-index.ts'

export const indexHeaderBytes = 52
const checkedHeaderBytes = 48
export const indexEntryBytes = 4
/** Positions and the offsets within a segment, including those of its end, must fit in 32 bits. */
export const positionMax = 0xffff_ffff

const magic = new Uint8Array([0x52, 0x48, 0x49, 0x4e, 0x44, 0x45, 0x58, 0x0a]) // "RHINDEX\n"
const versions = { dense: 2, withWidths: 3 } as const
const heapEntriesMin = 64

/** Used instead of `assert` so that the hot path does not build a message. */
function notInIndex(offset: number): never {
  throw new BrokenInvariant(`offset ${offset} is not in this index`)
}

export abstract class OffsetIndex {
  abstract readonly baseOffset: number
  abstract readonly times: TimeIndex
  /** The number of records. */
  abstract readonly count: number
  abstract readonly hasWidths: boolean
  /** The start position of a record. For `count`, the end of the last one. */
  abstract positionAt(number: number): number
  /** The first offset of a record. For `count`, the offset after the last one. */
  abstract offsetAt(number: number): number

  get nextOffset(): number {
    return this.offsetAt(this.count)
  }

  /** The number of the record that holds `offset`. For `nextOffset`, the count. */
  numberOf(offset: number): number {
    if (!(offset >= this.baseOffset && offset <= this.nextOffset)) notInIndex(offset)
    if (!this.hasWidths) return offset - this.baseOffset
    // The header of a file vouches for its end, but not for the entries that a search would pass.
    if (offset === this.nextOffset) return this.count
    return firstWhere(0, this.count, number => this.offsetAt(number + 1) > offset)
  }

  /** The start position of the record that holds `offset`. For `nextOffset`, the end of the last record. */
  position(offset: number): number {
    return this.positionAt(this.numberOf(offset))
  }

  locationAt(number: number): StoreLocation {
    return { position: this.positionAt(number), offset: this.offsetAt(number) }
  }
}

/** An appendable index, used for the active segment and for rebuilding by scan. */
export class HeapIndex extends OffsetIndex {
  readonly baseOffset: number
  times = new HeapTimes()
  count = 0
  private readonly timeOf: TimeOf
  private positions: Uint32Array = new Uint32Array(heapEntriesMin)
  /** Per record, the offset after it, counted from `baseOffset`. Null until a record has a width. */
  private offsetEnds: Uint32Array | null = null
  private end: number

  /** `end` is the position at which the first record will start. */
  constructor(baseOffset: number, end: number, timeOf: TimeOf) {
    super()
    this.baseOffset = baseOffset
    this.end = end
    this.timeOf = timeOf
  }

  static copyOf(index: OffsetIndex, timeOf: TimeOf): HeapIndex {
    const { baseOffset, count } = index
    const copy = new HeapIndex(baseOffset, index.positionAt(count), timeOf)
    copy.times = HeapTimes.copyOf(index.times)
    copy.positions = new Uint32Array(Math.max(heapEntriesMin, count + count / 4))
    copy.count = count
    for (let i = 0; i < count; i++) copy.positions[i] = index.positionAt(i)
    if (index.hasWidths)
      copy.offsetEnds = copy.positions.map((_, i) => (i < count ? index.offsetAt(i + 1) - baseOffset : 0))
    return copy
  }

  get hasWidths(): boolean {
    return this.offsetEnds !== null
  }

  positionAt(number: number): number {
    return number === this.count ? this.end : this.positions[number]!
  }

  offsetAt(number: number): number {
    return (
      this.baseOffset + (this.offsetEnds === null || number === 0 ? number : this.offsetEnds[number - 1]!)
    )
  }

  /** Adds the next record, `data`, which occupies the bytes from `position` to `end`. */
  append(position: number, end: number, data: Bytes, width = 1): void {
    if (this.wantsTime(position)) this.addTime(data)
    this.add(position, end, width)
  }

  /** Adds the records of `block`, which starts at `position`. */
  appendBlock(position: number, block: RecordBlock): void {
    for (let i = 0; i < block.count; i++) {
      const from = position + block.position(i)
      if (this.wantsTime(from)) this.addTime(block.data(i))
      this.add(from, position + block.position(i + 1), block.widthOf(i))
    }
  }

  private add(position: number, end: number, width: number): void {
    if (position !== this.end || end > positionMax)
      throw new BrokenInvariant(`a record from ${position} to ${end}, expected at ${this.end}`)
    if (this.count === this.positions.length) {
      this.positions = doubled(this.positions)
      this.offsetEnds &&= doubled(this.offsetEnds)
    }
    if (width > 1) this.offsetEnds ??= this.positions.map((_, i) => i + 1)
    if (this.offsetEnds !== null) this.offsetEnds[this.count] = this.nextOffset - this.baseOffset + width
    this.positions[this.count++] = position
    this.end = end
  }

  /** Whether the next record, starting at `position`, needs a time index entry. */
  private wantsTime(position: number): boolean {
    return this.count === 0 || position - this.positions[this.times.lastRecord]! >= timeIntervalBytes
  }

  private addTime(data: Bytes): void {
    if (this.count === 0) this.times.firstMs = this.timeOf(data)
    else this.times.append(this.timeOf(data), this.count)
  }

  /** Drops the entries from the record that holds `nextOffset` on. */
  truncate(nextOffset: number): void {
    const count = this.numberOf(nextOffset)
    this.end = this.positionAt(count)
    this.count = count
    this.times.truncate(count)
  }
}

function doubled(entries: Uint32Array): Uint32Array {
  const grown = new Uint32Array(entries.length * 2)
  grown.set(entries)
  return grown
}

/** The index of a sealed segment, read directly from its file's bytes. */
export class SealedIndex extends OffsetIndex {
  readonly baseOffset: number
  readonly count: number
  readonly hasWidths: boolean
  readonly times: TimeIndex
  private readonly end: number
  private readonly file: MappedFile
  private readonly view: DataView
  private readonly offsetsStart: number

  private constructor(file: MappedFile, view: DataView) {
    super()
    const count = view.getUint32(24, true)
    this.file = file
    this.view = view
    this.baseOffset = view.getFloat64(16, true)
    this.count = count
    this.hasWidths = view.getUint32(8, true) === versions.withWidths
    this.end = view.getUint32(28, true)
    const timesStart = indexHeaderBytes + count * indexEntryBytes
    this.times = new SealedTimes(view, timesStart, view.getUint32(32, true), view.getFloat64(40, true))
    this.offsetsStart = fileBytes(count, this.times.count, false)
  }

  /** Takes ownership of `file`. Closes it and returns null unless it is a complete index with this salt and base. */
  static open(file: MappedFile, salt: number, baseOffset: number): SealedIndex | null {
    const { bytes } = file
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
    const version = bytes.length < indexHeaderBytes ? 0 : view.getUint32(8, true)
    const hasWidths = version === versions.withWidths
    const isWhole =
      (hasWidths || version === versions.dense) &&
      magic.every((byte, i) => bytes[i] === byte) &&
      view.getUint32(checkedHeaderBytes, true) === crc32(bytes.subarray(0, checkedHeaderBytes)) &&
      view.getUint32(12, true) === salt &&
      view.getFloat64(16, true) === baseOffset &&
      bytes.length === fileBytes(view.getUint32(24, true), view.getUint32(32, true), hasWidths)
    if (!isWhole) {
      file.close()
      return null
    }
    return new SealedIndex(file, view)
  }

  positionAt(number: number): number {
    if (number === this.count) return this.end
    return this.view.getUint32(indexHeaderBytes + number * indexEntryBytes, true)
  }

  offsetAt(number: number): number {
    if (!this.hasWidths || number === 0) return this.baseOffset + number
    return this.baseOffset + this.view.getUint32(this.offsetsStart + (number - 1) * indexEntryBytes, true)
  }

  /** Verifies the checksum of the whole body. */
  isIntact(): boolean {
    return this.view.getUint32(36, true) === crc32(this.file.bytes.subarray(indexHeaderBytes))
  }

  close(): void {
    this.file.close()
  }
}

function fileBytes(count: number, times: number, hasWidths: boolean): number {
  return indexHeaderBytes + (hasWidths ? 2 : 1) * count * indexEntryBytes + times * timeEntryBytes
}

export function encodeIndex(index: OffsetIndex, salt: number): Bytes {
  const { baseOffset, count, times, hasWidths } = index
  const bytes = new Uint8Array(fileBytes(count, times.count, hasWidths))
  const view = new DataView(bytes.buffer)
  for (let i = 0; i < count; i++)
    view.setUint32(indexHeaderBytes + i * indexEntryBytes, index.positionAt(i), true)
  writeTimes(view, indexHeaderBytes + count * indexEntryBytes, times)
  const offsetsStart = fileBytes(count, times.count, false)
  for (let i = 0; hasWidths && i < count; i++)
    view.setUint32(offsetsStart + i * indexEntryBytes, index.offsetAt(i + 1) - baseOffset, true)
  bytes.set(magic)
  view.setUint32(8, hasWidths ? versions.withWidths : versions.dense, true)
  view.setUint32(12, salt, true)
  view.setFloat64(16, baseOffset, true)
  view.setUint32(24, count, true)
  view.setUint32(28, index.positionAt(count), true)
  view.setUint32(32, times.count, true)
  view.setUint32(36, crc32(bytes.subarray(indexHeaderBytes)), true)
  view.setFloat64(40, times.firstMs, true)
  view.setUint32(checkedHeaderBytes, crc32(bytes.subarray(0, checkedHeaderBytes)), true)
  return bytes
}

/** The suffix of an index file that is being written. Leftovers can be deleted. */
export const indexDraftSuffix = '.draft'

/**
 * Writes an index file and renames it into place. The old file may be mapped, and truncating it would raise SIGBUS in
 * its readers.
 */
export function writeIndexFile(disk: Disk, path: string, index: OffsetIndex, salt: number): void {
  const draft = path + indexDraftSuffix
  const file = disk.open(draft, { create: true })
  try {
    file.truncate(0)
    file.write(0, encodeIndex(index, salt))
  } finally {
    file.close()
  }
  disk.rename(draft, path)
}

/**
 * Returns the largest `end` in (from, to] for which the records numbered [from, end) total at most `dataBytesMax` bytes,
 * excluding `overheadBytes` per record. The result is at least `from + 1`.
 */
export function endWithin(
  index: OffsetIndex,
  from: number,
  to: number,
  dataBytesMax: number,
  overheadBytes: number,
): number {
  const start = index.positionAt(from)
  const bytesUpTo = (end: number) => index.positionAt(end) - start - (end - from) * overheadBytes
  return firstWhere(from + 1, to, end => bytesUpTo(end + 1) > dataBytesMax)
}
