/** Converts stored records to uncompressed record batches (batch-format.ts), without decoding them to objects. */
import { crc32c } from '@node-rs/crc32'
import { RecordPositions } from '../../../keyspace/streams/record-positions.ts'
import { ByteReader } from '../../../lib/byte-reader.ts'
import type { Bytes } from '../../../lib/bytes.ts'
import { varintBytes, writeVarint } from '../../../lib/varint.ts'
import { offsetAt, type ReadRecords } from '../../../node/ports.ts'
import { batchAt, batchAttributes, batchMagic, copyBytes, plainBytes } from './batch-format.ts'

export interface FetchedBatch {
  readonly bytes: Buffer
  /** The offset after its last record. */
  readonly next: number
}

/** The most by which a record grows, not counting the lengths of its headers. */
const growthBytesMax = 24
const offsetDeltaMax = 2 ** 31 - 1

/** Shared, because records are converted one at a time. */
const positions = new RecordPositions()
const noBytes = new Uint8Array(0)
const headerReader = new ByteReader(noBytes)

type Found = Pick<ReadRecords, 'stored' | 'offsets'>

/**
 * `found` must have a record. The batch ends early at a gap that is too large for an offset delta. The records' checksums
 * are not computed again, because the log has just verified them. Throws CORRUPT.
 */
export function encodeBatch(found: Found, from: number, isCompacted: boolean): FetchedBatch {
  return encodeRange(found, from, isCompacted, {
    first: 0,
    end: found.stored.length,
    bytes: found.stored.bytes,
    attributes: 0,
  })
}

/**
 * Like `encodeBatch` for a topic with `LogAppendTime`. Clients give all records of such a batch its one timestamp, so each
 * append time needs a batch of its own. Records that have a producer's timestamp keep it, as they do in Kafka if they are
 * older than the config. The batches end before they exceed `bytesMax`, but there is at least one.
 */
export function encodeAppendTimeBatches(
  found: Found,
  from: number,
  isCompacted: boolean,
  bytesMax: number,
): FetchedBatch {
  const { stored } = found
  const appendTimeOf = (index: number) =>
    positions.ofSlice(stored, index).producerTimestampMs < 0 ? positions.timestampMs : null
  const batches: FetchedBatch[] = []
  for (let first = 0, end = 0, total = 0; first < stored.length; first = end) {
    const timeMs = appendTimeOf(first)
    let bytes = 0
    for (; end < stored.length && appendTimeOf(end) === timeMs; end++)
      bytes += stored.to(end) - stored.from(end)
    const attributes = timeMs === null ? 0 : batchAttributes.appendTime
    const batch = encodeRange(found, from, isCompacted, { first, end, bytes, attributes })
    total += batch.bytes.length
    if (first > 0 && total > bytesMax) break
    batches.push(batch)
    if (batch.next <= offsetAt(found, from, end - 1)) break
  }
  return { bytes: Buffer.concat(batches.map(({ bytes }) => bytes)), next: batches.at(-1)!.next }
}

/** The records of one batch, by their index in `Found`, and their stored size. */
interface Range {
  readonly first: number
  readonly end: number
  readonly bytes: number
  readonly attributes: number
}

function encodeRange(found: Found, from: number, isCompacted: boolean, range: Range): FetchedBatch {
  const { stored } = found
  const { first } = range
  // The sign bit can add a byte to a length, but only to one of 64 or more.
  const buffer = Buffer.allocUnsafe(
    batchAt.records + range.bytes + (range.bytes >> 6) + (range.end - first) * growthBytesMax,
  )
  const out = plainBytes(buffer)
  const baseOffset = offsetAt(found, from, first)
  const baseMs = timeOf(positions.ofSlice(stored, first))
  let maxMs = baseMs
  let end: number = batchAt.records
  let index = first
  for (; index < range.end; index++) {
    const offsetDelta = offsetAt(found, from, index) - baseOffset
    if (offsetDelta > offsetDeltaMax) break
    const at = positions.ofSlice(stored, index)
    maxMs = Math.max(maxMs, timeOf(at))
    end = writeRecord(
      out,
      end,
      stored.source(index),
      timeOf(at) - baseMs,
      offsetDelta,
      at.isNull ?? (isCompacted && at.isTombstone),
    )
  }
  headerReader.reset(noBytes)
  const last = offsetAt(found, from, index - 1)
  const bytes = buffer.subarray(0, end)
  bytes.writeBigInt64BE(BigInt(baseOffset), batchAt.baseOffset)
  bytes.writeInt32BE(end - batchAt.leaderEpoch, batchAt.length)
  bytes.writeInt32BE(-1, batchAt.leaderEpoch)
  bytes[batchAt.magic] = batchMagic
  bytes.writeInt16BE(range.attributes, batchAt.attributes)
  bytes.writeInt32BE(last - baseOffset, batchAt.lastOffsetDelta)
  bytes.writeBigInt64BE(BigInt(baseMs), batchAt.baseTimestamp)
  bytes.writeBigInt64BE(BigInt(maxMs), batchAt.maxTimestamp)
  // The producer, the epoch and the sequence are all -1.
  bytes.fill(0xff, batchAt.producer, batchAt.count)
  bytes.writeInt32BE(index - first, batchAt.count)
  bytes.writeUInt32BE(crc32c(bytes.subarray(batchAt.attributes)), batchAt.crc)
  return { bytes, next: last + 1 }
}

function timeOf({ producerTimestampMs, timestampMs }: RecordPositions): number {
  return producerTimestampMs < 0 ? timestampMs : producerTimestampMs
}

/** Writes the record that `positions` has parsed, and returns the position after it. */
function writeRecord(
  out: Uint8Array,
  from: number,
  stored: Bytes,
  timeDelta: number,
  offsetDelta: number,
  isNull: boolean,
): number {
  const { key, keyEnd, value, valueEnd, headerCount, headers } = positions
  let size = 1 + signedBytes(timeDelta) + signedBytes(offsetDelta) + signedBytes(headerCount)
  size += sizedBytes(key < 0 ? 0 : keyEnd - key) + sizedBytes(valueEnd - value)
  headerReader.reset(stored, headers)
  for (let left = 2 * headerCount; left > 0; left--) {
    const length = headerReader.varint()
    headerReader.skip(length)
    size += sizedBytes(length)
  }

  let next = writeSigned(out, from, size)
  out[next++] = 0
  next = writeSigned(out, writeSigned(out, next, timeDelta), offsetDelta)
  next = key < 0 ? writeSigned(out, next, -1) : writeSized(out, next, stored, key, keyEnd)
  next = isNull ? writeSigned(out, next, -1) : writeSized(out, next, stored, value, valueEnd)
  next = writeSigned(out, next, headerCount)
  headerReader.reset(stored, headers)
  for (let i = 0; i < 2 * headerCount; i++) {
    const length = headerReader.varint()
    headerReader.skip(length)
    const isNullValue = i % 2 === 1 && positions.isNullHeader(stored, i >> 1)
    next = isNullValue
      ? writeSigned(out, next, -1)
      : writeSized(out, next, stored, headerReader.at - length, headerReader.at)
  }
  return next
}

const zigzag = (value: number) => (value < 0 ? -2 * value - 1 : 2 * value)
const signedBytes = (value: number) => varintBytes(zigzag(value))
const writeSigned = (out: Uint8Array, at: number, value: number) => writeVarint(out, at, zigzag(value))

/** Null takes one byte, like an empty string. */
const sizedBytes = (length: number) => signedBytes(length) + length

function writeSized(out: Uint8Array, at: number, source: Bytes, from: number, to: number): number {
  return copyBytes(source, from, to, out, writeSigned(out, at, to - from))
}
