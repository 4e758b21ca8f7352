/**
 * A hand-written protobuf codec for the records of log.v1, which are on the hot path. Input is limited while it is
 * decoded, because two bytes can create a repeated element that takes a hundred bytes of memory. Output is measured
 * first and then written into a buffer of the exact size.
 */
import type { BinaryReader } from '@bufbuild/protobuf/wire'
import type { ProduceRequest, Record } from '../../base/gen/log/v1/log.ts'
import { ByteReader } from '../../base/lib/byte-reader.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../base/lib/bytes.ts'
import { varintBytes } from '../../base/lib/varint.ts'
import { type Decoder, toSafeInteger } from '../../base/net/grpc/proto-io.ts'
import { produceLimits } from '../../cluster/node/streams/batch.ts'
import type { Produced, ProducedRecord } from '../../cluster/node/streams/ports.ts'
import type { RecordHeader } from '../../core/keyspace/streams/record.ts'
import { RecordPositions } from '../../core/keyspace/streams/record-positions.ts'

/** A decoded ProduceRequest. */
export interface ArrivedBatch extends Pick<ProduceRequest, 'stream' | 'session' | 'sequence' | 'ackedBelow'> {
  readonly partition: number | null
  /** At most one more than the limit, which signals that there were too many. */
  readonly records: readonly ProducedRecord[]
  readonly acks: number
}

const nothing = Buffer.alloc(0)
/** The protobuf tags: field number and wire type. */
const tag = {
  value: (1 << 3) | 2,
  offset: (2 << 3) | 0,
  term: (3 << 3) | 0,
  type: (4 << 3) | 0,
  key: (16 << 3) | 2,
  headers: (17 << 3) | 2,
  timestamp: (18 << 3) | 0,
  crc: (19 << 3) | 5,
  producerTimestamp: (20 << 3) | 0,
  isNull: (21 << 3) | 0,
  headerIsNull: (16 << 3) | 0,
  headerName: (1 << 3) | 2,
  headerValue: (2 << 3) | 2,
} as const

export const produceRequestType: Decoder<ArrivedBatch> = {
  decode(input) {
    const reader = input as BinaryReader
    let stream = ''
    let partition: number | null = null
    let acks = 0
    let session: Buffer = nothing
    let sequence = 0n
    let ackedBelow = 0n
    const records: ProducedRecord[] = []
    const { recordsMax, batchHeadersMax } = produceLimits
    let headers = 0
    while (reader.pos < reader.len) {
      const next = reader.uint32()
      if (next === 10 || next === 146) {
        const end = reader.uint32() + reader.pos
        // What has been read by then exceeds a limit, so the batch is rejected.
        if (records.length > recordsMax || headers > batchHeadersMax) skipTo(reader, end)
        else {
          const record = readRecord(reader, end)
          records.push(record)
          headers += record.headers.length
        }
      } else if (next === 130) stream = reader.string()
      else if (next === 136) partition = reader.uint32()
      else if (next === 152) acks = reader.int32()
      else if (next === 162) session = asBuffer(reader.bytes())
      else if (next === 168) sequence = BigInt(reader.uint64())
      else if (next === 176) ackedBelow = BigInt(reader.uint64())
      else skip(reader, next)
    }
    return { stream, partition, records, acks, session, sequence, ackedBelow }
  },
}

function readRecord(reader: BinaryReader, end: number): ProducedRecord {
  let value: Bytes = nothing
  let key: Bytes | null = null
  let type = 0
  let crc: number | undefined
  let producerTimestampMs: number | undefined
  let isNull: boolean | undefined
  const headers: RecordHeader[] = []
  while (reader.pos < end) {
    const next = reader.uint32()
    if (next === tag.value) value = reader.bytes()
    else if (next === tag.type) type = reader.uint32()
    else if (next === tag.key) key = reader.bytes()
    else if (next === tag.headers) {
      const headerEnd = reader.uint32() + reader.pos
      if (headers.length > produceLimits.headersMax) skipTo(reader, headerEnd)
      else headers.push(readHeader(reader, headerEnd))
    } else if (next === tag.crc) crc = reader.fixed32()
    else if (next === tag.producerTimestamp) producerTimestampMs = Number(reader.uint64())
    else if (next === tag.isNull) isNull = reader.bool()
    else skip(reader, next)
  }
  if (reader.pos !== end) throw new RangeError('a record ends in the middle of a field')
  const record = crc === undefined ? { value, key, headers, type } : { value, key, headers, type, crc }
  // With the spread first, each record would have its own shape, which makes encoding many times slower.
  return producerTimestampMs === undefined && isNull === undefined
    ? record
    : { producerTimestampMs, isNull, ...record }
}

/** Converts a record that the generated code has decoded. Throws INVALID_ARGUMENT. */
export function producedRecordOf({
  value,
  key,
  headers,
  type,
  crc,
  producerTimestampMs,
  isNull,
}: Record): ProducedRecord {
  return {
    value,
    key: key ?? null,
    headers,
    type,
    ...(crc === undefined ? {} : { crc }),
    ...(isNull === undefined ? {} : { isNull }),
    ...(producerTimestampMs === undefined
      ? {}
      : { producerTimestampMs: toSafeInteger(producerTimestampMs, 'producer_timestamp_ms') }),
  }
}

function readHeader(reader: BinaryReader, end: number): RecordHeader {
  let name = ''
  let isNull = false
  let value: Bytes = nothing
  while (reader.pos < end) {
    const next = reader.uint32()
    if (next === tag.headerName) name = reader.string()
    else if (next === tag.headerValue) value = reader.bytes()
    else if (next === tag.headerIsNull) isNull = reader.bool()
    else skip(reader, next)
  }
  if (reader.pos !== end) throw new RangeError('a header ends in the middle of a field')
  return isNull ? { name, value, isNull } : { name, value }
}

function skip(reader: BinaryReader, next: number): void {
  const field = next >>> 3
  if (field === 0) throw new RangeError('field 0')
  reader.skip((next & 7) as Parameters<BinaryReader['skip']>[0], field)
}

function skipTo(reader: BinaryReader, end: number): void {
  if (end > reader.len) throw new RangeError('a field is longer than its message')
  reader.pos = end
}

// --- Encoding -------------------------------------------------------------------------------------------------------

/** The facts about the partition that a response includes besides its records. */
export interface PartitionState {
  readonly streamId: number
  readonly start: number
  readonly end: number
  readonly lagMs: number
}

/** Encodes a ProduceResponse. */
export function encodeProduced({ partition, offset, count }: Produced): Buffer {
  const out = new Cursor(varintField(8, offset) + varintField(128, partition) + varintField(136, count))
  out.field(8, offset)
  out.field(128, partition)
  out.field(136, count)
  return out.buffer
}

/** Encodes a ConsumeResponse with one record in `record`. */
export function encodeRecordResponse(stored: Bytes, offset: number, partition: PartitionState): Buffer {
  return encodeResponse([stored], () => offset, 18, partition)
}

/** Encodes a ConsumeResponse with all records in `records`. */
export function encodeBatchResponse(
  stored: readonly Bytes[],
  offsetOf: (i: number) => number,
  partition: PartitionState,
): Buffer {
  return encodeResponse(stored, offsetOf, 130, partition)
}

/**
 * Makes two passes over the stored records, one to measure and one to write, without decoding them into objects.
 * Checksums are not computed again: the log has verified the same bytes, and the consumer receives each record's
 * checksum. Throws CORRUPT for a malformed record.
 */
function encodeResponse(
  stored: readonly Bytes[],
  offsetOf: (i: number) => number,
  recordTag: number,
  { start, end, lagMs, streamId }: PartitionState,
): Buffer {
  const lengths = new Array<number>(stored.length)
  let bytes =
    varintField(136, start) + varintField(144, end) + varintField(152, lagMs) + varintField(160, streamId)
  for (let i = 0; i < stored.length; i++) {
    const length = recordLength(positions.of(stored[i]!), stored[i]!, offsetOf(i))
    lengths[i] = length
    bytes += varintBytes(recordTag) + varintBytes(length) + length
  }
  const out = new Cursor(bytes)
  for (let i = 0; i < stored.length; i++) {
    out.varint(recordTag)
    out.varint(lengths[i]!)
    writeRecord(out, positions.of(stored[i]!), stored[i]!, offsetOf(i))
  }
  out.field(136, start)
  out.field(144, end)
  out.field(152, lagMs)
  out.field(160, streamId)
  return out.buffer
}

function recordLength(at: RecordPositions, stored: Bytes, offset: number): number {
  let bytes =
    varintField(tag.offset, offset) +
    varintField(tag.term, at.term) +
    varintField(tag.type, at.type) +
    varintField(tag.timestamp, at.timestampMs) +
    varintBytes(tag.crc) +
    4
  if (at.valueEnd > at.value) bytes += sizedField(tag.value, at.valueEnd - at.value)
  if (at.key >= 0) bytes += sizedField(tag.key, at.keyEnd - at.key)
  eachHeader(at, stored, (name, value, valueEnd, isNull) => {
    bytes += sizedField(tag.headers, headerBytes(name.length, valueEnd - value, isNull))
  })
  if (at.producerTimestampMs >= 0)
    bytes += varintBytes(tag.producerTimestamp) + varintBytes(at.producerTimestampMs)
  if (at.isNull !== undefined) bytes += varintBytes(tag.isNull) + 1
  return bytes
}

function writeRecord(out: Cursor, at: RecordPositions, stored: Bytes, offset: number): void {
  if (at.valueEnd > at.value) out.part(tag.value, stored, at.value, at.valueEnd)
  out.field(tag.offset, offset)
  out.field(tag.term, at.term)
  out.field(tag.type, at.type)
  if (at.key >= 0) out.part(tag.key, stored, at.key, at.keyEnd)
  eachHeader(at, stored, (name, value, valueEnd, isNull) => {
    out.varint(tag.headers)
    out.varint(headerBytes(name.length, valueEnd - value, isNull))
    out.part(tag.headerName, name, 0, name.length)
    out.part(tag.headerValue, stored, value, valueEnd)
    out.field(tag.headerIsNull, Number(isNull))
  })
  out.field(tag.timestamp, at.timestampMs)
  out.varint(tag.crc)
  if (at.hasExtensions) out.fixed32(at.baseChecksum(stored))
  else out.raw(stored, at.crc, at.crc + 4)
  if (at.producerTimestampMs >= 0) out.optional(tag.producerTimestamp, at.producerTimestampMs)
  if (at.isNull !== undefined) out.optional(tag.isNull, Number(at.isNull))
}

type VisitHeader = (name: Bytes, value: number, valueEnd: number, isNull: boolean) => void

/** Reused, because records are read one at a time. */
const positions = new RecordPositions()

function eachHeader(at: RecordPositions, stored: Bytes, visit: VisitHeader): void {
  if (at.headerCount === 0) return
  const reader = new ByteReader(stored, at.headers)
  for (let i = 0; i < at.headerCount; i++) {
    // Invalid UTF-8 is replaced, because protobuf readers would reject the whole message.
    const name = fromUtf8(toUtf8(reader.sized()))
    const valueBytes = reader.varint()
    const value = reader.at
    reader.skip(valueBytes)
    visit(name, value, value + valueBytes, at.isNullHeader(stored, i))
  }
}

function headerBytes(name: number, value: number, isNull: boolean): number {
  return (
    sizedField(tag.headerName, name) +
    sizedField(tag.headerValue, value) +
    varintField(tag.headerIsNull, Number(isNull))
  )
}

function sizedField(fieldTag: number, length: number): number {
  return varintBytes(fieldTag) + varintBytes(length) + length
}

/** The encoded size of a varint field. Protobuf omits a zero. */
function varintField(fieldTag: number, value: number): number {
  return value === 0 ? 0 : varintBytes(fieldTag) + varintBytes(value)
}

class Cursor {
  readonly buffer: Buffer
  private at = 0

  constructor(bytes: number) {
    this.buffer = Buffer.allocUnsafe(bytes)
  }

  varint(value: number): void {
    let rest = value
    while (rest >= 0x80) {
      this.buffer[this.at++] = (rest % 0x80) | 0x80
      rest = Math.floor(rest / 0x80)
    }
    this.buffer[this.at++] = rest
  }

  field(fieldTag: number, value: number): void {
    if (value !== 0) this.optional(fieldTag, value)
  }

  /** Writes a field whose zero differs from its absence. */
  optional(fieldTag: number, value: number): void {
    this.varint(fieldTag)
    this.varint(value)
  }

  fixed32(value: number): void {
    this.at = this.buffer.writeUInt32LE(value, this.at)
  }

  /** Writes `source[from, to)` as a field. */
  part(fieldTag: number, source: Bytes, from: number, to: number): void {
    this.varint(fieldTag)
    this.varint(to - from)
    this.raw(source, from, to)
  }

  raw(source: Bytes, from: number, to: number): void {
    this.buffer.set(source.subarray(from, to), this.at)
    this.at += to - from
  }
}

function asBuffer(bytes: Bytes): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}
