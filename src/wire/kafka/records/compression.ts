/** Decompresses the records of a batch. No codec produces more than the limit, whatever size its input declares. */
import { gunzipSync } from 'node:zlib'
import snappy from 'snappyjs'
import { ZSTDDecoder } from 'zstddec'
import { ByteReader, Malformed } from '../../../lib/byte-reader.ts'
import type { Bytes } from '../../../lib/bytes.ts'
import { KafkaError } from '../errors.ts'
import { decodeLz4 } from './lz4.ts'

/** Returns null if the output would exceed `bytesMax`. Throws Malformed. */
type Decode = (input: Buffer, bytesMax: number) => Bytes | null

/** By the number in the batch's attributes. */
const codecs: ReadonlyMap<number, readonly [name: string, decode: Decode]> = new Map([
  [1, ['gzip', decodeGzip]],
  [2, ['snappy', decodeSnappy]],
  [3, ['LZ4', decodeLz4]],
  [4, ['zstd', decodeZstd]],
])

const zstd = new ZSTDDecoder()

/** Must resolve before `decompress` gets this codec. zstd is WebAssembly, which only a node that needs it loads. */
export async function loadCodec(compression: number): Promise<void> {
  if (codecs.get(compression)?.[1] === decodeZstd) await zstd.init()
}

/** Throws KafkaError. */
export function decompress(compression: number, input: Buffer, bytesMax: number): Bytes {
  const codec = codecs.get(compression)
  if (codec === undefined)
    throw new KafkaError(
      'UNSUPPORTED_COMPRESSION_TYPE',
      `compression ${compression}: expected gzip, snappy, LZ4 or zstd`,
    )
  const [name, decode] = codec
  try {
    const output = decode(input, bytesMax)
    if (output !== null) return output
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    throw new KafkaError('INVALID_RECORD', `the batch is not valid ${name}: ${error.message}`)
  }
  throw new KafkaError('MESSAGE_TOO_LARGE', `the batch has more than ${bytesMax} bytes when decompressed`)
}

function decodeGzip(input: Buffer, bytesMax: number): Bytes | null {
  try {
    return gunzipSync(input, { maxOutputLength: bytesMax })
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    if (code === 'ERR_BUFFER_TOO_LARGE') return null
    throw new Malformed(message)
  }
}

/** Java's framing: this magic, two versions of four bytes, then blocks that each start with their size. */
const snappyMagic = Buffer.from('\x82SNAPPY\0', 'latin1')
const snappyHeaderBytes = 16

function decodeSnappy(input: Buffer, bytesMax: number): Bytes | null {
  if (!input.subarray(0, snappyMagic.length).equals(snappyMagic)) return decodeSnappyBlock(input, bytesMax)
  const blocks: Bytes[] = []
  let bytes = 0
  for (const reader = new ByteReader(input, snappyHeaderBytes); !reader.isAtEnd; ) {
    reader.skip(4)
    const from = reader.at
    reader.skip(input.readUInt32BE(from - 4))
    const block = decodeSnappyBlock(input.subarray(from, reader.at), bytesMax - bytes)
    if (block === null) return null
    blocks.push(block)
    bytes += block.length
  }
  return Buffer.concat(blocks, bytes)
}

function decodeSnappyBlock(input: Buffer, bytesMax: number): Bytes | null {
  const reader = new ByteReader(input)
  const declared = reader.varint()
  if (declared > bytesMax) return null
  // The library neither stops at the declared size nor notices missing output.
  if (snappyOutputBytes(reader) !== declared) throw new Malformed('a block does not have its declared size')
  try {
    return snappy.uncompress(input)
  } catch (error) {
    throw new Malformed((error as Error).message)
  }
}

/** Adds up the lengths of a block's elements. The low bits of a tag tell a literal from the three forms of a copy. */
function snappyOutputBytes(reader: ByteReader): number {
  let bytes = 0
  while (!reader.isAtEnd) {
    const tag = reader.byte()
    const form = tag & 3
    let length = form === 1 ? ((tag >> 2) & 7) + 4 : (tag >> 2) + 1
    if (form === 0 && length > 60) length = littleEndian(reader, length - 60) + 1
    reader.skip(form === 0 ? length : form === 3 ? 4 : form)
    bytes += length
  }
  return bytes
}

const zstdMagic = 0xfd2f_b528
const zstdBlockBytesMax = 128 * 1024

function decodeZstd(input: Buffer, bytesMax: number): Bytes | null {
  const output = zstd.decode(input, bytesMax)
  // The library reports every failure as empty output.
  if (output.length > 0) return output
  if (zstdBlocks(input) * zstdBlockBytesMax > bytesMax) return null
  throw new Malformed('a frame is damaged or empty')
}

/** Counts the blocks of the first frame (RFC 8878, section 3.1.1). */
function zstdBlocks(input: Buffer): number {
  const reader = new ByteReader(input)
  if (littleEndian(reader, 4) !== zstdMagic) throw new Malformed('it does not start with a frame')
  const flags = reader.byte()
  const isSingleSegment = (flags & 32) !== 0
  const sizeBytes = [Number(isSingleSegment), 2, 4, 8][flags >> 6]!
  reader.skip(Number(!isSingleSegment) + [0, 1, 2, 4][flags & 3]! + sizeBytes)
  for (let blocks = 1; ; blocks++) {
    const header = littleEndian(reader, 3)
    const isRun = (header & 6) === 2
    reader.skip(isRun ? 1 : header >> 3)
    if ((header & 1) === 1) return blocks
  }
}

function littleEndian(reader: ByteReader, bytes: number): number {
  let value = 0
  for (let i = 0; i < bytes; i++) value += reader.byte() * 256 ** i
  return value
}
