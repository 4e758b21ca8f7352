/**
 * Kafka's record batch, magic 2. Integers in the header are big-endian, and those in a record are zigzag varints.
 *
 * ```
 *  batch   base offset:8  length:4  leader epoch:4  magic:1  CRC-32C of the rest:4  attributes:2  last offset delta:4
 *          base timestamp:8  max timestamp:8  producer:8  epoch:2  base sequence:4  count:4  records, possibly compressed
 *  record  length  attributes:1  timestamp delta  offset delta  key  value  number of headers, each: name  value
 * ```
 *
 * Byte strings start with their length, which is -1 for null. A batch is never stored in this form: its records are converted
 * to and from ours (keyspace/streams/record.ts), so that every protocol reads the same records.
 */
import type { Bytes } from '../../../lib/bytes.ts'

/** The positions of the header's fields. */
export const batchAt = {
  baseOffset: 0,
  length: 8,
  leaderEpoch: 12,
  magic: 16,
  crc: 17,
  attributes: 21,
  lastOffsetDelta: 23,
  baseTimestamp: 27,
  maxTimestamp: 35,
  producer: 43,
  epoch: 51,
  baseSequence: 53,
  count: 57,
  records: 61,
} as const

export const batchMagic = 2
export const batchAttributes = { compression: 7, appendTime: 8, transactional: 16, control: 32 } as const

/** Up to this length a loop is faster than creating a view. */
const loopBytesMax = 64

/** Copies `source[from, to)` and returns the position after it. */
export function copyBytes(source: Bytes, from: number, to: number, out: Uint8Array, at: number): number {
  if (to - from > loopBytesMax) out.set(source.subarray(from, to), at)
  else for (let i = from; i < to; i++) out[at + i - from] = source[i]!
  return at + to - from
}

/** Returns the bytes as a plain Uint8Array, whose views are cheaper than those of a Buffer. */
export const plainBytes = ({ buffer, byteOffset, length }: Bytes) =>
  new Uint8Array(buffer, byteOffset, length)
