/**
 * Turns the batches of a Fetch response (wire/kafka/records/batch-format.ts) into the page that a `read_committed` consumer
 * sees. Most pages are passed on by their headers alone, and their records are decoded only by the destination.
 */
import { isUtf8 } from 'node:buffer'
import { crc32c } from '@node-rs/crc32'
import { RoundhouseError } from '../../../base/errors.ts'
import type { Record } from '../../../base/gen/log/v1/log.ts'
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { type Bytes, bufferOf } from '../../../base/lib/bytes.ts'
import { codecOf, decompress } from '../../../base/lib/compression/codecs.ts'
import { BatchWalk } from '../../../core/keyspace/streams/batch-records.ts'
import { decodeRecord } from '../../../core/keyspace/streams/record.ts'
import { producerTimestampMsMax } from '../../../core/keyspace/streams/record-positions.ts'
import {
  appendTimeOf,
  batchAt,
  batchAttributes,
  batchMagic,
} from '../../../wire/kafka/records/batch-format.ts'
import { copyFaultOf } from '../../../wire/kafka/records/decode-batch.ts'
import type { KafkaBatch, Page, Position } from '../streams/ports.ts'

export interface AbortedTransaction {
  readonly producerId: number
  readonly firstOffset: number
}

/** The limit of a decompressed batch. */
const batchBytesMax = 64 * 2 ** 20
/** A longer batch would not fit in a request to the destination. */
const passedBytesMax = 7 * 2 ** 20
/** The decoded records of one append. More would outlive the young generation, and grow the heap. */
const decodedRecordsMax = 1_000
const noTimestamp = -1

const rejection = ({ stream, partition }: Position, offset: number, why: string) =>
  new RoundhouseError('MIRROR', {
    partition: `${stream}/${partition}`,
    why: `the batch at offset ${offset} ${why}`,
  })

const has = (batch: Buffer, attribute: number) => (batch.readInt16BE(batchAt.attributes) & attribute) !== 0
const countOf = (batch: Buffer) => batch.readInt32BE(batchAt.count)

/**
 * `at` is what was fetched. The page ends there if `fetched` has no whole batch. A record loses a timestamp that cannot be stored, such
 * as one in nanoseconds, and is passed to `onInvalidTime`. Throws MIRROR, also from `records`.
 */
export function pageOf(
  fetched: Buffer,
  aborted: readonly AbortedTransaction[],
  at: Position,
  onInvalidTime?: (offset: number) => void,
): Page {
  const ahead = aborted.toSorted((a, b) => b.firstOffset - a.firstOffset)
  /** The producers whose current transaction is aborted. */
  const aborting = new Set<number>()
  const committed: KafkaBatch[] = []
  let next = at.offset
  let areGapsAborted = true
  let isPassable = true
  for (const batch of batchesIn(fetched, at)) {
    const { bytes, from, to } = batch
    const producer = Number(bytes.readBigInt64BE(batchAt.producer))
    while (ahead.length > 0 && ahead.at(-1)!.firstOffset < to) aborting.add(ahead.pop()!.producerId)
    const isControl = has(bytes, batchAttributes.control)
    if (isControl && isAbortMarker(batch, at)) aborting.delete(producer)
    if (to <= at.offset) continue
    areGapsAborted &&= from <= next && countOf(bytes) === to - from
    next = to
    if (isControl || (has(bytes, batchAttributes.transactional) && aborting.has(producer))) continue
    committed.push(batch)
    isPassable &&= from >= at.offset && bytes.length <= passedBytesMax
  }
  return {
    next,
    areGapsAborted,
    recordsMax: decodedRecordsMax,
    ...(areGapsAborted && isPassable && { batches: committed }),
    *records(skipTo = 0) {
      for (const batch of committed)
        if (batch.to > skipTo)
          for (const record of recordsIn(batch, at, onInvalidTime))
            if (record.offset >= at.offset) yield record
    },
  }
}

/** A broker truncates the last batch at the limit of the response. */
function* batchesIn(fetched: Buffer, at: Position): Generator<KafkaBatch> {
  for (let rest = fetched, previous = 0; rest.length > batchAt.magic; ) {
    const from = Number(rest.readBigInt64BE(batchAt.baseOffset))
    const magic = rest[batchAt.magic]
    if (magic !== batchMagic)
      throw rejection(
        at,
        from,
        `has message format ${magic}, but only ${batchMagic} is supported, which Kafka 0.11 introduced`,
      )
    const length = batchAt.leaderEpoch + rest.readInt32BE(batchAt.length)
    if (length > rest.length) return
    const bytes = rest.subarray(0, Math.max(0, length))
    if (
      length < batchAt.records ||
      bytes.readUInt32BE(batchAt.crc) !== crc32c(bytes.subarray(batchAt.attributes))
    )
      throw rejection(at, from, 'does not match its checksum')
    const to = from + bytes.readInt32BE(batchAt.lastOffsetDelta) + 1
    if (from < previous || to <= from || !Number.isSafeInteger(to))
      throw rejection(at, from, 'has invalid offsets')
    yield { bytes, from, to }
    previous = to
    rest = rest.subarray(length)
  }
}

/** The key of a marker has a version and a type, which is 0 for an abort. Compaction can leave the batch empty. */
function isAbortMarker(batch: KafkaBatch, at: Position): boolean {
  const [marker] = recordsIn(batch, at)
  return marker?.key !== undefined && marker.key.length >= 4 && marker.key.readInt16BE(2) === 0
}

const isText = (bytes: Bytes, from: number, to: number) => isUtf8(bytes.subarray(from, to))

function* recordsIn(
  { bytes, from, to }: KafkaBatch,
  at: Position,
  onInvalidTime?: (offset: number) => void,
): Generator<Record> {
  const appendMs = appendTimeOf(bytes)
  const base = bytes.readBigInt64BE(batchAt.baseTimestamp)
  const count = countOf(bytes)
  if (count === 0) return
  try {
    const walk = new BatchWalk(contentsOf(bytes), null, isText)
    for (let left = count, due = from; left > 0; left--) {
      // The sum must be exact, because a valid timestamp can be the difference of two large numbers.
      const timeMs = appendMs ?? Number(BigInt.asIntN(64, base + walk.peekTimestampDelta()))
      walk.next()
      const offset = from + walk.offsetDelta
      if (offset < due || offset >= to) throw new Malformed(`a record has the offset ${offset}`)
      const fault = copyFaultOf(walk)
      if (fault !== null) throw new Malformed(`record ${offset} ${fault}`)
      const hasTime = timeMs >= 0 && timeMs <= producerTimestampMsMax
      if (!hasTime && timeMs !== noTimestamp) onInvalidTime?.(offset)
      due = offset + 1
      const encoded = Buffer.allocUnsafe(walk.size)
      walk.write(encoded, 0)
      const { value, key, headers, isNull } = decodeRecord(encoded)
      yield {
        offset: BigInt(offset),
        key: key === null ? undefined : bufferOf(key),
        value: bufferOf(value),
        isNull,
        headers: headers.map(header => ({ ...header, value: bufferOf(header.value) })),
        // Kafka deletes whole segments by their newest timestamp, so a record's own must not decide its retention here.
        timestampMs: BigInt(hasTime ? (appendMs ?? 0) : 0),
        producerTimestampMs: hasTime ? BigInt(timeMs) : undefined,
        term: 0n,
        type: 0,
      }
    }
    if (!walk.isAtEnd) throw new Malformed(`it has more than its ${count} records`)
  } catch (error) {
    throw error instanceof Malformed ? rejection(at, from, `cannot be stored: ${error.message}`) : error
  }
}

/** Throws Malformed. */
function contentsOf(batch: Buffer): Bytes {
  const number = batch.readInt16BE(batchAt.attributes) & batchAttributes.compression
  const stored = batch.subarray(batchAt.records)
  if (number === 0) return stored
  const codec = codecOf(number)
  if (codec === undefined) throw new Malformed(`its compression ${number} is unknown`)
  const contents = decompress(codec, stored, batchBytesMax)
  if (contents === null) throw new Malformed(`it has more than ${batchBytesMax} bytes when decompressed`)
  return contents
}
