import { RoundhouseError } from '../../errors.ts'
import { type Bytes, readUint32, writeUint32 } from '../../lib/bytes.ts'
import type { Keys } from '../keys.ts'
import { dueKey, emptyRow, numberKey, prefixes, readNumber, writeNumber } from '../rows/rows.ts'
import type { PartitionId } from './partitions.ts'

/**
 * Idempotent producers (Kafka's KIP-98). A producer numbers its records per partition. The partition accepts only the next
 * number, and answers a repeated batch with its original offset, so retries neither double nor reorder records.
 *
 * ```
 *  'j' stream id(8) partition(8) producer(8)  →  last append ms(8) epoch(4), then the latest batches, oldest first,
 *                                                each: sequence(4) records(4) offset(8)
 *  'e' due(8) 'j' the same 24 bytes           →  –   at or before the row's expiry; a sweep moves it if it is early
 * ```
 */
export const producerLimits = {
  /** Kafka's clients keep at most this many batches in flight. */
  batchesMax: 5,
  /** A row expires when its producer has not appended to the partition for this long. */
  idleMs: 7 * 24 * 3_600_000,
  /** No row of a younger producer can have expired. The rest of `idleMs` allows for the shards' different clocks. */
  youngMs: 6 * 24 * 3_600_000,
} as const

/** Sequence numbers wrap around to 0. */
export const sequenceCount = 2 ** 31

/** A producer ID is its creation time in ms times this, plus a counter. It is a safe integer until the year 2248. */
export const producerIdsPerMs = 1_024
export const producerCreatedMs = (producer: number) => Math.floor(producer / producerIdsPerMs)

/** Identifies a batch of an idempotent producer. */
export interface BatchSequence {
  readonly producer: number
  readonly epoch: number
  /** The number of the batch's first record. */
  readonly sequence: number
}

const headerBytes = 12
const batchBytes = 16

export class Producers {
  private readonly keys: Keys

  constructor(keys: Keys) {
    this.keys = keys
  }

  /**
   * Calls `append` unless the batch is a duplicate, and returns the offset of its first record. Throws PRODUCER_FENCED,
   * PRODUCER_SEQUENCE, PRODUCER_UNKNOWN.
   */
  appendOnce(id: PartitionId, batch: BatchSequence, count: number, append: () => number): number {
    const { rows, logNowMs } = this.keys
    const { producer, epoch, sequence } = batch
    const name = numberKey(id.stream) + numberKey(id.partition) + numberKey(producer)
    const row = rows.get(prefixes.producer + name)
    let earlier = emptyRow
    if (row === undefined) {
      // Otherwise a second batch that overtook a failed first one would be accepted, and the first could never follow.
      const isYoung = logNowMs - producerCreatedMs(producer) < producerLimits.youngMs
      if (isYoung && sequence !== 0) throw new RoundhouseError('PRODUCER_UNKNOWN', { producer, sequence })
      rows.put(dueKey(logNowMs + producerLimits.idleMs, 'producer', name), emptyRow)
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
    writeNumber(bytes, 0, logNowMs)
    writeUint32(bytes, 8, epoch)
    bytes.set(retained, headerBytes)
    writeUint32(bytes, at, sequence)
    writeUint32(bytes, at + 4, count)
    writeNumber(bytes, at + 8, offset)
    rows.put(prefixes.producer + name, bytes)
    return offset
  }

  /** Handles a due row: removes the producer's row, or waits longer if it has appended since. */
  sweep(name: string, dueMs: number): void {
    const { rows, logNowMs } = this.keys
    const expiresMs = readNumber(rows.get(prefixes.producer + name)!, 0) + producerLimits.idleMs
    rows.delete(dueKey(dueMs, 'producer', name))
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
