/** Validates a producer's record batch (batch-format.ts), and either keeps it compressed or converts it to packed records. */
import { isUtf8 } from 'node:buffer'
import { crc32c } from '@node-rs/crc32'
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { type Bytes, unzeroedBytes } from '../../../base/lib/bytes.ts'
import { type Codec, codecOf, type Inspected, inspect } from '../../../base/lib/compression/codecs.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { varintBytes, writeVarint } from '../../../base/lib/varint.ts'
import { copyLimits, kafkaLimits } from '../../../cluster/node/streams/batch.ts'
import type { EncodedBatch } from '../../../cluster/node/streams/ports.ts'
import {
  BatchWalk,
  batchRecordBytesMin,
  convertedBytesMax,
} from '../../../core/keyspace/streams/batch-records.ts'
import { type CompressedBatch, packCompressed } from '../../../core/keyspace/streams/compressed-batch.ts'
import type { BatchSequence } from '../../../core/keyspace/streams/producers.ts'
import { producerTimestampMsMax } from '../../../core/keyspace/streams/record-positions.ts'
import { InvalidRecords, KafkaError, type RecordError } from '../errors.ts'
import { appendTimeOf, batchAt, batchAttributes, batchMagic, recordsPerIncrement } from './batch-format.ts'

export type DecodedBatch = Pick<EncodedBatch, 'records' | 'hasKeys' | 'sequence'>

/** What a topic requires of each record. */
export interface RecordRules {
  readonly recordBytesMax: number
  readonly needsKeys: boolean
  /** The range of a producer's timestamps. */
  readonly earliestMs: number
  readonly latestMs: number
}

const defaultRules: RecordRules = {
  recordBytesMax: kafkaLimits.recordBytesMax,
  needsKeys: false,
  earliestMs: 0,
  latestMs: producerTimestampMsMax,
}

/** Kafka's value for a record without a timestamp. Every other negative one is a time before 1970, which no record can store. */
const noTimestamp = -1

/** The invalid records that one response names. A few compressed bytes can hold thousands. */
export const recordErrorsMax = 10_000

export interface DecodeOptions {
  readonly rules?: RecordRules
  /** Whether the partition may store the batch compressed. */
  readonly keepsCompression?: boolean
  /** Whether the batch comes from a broker, whose LogAppendTime then becomes the timestamp of each record. */
  readonly keepsAppendTime?: boolean
}

/** The uncompressed records of a batch. */
interface Contents {
  readonly input: Bytes
  readonly count: number
  /** Null if the producer left the timestamps to the server. */
  readonly baseMs: number | null
  readonly ignoresDeltas: boolean
  readonly rules: RecordRules
}

const invalid = (reason: string) => new KafkaError('INVALID_RECORD', reason)

const tooLarge = (description: string, bytes: number, max: number) =>
  new KafkaError('MESSAGE_TOO_LARGE', `the ${description} has ${bytes} bytes, but the limit is ${max}`)

/** Returns the number of the batch's codec, or 0 if it is not compressed or not a batch. */
export function compressionOf(batch: Buffer): number {
  return (batch[batchAt.attributes + 1] ?? 0) & batchAttributes.compression
}

export function isTransactional(batch: Buffer): boolean {
  return (
    batch.length >= batchAt.records && (batch[batchAt.attributes + 1]! & batchAttributes.transactional) !== 0
  )
}

/** Throws KafkaError. */
export function* decodeBatch(batch: Buffer, options: DecodeOptions = {}): Pausable<DecodedBatch> {
  const { rules = defaultRules, keepsCompression = false, keepsAppendTime = false } = options
  checkFrame(batch)
  const attributes = batch.readInt16BE(batchAt.attributes)
  if ((attributes & batchAttributes.control) !== 0) throw invalid('a producer may not send a control batch')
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
  const codec = codecIn(batch)
  const compressed = batch.subarray(batchAt.records)
  const inspected = codec && (yield* decompressed(codec, compressed))
  const input = inspected?.output ?? compressed
  if (count * batchRecordBytesMin > input.length) throw invalid(`the batch is too short for ${count} records`)
  const appendMs = appendTimeOf(batch)
  const ignoresDeltas = keepsAppendTime && appendMs !== null
  const baseMs =
    appendMs === null ? Number(batch.readBigInt64BE(batchAt.baseTimestamp)) : ignoresDeltas ? appendMs : null
  const contents = { input, count, baseMs, ignoresDeltas, rules }
  const isSmaller = codec !== null && compressed.length < input.length
  const portable = inspected?.portable ?? null
  if (keepsCompression && !ignoresDeltas && isSmaller && portable !== null) {
    const { hasKeys, isRegular, times } = yield* walkAll(contents, null)
    if (isRegular)
      return { records: packCompressed({ count, codec, times, compressed: portable }), hasKeys, sequence }
  }
  const out = unzeroedBytes(convertedBytesMax(input.length, count))
  const { hasKeys, bytes } = yield* walkAll(contents, out)
  return { records: { bytes: out.subarray(0, bytes), count }, hasKeys, sequence }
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

export function sequenceOf(batch: Buffer): BatchSequence | null {
  const producer = Number(batch.readBigInt64BE(batchAt.producer))
  if (producer < 0) return null
  if (!Number.isSafeInteger(producer))
    throw new KafkaError('UNKNOWN_PRODUCER_ID', 'the producer ID is not one that InitProducerId returns')
  const epoch = batch.readInt16BE(batchAt.epoch)
  const sequence = batch.readInt32BE(batchAt.baseSequence)
  if (epoch < 0 || sequence < 0) throw invalid('the batch has a producer ID, but no epoch or no sequence')
  return { producer, epoch, sequence }
}

function codecIn(batch: Buffer): Codec | null {
  const number = compressionOf(batch)
  const codec = number === 0 ? null : codecOf(number)
  if (codec !== undefined) return codec
  throw new KafkaError(
    'UNSUPPORTED_COMPRESSION_TYPE',
    `compression ${number}: expected gzip, snappy, lz4 or zstd`,
  )
}

function* decompressed(codec: Codec, input: Buffer): Pausable<Inspected> {
  const { batchBytesMax } = kafkaLimits
  try {
    const inspected = yield* inspect(codec, input, batchBytesMax)
    if (inspected !== null) return inspected
  } catch (error) {
    throw error instanceof Malformed ? invalid(`the batch is not valid ${codec}: ${error.message}`) : error
  }
  throw new KafkaError(
    'MESSAGE_TOO_LARGE',
    `the batch has more than ${batchBytesMax} bytes when decompressed`,
  )
}

interface Summary extends Pick<CompressedBatch, 'times'> {
  /** The size of the packed records. */
  readonly bytes: number
  readonly hasKeys: boolean
  /** Whether a consumer that gets the batch as it is sees the same offsets and times as one that gets its records. */
  readonly isRegular: boolean
}

/** Validates every record, and packs them into `out` if there is one. */
function* walkAll(
  { input, count, baseMs, ignoresDeltas, rules }: Contents,
  out: Uint8Array | null,
): Pausable<Summary> {
  const walk = new BatchWalk(input, baseMs, isText)
  walk.ignoresDeltas = ignoresDeltas
  let bytes = 0
  let timed = 0
  let highestMs = 0
  let hasKeys = true
  let isInOrder = true
  const errors: RecordError[] = []
  let hasInvalidTime = false
  const increment = recordsPerIncrement(count, input.length)
  let i = 0
  try {
    for (; i < count && errors.length < recordErrorsMax; i++) {
      if (i > 0 && i % increment === 0) yield
      walk.next()
      if (walk.size > rules.recordBytesMax)
        throw tooLarge(`record at index ${i}`, walk.size, rules.recordBytesMax)
      const fault = faultOf(walk, rules)
      const timeFault = fault === null && baseMs !== null ? timeFaultOf(walk, baseMs, rules) : null
      if (fault !== null || timeFault !== null) {
        errors.push({ batchIndex: i, errorMessage: fault ?? timeFault! })
        hasInvalidTime ||= fault === null
        continue
      }
      if (walk.timestampMs >= 0) timed++
      highestMs = Math.max(highestMs, walk.timestampMs)
      hasKeys &&= walk.keyBytes >= 0
      isInOrder &&= walk.offsetDelta === i
      if (out !== null) walk.write(out, writeVarint(out, bytes, walk.size))
      bytes += varintBytes(walk.size) + walk.size
    }
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    errors.push({ batchIndex: i, errorMessage: error.message })
  }
  // As in Kafka, one invalid timestamp decides the code.
  if (errors.length > 0)
    throw new InvalidRecords(hasInvalidTime ? 'INVALID_TIMESTAMP' : 'INVALID_RECORD', errors)
  if (!walk.isAtEnd) throw invalid(`the batch has more than its ${count} records`)
  if (bytes > kafkaLimits.batchBytesMax) throw tooLarge('batch', bytes, kafkaLimits.batchBytesMax)
  const times = timed === count && baseMs! >= 0 ? { baseMs: baseMs!, highestMs } : null
  return { bytes, hasKeys, times, isRegular: isInOrder && !walk.isPadded && (timed === 0 || times !== null) }
}

function faultOf({ keyBytes, headerCount }: BatchWalk, { needsKeys }: RecordRules): string | null {
  if (needsKeys && keyBytes < 0) return 'it has no key, but the topic is compacted'
  if (headerCount <= kafkaLimits.headersMax) return null
  return `it has ${headerCount} headers, but the limit is ${kafkaLimits.headersMax}`
}

/** Says why Streams.Copy would reject the current record, or returns null. */
export function copyFaultOf({ size, headerCount }: BatchWalk): string | null {
  const { recordBytesMax, headersMax } = copyLimits
  if (size > recordBytesMax) return `has ${size} bytes, but the limit is ${recordBytesMax}`
  return headerCount > headersMax ? `has ${headerCount} headers, but the limit is ${headersMax}` : null
}

function timeFaultOf(
  { timestampDelta, timestampMs }: BatchWalk,
  baseMs: number,
  { earliestMs, latestMs }: RecordRules,
): string | null {
  if (Math.max(Math.abs(baseMs), Math.abs(timestampDelta), timestampMs) > producerTimestampMsMax)
    return `its timestamp exceeds ${producerTimestampMsMax}: expected milliseconds since 1970`
  if (timestampMs === noTimestamp || (timestampMs >= earliestMs && timestampMs <= latestMs)) return null
  return `its timestamp is ${timestampMs}, but the topic accepts ${earliestMs} to ${latestMs}`
}

function isText(bytes: Bytes, from: number, to: number): boolean {
  for (let at = from; at < to; at++) if (bytes[at]! >= 0x80) return isUtf8(bytes.subarray(at, to))
  return true
}
