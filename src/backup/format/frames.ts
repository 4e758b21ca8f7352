/**
 * The files of a physical backup are sequences of frames (little-endian). A frame holds the next bytes of one snapshot part.
 *
 *     frame = length u32 | stored length u32 | CRC-32 u32 | stored bytes
 *
 * The stored bytes are a Brotli stream if there are fewer than `length`, and the original bytes otherwise. The CRC covers the
 * original bytes of the part from its start through this frame. It therefore also detects a frame that is missing or out of
 * place, and that of the last frame is the CRC that the node computed for the whole part.
 */
import { closeSync, openSync, read } from 'node:fs'
import { promisify } from 'node:util'
import { brotliCompress, brotliDecompress, constants } from 'node:zlib'
import { crc32 } from '@node-rs/crc32'
import { RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { ChunkReader } from '../objects/chunk-reader.ts'
import type { Storage } from '../objects/storage.ts'

export const frameBytesMax = 1024 * 1024
export const headBytes = 12

/** Compression can cost more than the rest of a backup and a restore together, so it must save at least a third. */
const ratioMax = 2 / 3
/** The share of a frame that is compressed to predict its ratio. */
const sampleBytes = 32 * 1024
/** After a sample that does not compress, this many further frames are stored without one. */
const skippedFrames = 7

const readInto = promisify(read)
const decompress = promisify(brotliDecompress)
const compressWith = promisify(brotliCompress)

/** At this quality and window, Brotli compresses as well as the fastest level of gzip, at two to four times its speed. */
const compress = (bytes: Bytes): Promise<Buffer> =>
  compressWith(bytes, {
    chunkSize: Math.max(constants.Z_MIN_CHUNK, bytes.length),
    params: { [constants.BROTLI_PARAM_QUALITY]: 1, [constants.BROTLI_PARAM_LGWIN]: 16 },
  })

/** Encodes the frames of one part. */
export class FrameEncoder {
  private skippedLeft: number

  constructor(compresses = true) {
    this.skippedLeft = compresses ? 0 : Number.POSITIVE_INFINITY
  }

  /** Returns the head and the stored bytes. `crc` is that of the part through `bytes`. */
  async encode(bytes: Bytes, crc: number): Promise<readonly Bytes[]> {
    const stored = await this.storedForm(bytes)
    const head = Buffer.alloc(headBytes)
    head.writeUInt32LE(bytes.length, 0)
    head.writeUInt32LE(stored.length, 4)
    head.writeUInt32LE(crc, 8)
    return [head, stored]
  }

  private async storedForm(bytes: Bytes): Promise<Bytes> {
    if (this.skippedLeft-- > 0) return bytes
    if (bytes.length > 2 * sampleBytes) {
      const middle = bytes.length >>> 1
      const sample = await compress(bytes.subarray(middle, middle + sampleBytes))
      if (sample.length > ratioMax * sampleBytes) {
        this.skippedLeft = skippedFrames
        return bytes
      }
    }
    const compressed = await compress(bytes)
    return compressed.length > ratioMax * bytes.length ? bytes : compressed
  }
}

export interface Frame {
  readonly bytes: Buffer
  /** The CRC of the part through this frame. */
  readonly crc: number
  /** The position of the next frame in the file. */
  readonly next: number
}

/** Reads `length` bytes at `position` of a file; fewer at its end. */
export type ReadAt = (position: number, length: number) => Promise<Buffer>

/** `crcBefore` is the CRC of the part up to this frame, and `where` names the file. Throws CORRUPT. */
export async function decodeFrame(
  read: ReadAt,
  position: number,
  crcBefore: number,
  where: string,
): Promise<Frame> {
  const corrupt = (what: string) =>
    new RoundhouseError('CORRUPT', { where, what: `the frame at byte ${position} ${what}` })
  const head = await read(position, headBytes)
  if (head.length < headBytes) throw corrupt('is truncated')
  const [length, storedLength, crc] = [head.readUInt32LE(0), head.readUInt32LE(4), head.readUInt32LE(8)]
  if (storedLength === 0 || storedLength > length || length > frameBytesMax)
    throw corrupt('has an invalid length')
  let bytes = await read(position + headBytes, storedLength)
  if (bytes.length < storedLength) throw corrupt('is truncated')
  if (storedLength < length) {
    const limits = { chunkSize: Math.max(constants.Z_MIN_CHUNK, length), maxOutputLength: length }
    bytes = await decompress(bytes, limits).catch(() => {
      throw corrupt('cannot be decompressed')
    })
  }
  if (bytes.length !== length || crc32(bytes, crcBefore) !== crc) throw corrupt('does not match its checksum')
  return { bytes, crc, next: position + headBytes + storedLength }
}

/**
 * Returns a function that reads the frames of about `contentBytes` in their order. Nothing of a bucket or of an encrypted file
 * is copied to the local disk. Each frame has a buffer of its own, which the caller may free.
 */
export function frameReader(storage: Storage, file: string, start: number, contentBytes: number) {
  const path = storage.pathOf(file)
  if (!storage.store.isRemote && storage.keys.all.length === 0)
    return (position: number, crcBefore: number) => readFrame(path, position, crcBefore)
  const storedBytes = contentBytes + headBytes * Math.ceil(contentBytes / frameBytesMax)
  const chunks = new ChunkReader(storage.readFrom(file, start, storedBytes))
  const readNext: ReadAt = async (_, length) => {
    const bytes = await chunks.take(length)
    const own = Buffer.allocUnsafeSlow(bytes.length)
    own.set(bytes)
    return own
  }
  return (position: number, crcBefore: number) => decodeFrame(readNext, position, crcBefore, path)
}

/**
 * Holds the file open only during the call, so that a reader can stop at any frame. Opening and closing it on the thread pool
 * would cost more than reading the frame. Throws CORRUPT.
 */
async function readFrame(path: string, position: number, crcBefore: number): Promise<Frame> {
  let file: number
  try {
    file = openSync(path, 'r')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    throw new RoundhouseError('CORRUPT', { where: path, what: 'it is missing' })
  }
  const readAt: ReadAt = async (at, length) => {
    const { buffer, bytesRead } = await readInto(file, Buffer.allocUnsafeSlow(length), 0, length, at)
    return buffer.subarray(0, bytesRead)
  }
  return await decodeFrame(readAt, position, crcBefore, path).finally(() => closeSync(file))
}
