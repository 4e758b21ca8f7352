/**
 * A file of checksummed records, the lowest layer of the segmented log. `segment.ts` adds the index, and
 * `segmented-log.ts` manages the set of files.
 *
 *     0       8         12     16           24             28          32
 *     | magic | version | salt | baseOffset | zero         | crc 0..28 |   header, little-endian (baseOffset a float64)
 *     | length u32 | crc u32 | data …                                  |   record, one after another, no padding
 *     | length u32 + 2^31 | crc u32 | width u32 | data …                |   record with a width; its length includes it
 *
 * A record's *offset* is its sequence number, starting at `baseOffset`. Its *position* is its first byte in the file.
 * A record can take several offsets, its *width*, if its data is a compressed batch. Its own offset is then the first of them.
 * The CRC-32 covers the data and is seeded with the salt and the offset, so a record from an earlier file of the same
 * name (another salt) or from elsewhere in the file (another offset) fails the check.
 */

import { RoundhouseError } from '../../base/errors.ts'
import { assert, BrokenInvariant } from '../../base/lib/assert.ts'
import { type Bytes, emptyBytes, readUint32LE, viewOf } from '../../base/lib/bytes.ts'
import { crc32, crc32OfView, crc32Part } from '../../base/lib/crc.ts'
import { Slices } from '../../base/lib/slices.ts'
import type { Disk, File } from './ports.ts'
import { checksumOfNone, type RecordBlock, recordHeaderBytes, widthBytes, widthFlag } from './record-block.ts'

export const storeHeaderBytes = 32
/** Larger than any value or batch that Roundhouse accepts. A greater length in a file is corruption. */
export const recordBytesMax = 64 * 1024 * 1024

const magic = new Uint8Array([0x52, 0x48, 0x53, 0x54, 0x4f, 0x52, 0x45, 0x0a]) // "RHSTORE\n"
const version = 1
const scanBytes = 1024 * 1024

/** The byte position and the offset of a record. */
export interface StoreLocation {
  readonly position: number
  readonly offset: number
}

type Visit = (location: StoreLocation, data: Bytes, width: number) => void

export interface StoreCreateOptions {
  /** An unsigned 32-bit random number, new for every file. */
  readonly salt: number
  readonly baseOffset: number
}

export class Store {
  readonly path: string
  readonly baseOffset: number
  /** Identifies this instance of the file. Its index must carry the same salt. */
  readonly salt: number
  private readonly file: File
  /** Where the next record goes. After `open`, null until `resume` is called. */
  private end: StoreLocation | null

  private constructor(file: File, salt: number, baseOffset: number, end: StoreLocation | null) {
    this.file = file
    this.path = file.path
    this.salt = salt
    this.baseOffset = baseOffset
    this.end = end
  }

  /** Creates an empty store. The name is durable after `disk.syncDirectory`, and the header after `sync`. */
  static create(disk: Disk, path: string, options: StoreCreateOptions): Store {
    const { salt, baseOffset } = options
    assert(Number.isSafeInteger(baseOffset) && baseOffset >= 0, `store ${path}: base offset ${baseOffset}`)
    const file = disk.open(path, { create: true })
    try {
      file.truncate(0)
      file.write(0, encodeHeader(salt >>> 0, baseOffset))
    } catch (error) {
      file.close()
      throw error
    }
    return new Store(file, salt >>> 0, baseOffset, { position: storeHeaderBytes, offset: baseOffset })
  }

  /** Opens a store for reading. Call `resume` before the first append. */
  static open(disk: Disk, path: string): Store {
    const file = disk.open(path)
    try {
      const header = file.read(0, storeHeaderBytes)
      const { salt, baseOffset } = decodeHeader(path, header)
      return new Store(file, salt, baseOffset, null)
    } catch (error) {
      file.close()
      throw error
    }
  }

  /** Where the next record goes: `position` is the size in use, and `offset` is the next record's offset. */
  get endLocation(): StoreLocation {
    assert(this.end !== null, `store ${this.path}: not resumed`)
    return this.end
  }

  /** Sets the end, which a scan or a sealed segment's index has found. */
  resume(end: StoreLocation): void {
    assert(
      end.position >= storeHeaderBytes && end.offset >= this.baseOffset,
      `store ${this.path}: end before start`,
    )
    this.end = end
  }

  /** Appends `block` in one write and returns its position. A failed write does not move the end. */
  appendBlock(block: RecordBlock): number {
    const { position, offset } = this.endLocation
    for (let i = 0; i < block.count; i++)
      if (block.dataBytesOf(i) > recordBytesMax)
        throw new BrokenInvariant(`store ${this.path}: a record of ${block.dataBytesOf(i)} bytes`)
    const encoded = block.finish(index => this.seed(offset + block.offsetOf(index), block.widthOf(index) > 1))
    if (encoded.length > 0) this.file.write(position, encoded)
    this.end = { position: position + encoded.length, offset: offset + block.width }
    return position
  }

  /**
   * Returns the data of the records from `from` up to `to`, in one disk read. Throws CORRUPT at the first invalid
   * record, or if they do not end at `to`.
   */
  readRange(from: StoreLocation, to: StoreLocation): Slices {
    const bytes = this.file.read(from.position, to.position - from.position)
    const records = new Slices()
    let { offset } = from
    let at = 0
    const view = viewOf(bytes)
    while (from.position + at < to.position) {
      const end = this.validEnd(bytes, at, offset, view)
      if (end === null)
        throw this.corrupt({ position: from.position + at, offset }, 'invalid length or checksum')
      records.add(bytes, dataAt(bytes, at), end)
      offset += widthAt(bytes, at)
      at = end
    }
    if (offset !== to.offset) throw this.corrupt(from, 'the offset index does not match the records')
    return records
  }

  /** Visits the valid records from `from` up to the offset `to`, and returns where they end. Changes nothing. */
  scan(from: StoreLocation, visit?: Visit, to = Number.MAX_SAFE_INTEGER): StoreLocation {
    const size = this.file.size()
    let { position, offset } = from
    let window: Bytes = emptyBytes
    let windowStart = position
    while (offset < to) {
      let at = position - windowStart
      let length = this.lengthAt(window, at)
      if (length === null || at + recordHeaderBytes + length > window.length) {
        const wanted = Math.max(scanBytes, recordHeaderBytes + (length ?? 0))
        window = this.file.read(position, Math.min(wanted, Math.max(size - position, 0)))
        windowStart = position
        at = 0
        length = this.lengthAt(window, 0)
        if (
          length !== null &&
          recordHeaderBytes + length > window.length &&
          position + recordHeaderBytes + length <= size
        ) {
          window = this.file.read(position, recordHeaderBytes + length)
        }
      }
      const data = length === null ? null : this.validAt(window, at, offset)
      if (data === null) return { position, offset }
      const width = widthAt(window, at)
      visit?.({ position, offset }, data, width)
      position += recordHeaderBytes + length!
      offset += width
    }
    return { position, offset }
  }

  /** Durably removes the records from `end` on. `end` must be a record boundary. */
  truncate(end: StoreLocation): void {
    assert(end.position >= storeHeaderBytes, `store ${this.path}: truncation inside the header`)
    assert(
      end.position <= this.endLocation.position && end.offset <= this.endLocation.offset,
      `store ${this.path}: truncation at ${end.position} past the end ${this.endLocation.position}`,
    )
    this.end = end
    if (end.position >= this.file.size()) return
    // Sync at once. If a crash undid the truncation, a removed record could follow a newly appended one and still be valid
    // for its salt and offset.
    this.file.truncate(end.position)
    this.file.sync()
  }

  /** Truncates the file at the end. Durable after the next sync. */
  truncateUnsynced(): void {
    this.file.truncate(this.endLocation.position)
  }

  /** Bytes in the file, used or not. */
  get fileBytes(): number {
    return this.file.size()
  }

  sync(): void {
    this.file.sync()
  }

  /**
   * Makes all earlier appends durable, off the main thread. Appends may continue meanwhile, but only one sync may run
   * at a time. A failure is fatal.
   */
  syncAsync(done: (error: Error | null) => void): void {
    this.file.commit(this.endLocation.position, [], done)
  }

  close(): void {
    this.file.close()
  }

  /** The length after the header of the record at `at`, or null if its header is incomplete or invalid. */
  private lengthAt(bytes: Bytes, at: number): number | null {
    if (at + recordHeaderBytes > bytes.length) return null
    const length = readUint32LE(bytes, at) & ~widthFlag
    return length <= recordBytesMax + widthBytes ? length : null
  }

  /** The data of record `offset`, or null unless it is complete and valid at `at`. */
  private validAt(bytes: Bytes, at: number, offset: number): Bytes | null {
    const end = this.validEnd(bytes, at, offset)
    return end === null ? null : bytes.subarray(dataAt(bytes, at), end)
  }

  /** Like `validAt`, but returns the position after the record. A `view` of the bytes makes it faster. */
  private validEnd(bytes: Bytes, at: number, offset: number, view?: DataView): number | null {
    const length = this.lengthAt(bytes, at)
    if (length === null || at + recordHeaderBytes + length > bytes.length) return null
    const end = at + recordHeaderBytes + length
    const seed = this.seed(offset, hasWidth(bytes, at))
    const from = at + recordHeaderBytes
    const checksum =
      view === undefined ? crc32Part(bytes, from, end, seed) : crc32OfView(view, from, end, seed)
    return readUint32LE(bytes, at + 4) === (checksum || checksumOfNone) ? end : null
  }

  /** Different seeds give different checksums for the same data, so a misplaced record or a flipped flag fails the check. */
  private seed(offset: number, hasWidth: boolean): number {
    const high = Math.floor(offset / 2 ** 32)
    return (this.salt ^ (offset >>> 0) ^ Math.imul(high, 0x9e3779b1) ^ (hasWidth ? -1 : 0)) >>> 0
  }

  private corrupt(location: StoreLocation, what: string): RoundhouseError<'CORRUPT'> {
    const where = `${this.path} at ${location.position}, record ${location.offset}`
    return new RoundhouseError('CORRUPT', { where, what })
  }
}

const hasWidth = (bytes: Bytes, at: number) => bytes[at + 3]! >= widthFlag >>> 24
const widthAt = (bytes: Bytes, at: number) =>
  hasWidth(bytes, at) ? readUint32LE(bytes, at + recordHeaderBytes) : 1
const dataAt = (bytes: Bytes, at: number) => at + recordHeaderBytes + (hasWidth(bytes, at) ? widthBytes : 0)

function encodeHeader(salt: number, baseOffset: number): Bytes {
  const header = new Uint8Array(storeHeaderBytes)
  const view = new DataView(header.buffer)
  header.set(magic)
  view.setUint32(8, version, true)
  view.setUint32(12, salt, true)
  view.setFloat64(16, baseOffset, true)
  view.setUint32(28, crc32(header.subarray(0, 28)), true)
  return header
}

function decodeHeader(path: string, header: Bytes): { salt: number; baseOffset: number } {
  const corrupt = (what: string) => new RoundhouseError('CORRUPT', { where: `${path} at 0, header`, what })
  if (header.length < storeHeaderBytes) throw corrupt(`only ${header.length} bytes`)
  const view = new DataView(header.buffer, header.byteOffset, header.length)
  if (magic.some((byte, i) => header[i] !== byte)) throw corrupt('not a store file: wrong magic number')
  if (view.getUint32(28, true) !== crc32(header.subarray(0, 28))) throw corrupt('checksum mismatch')
  const found = view.getUint32(8, true)
  if (found !== version) throw corrupt(`unsupported format ${found}, expected ${version}`)
  return {
    salt: view.getUint32(12, true),
    baseOffset: view.getFloat64(16, true),
  }
}
