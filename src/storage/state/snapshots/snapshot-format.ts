import { crc32 } from '@node-rs/crc32'
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, bufferOf } from '../../../base/lib/bytes.ts'
import type { RowsDigest } from '../../../cluster/shard/ports.ts'

/**
 * The transfer format of a checkpoint's rows: parts named rows.0, rows.1, … (little-endian).
 *
 *     part   = "RHROWS01" | part number u32 | row count u64 | sum u32 | mixed u32 | CRC-32 of the 28 bytes u32 | block…
 *     block  = length u32 | CRC-32 of the payload u32 | payload: packed rows (row-codec.ts), at least one
 *
 * Every part carries the count and sums of the whole checkpoint (RowDigest), so a receiver can verify that it has all
 * rows. Rows are in key order. A row never spans blocks, and a block never spans parts.
 */
const magic = Buffer.from('RHROWS01', 'latin1')
export const headerBytes = 32
export const blockHeadBytes = 8

/** A block is closed once it reaches this size. */
export const blockBytes = 64 * 1024
/** A part is closed once it reaches this size. */
export const partBytesDefault = 64 * 1024 * 1024
/** Longer blocks are rejected. The limit is high because a block must fit at least one row. */
export const blockBytesMax = 64 * 1024 * 1024

/** Receives the encoded bytes. `start` starts a new part. */
export interface PartSink {
  start(name: string): void
  write(bytes: Bytes): void
}

export function rowsPartName(part: number): string {
  return `rows.${part}`
}

/** A snapshot may also contain other kinds of parts. */
export function isRowsPart(name: string): boolean {
  return /^rows\.\d+$/.test(name)
}

export function partHeader(part: number, totals: RowsDigest): Bytes {
  const header = Buffer.alloc(headerBytes)
  magic.copy(header)
  header.writeUInt32LE(part, 8)
  header.writeBigUInt64LE(BigInt(totals.count), 12)
  header.writeUInt32LE(totals.sum, 20)
  header.writeUInt32LE(totals.mixed, 24)
  header.writeUInt32LE(crc32(header.subarray(0, 28)), 28)
  return header
}

export function blockHead(payload: Bytes): Bytes {
  const head = Buffer.alloc(blockHeadBytes)
  head.writeUInt32LE(payload.length, 0)
  head.writeUInt32LE(crc32(payload), 4)
  return head
}

/** Splits blocks of packed rows into parts. */
export class SnapshotWriter {
  private readonly sink: PartSink
  private readonly totals: RowsDigest
  private readonly partBytes: number
  private part = 0
  private partLength = 0

  constructor(sink: PartSink, totals: RowsDigest, partBytes: number) {
    this.sink = sink
    this.totals = totals
    this.partBytes = partBytes
    this.startPart()
  }

  addBlock(payload: Bytes): void {
    if (this.partLength >= this.partBytes) {
      this.part++
      this.startPart()
    }
    this.sink.write(blockHead(payload))
    this.sink.write(payload)
    this.partLength += blockHeadBytes + payload.length
  }

  private startPart(): void {
    this.sink.start(rowsPartName(this.part))
    this.sink.write(partHeader(this.part, this.totals))
    this.partLength = headerBytes
  }
}

/** Reads `length` bytes at `position` of a part; fewer at its end. */
export type PartReader = (position: number, length: number) => Bytes

function corrupt(name: string, what: string): RoundhouseError {
  return new RoundhouseError('CORRUPT', { where: `snapshot part ${name}`, what })
}

export function readPartTotals(name: string, read: PartReader): RowsDigest {
  const header = bufferOf(read(0, headerBytes))
  if (header.length < headerBytes || !header.subarray(0, 8).equals(magic))
    throw corrupt(name, 'not a rows part')
  if (header.readUInt32LE(28) !== crc32(header.subarray(0, 28)))
    throw corrupt(name, 'header checksum mismatch')
  if (rowsPartName(header.readUInt32LE(8)) !== name) throw corrupt(name, 'the header has another part number')
  return {
    count: Number(header.readBigUInt64LE(12)),
    sum: header.readUInt32LE(20),
    mixed: header.readUInt32LE(24),
  }
}

/** Yields the verified payloads of a part's blocks. Throws CORRUPT at a damaged block. */
export function* readPartBlocks(name: string, read: PartReader): Generator<Bytes> {
  let position = headerBytes
  for (;;) {
    const head = bufferOf(read(position, blockHeadBytes))
    if (head.length === 0) return
    if (head.length < blockHeadBytes) throw corrupt(name, `truncated block at ${position}`)
    const length = head.readUInt32LE(0)
    if (length === 0 || length > blockBytesMax)
      throw corrupt(name, `a block of ${length} bytes at ${position}`)
    const payload = read(position + blockHeadBytes, length)
    if (payload.length < length) throw corrupt(name, `truncated block at ${position}`)
    if (crc32(payload) !== head.readUInt32LE(4))
      throw corrupt(name, `checksum mismatch in the block at ${position}`)
    yield payload
    position += blockHeadBytes + length
  }
}
