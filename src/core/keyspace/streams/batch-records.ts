/**
 * Converts between our records (record.ts) and those inside a batch, without decoding them to objects. A batch has
 * Kafka's encoding, so that a compressed one passes from a Kafka producer to a Kafka consumer unchanged.
 *
 * ```
 *  record  length  attributes:1  timestamp delta  offset delta  key  value  number of headers, each: name  value
 * ```
 *
 * Numbers are zigzag varints. Byte strings start with their length, which is -1 for null.
 */
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import {
  type Bytes,
  copyBytes,
  copyWords,
  emptyBytes,
  plainBytes,
  viewOf,
  wordsBytesMax,
} from '../../../base/lib/bytes.ts'
import { crc32Part } from '../../../base/lib/crc.ts'
import { varintBytes, writeVarint } from '../../../base/lib/varint.ts'
import { type RecordPositions, recordFlags, sumBytes } from './record-positions.ts'

/** A record with a null key, a null value and no headers. */
export const batchRecordBytesMin = 7

type IsText = (bytes: Bytes, from: number, to: number) => boolean

/** A cursor over the records of a batch. Its fields describe the current record. */
export class BatchWalk {
  timestampDelta = 0
  /** Negative if the record has none. */
  timestampMs = -1
  offsetDelta = 0
  headerCount = 0
  /** -1 for null. */
  keyBytes = -1
  /** The record's size in our encoding. */
  size = 0
  /** Whether a number so far had more bytes than it needs. */
  isPadded = false
  /** Set it to give every record the base timestamp, as a batch with LogAppendTime does. */
  ignoresDeltas = false
  private readonly input: Bytes
  private readonly baseMs: number | null
  private readonly isText: IsText | undefined
  private at = 0
  /** The end of the record that is being read, or else of the input. */
  private end = 0
  private flags = 0
  private key = 0
  private value = 0
  private valueBytes = -1
  private headers = 0

  /** With `baseMs` null, the records get no timestamps. `isText` validates the names of headers. */
  constructor(input: Bytes, baseMs: number | null, isText?: IsText) {
    this.input = plainBytes(input)
    this.baseMs = baseMs
    this.isText = isText
  }

  get isAtEnd(): boolean {
    return this.at === this.input.length
  }

  /** Reads and validates the next record. Throws Malformed. */
  next(): void {
    this.enter()
    // The attributes are unused.
    this.at++
    this.timestampDelta = this.varint()
    if (this.ignoresDeltas) this.timestampDelta = 0
    this.timestampMs = this.baseMs === null ? -1 : this.baseMs + this.timestampDelta
    this.offsetDelta = this.varint()
    this.keyBytes = this.length(-1)
    this.key = this.pass(this.keyBytes)
    this.valueBytes = this.length(-1)
    this.value = this.pass(this.valueBytes)
    const { timestampMs, keyBytes, valueBytes } = this
    this.flags = valueBytes < 0 ? recordFlags.nullValue : valueBytes === 0 ? recordFlags.emptyValue : 0
    this.size = sumBytes + 2 + this.measureHeaders() + Math.max(0, valueBytes)
    if (this.at !== this.end) throw new Malformed('a record is longer than its fields')
    if (timestampMs >= 0) this.add(recordFlags.producerTimestamp, varintBytes(timestampMs))
    if (keyBytes >= 0) this.add(recordFlags.key, sizedBytes(keyBytes))
    if ((this.flags & recordFlags.nullHeaders) !== 0) this.size += sizedBytes((this.headerCount + 7) >> 3)
  }

  /** Returns the next record's timestamp delta without rounding it. Call it before `next`, which validates the record. */
  peekTimestampDelta(): bigint {
    const { input } = this
    let at = this.at
    while (input[at]! >= 0x80) at++
    let value = 0n
    // The last byte of the length and the attributes come first.
    for (let shift = 0n, byte = 0x80, next = at + 2; byte >= 0x80 && shift < 70n; shift += 7n) {
      byte = input[next++] ?? 0
      value |= BigInt(byte & 0x7f) << shift
    }
    return (value >> 1n) ^ -(value & 1n)
  }

  /** Passes the next record without reading its fields. Throws Malformed. */
  skip(): void {
    this.enter()
    this.at = this.end
  }

  /** Writes the same `size` bytes as `encodeRecord`, and returns the position after them. */
  write(out: Uint8Array, from: number): number {
    const { input, flags, timestampMs, key, keyBytes, value, headerCount } = this
    let next = from + sumBytes
    // The record's type.
    out[next++] = 0
    out[next++] = flags
    if (timestampMs >= 0) next = writeVarint(out, next, timestampMs)
    const nullBytes = (headerCount + 7) >> 3
    const nullBits = (flags & recordFlags.nullHeaders) === 0 ? -1 : writeVarint(out, next, nullBytes)
    if (nullBits >= 0) {
      next = nullBits + nullBytes
      out.fill(0, nullBits, next)
    }
    if (keyBytes >= 0) next = copyBytes(input, key, key + keyBytes, out, writeVarint(out, next, keyBytes))
    next = writeVarint(out, next, headerCount)
    this.at = this.headers
    for (let i = 0; i < 2 * headerCount; i++) {
      const bytes = this.length(-1)
      if (bytes < 0) out[nullBits + (i >> 4)]! |= 1 << ((i >> 1) & 7)
      next = copyBytes(input, this.pass(bytes), this.at, out, writeVarint(out, next, Math.max(0, bytes)))
    }
    next = copyBytes(input, value, value + Math.max(0, this.valueBytes), out, next)
    const checksum = crc32Part(out, from + sumBytes, next) | 0
    for (let byte = 0; byte < sumBytes; byte++) out[from + byte] = checksum >>> (8 * byte)
    return next
  }

  private enter(): void {
    this.end = this.input.length
    const length = this.length(0)
    this.end = this.at + length
  }

  private add(flag: number, bytes: number): void {
    this.flags |= flag
    this.size += bytes
  }

  /** Returns the size of the headers in our encoding, without their null bits. */
  private measureHeaders(): number {
    this.headerCount = this.length(0)
    this.headers = this.at
    let size = varintBytes(this.headerCount)
    for (let left = this.headerCount; left > 0; left--) {
      const nameBytes = this.length(0)
      const name = this.pass(nameBytes)
      if (this.isText?.(this.input, name, this.at) === false)
        throw new Malformed('a header name is not UTF-8')
      const valueBytes = this.length(-1)
      this.pass(valueBytes)
      if (valueBytes < 0) this.flags |= recordFlags.nullHeaders
      size += sizedBytes(nameBytes) + sizedBytes(Math.max(0, valueBytes))
    }
    return size
  }

  /** Reads a length or a count, which cannot exceed the bytes that remain. */
  private length(min: number): number {
    const length = this.varint()
    if (length < min || length > this.end - this.at)
      throw new Malformed(`a record has an invalid length of ${length}`)
    return length
  }

  /** Passes a byte string and returns its start. */
  private pass(length: number): number {
    const from = this.at
    if (length > 0) this.at += length
    return from
  }

  /** Exact up to 2^52, and rounded beyond. */
  private varint(): number {
    let value = 0
    for (let scale = 1; scale < 2 ** 70 && this.at < this.end; scale *= 0x80) {
      const byte = this.input[this.at++]!
      value += (byte & 0x7f) * scale
      if (byte >= 0x80) continue
      if (byte === 0 && scale > 1) this.isPadded = true
      return value % 2 === 0 ? value / 2 : -(value + 1) / 2
    }
    throw new Malformed('a record ends in the middle of a number')
  }
}

const sizedBytes = (length: number) => varintBytes(length) + length

/** The most bytes that a batch's records take as packed records, or with a prefix of `aheadBytes` each. */
export function convertedBytesMax(batchBytes: number, count: number, aheadBytes = 0): number {
  // A record gains a checksum and a full timestamp. A header takes at least two bytes of a batch, and one null bit.
  return batchBytes + (batchBytes >> 4) + count * (16 + aheadBytes)
}

/** The most bytes that our records take in a batch. */
export function batchedBytesMax(recordBytes: number, count: number): number {
  // The sign bit can add a byte to a length, but only to one of 64 or more.
  return recordBytes + (recordBytes >> 6) + count * 24
}

/** Writes our records into a batch. */
export class BatchWriter {
  /** The position after the last record. */
  at: number
  private readonly out: Uint8Array
  private readonly outView: DataView
  private readonly headerReader = new ByteReader(emptyBytes)
  private source: Bytes = emptyBytes
  /** It is created for the second record of a source, because it costs more than it saves on one. */
  private sourceView: DataView | null = null

  constructor(out: Uint8Array, at: number) {
    this.out = out
    this.outView = viewOf(out)
    this.at = at
  }

  /** Writes the record that `positions` has parsed in `source`. */
  write(
    source: Bytes,
    positions: RecordPositions,
    timestampDelta: number,
    offsetDelta: number,
    isNull: boolean,
  ): void {
    const { out } = this
    const { key, keyEnd, value, valueEnd, headerCount } = positions
    this.sourceView = source === this.source ? (this.sourceView ?? viewOf(source)) : null
    this.source = source
    let size = 1 + signedBytes(timestampDelta) + signedBytes(offsetDelta) + signedBytes(headerCount)
    size += stringBytes(key < 0 ? 0 : keyEnd - key) + stringBytes(valueEnd - value)
    if (headerCount > 0) size += this.headerBytes(positions)

    let next = writeSigned(out, this.at, size)
    out[next++] = 0
    next = writeSigned(out, writeSigned(out, next, timestampDelta), offsetDelta)
    next = key < 0 ? writeSigned(out, next, -1) : this.writeString(next, key, keyEnd)
    next = isNull ? writeSigned(out, next, -1) : this.writeString(next, value, valueEnd)
    next = writeSigned(out, next, headerCount)
    this.at = headerCount > 0 ? this.writeHeaders(next, positions) : next
  }

  private headerBytes({ headers, headerCount }: RecordPositions): number {
    const { headerReader } = this
    let size = 0
    headerReader.reset(this.source, headers)
    for (let left = 2 * headerCount; left > 0; left--) {
      const length = headerReader.varint()
      headerReader.skip(length)
      size += stringBytes(length)
    }
    return size
  }

  private writeHeaders(from: number, positions: RecordPositions): number {
    const { headerReader, source } = this
    let next = from
    headerReader.reset(source, positions.headers)
    for (let i = 0; i < 2 * positions.headerCount; i++) {
      const length = headerReader.varint()
      headerReader.skip(length)
      const isNullValue = i % 2 === 1 && positions.isNullHeader(source, i >> 1)
      next = isNullValue
        ? writeSigned(this.out, next, -1)
        : this.writeString(next, headerReader.at - length, headerReader.at)
    }
    return next
  }

  private writeString(at: number, from: number, to: number): number {
    const next = writeSigned(this.out, at, to - from)
    return this.sourceView !== null && to - from <= wordsBytesMax
      ? copyWords(this.sourceView, from, to, this.outView, next)
      : copyBytes(this.source, from, to, this.out, next)
  }
}

const zigzag = (value: number) => (value < 0 ? -2 * value - 1 : 2 * value)
const signedBytes = (value: number) => varintBytes(zigzag(value))
const writeSigned = (out: Uint8Array, at: number, value: number) => writeVarint(out, at, zigzag(value))

/** Null takes one byte, like an empty string. */
const stringBytes = (length: number) => signedBytes(length) + length
