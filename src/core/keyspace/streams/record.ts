import { RoundhouseError } from '../../../base/errors.ts'
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { crc32, crc32Part } from '../../../base/lib/crc.ts'
import { type Packed, unpack } from '../../../base/lib/packed.ts'
import { varintBytes, writeVarint } from '../../../base/lib/varint.ts'
import { RecordPositions, recordFlags, sumBytes } from './record-positions.ts'

/**
 * The encoding of a stream record. The node that receives a record from the producer encodes it once. The entry, the
 * journal, followers and readers all carry the same bytes, so the checksum protects them end to end.
 *
 * ```
 *  record  CRC-32 of the rest (4, little-endian)
 *          varint type · flags 1 byte (`recordFlags`)
 *          [varint producer's timestamp, ms since 1970] · [varint length, one bit per header: its value is null]
 *          [varint length, key]
 *          varint number of headers, each: varint length, name in UTF-8, varint length, value
 *          value: the rest
 *  stamp   varint timestamp, ms since 1970 · varint term
 *  kept    stamp · record
 * ```
 *
 * `stored` is the stored form, which the segment log holds and reads return. The offset is implied by the position in the
 * log. A compressed batch (compressed-batch.ts) can take the place of a record.
 *
 * Every flag but `key` is an *extension*, which needs feature level 5. A null is stored as an empty string, so a record
 * without its extensions is what a reader of an earlier release sees.
 */
export interface RecordBody {
  readonly value: Bytes
  readonly key: Bytes | null
  readonly headers: readonly RecordHeader[]
  /** An application-defined type, 0 by default. */
  readonly type: number
  /** The time that the producer gave the record, in ms since 1970. */
  readonly producerTimestampMs?: number | undefined
  /** Whether an empty value is null. If absent, it is null in a compacted stream. */
  readonly isNull?: boolean | undefined
}

export interface RecordHeader {
  readonly name: string
  readonly value: Bytes
  /** Whether an empty value is null. */
  readonly isNull?: boolean | undefined
}

export interface StoredRecord extends RecordBody {
  /** The shard's log clock at the append. Never less than the previous record's timestamp. */
  readonly timestampMs: number
  /** Raft term of the entry that appended it. */
  readonly term: number
}

/** Shared, because records are parsed one at a time. */
const positions = new RecordPositions()

export function encodeRecord(record: RecordBody): Bytes {
  return unpack(encodeRecords([record]).bytes)[0]!
}

/** Encodes a batch in packed form, into a single buffer. */
export function encodeRecords(records: readonly RecordBody[]): Packed {
  const count = records.length
  const names = new Array<readonly Bytes[]>(count)
  const sizes = new Array<number>(count)
  let total = 0
  for (let i = 0; i < count; i++) {
    const { headers } = records[i]!
    names[i] = headers.length === 0 ? none : headers.map(namesOf)
    sizes[i] = recordBytes(records[i]!, names[i]!)
    total += varintBytes(sizes[i]!) + sizes[i]!
  }
  const bytes = new Uint8Array(total)
  let at = 0
  for (let i = 0; i < count; i++) {
    const from = writeVarint(bytes, at, sizes[i]!)
    at = writeRecord(bytes, from, records[i]!, names[i]!)
    const checksum = crc32(bytes.subarray(from + sumBytes, at))
    for (let byte = 0; byte < sumBytes; byte++) bytes[from + byte] = checksum >>> (8 * byte)
  }
  return { bytes, count }
}

const none: readonly Bytes[] = []
const namesOf = ({ name }: RecordHeader) => fromUtf8(name)

const isNullHeader = ({ isNull, value }: RecordHeader) => isNull === true && value.length === 0

function flagsOf({ value, key, headers, producerTimestampMs, isNull }: RecordBody): number {
  let flags = key === null ? 0 : recordFlags.key
  if (producerTimestampMs !== undefined) flags |= recordFlags.producerTimestamp
  if (isNull !== undefined && value.length === 0)
    flags |= isNull ? recordFlags.nullValue : recordFlags.emptyValue
  return headers.some(isNullHeader) ? flags | recordFlags.nullHeaders : flags
}

function nullBitsOf(headers: readonly RecordHeader[]): Bytes {
  const bits = new Uint8Array(Math.ceil(headers.length / 8))
  for (const [i, header] of headers.entries()) if (isNullHeader(header)) bits[i >> 3]! |= 1 << (i & 7)
  return bits
}

function recordBytes(record: RecordBody, names: readonly Bytes[]): number {
  const { value, key, headers, type, producerTimestampMs } = record
  let bytes = sumBytes + varintBytes(type) + 1 + varintBytes(headers.length) + value.length
  if (producerTimestampMs !== undefined) bytes += varintBytes(producerTimestampMs)
  if (headers.some(isNullHeader)) bytes += sizedBytes(nullBitsOf(headers))
  if (key !== null) bytes += sizedBytes(key)
  for (let i = 0; i < headers.length; i++) bytes += sizedBytes(names[i]!) + sizedBytes(headers[i]!.value)
  return bytes
}

/** Writes the record at `at`, leaving space for the checksum, and returns the end offset. */
function writeRecord(out: Uint8Array, at: number, record: RecordBody, names: readonly Bytes[]): number {
  const { value, key, headers, type, producerTimestampMs } = record
  const flags = flagsOf(record)
  let next = writeVarint(out, at + sumBytes, type)
  out[next++] = flags
  if (producerTimestampMs !== undefined) next = writeVarint(out, next, producerTimestampMs)
  if ((flags & recordFlags.nullHeaders) !== 0) next = writeSized(out, next, nullBitsOf(headers))
  if (key !== null) next = writeSized(out, next, key)
  next = writeVarint(out, next, headers.length)
  for (let i = 0; i < headers.length; i++)
    next = writeSized(out, writeSized(out, next, names[i]!), headers[i]!.value)
  out.set(value, next)
  return next + value.length
}

const sizedBytes = ({ length }: Bytes) => varintBytes(length) + length

function writeSized(out: Uint8Array, at: number, bytes: Bytes): number {
  const next = writeVarint(out, at, bytes.length)
  out.set(bytes, next)
  return next + bytes.length
}

/** Byte strings in the result are views. Throws CORRUPT if the bytes are not a valid record. */
export function decodeRecord(bytes: Bytes): RecordBody {
  checkChecksum(bytes)
  const at = positions.ofRecord(bytes)
  const reader = new ByteReader(bytes, at.headers)
  const headers: RecordHeader[] = []
  for (let i = 0; i < at.headerCount; i++) {
    const header = { name: toUtf8(reader.sized()), value: reader.sized() }
    headers.push(at.isNullHeader(bytes, i) ? { ...header, isNull: true } : header)
  }
  const key = at.key < 0 ? null : new ByteReader(bytes, at.key).raw(at.keyEnd - at.key)
  const value = reader.raw(reader.remaining)
  if (!at.hasExtensions) return { type: at.type, key, headers, value }
  const { type, producerTimestampMs, isNull } = at
  return {
    type,
    key,
    headers,
    value,
    ...(producerTimestampMs < 0 ? {} : { producerTimestampMs }),
    ...(isNull === undefined ? {} : { isNull }),
  }
}

/** Performs the checks of `decodeRecord` without building a result. Throws CORRUPT. */
export function validateRecord(bytes: Bytes, from = 0, to = bytes.length): void {
  checkChecksum(bytes, from, to)
  positions.ofRecord(bytes, from, to)
}

/** Throws CORRUPT on a checksum mismatch. */
export function checkChecksum(bytes: Bytes, from = 0, to = bytes.length): void {
  if (to - from < sumBytes || sumAt(bytes, from) !== crc32Part(bytes, from + sumBytes, to))
    throw new RoundhouseError('CORRUPT', { where: 'a record', what: 'its checksum' })
}

/** Encodes the prefix of a stored record. */
export function recordStamp(timestampMs: number, term: number): Bytes {
  const stamp = new Uint8Array(varintBytes(timestampMs) + varintBytes(term))
  writeVarint(stamp, writeVarint(stamp, 0, timestampMs), term)
  return stamp
}

export function keepRecord(record: Bytes, stamp: Bytes): Bytes {
  const stored = new Uint8Array(stamp.length + record.length)
  stored.set(stamp)
  stored.set(record, stamp.length)
  return stored
}

/** Throws CORRUPT as `decodeRecord` does. */
export function decodeStored(bytes: Bytes): StoredRecord {
  return parsed(bytes, reader => {
    const timestampMs = reader.varint()
    const term = reader.varint()
    const record = reader.raw(reader.remaining)
    return { timestampMs, term, ...decodeRecord(record) }
  })
}

/** Reads only the timestamp of a stored record. */
export function timestampOf(stored: Bytes): number {
  return parsed(stored, reader => reader.varint())
}

/** Returns the position after the stamp of the stored record that starts at `from`. */
export function stampEndAt(bytes: Bytes, from: number): number {
  let at = from
  for (let varints = 2; varints > 0; at++) if (!(bytes[at]! >= 0x80)) varints--
  return at
}

/** Reads the checksum of the record that starts at `at`. */
export function sumAt(bytes: Bytes, at: number): number {
  return (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0
}

function parsed<T>(bytes: Bytes, read: (reader: ByteReader) => T): T {
  try {
    return read(new ByteReader(bytes))
  } catch (error) {
    if (error instanceof Malformed)
      throw new RoundhouseError('CORRUPT', { where: 'a record', what: error.message })
    throw error
  }
}
