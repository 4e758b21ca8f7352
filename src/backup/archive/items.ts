/**
 * Every file of an archive is a sequence of *items* in the frames of a physical backup (backup/format/frames.ts). Each item starts
 * a frame.
 *
 *     item = length u32, little-endian | bytes
 */

import { brotliDecompressSync } from 'node:zlib'
import { crc32 } from '@node-rs/crc32'
import { isError, RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { decodeFrame, FrameEncoder, frameBytesMax, headBytes, type ReadAt } from '../format/frames.ts'
import { ChunkReader } from '../objects/chunk-reader.ts'
import type { Write } from '../objects/ports.ts'
import { MissingObject } from '../objects/storage.ts'

const lengthBytes = 4
/** Above the largest response of a node. */
const itemBytesMax = 80 * 1024 * 1024
/** A shorter item, such as the block of an idle cluster, is not worth a trip to another thread. */
const compressedBytesMin = 256

export const corruptFile = (where: string, what: string) => new RoundhouseError('CORRUPT', { where, what })

/** Returns a function that appends an item to a new file. Compression runs on other threads, which a simulation cannot have. */
export function itemWriter(write: Write, compresses: boolean): Write {
  let crc = 0
  return async body => {
    const item = Buffer.allocUnsafe(lengthBytes + body.length)
    item.writeUInt32LE(body.length)
    item.set(body, lengthBytes)
    const frames = new FrameEncoder(compresses && item.length >= compressedBytesMin)
    for (let at = 0; at < item.length; at += frameBytesMax) {
      const piece = item.subarray(at, at + frameBytesMax)
      crc = crc32(piece, crc)
      const frame: readonly Bytes[] = await frames.encode(piece, crc)
      await write(Buffer.concat(frame))
    }
  }
}

export interface Item {
  readonly body: Buffer
  /** The length of the file through this item. */
  readonly end: number
}

/** Release 0.7.0 appended to its files, so their last write may have been interrupted. Later files are whole. */
export type FileLength = 'whole' | 'unknown' | number

/** Yields the items of the file at `where`, or those in its first `length` bytes. Throws CORRUPT. */
export async function* readItems(
  chunks: AsyncIterable<Buffer>,
  where: string,
  length: FileLength,
): AsyncGenerator<Item> {
  const reader = new ChunkReader(chunks)
  const read: ReadAt = async (position, count) => {
    const offset = position - reader.position
    return (await reader.peek(offset + count)).subarray(offset)
  }
  let crc = 0
  while (typeof length === 'number' ? reader.position < length : (await reader.peek(1)).length > 0) {
    const pieces: Buffer[] = []
    for (let missing = 1; missing > 0; ) {
      const { position } = reader
      const frame = await decodeFrame(read, position, crc, where).catch(async error => {
        const isInvalid = isError(error, 'CORRUPT') && !(error instanceof MissingObject)
        if (length === 'unknown' && isInvalid && (await isTorn(reader))) return null
        throw error
      })
      if (frame === null) return
      if (pieces.length === 0)
        missing = frame.bytes.length < lengthBytes ? -1 : lengthBytes + frame.bytes.readUInt32LE()
      missing -= frame.bytes.length
      if (missing < 0 || missing > itemBytesMax)
        throw corruptFile(where, `the item at byte ${position} has an invalid length`)
      pieces.push(frame.bytes)
      reader.skip(frame.next - position)
      crc = frame.crc
    }
    const item = pieces.length === 1 ? pieces[0]! : Buffer.concat(pieces)
    yield { body: item.subarray(lengthBytes), end: reader.position }
  }
}

/** Each write was synced before the next, so only the last can be interrupted. It then ends early, or in zeroes. */
async function isTorn(reader: ChunkReader): Promise<boolean> {
  const head = await reader.peek(headBytes)
  if (head.length < headBytes) return true
  const [length, stored] = [head.readUInt32LE(0), head.readUInt32LE(4)]
  const frameBytes = headBytes + (stored <= length && length <= frameBytesMax ? stored : 0)
  const frame = await reader.peek(frameBytes)
  // If what remains is a whole compressed frame, its length is damaged instead.
  if (frame.length < frameBytes) return !isBrotliStream(frame.subarray(headBytes), length)
  // The frame's last byte is included, so that damage to a complete last frame is reported.
  reader.skip(frameBytes - 1)
  for await (const chunk of reader.rest()) if (chunk.some(byte => byte !== 0)) return false
  return true
}

function isBrotliStream(bytes: Buffer, length: number): boolean {
  try {
    return brotliDecompressSync(bytes, { maxOutputLength: length }).length === length
  } catch {
    return false
  }
}
