/** Converts what a partition stores to record batches (batch-format.ts). A compressed batch only gets a new header. */
import { crc32c } from '@node-rs/crc32'
import { plainBytes } from '../../../base/lib/bytes.ts'
import { codecNumbers } from '../../../base/lib/compression/codecs.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { Slices } from '../../../base/lib/slices.ts'
import { offsetAt, type ReadRecords } from '../../../cluster/node/streams/ports.ts'
import { BatchWriter, batchedBytesMax } from '../../../core/keyspace/streams/batch-records.ts'
import { storedBatchAt } from '../../../core/keyspace/streams/compressed-batch.ts'
import { timestampOf } from '../../../core/keyspace/streams/record.ts'
import { RecordPositions } from '../../../core/keyspace/streams/record-positions.ts'
import type { PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import {
  batchAt,
  batchAttributes,
  batchMagic,
  incrementRecords,
  recordsPerIncrement,
} from './batch-format.ts'

export interface FetchedBatches {
  readonly batches: Buffer[]
  readonly bytes: number
  /** The offset after their last record. */
  readonly next: number
}

type Found = Pick<ReadRecords, 'stored' | 'offsets'>
type Topic = Pick<PartitionLocation, 'isCompacted' | 'usesAppendTime'>

interface Header {
  readonly baseOffset: number
  readonly lastOffset: number
  readonly count: number
  readonly attributes: number
  readonly baseMs: number
  readonly highestMs: number
}

/** One batch, whose header is not written yet, and the number of stored items in it. */
interface Encoded extends Header {
  readonly batch: Buffer
  readonly items: number
}

const offsetDeltaMax = 2 ** 31 - 1

/** Shared, because records are converted one at a time. */
const positions = new RecordPositions()

/**
 * `found` must have a record. The batches end before they exceed `bytesMax`, but there is at least one. The records'
 * checksums are not computed again, because the log has just verified them. Throws CORRUPT.
 */
export function* encodeBatches(
  found: Found,
  from: number,
  topic: Topic,
  bytesMax: number,
): Pausable<FetchedBatches> {
  const batches: Buffer[] = []
  let bytes = 0
  let next = from
  for (let index = 0; index < found.stored.length; ) {
    const encoded = compressedAt(found, from, index) ?? (yield* recordsFrom(found, from, index, topic))
    if (index > 0 && bytes + encoded.batch.length > bytesMax) break
    writeHeader(encoded.batch, encoded)
    batches.push(encoded.batch)
    bytes += encoded.batch.length
    next = encoded.lastOffset + 1
    index += encoded.items
  }
  return { batches, bytes, next }
}

/** A control record: its length, attributes and two deltas, the key (version 0, COMMIT), a value of zeros, and no headers. */
const commitRecord = Buffer.from([32, 0, 0, 0, 8, 0, 0, 0, 1, 12, 0, 0, 0, 0, 0, 0, 0])

/**
 * Moves a consumer past aborted records, to `next`. Clients skip a control batch and advance. With an empty batch or none,
 * some would never reach the end, and others would fetch in a tight loop.
 */
export function skipBatch(next: number): FetchedBatches {
  const batch = Buffer.concat([Buffer.alloc(batchAt.records), commitRecord])
  const attributes = batchAttributes.transactional | batchAttributes.control
  writeHeader(batch, {
    baseOffset: next - 1,
    lastOffset: next - 1,
    count: 1,
    attributes,
    baseMs: 0,
    highestMs: 0,
  })
  return { batches: [batch], bytes: batch.length, next }
}

export function hasZstd(stored: Slices): boolean {
  for (let i = 0; i < stored.length; i++) if (storedBatchAt(stored, i)?.codec === 'zstd') return true
  return false
}

function compressedAt(found: Found, from: number, index: number): Encoded | null {
  const stored = storedBatchAt(found.stored, index)
  if (stored === null) return null
  const { count, codec, times, compressed } = stored
  const batch = Buffer.allocUnsafe(batchAt.records + compressed.length)
  batch.set(compressed, batchAt.records)
  const baseOffset = offsetAt(found, from, index)
  const appendMs = timestampOf(found.stored.view(index))
  return {
    batch,
    items: 1,
    baseOffset,
    lastOffset: baseOffset + count - 1,
    count,
    // With this attribute, clients ignore the timestamp deltas.
    attributes: codecNumbers[codec] | (times === null ? batchAttributes.appendTime : 0),
    baseMs: times?.baseMs ?? appendMs,
    highestMs: times?.highestMs ?? appendMs,
  }
}

/**
 * Converts the records from `first` on that can share a batch. It ends at a gap that is too large for an offset delta.
 * Clients give all records of a `LogAppendTime` batch its one timestamp, so each append time needs a batch of its own.
 * Records that have a producer's timestamp keep it, as they do in Kafka if they are older than the config. An import
 * stores Kafka's time of the append as both, so that the timestamp stays exact even if this cluster's clock is behind.
 */
function* recordsFrom(
  found: Found,
  from: number,
  first: number,
  { isCompacted, usesAppendTime }: Topic,
): Pausable<Encoded> {
  const { stored } = found
  const appendTimeOf = (index: number) =>
    usesAppendTime && timeOf(positions.ofSlice(stored, index)) === positions.timestampMs
      ? positions.timestampMs
      : null
  const appendMs = appendTimeOf(first)
  const baseOffset = offsetAt(found, from, first)
  const isJoined = (index: number) =>
    offsetAt(found, from, index) - baseOffset <= offsetDeltaMax &&
    storedBatchAt(stored, index) === null &&
    appendTimeOf(index) === appendMs
  let end = first
  let storedBytes = 0
  const joinUpTo = (to: number) => {
    for (; end < to && isJoined(end); end++) storedBytes += stored.to(end) - stored.from(end)
    return end === to
  }
  while (joinUpTo(Math.min(stored.length, end + incrementRecords)) && end < stored.length) yield

  const count = end - first
  const buffer = Buffer.allocUnsafe(batchAt.records + batchedBytesMax(storedBytes, count))
  const writer = new BatchWriter(plainBytes(buffer), batchAt.records)
  const baseMs = timeOf(positions.ofSlice(stored, first))
  /** Returns the highest timestamp delta. */
  const write = (start: number, to: number) => {
    let highest = 0
    for (let index = start; index < to; index++) {
      const at = positions.ofSlice(stored, index)
      const isNull = at.isNull ?? (isCompacted === true && at.isTombstone)
      const deltaMs = timeOf(at) - baseMs
      highest = Math.max(highest, deltaMs)
      writer.write(stored.source(index), at, deltaMs, offsetAt(found, from, index) - baseOffset, isNull)
    }
    return highest
  }
  let highestMs = baseMs
  const increment = recordsPerIncrement(count, storedBytes)
  for (let index = first; index < end; index += increment) {
    if (index > first) yield
    highestMs = Math.max(highestMs, baseMs + write(index, Math.min(end, index + increment)))
  }
  return {
    batch: buffer.subarray(0, writer.at),
    items: count,
    baseOffset,
    lastOffset: offsetAt(found, from, end - 1),
    count,
    attributes: appendMs === null ? 0 : batchAttributes.appendTime,
    baseMs,
    highestMs,
  }
}

function timeOf({ producerTimestampMs, timestampMs }: RecordPositions): number {
  return producerTimestampMs < 0 ? timestampMs : producerTimestampMs
}

function writeHeader(
  batch: Buffer,
  { baseOffset, lastOffset, count, attributes, baseMs, highestMs }: Header,
): void {
  batch.writeBigInt64BE(BigInt(baseOffset), batchAt.baseOffset)
  batch.writeInt32BE(batch.length - batchAt.leaderEpoch, batchAt.length)
  batch.writeInt32BE(-1, batchAt.leaderEpoch)
  batch[batchAt.magic] = batchMagic
  batch.writeInt16BE(attributes, batchAt.attributes)
  batch.writeInt32BE(lastOffset - baseOffset, batchAt.lastOffsetDelta)
  batch.writeBigInt64BE(BigInt(baseMs), batchAt.baseTimestamp)
  batch.writeBigInt64BE(BigInt(highestMs), batchAt.maxTimestamp)
  // The producer, the epoch and the sequence are all -1.
  batch.fill(0xff, batchAt.producer, batchAt.count)
  batch.writeInt32BE(count, batchAt.count)
  batch.writeUInt32BE(crc32c(batch.subarray(batchAt.attributes)), batchAt.crc)
}
