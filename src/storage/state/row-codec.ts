import { type Bytes, bufferOf } from '../../base/lib/bytes.ts'
import { crc32OfView, rowChecksum } from '../../base/lib/crc.ts'
import { mixedBits } from '../../base/lib/hashes.ts'

/**
 * The encoding, checksums and digest of rows.
 *
 * Packed rows are used between threads and in snapshot blocks (little-endian):
 *
 *     keyLength u32 | valueLength u32 (0xffffffff = deleted) | key | checksum u32 | value     (deleted: ends after the key)
 *
 * The checksum is `rowChecksum`. LMDB has no page checksums, so it is stored before the value and verified on every read.
 */
export const tombstone = 0xffff_ffff
export const headBytes = 8
export const checksumBytes = 4

/** The maximum row key length of RowStore. LMDB allows 1,978 bytes. */
export const keyBytesMax = 1_900

interface LatinBuffer extends Buffer {
  latin1Write(text: string, offset: number): number
  latin1Slice(from: number, to: number): string
}

export function packedBytes(key: string, value: Bytes | null): number {
  return headBytes + key.length + (value === null ? 0 : 4 + value.length)
}

/** Writes one row at `position` and returns its end. Computes the checksum if none is given. */
export function packRow(
  target: Buffer,
  position: number,
  key: string,
  value: Bytes | null,
  checksum?: number,
): number {
  target.writeUInt32LE(key.length, position)
  target.writeUInt32LE(value === null ? tombstone : value.length, position + 4)
  ;(target as LatinBuffer).latin1Write(key, position + headBytes)
  const afterKey = position + headBytes + key.length
  if (value === null) return afterKey
  target.writeUInt32LE(checksum ?? rowChecksum(key, value), afterKey)
  target.set(value, afterKey + 4)
  return afterKey + 4 + value.length
}

/** The `rowChecksum` of a row whose key is followed by the space for its checksum, and then by its value up to `end`. */
export function packedChecksum(view: DataView, keyAt: number, keyEnd: number, end: number): number {
  return crc32OfView(view, keyEnd + checksumBytes, end, crc32OfView(view, keyAt, keyEnd, keyEnd - keyAt))
}

export interface PackedRow {
  readonly key: string
  readonly deleted: boolean
  /** The packed checksum. For an intact row, it equals `rowChecksum` of the key and value. */
  readonly checksum: number
  /** A view of the packed bytes. */
  readonly value: Bytes
}

const nothing = Buffer.alloc(0)

/** Yields the rows of a packed buffer. Throws the result of `fail` if the lengths are inconsistent. */
export function* unpackRows(packed: Bytes, fail: (description: string) => Error): Generator<PackedRow> {
  const buffer = bufferOf(packed) as LatinBuffer
  let position = 0
  while (position < buffer.length) {
    if (position + headBytes > buffer.length) throw fail('truncated row')
    const keyLength = buffer.readUInt32LE(position)
    const valueLength = buffer.readUInt32LE(position + 4)
    const keyEnd = position + headBytes + keyLength
    if (keyLength > keyBytesMax || keyEnd > buffer.length) throw fail(`a key of ${keyLength} bytes`)
    const key = buffer.latin1Slice(position + headBytes, keyEnd)
    if (valueLength === tombstone) {
      yield { key, deleted: true, checksum: 0, value: nothing }
      position = keyEnd
      continue
    }
    const end = keyEnd + 4 + valueLength
    if (end > buffer.length) throw fail(`a value of ${valueLength} bytes`)
    yield {
      key,
      deleted: false,
      checksum: buffer.readUInt32LE(keyEnd),
      value: buffer.subarray(keyEnd + 4, end),
    }
    position = end
  }
}

/**
 * The row count and an order-independent digest: two 32-bit sums of the row checksums. The second sum mixes each
 * checksum first, so changes that cancel out in one sum do not in the other. The digest is updated incrementally and
 * depends only on the rows, so all replicas of a shard agree on it at the same index.
 */
export class RowDigest {
  count: number
  sum: number
  mixed: number

  constructor(from: { readonly count: number; readonly sum: number; readonly mixed: number } | null = null) {
    this.count = from?.count ?? 0
    this.sum = from?.sum ?? 0
    this.mixed = from?.mixed ?? 0
  }

  add(checksum: number): void {
    this.count++
    this.sum = (this.sum + checksum) >>> 0
    this.mixed = (this.mixed + mixedBits(checksum)) >>> 0
  }

  remove(checksum: number): void {
    this.count--
    this.sum = (this.sum - checksum) >>> 0
    this.mixed = (this.mixed - mixedBits(checksum)) >>> 0
  }

  equals(other: { readonly count: number; readonly sum: number; readonly mixed: number }): boolean {
    return this.count === other.count && this.sum === other.sum && this.mixed === other.mixed
  }
}
