/**
 * A compressed batch takes the place of a record (record.ts) in an entry and in the log, and has one offset for each
 * record in it. Only the node that receives it from a producer compresses or validates its contents. Applying an entry
 * reads just this header, so replicas store the same bytes whatever compressors they have.
 *
 * ```
 *  batch  CRC-32 of the rest (4, little-endian) · 0 · `batchFlags` · varint number of records · codec 1 byte
 *         varint 0, or else 1 + the base of the producer's timestamps · [varint the highest of them]
 *         the compressed records (batch-records.ts), whose offset deltas count from 0
 * ```
 *
 * Either every record has a producer's timestamp, or none has. The flags are invalid in a record, so no command that
 * takes records from a client accepts a batch.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, unzeroedBytes } from '../../../base/lib/bytes.ts'
import { type Codec, codecNumbers, codecOf } from '../../../base/lib/compression/codecs.ts'
import { crc32 } from '../../../base/lib/crc.ts'
import { type Packed, PackedWalk } from '../../../base/lib/packed.ts'
import type { Slices } from '../../../base/lib/slices.ts'
import { varintBytes, writeVarint } from '../../../base/lib/varint.ts'
import { stampEndAt } from './record.ts'
import { sumBytes } from './record-positions.ts'

const batchFlags = 32

export interface CompressedBatch {
  readonly count: number
  readonly codec: Codec
  /** Null if the records have only the time of their append. */
  readonly times: { readonly baseMs: number; readonly highestMs: number } | null
  readonly compressed: Bytes
}

/** Returns the batch as the only item of packed records. */
export function packCompressed({ count, codec, times, compressed }: CompressedBatch): Packed {
  const writer = new ByteWriter()
  writer.byte(0)
  writer.byte(batchFlags)
  writer.varint(count)
  writer.byte(codecNumbers[codec])
  writer.varint(times === null ? 0 : 1 + times.baseMs)
  if (times !== null) writer.varint(times.highestMs)
  const header = writer.finish()
  const size = sumBytes + header.length + compressed.length
  const bytes = unzeroedBytes(varintBytes(size) + size)
  const from = writeVarint(bytes, 0, size)
  bytes.set(header, from + sumBytes)
  bytes.set(compressed, from + sumBytes + header.length)
  const checksum = crc32(bytes.subarray(from + sumBytes))
  for (let byte = 0; byte < sumBytes; byte++) bytes[from + byte] = checksum >>> (8 * byte)
  return { bytes, count }
}

/** Whether the record or batch that starts at `from`, after any stamp, is a batch. */
export function isBatchAt(bytes: Bytes, from: number): boolean {
  return bytes[from + sumBytes + 1] === batchFlags && bytes[from + sumBytes] === 0
}

/** The number of offsets that the record or batch at `from` takes. Throws Malformed. */
export function widthAt(bytes: Bytes, from: number): number {
  return isBatchAt(bytes, from) ? new ByteReader(bytes, from + sumBytes + 2).varint() : 1
}

/** Reads the header of the batch in [from, to), without verifying its checksum. Throws CORRUPT. */
export function batchAt(bytes: Bytes, from: number, to: number): CompressedBatch {
  try {
    const reader = new ByteReader(bytes, from + sumBytes + 2)
    const count = reader.varint()
    const codec = codecOf(reader.byte())
    const base = reader.varint()
    const times = base === 0 ? null : { baseMs: base - 1, highestMs: reader.varint() }
    if (count === 0 || codec === undefined || reader.at >= to) throw new Malformed('its header is invalid')
    return { count, codec, times, compressed: bytes.subarray(reader.at, to) }
  } catch (error) {
    throw corruptBatch(error)
  }
}

/** Returns a stored item if it is a batch. Throws CORRUPT. */
export function storedBatchAt(stored: Slices, index: number): CompressedBatch | null {
  const source = stored.source(index)
  const from = stampEndAt(source, stored.from(index))
  return isBatchAt(source, from) ? batchAt(source, from, stored.to(index)) : null
}

/** Reports Malformed as CORRUPT. */
export function corruptBatch(error: unknown): unknown {
  if (!(error instanceof Malformed)) return error
  return new RoundhouseError('CORRUPT', { where: 'a compressed batch', what: error.message })
}

/** Like `asPacked`, but a batch counts as the records in it. Throws Malformed. */
export function asPackedRecords(bytes: Bytes): Packed {
  let count = 0
  for (const walk = new PackedWalk(bytes); walk.next(); ) count += widthAt(bytes, walk.from)
  return { bytes, count }
}

export function hasBatch(packed: Bytes): boolean {
  for (const walk = new PackedWalk(packed); walk.next(); ) if (isBatchAt(packed, walk.from)) return true
  return false
}
