import { assert } from '../../base/lib/assert.ts'
import { firstWhere } from '../../base/lib/bisect.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { crc32, crc32Combined, crc32Short } from '../../base/lib/crc.ts'
import type { Slices } from '../../base/lib/slices.ts'

/** The size of the header before each record's data: length and checksum. */
export const recordHeaderBytes = 8
/** Stored instead of a checksum of 0, so that zeroed space never parses as a record. */
export const checksumOfNone = 1
/** Set in the length of a record that spans several offsets. Their number precedes its data (store.ts). */
export const widthFlag = 2 ** 31
export const widthBytes = 4

/** The bytes that a record needs besides its data. */
export const overheadBytes = (width: number) => recordHeaderBytes + (width > 1 ? widthBytes : 0)

/**
 * A run of records in one buffer, in their on-disk layout with space reserved for each header. Data is copied once,
 * into the block. Reads are served from the block until it is written to the store in a single call. No object is
 * allocated per record.
 */
export class RecordBlock {
  /** Allocated at full capacity. */
  private readonly bytes: Uint8Array
  /** The end position of each record. */
  private readonly ends: number[] = []
  /** Per record, the checksummed length before the tail whose checksum is in `tailSums`. The full length means no tail. */
  private readonly heads: number[] = []
  private readonly tailSums: number[] = []
  /** Per record, the number of offsets up to its end. Null while every record has one offset. */
  private offsetEnds: number[] | null = null
  /** The number of records dropped from the front. */
  private skipped = 0
  /** The total data size of the remaining records. */
  dataBytes = 0

  constructor(capacity: number) {
    // Unpooled and not zeroed: unwritten bytes are never read.
    this.bytes = new Uint8Array(Buffer.allocUnsafeSlow(capacity).buffer)
  }

  get count(): number {
    return this.ends.length - this.skipped
  }

  /** The number of offsets that the records take. */
  get width(): number {
    return this.offsetOf(this.count)
  }

  /** The first offset of a record, counted from that of the first remaining one. For `count`, the width. */
  offsetOf(index: number): number {
    const { offsetEnds, skipped } = this
    return offsetEnds === null
      ? index
      : (offsetEnds[skipped + index - 1] ?? 0) - (offsetEnds[skipped - 1] ?? 0)
  }

  /** The record that holds `offset`, which is counted like the result of `offsetOf`. Past the end, `count`. */
  indexOf(offset: number): number {
    if (this.offsetEnds === null) return Math.min(offset, this.count)
    return firstWhere(0, this.count, index => this.offsetOf(index + 1) > offset)
  }

  get capacity(): number {
    return this.bytes.length
  }

  /** The free capacity in bytes. The next record's header must fit in it too. */
  get freeBytes(): number {
    return this.bytes.length - this.end
  }

  /**
   * Adds a record made of the short prefix `ahead` and `rest[from, to)`. The record must fit. If the caller knows the
   * CRC-32 of its last `tailBytes` bytes, passing it as `tailSum` saves a pass over them.
   */
  add(ahead: Bytes, rest: Bytes, from = 0, to = rest.length, tailBytes = 0, tailSum = 0, width = 1): void {
    const { bytes } = this
    const start = this.end + recordHeaderBytes
    let at = start
    if (width > 1) {
      this.offsetEnds ??= this.ends.map((_, i) => i + 1)
      writeUint32(bytes, at, width)
      at += widthBytes
    }
    this.offsetEnds?.push((this.offsetEnds.at(-1) ?? 0) + width)
    for (let i = 0; i < ahead.length; i++) bytes[at++] = ahead[i]!
    bytes.set(new Uint8Array(rest.buffer, rest.byteOffset + from, to - from), at)
    this.ends.push(at + to - from)
    this.heads.push(at - start + to - from - tailBytes)
    this.tailSums.push(tailSum | 0)
    this.dataBytes += ahead.length + to - from
  }

  /** The data of record `index`, counted from the first remaining record. */
  data(index: number): Bytes {
    return new Uint8Array(this.bytes.buffer, this.dataAt(index), this.dataBytesOf(index))
  }

  addDataTo(slices: Slices, index: number): void {
    slices.add(this.bytes, this.dataAt(index), this.ends[this.skipped + index]!)
  }

  dataBytesOf(index: number): number {
    return this.ends[this.skipped + index]! - this.dataAt(index)
  }

  private dataAt(index: number): number {
    return this.startOf(index) + overheadBytes(this.widthOf(index))
  }

  widthOf(index: number): number {
    return this.offsetEnds === null ? 1 : this.offsetOf(index + 1) - this.offsetOf(index)
  }

  /** Drops the first `count` records. */
  skip(count: number): void {
    assert(count <= this.count, `a block of ${this.count} records skips ${count}`)
    for (let i = 0; i < count; i++) this.dataBytes -= this.dataBytesOf(i)
    this.skipped += count
  }

  /** The position of a record in the bytes that `finish` returns. For `count`, their length. */
  position(index: number): number {
    return this.startOf(index) - this.startOf(0)
  }

  /** Fills in the headers and returns the bytes to write. `seedOf` supplies each record's checksum seed. */
  finish(seedOf: (index: number) => number): Bytes {
    const { bytes, count } = this
    for (let i = 0; i < count; i++) {
      const at = this.startOf(i)
      const length = this.startOf(i + 1) - at - recordHeaderBytes
      writeUint32(bytes, at, this.widthOf(i) > 1 ? length + widthFlag : length)
      writeUint32(bytes, at + 4, this.checksum(i, seedOf(i)) || checksumOfNone)
    }
    return bytes.subarray(this.startOf(0), this.end)
  }

  private checksum(index: number, seed: number): number {
    const from = this.startOf(index) + recordHeaderBytes
    const to = this.ends[this.skipped + index]!
    const head = this.heads[this.skipped + index]!
    if (from + head === to) return crc32(this.bytes.subarray(from, to), seed)
    // If the tail was corrupted after its checksum was computed, the combined checksum fails on read too.
    const headerCrc = crc32Short(this.bytes, from, from + head, seed)
    return crc32Combined(headerCrc, this.tailSums[this.skipped + index]!, to - from - head)
  }

  private get end(): number {
    return this.ends.length === 0 ? 0 : this.ends[this.ends.length - 1]!
  }

  private startOf(index: number): number {
    const at = this.skipped + index
    return at === 0 ? 0 : this.ends[at - 1]!
  }
}

function writeUint32(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value
  bytes[at + 1] = value >>> 8
  bytes[at + 2] = value >>> 16
  bytes[at + 3] = value >>> 24
}
