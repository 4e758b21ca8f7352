/** Converts a producer's record batch (batch-format.ts) to packed records in one buffer, without decoding them to objects. */
import { isUtf8 } from 'node:buffer'
import { crc32c } from '@node-rs/crc32'
import type { BatchSequence } from '../../../keyspace/streams/producers.ts'
import { producerTimestampMsMax, recordFlags, sumBytes } from '../../../keyspace/streams/record-positions.ts'
import type { Bytes } from '../../../lib/bytes.ts'
import { crc32Part } from '../../../lib/crc.ts'
import { varintBytes, writeVarint } from '../../../lib/varint.ts'
import type { EncodedBatch } from '../../../node/ports.ts'
import { kafkaLimits } from '../../../node/streams/batch.ts'
import { KafkaError } from '../errors.ts'
import { batchAt, batchAttributes, batchMagic, copyBytes, plainBytes } from './batch-format.ts'
import { decompress } from './compression.ts'

export type DecodedBatch = Pick<EncodedBatch, 'records' | 'hasKeys' | 'sequence'>

/** A record with a null key, a null value and no headers. */
const recordBytesMin = 7
/** The most by which a record grows, not counting the null bits of its headers: its checksum and a full timestamp. */
const growthBytesMax = 16

const invalid = (reason: string) => new KafkaError('INVALID_RECORD', reason)

const tooLarge = (description: string, bytes: number, max: number) =>
  new KafkaError('MESSAGE_TOO_LARGE', `the ${description} has ${bytes} bytes, but the limit is ${max}`)

/** Returns the number of the batch's codec, or 0 if it is not compressed or not a batch. */
export function compressionOf(batch: Buffer): number {
  return (batch[batchAt.attributes + 1] ?? 0) & batchAttributes.compression
}

/** The batch's codec must be loaded (compression.ts). Throws KafkaError. */
export function decodeBatch(batch: Buffer, recordBytesMax = kafkaLimits.recordBytesMax): DecodedBatch {
  checkFrame(batch)
  const attributes = batch.readInt16BE(batchAt.attributes)
  if ((attributes & (batchAttributes.transactional | batchAttributes.control)) !== 0)
    throw invalid('the batch is part of a transaction, and Kafka transactions are not supported')
  const count = batch.readInt32BE(batchAt.count)
  if (count < 1 || batch.readInt32BE(batchAt.lastOffsetDelta) !== count - 1)
    throw invalid(
      `the batch has a count of ${count}, which is not positive or does not match its last offset`,
    )
  if (count > kafkaLimits.recordsMax)
    throw new KafkaError(
      'MESSAGE_TOO_LARGE',
      `the batch has ${count} records, but the limit is ${kafkaLimits.recordsMax}`,
    )
  const sequence = sequenceOf(batch)
  const compression = compressionOf(batch)
  const rest = batch.subarray(batchAt.records)
  const input = compression === 0 ? rest : decompress(compression, rest, kafkaLimits.batchBytesMax)
  if (count * recordBytesMin > input.length) throw invalid(`the batch is too short for ${count} records`)
  const baseMs = Number(batch.readBigInt64BE(batchAt.baseTimestamp))
  const converter = new Converter(
    input,
    count,
    (attributes & batchAttributes.appendTime) === 0 ? baseMs : null,
    recordBytesMax,
  )
  const bytes = converter.convert()
  if (bytes.length > kafkaLimits.batchBytesMax)
    throw tooLarge('batch', bytes.length, kafkaLimits.batchBytesMax)
  return { records: { bytes, count }, hasKeys: converter.hasKeys, sequence }
}

function checkFrame(batch: Buffer): void {
  const magic = batch[batchAt.magic]
  if (magic !== undefined && magic !== batchMagic)
    throw new KafkaError(
      'UNSUPPORTED_FOR_MESSAGE_FORMAT',
      `message format ${magic} is not supported: expected ${batchMagic}`,
    )
  if (batch.length === 0) throw invalid('the partition has no batch')
  const length = batch.length < batchAt.records ? 0 : batchAt.leaderEpoch + batch.readInt32BE(batchAt.length)
  if (length < batchAt.records || length > batch.length)
    throw new KafkaError('CORRUPT_MESSAGE', 'the batch is incomplete')
  if (length < batch.length) throw invalid('a request may have only one batch per partition')
  if (length > kafkaLimits.batchBytesMax) throw tooLarge('batch', length, kafkaLimits.batchBytesMax)
  if (batch.readUInt32BE(batchAt.crc) !== crc32c(batch.subarray(batchAt.attributes)))
    throw new KafkaError('CORRUPT_MESSAGE', 'the batch does not match its checksum')
}

function sequenceOf(batch: Buffer): BatchSequence | null {
  const producer = Number(batch.readBigInt64BE(batchAt.producer))
  if (producer < 0) return null
  if (!Number.isSafeInteger(producer))
    throw new KafkaError('UNKNOWN_PRODUCER_ID', 'the producer ID is not one that InitProducerId returns')
  const epoch = batch.readInt16BE(batchAt.epoch)
  const sequence = batch.readInt32BE(batchAt.baseSequence)
  if (epoch < 0 || sequence < 0) throw invalid('the batch has a producer ID, but no epoch or no sequence')
  return { producer, epoch, sequence }
}

/** Writes the same bytes as `encodeRecords` (keyspace/streams/record.ts). */
class Converter {
  hasKeys = true
  private readonly input: Bytes
  private readonly count: number
  /** Null if the producer left the timestamps to the server. */
  private readonly baseMs: number | null
  private readonly recordBytesMax: number
  private readonly out: Uint8Array
  private written = 0
  private at = 0
  /** The end of the record that is being read, or else of the input. */
  private end = 0
  private hasNullHeaders = false

  constructor(input: Bytes, count: number, baseMs: number | null, recordBytesMax: number) {
    this.input = plainBytes(input)
    this.count = count
    this.baseMs = baseMs
    this.recordBytesMax = recordBytesMax
    // A header takes at least two bytes of input, and one null bit.
    this.out = plainBytes(Buffer.allocUnsafe(input.length + (input.length >> 4) + count * growthBytesMax))
  }

  convert(): Bytes {
    for (let left = this.count; left > 0; left--) this.record()
    if (this.at !== this.input.length) throw invalid(`the batch has more than its ${this.count} records`)
    return this.out.subarray(0, this.written)
  }

  private record(): void {
    const { input, out } = this
    this.end = input.length
    const length = this.length(0)
    this.end = this.at + length
    // The attributes are unused, and offsets follow from the order of the records.
    this.at++
    const timestampMs = this.timestamp()
    this.varint()
    const keyBytes = this.length(-1)
    const key = this.skip(keyBytes)
    const valueBytes = this.length(-1)
    const value = this.skip(valueBytes)
    const headerCount = this.length(0)
    const headers = this.at
    let size = sumBytes + 2 + this.measureHeaders(headerCount) + Math.max(0, valueBytes)
    if (this.at !== this.end) throw invalid('a record is longer than its fields')

    let flags = valueBytes < 0 ? recordFlags.nullValue : valueBytes === 0 ? recordFlags.emptyValue : 0
    const nullBytes = (headerCount + 7) >> 3
    if (timestampMs >= 0) {
      flags |= recordFlags.producerTimestamp
      size += varintBytes(timestampMs)
    }
    if (this.hasNullHeaders) {
      flags |= recordFlags.nullHeaders
      size += sizedBytes(nullBytes)
    }
    if (keyBytes >= 0) {
      flags |= recordFlags.key
      size += sizedBytes(keyBytes)
    } else this.hasKeys = false
    if (size > this.recordBytesMax) throw tooLarge('record', size, this.recordBytesMax)

    const from = writeVarint(out, this.written, size)
    let next = from + sumBytes
    // The record's type.
    out[next++] = 0
    out[next++] = flags
    if (timestampMs >= 0) next = writeVarint(out, next, timestampMs)
    const nullBits = this.hasNullHeaders ? writeVarint(out, next, nullBytes) : -1
    if (nullBits >= 0) {
      next = nullBits + nullBytes
      out.fill(0, nullBits, next)
    }
    if (keyBytes >= 0) next = copyBytes(input, key, key + keyBytes, out, writeVarint(out, next, keyBytes))
    next = writeVarint(out, next, headerCount)
    this.at = headers
    for (let i = 0; i < 2 * headerCount; i++) {
      const bytes = this.length(-1)
      if (bytes < 0) out[nullBits + (i >> 4)]! |= 1 << ((i >> 1) & 7)
      next = copyBytes(input, this.skip(bytes), this.at, out, writeVarint(out, next, Math.max(0, bytes)))
    }
    this.written = copyBytes(input, value, value + Math.max(0, valueBytes), out, next)
    const checksum = crc32Part(out, from + sumBytes, this.written)
    for (let byte = 0; byte < sumBytes; byte++) out[from + byte] = checksum >>> (8 * byte)
  }

  /** Validates the headers, sets `hasNullHeaders`, and returns their size in our encoding. */
  private measureHeaders(count: number): number {
    if (count > kafkaLimits.headersMax)
      throw invalid(`a record has ${count} headers, but the limit is ${kafkaLimits.headersMax}`)
    this.hasNullHeaders = false
    let size = varintBytes(count)
    for (let left = count; left > 0; left--) {
      const nameBytes = this.length(0)
      if (!isText(this.input, this.skip(nameBytes), this.at)) throw invalid('a header name is not UTF-8')
      const valueBytes = this.length(-1)
      this.skip(valueBytes)
      if (valueBytes < 0) this.hasNullHeaders = true
      size += sizedBytes(nameBytes) + sizedBytes(Math.max(0, valueBytes))
    }
    return size
  }

  /** Returns a negative number if the record has none. */
  private timestamp(): number {
    const delta = this.varint()
    if (this.baseMs === null) return -1
    if (Math.max(Math.abs(this.baseMs), Math.abs(delta), this.baseMs + delta) > producerTimestampMsMax)
      throw new KafkaError(
        'INVALID_TIMESTAMP',
        `a timestamp exceeds ${producerTimestampMsMax}: expected milliseconds since 1970`,
      )
    return this.baseMs + delta
  }

  /** Reads a length or a count, which cannot exceed the bytes that remain. */
  private length(min: number): number {
    const length = this.varint()
    if (length < min || length > this.end - this.at)
      throw invalid(`a record has an invalid length of ${length}`)
    return length
  }

  /** Passes a byte string and returns its start. */
  private skip(length: number): number {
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
      if (byte < 0x80) return value % 2 === 0 ? value / 2 : -(value + 1) / 2
    }
    throw invalid('a record ends in the middle of a number')
  }
}

const sizedBytes = (length: number) => varintBytes(length) + length

function isText(bytes: Bytes, from: number, to: number): boolean {
  for (let at = from; at < to; at++) if (bytes[at]! >= 0x80) return isUtf8(bytes.subarray(at, to))
  return true
}
