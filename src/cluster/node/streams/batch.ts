import { partitionOfKey } from '../../../base/api/streams/partitioner.ts'
import { invalid, RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Packed, PackedWalk, unpack } from '../../../base/lib/packed.ts'
import { producedRecordsMax } from '../../../core/commands/streams/stream-produce.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import { encodeRecords, sumAt } from '../../../core/keyspace/streams/record.ts'
import {
  hasExtensionsAt,
  producerTimestampMsMax,
  RecordPositions,
} from '../../../core/keyspace/streams/record-positions.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import type { Hash64 } from '../../../core/ring/ring.ts'
import type { ProducedRecord } from './ports.ts'

/** Includes the length prefixes of the records, because the batch is one argument of a call. */
const batchBytesMax = limits.callBytesMax - 4096

/**
 * The limits for producers. Exceeding one fails with TOO_LARGE or INVALID_ARGUMENT. Those of a record are the same in every
 * protocol, so that each can copy what another has stored. As in Kafka, only the record's size limits its key and header names.
 */
export const produceLimits = {
  /** Per batch. */
  recordsMax: 10_000,
  batchBytesMax,
  /**
   * A record with its key and headers, as it is stored. With its length prefix, it fills a batch. Kafka limits only the compressed
   * size, so a lower limit would reject records that Kafka accepts.
   */
  recordBytesMax: batchBytesMax - 4,
  /** Per record. */
  headersMax: 10_000,
  /** It bounds the work of decoding one request. */
  batchHeadersMax: 640_000,
} as const

type BatchLimits = Readonly<Record<'recordsMax' | 'batchHeadersMax', number>>

export const kafkaLimits = { ...produceLimits, recordsMax: producedRecordsMax } as const

/** Each record of a copy also takes a timestamp argument. */
export const copyLimits = { ...produceLimits, recordsMax: 5_000, batchHeadersMax: Number.POSITIVE_INFINITY }

/** Encodes each record in its stored form. Throws INVALID_ARGUMENT, TOO_LARGE. */
export function encodeBatch(
  records: readonly ProducedRecord[],
  allowed: BatchLimits = produceLimits,
): Bytes[] {
  return unpack(packBatch(records, allowed).bytes)
}

/** Validates the records and packs them in their stored form. Throws INVALID_ARGUMENT, TOO_LARGE. */
export function packBatch(records: readonly ProducedRecord[], allowed: BatchLimits = produceLimits): Packed {
  const { batchHeadersMax, recordsMax } = allowed
  if (records.length < 1 || records.length > recordsMax)
    throw invalid(`batch of ${records.length} records`, `1 to ${recordsMax}`)
  if (records.reduce((sum, { headers }) => sum + headers.length, 0) > batchHeadersMax)
    throw invalid('number of headers in a batch', `at most ${batchHeadersMax}`)
  for (const record of records) checkRecord(record)
  const packed = encodeRecords(records)
  const walk = new PackedWalk(packed.bytes)
  for (const record of records) {
    walk.next()
    checkEncoded(record, packed.bytes, walk.from, walk.to)
  }
  const { length } = packed.bytes
  if (length > batchBytesMax) tooLarge('batch', length, batchBytesMax)
  return packed
}

function checkRecord(record: ProducedRecord): void {
  const { headersMax } = produceLimits
  const { headers, producerTimestampMs = 0 } = record
  if (producerTimestampMs > producerTimestampMsMax)
    throw invalid(
      `producer timestamp ${producerTimestampMs}`,
      `milliseconds since 1970, at most ${producerTimestampMsMax}`,
    )
  checkNull(record, 'value')
  if (headers.length > headersMax)
    throw invalid(`${headers.length} headers of a record`, `at most ${headersMax}`)
  for (const header of headers) checkNull(header, 'header value')
}

function checkNull({ value, isNull }: Pick<ProducedRecord, 'value' | 'isNull'>, description: string): void {
  if (isNull === true && value.length > 0)
    throw invalid(`null ${description} of ${value.length} bytes`, 'no bytes')
}

const positions = new RecordPositions()

function checkEncoded({ crc }: ProducedRecord, bytes: Bytes, from: number, to: number): void {
  const { recordBytesMax } = produceLimits
  if (to - from > recordBytesMax) tooLarge('record', to - from, recordBytesMax)
  if (crc === undefined) return
  const record = bytes.subarray(from, to)
  const seen = hasExtensionsAt(record, 0) ? positions.ofRecord(record).baseChecksum(record) : sumAt(record, 0)
  if (crc !== seen) throw invalid(`record crc ${crc}`, `${seen}, the checksum of the received record`)
}

function tooLarge(what: string, bytes: number, max: number): never {
  throw new RoundhouseError('TOO_LARGE', { what, bytes, max })
}

/**
 * Returns null if no record has a key. Throws INVALID_ARGUMENT if the keys belong to several partitions, because a batch is
 * one entry.
 */
export function partitionOfKeys(
  hash64: Hash64,
  records: readonly ProducedRecord[],
  stream: StreamRecord,
): number | null {
  let found: number | null = null
  for (const { key } of records) {
    if (key === null) continue
    const partition = partitionOfKey(hash64, key, stream)
    if (found !== null && found !== partition)
      throw invalid(
        `batch with keys in partitions ${found} and ${partition} of ${stream.name}`,
        'records of one partition, or an explicit partition number',
      )
    found = partition
  }
  return found
}

export const hasKeys = (records: readonly ProducedRecord[]): boolean =>
  records.every(({ key }) => key !== null)

/** Throws INVALID_ARGUMENT for a record without a key in a compacted stream, which would retain it forever. */
export function checkKeys({ name, compactAfterMs }: StreamRecord, hasKeys: boolean): void {
  if (compactAfterMs === undefined || hasKeys) return
  throw invalid(`record for ${name}`, 'a record with a key, because the stream is compacted')
}
