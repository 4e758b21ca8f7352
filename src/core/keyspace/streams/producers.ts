import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, readUint32, writeUint32 } from '../../../base/lib/bytes.ts'
import type { Keys } from '../keys.ts'
import {
  dueKey,
  emptyRow,
  endOf,
  numberKey,
  prefixes,
  readCount,
  readNumber,
  readNumberKey,
  writeCount,
  writeNumber,
} from '../rows/rows.ts'
import { scaled } from '../scale.ts'
import type { PartitionId } from './partitions.ts'

/**
 * Idempotent producers (Kafka's KIP-98). A producer numbers its records per partition. The partition accepts only the next
 * number, and answers a repeated batch with its original offset, so retries neither double nor reorder records.
 *
 * ```
 *  'j' stream id(8) partition(8) producer(8)  →  form(1) time ms(7) epoch(4), then the latest batches, oldest first,
 *                                                each: sequence(4) records(4) offset(8)
 *  'j' 254                                    →  the number of rows of form 1
 *  'j' 255 time ms(8) the same 24 bytes       →  –   the rows of form 1, least recently used first
 *  'e' due(8) 'j' the same 24 bytes           →  –   at or before the expiry of a row of form 0; a sweep moves it if it is early
 * ```
 *
 * From feature level 6, rows have form 1. They do not expire, and a full shard removes the least recently used one. Rows of
 * form 0 expire, and their time is that of the last append.
 */
export const producerLimits = {
  /** Kafka's clients keep at most this many batches in flight. */
  batchesMax: 5,
  /** The rows of form 1 per shard. Each stands for one producer on one partition. */
  rowsMax: 250_000,
  listedMax: 10_000,
  /** The time of a row of form 1 lags behind its last append by less than this, so that most appends write one row. */
  precisionMs: 60_000,
  /** A row of form 0 expires when its producer has not appended to the partition for this long. */
  idleMs: 7 * 24 * 3_600_000,
  /** No row of a younger producer can have expired. The rest of `idleMs` allows for the shards' different clocks. */
  youngMs: 6 * 24 * 3_600_000,
} as const

/** Sequence numbers wrap around to 0. */
export const sequenceCount = 2 ** 31

/**
 * A producer ID is its creation time in ms times this, plus a counter. It is a safe integer until the year 2248. The time
 * distinguishes a new producer, which must start at sequence 0, from one that the shard has forgotten.
 */
export const producerIdsPerMs = 1_024
export const producerCreatedMs = (producer: number) => Math.floor(producer / producerIdsPerMs)

/** Identifies a batch of an idempotent producer. */
export interface BatchSequence {
  readonly producer: number
  readonly epoch: number
  /** The number of the batch's first record. */
  readonly sequence: number
  /** The producer is older than the stream, and may start at this sequence (wire/kafka/records/producer-starts.ts). */
  readonly resumes?: true
}

export interface ProducerState extends Pick<BatchSequence, 'producer' | 'epoch'> {
  readonly lastSequence: number
  /** The time of its last append, or up to `precisionMs` earlier. */
  readonly usedMs: number
}

/**
 * The batches of transactions have rows of their own, under this partition. Nothing checks the producer ID of any other batch, so
 * one with a higher epoch could otherwise fence the transactional producer of another user.
 */
export const transactionalSide = ({ stream, partition }: PartitionId): PartitionId => ({
  stream,
  partition: partition + 2 ** 32,
})

const headerBytes = 12
const batchBytes = 16

export const producerCountRow = `${prefixes.producer}\xfe`
const usePrefix = `${prefixes.producer}\xff`
const useKey = (timeMs: number, name: string) => usePrefix + numberKey(timeMs) + name

const nameOf = (id: PartitionId, producer: number) =>
  numberKey(id.stream) + numberKey(id.partition) + numberKey(producer)
const isExpiring = (row: Bytes) => row[0] === 0
const timeOf = (row: Bytes) => (readUint32(row, 0) % 2 ** 24) * 2 ** 32 + readUint32(row, 4)

export class Producers {
  private readonly keys: Keys
  private readonly rowsMax: number

  constructor(keys: Keys, rowsMax: number = producerLimits.rowsMax) {
    this.keys = keys
    this.rowsMax = rowsMax
  }

  /** Returns up to `listedMax` producers: the transactional ones first, and of each kind roughly the newest first. */
  list(id: PartitionId, wanted: number = producerLimits.listedMax): ProducerState[] {
    const { rows, logNowMs } = this.keys
    const countMax = Math.min(wanted, producerLimits.listedMax)
    const found: ProducerState[] = []
    for (const { stream, partition } of [transactionalSide(id), id]) {
      const prefix = prefixes.producer + numberKey(stream) + numberKey(partition)
      // Rows are read only forward. An ID starts with its creation time, so ever longer periods lead back from now.
      for (let to = endOf(prefix), ageMs = 1_000; to > prefix + numberKey(0); ageMs *= 4) {
        const from = prefix + numberKey(Math.max(0, logNowMs - ageMs) * producerIdsPerMs)
        for (const [key, row] of rows.range(from, to)) {
          if (found.length >= countMax) return found
          found.push({
            producer: readNumberKey(key, prefix.length),
            epoch: readUint32(row, 8),
            lastSequence: (nextSequence(row.subarray(headerBytes)) || sequenceCount) - 1,
            usedMs: timeOf(row),
          })
        }
        to = from
      }
    }
    return found
  }

  has(id: PartitionId, producer: number): boolean {
    return this.keys.rows.get(prefixes.producer + nameOf(id, producer)) !== undefined
  }

  /**
   * Calls `append` unless the batch is a duplicate, and returns the offset of its first record. Throws PRODUCER_FENCED,
   * PRODUCER_SEQUENCE, PRODUCER_UNKNOWN, PRODUCER_FORGOTTEN.
   */
  appendOnce(id: PartitionId, batch: BatchSequence, count: number, append: () => number): number {
    const { rows, logNowMs, level } = this.keys
    const { producer, epoch, sequence } = batch
    const name = nameOf(id, producer)
    const row = rows.get(prefixes.producer + name)
    let earlier = emptyRow
    if (row === undefined) {
      // Otherwise a second batch that overtook a failed first one would be accepted, and the first could never follow.
      if (sequence !== 0) this.rejectUnknown(batch)
    } else {
      const current = readUint32(row, 8)
      if (epoch < current) throw new RoundhouseError('PRODUCER_FENCED', { producer, epoch, current })
      if (epoch === current) earlier = row.subarray(headerBytes)
      const original = offsetOfDuplicate(earlier, sequence, count)
      if (original !== null) return original
      const expected = nextSequence(earlier)
      if (sequence !== expected)
        throw new RoundhouseError('PRODUCER_SEQUENCE', { producer, sequence, expected })
    }
    const offset = append()
    const retained = earlier.subarray(-(producerLimits.batchesMax - 1) * batchBytes)
    const at = headerBytes + retained.length
    const bytes = new Uint8Array(at + batchBytes)
    const usedMs = row === undefined || isExpiring(row) ? null : timeOf(row)
    // A new leader can still propose an entry of a lower level, which must not take a row out of the order of use.
    if (level >= featureLevels.producerEviction || usedMs !== null) {
      writeNumber(bytes, 0, this.noteUse(name, usedMs))
      bytes[0] = 1
    } else {
      writeNumber(bytes, 0, logNowMs)
      if (row === undefined) rows.put(dueKey(logNowMs + producerLimits.idleMs, 'producer', name), emptyRow)
    }
    writeUint32(bytes, 8, epoch)
    bytes.set(retained, headerBytes)
    writeUint32(bytes, at, sequence)
    writeUint32(bytes, at + 4, count)
    writeNumber(bytes, at + 8, offset)
    rows.put(prefixes.producer + name, bytes)
    return offset
  }

  /**
   * Handles a batch that does not start at 0, from a producer without a row. If the row may have been removed, the producer
   * must start over. Below feature level 6, the batch is accepted instead.
   */
  private rejectUnknown({ producer, sequence, resumes }: BatchSequence): void {
    const { rows, logNowMs, level } = this.keys
    const createdMs = producerCreatedMs(producer)
    const mayHaveExpired = logNowMs - createdMs >= producerLimits.youngMs
    if (mayHaveExpired && level < featureLevels.producerEviction) return
    // A removed row was last used before every row that remains. The table may have been full before its limit was scaled.
    const isFull = readCount(rows, producerCountRow) >= this.rowsMax
    const mayBeRemoved = isFull && createdMs <= this.leastRecent().timeMs + producerLimits.precisionMs
    // A batch whose row was removed may be a duplicate. One that was sent to an earlier stream cannot be.
    if (resumes && !mayBeRemoved) return
    throw new RoundhouseError(mayHaveExpired || mayBeRemoved ? 'PRODUCER_FORGOTTEN' : 'PRODUCER_UNKNOWN', {
      producer,
      sequence,
    })
  }

  /** Moves a row to the end of the order of use, and returns its time. `usedMs` is null if it is not in that order yet. */
  private noteUse(name: string, usedMs: number | null): number {
    const { rows, logNowMs } = this.keys
    if (usedMs !== null && logNowMs < usedMs + producerLimits.precisionMs) return usedMs
    const count = readCount(rows, producerCountRow)
    if (usedMs !== null) rows.delete(useKey(usedMs, name))
    else if (count < scaled(rows, this.rowsMax, count)) writeCount(rows, producerCountRow, count + 1)
    else {
      const oldest = this.leastRecent()
      rows.delete(useKey(oldest.timeMs, oldest.name))
      rows.delete(prefixes.producer + oldest.name)
    }
    rows.put(useKey(logNowMs, name), emptyRow)
    return logNowMs
  }

  private leastRecent(): { readonly timeMs: number; readonly name: string } {
    const [first] = this.keys.rows.range(usePrefix, endOf(prefixes.producer))
    const [key] = first!
    return { timeMs: readNumberKey(key, usePrefix.length), name: key.slice(usePrefix.length + 8) }
  }

  /** Handles a due row: removes the producer's row, or waits longer if it has appended since. */
  sweep(name: string, dueMs: number): void {
    const { rows, logNowMs } = this.keys
    const row = rows.get(prefixes.producer + name)
    rows.delete(dueKey(dueMs, 'producer', name))
    // The row has changed to form 1 since.
    if (row === undefined || !isExpiring(row)) return
    const expiresMs = timeOf(row) + producerLimits.idleMs
    if (expiresMs <= logNowMs) rows.delete(prefixes.producer + name)
    else rows.put(dueKey(expiresMs, 'producer', name), emptyRow)
  }
}

function offsetOfDuplicate(batches: Bytes, sequence: number, count: number): number | null {
  for (let at = 0; at < batches.length; at += batchBytes)
    if (readUint32(batches, at) === sequence && readUint32(batches, at + 4) === count)
      return readNumber(batches, at + 8)
  return null
}

/** A new epoch has no batches yet, and starts at 0. */
function nextSequence(batches: Bytes): number {
  if (batches.length === 0) return 0
  const last = batches.length - batchBytes
  return (readUint32(batches, last) + readUint32(batches, last + 4)) % sequenceCount
}
