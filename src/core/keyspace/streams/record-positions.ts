/** Reads the parts of encoded records (record.ts) in place, for code that handles many records without decoding them. */

import { RoundhouseError } from '../../../base/errors.ts'
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { crc32Part } from '../../../base/lib/crc.ts'
import type { Slices } from '../../../base/lib/slices.ts'

/** Size of the checksum at the start of a record. */
export const sumBytes = 4

export const recordFlags = {
  key: 1,
  producerTimestamp: 2,
  nullValue: 4,
  emptyValue: 8,
  nullHeaders: 16,
} as const
const allFlags = 31
const valueFlags = recordFlags.nullValue | recordFlags.emptyValue

/** Twice the difference of two such timestamps is a safe integer, as Kafka's batches require. */
export const producerTimestampMsMax = 2 ** 52 - 1

const noBytes = new Uint8Array(0)
/** The flags of a record without extensions, indexed by their value. */
const baseFlags = Uint8Array.of(0, recordFlags.key)

/** The parts of one record. They are valid until the next call, and the checksum is not verified. */
export class RecordPositions {
  timestampMs = 0
  term = 0
  type = 0
  /** -1 if the record has none. */
  producerTimestampMs = -1
  /** Offsets within the record. `key` is -1 if there is no key. */
  crc = 0
  key = -1
  keyEnd = 0
  headerCount = 0
  headers = 0
  value = 0
  valueEnd = 0
  private flags = 0
  private flagsAt = 0
  private nullBits = 0
  private extensionsEnd = 0
  private readonly reader = new ByteReader(noBytes)

  /** Parses a stored record. Throws CORRUPT. */
  of(stored: Bytes): this {
    return this.parse(stored, 0, stored.length, true)
  }

  /** Like `of`. The offsets are within the source of the slice. */
  ofSlice(stored: Slices, index: number): this {
    return this.parse(stored.source(index), stored.from(index), stored.to(index), true)
  }

  /** Parses a record that has no stamp. Throws CORRUPT. */
  ofRecord(bytes: Bytes, from = 0, to = bytes.length): this {
    return this.parse(bytes, from, to, false)
  }

  get hasExtensions(): boolean {
    return this.flags > recordFlags.key
  }

  /** Undefined unless the value is empty and its producer has said whether it is null. */
  get isNull(): boolean | undefined {
    return (this.flags & valueFlags) === 0 ? undefined : (this.flags & recordFlags.nullValue) !== 0
  }

  /** Whether the record deletes its key in a compacted stream. */
  get isTombstone(): boolean {
    return this.value === this.valueEnd && (this.flags & recordFlags.emptyValue) === 0
  }

  isNullHeader(bytes: Bytes, index: number): boolean {
    if ((this.flags & recordFlags.nullHeaders) === 0) return false
    return (bytes[this.nullBits + (index >> 3)]! & (1 << (index & 7))) !== 0
  }

  /** Computes the checksum that the record would have without its extensions, which is the one that clients know. */
  baseChecksum(bytes: Bytes): number {
    const flags = this.flags & recordFlags.key
    const ofType = crc32Part(bytes, this.crc + sumBytes, this.flagsAt)
    return crc32Part(bytes, this.extensionsEnd, this.valueEnd, crc32Part(baseFlags, flags, flags + 1, ofType))
  }

  private parse(bytes: Bytes, from: number, to: number, hasStamp: boolean): this {
    const { reader } = this
    reader.reset(bytes, from)
    try {
      this.timestampMs = hasStamp ? reader.varint() : 0
      this.term = hasStamp ? reader.varint() : 0
      this.parseRecord(bytes, to)
      return this
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      throw new RoundhouseError('CORRUPT', { where: 'a record', what: error.message })
    } finally {
      reader.reset(noBytes)
    }
  }

  private parseRecord(bytes: Bytes, to: number): void {
    const { reader } = this
    this.crc = reader.at
    reader.skip(sumBytes)
    this.type = reader.varint()
    this.flagsAt = reader.at
    const flags = reader.byte()
    if (flags > allFlags || (flags & valueFlags) === valueFlags) throw new Malformed(`flags ${flags}`)
    this.flags = flags
    this.producerTimestampMs = (flags & recordFlags.producerTimestamp) === 0 ? -1 : reader.varint()
    if (this.producerTimestampMs > producerTimestampMsMax) throw new Malformed("the producer's timestamp")
    const hasNullHeaders = (flags & recordFlags.nullHeaders) !== 0
    const nullBytes = hasNullHeaders ? reader.varint() : 0
    this.nullBits = reader.at
    reader.skip(nullBytes)
    this.extensionsEnd = reader.at
    const keyBytes = (flags & recordFlags.key) === 0 ? 0 : reader.varint()
    this.key = (flags & recordFlags.key) === 0 ? -1 : reader.at
    reader.skip(keyBytes)
    this.keyEnd = reader.at
    this.headerCount = reader.varint()
    this.headers = reader.at
    let nulls = 0
    for (let i = 0; i < this.headerCount; i++) {
      reader.skip(reader.varint())
      const length = reader.varint()
      reader.skip(length)
      if (length === 0 && this.isNullHeader(bytes, i)) nulls++
    }
    // Every record has exactly one encoding.
    if (hasNullHeaders) {
      const isExact =
        nullBytes === Math.ceil(this.headerCount / 8) && nulls === bitCount(bytes, this.nullBits, nullBytes)
      if (nulls === 0 || !isExact) throw new Malformed('the null bits do not match the headers')
    }
    if (reader.at > to) throw new Malformed(`ends ${reader.at - to} bytes early`)
    this.value = reader.at
    this.valueEnd = to
    if ((flags & valueFlags) !== 0 && reader.at < to) throw new Malformed(`flags ${flags} with a value`)
  }
}

function bitCount(bytes: Bytes, from: number, length: number): number {
  let count = 0
  for (let at = from; at < from + length; at++)
    for (let rest = bytes[at]!; rest !== 0; rest &= rest - 1) count++
  return count
}

/** Returns the position of the flags in the valid record that starts at `from`. */
function flagsAt(bytes: Bytes, from: number): number {
  let at = from + sumBytes
  while (bytes[at]! >= 0x80) at++
  return at + 1
}

export function hasExtensionsAt(bytes: Bytes, from: number): boolean {
  return bytes[flagsAt(bytes, from)]! > recordFlags.key
}

/** Returns the producer's timestamp of the valid record that starts at `from`, or -1 if it has none. */
export function producerTimestampAt(bytes: Bytes, from: number): number {
  let at = flagsAt(bytes, from)
  if ((bytes[at++]! & recordFlags.producerTimestamp) === 0) return -1
  let value = 0
  let scale = 1
  for (; bytes[at]! >= 0x80; scale *= 0x80) value += (bytes[at++]! & 0x7f) * scale
  return value + bytes[at]! * scale
}
