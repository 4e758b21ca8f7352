/**
 * Every file of an archive is a sequence of *items* in the frames of a physical backup (backup/format/frames.ts). An item is
 * appended with one write, and starts a frame.
 *
 *     item = length u32, little-endian | bytes
 */
import { brotliDecompressSync } from 'node:zlib'
import { crc32 } from '@node-rs/crc32'
import { decodeFrame, FrameEncoder, frameBytesMax, headBytes, type ReadAt } from '../backup/format/frames.ts'
import { isError, RoundhouseError } from '../errors.ts'
import type { Bytes } from '../lib/bytes.ts'
import type { ArchiveStorage } from './ports.ts'

const lengthBytes = 4
/** Above the largest response of a node. */
const itemBytesMax = 80 * 1024 * 1024
const windowBytes = 4 * 1024 * 1024
/** A shorter item, such as the block of an idle cluster, is not worth a trip to another thread. */
const compressedBytesMin = 256

export type ReadableStorage = Pick<ArchiveStorage, 'path' | 'size' | 'read'>

export const corruptFile = (storage: ReadableStorage, name: string, what: string) =>
  new RoundhouseError('CORRUPT', { where: `${storage.path}/${name}`, what })

/** Creates a file. After a failed `append`, it must not be used again. */
export class ItemWriter {
  readonly name: string
  bytes = 0
  private readonly storage: ArchiveStorage
  private crc = 0

  constructor(storage: ArchiveStorage, name: string) {
    this.storage = storage
    this.name = name
  }

  /** Resolves once the item is durable. */
  async append(body: Bytes): Promise<void> {
    const item = Buffer.allocUnsafe(lengthBytes + body.length)
    item.writeUInt32LE(body.length)
    item.set(body, lengthBytes)
    const frames = new FrameEncoder(this.storage.compresses && item.length >= compressedBytesMin)
    const chunks: Bytes[] = []
    for (let at = 0; at < item.length; at += frameBytesMax) {
      const piece = item.subarray(at, at + frameBytesMax)
      this.crc = crc32(piece, this.crc)
      chunks.push(...(await frames.encode(piece, this.crc)))
    }
    await this.storage.write(this.name, this.bytes, chunks)
    for (const { length } of chunks) this.bytes += length
  }
}

export interface Item {
  readonly body: Buffer
  /** The length of the file through this item. */
  readonly end: number
}

/**
 * Yields the items in the first `bytes` of a file. If that is null, the file's length is not recorded anywhere, and an interrupted
 * last write is ignored. `readBytes` is the least to read at a time. Throws CORRUPT.
 */
export async function* readItems(
  storage: ReadableStorage,
  name: string,
  bytes: number | null,
  readBytes = windowBytes,
): AsyncGenerator<Item> {
  const size = await storage.size(name)
  if (size === null) throw corruptFile(storage, name, 'it is missing')
  const end = bytes ?? size
  const read = windowed(storage, name, Math.min(size, end), readBytes)
  let [position, crc] = [0, 0]
  while (position < end) {
    const pieces: Buffer[] = []
    for (let missing = 1; missing > 0; ) {
      const frame = await decodeFrame(read, position, crc, `${storage.path}/${name}`).catch(async error => {
        if (bytes === null && isError(error, 'CORRUPT') && (await isTorn(read, position, end))) return null
        throw error
      })
      if (frame === null) return
      if (pieces.length === 0)
        missing = frame.bytes.length < lengthBytes ? -1 : lengthBytes + frame.bytes.readUInt32LE()
      missing -= frame.bytes.length
      if (missing < 0 || missing > itemBytesMax)
        throw corruptFile(storage, name, `the item at byte ${position} has an invalid length`)
      pieces.push(frame.bytes)
      position = frame.next
      crc = frame.crc
    }
    const item = pieces.length === 1 ? pieces[0]! : Buffer.concat(pieces)
    yield { body: item.subarray(lengthBytes), end: position }
  }
}

/** Each write is synced before the next, so only the last can be interrupted. It then ends early, or in zeroes. */
async function isTorn(read: ReadAt, position: number, end: number): Promise<boolean> {
  const head = await read(position, headBytes)
  if (head.length < headBytes) return true
  const [length, stored] = [head.readUInt32LE(0), head.readUInt32LE(4)]
  const frameEnd = position + headBytes + (stored <= length && length <= frameBytesMax ? stored : 0)
  // If what remains is a whole compressed frame, its length is damaged instead.
  if (frameEnd > end) return !isBrotliStream(await read(position + headBytes, stored), length)
  // The frame's last byte is included, so that damage to a complete last frame is reported.
  for (let at = frameEnd - 1; at < end; at += windowBytes)
    if ((await read(at, windowBytes)).some(byte => byte !== 0)) return false
  return true
}

function isBrotliStream(bytes: Buffer, length: number): boolean {
  try {
    return brotliDecompressSync(bytes, { maxOutputLength: length }).length === length
  } catch {
    return false
  }
}

function windowed(storage: ReadableStorage, name: string, size: number, readBytes: number): ReadAt {
  let start = 0
  let window: Buffer = Buffer.alloc(0)
  return async (position, length) => {
    const end = Math.max(position, Math.min(position + length, size))
    if (end > position && (position < start || end > start + window.length)) {
      window = await storage.read(name, position, Math.min(Math.max(length, readBytes), size - position))
      start = position
    }
    return window.subarray(position - start, end - start)
  }
}
