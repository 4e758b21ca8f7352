/** Snappy, as one block or in the framing of Kafka's Java client. */
import snappy from 'snappyjs'
import { ByteReader, Malformed } from '../byte-reader.ts'
import type { Bytes } from '../bytes.ts'

/** Java's framing: this magic, two versions of four bytes, then blocks that each start with their size. */
const snappyMagic = Buffer.from('\x82SNAPPY\0', 'latin1')
const snappyHeaderBytes = 16
const blockBytes = 32 * 1024

/** Every Kafka client reads this framing. */
export function encodeSnappy(input: Buffer): Bytes {
  const parts: Bytes[] = [snappyMagic, Uint8Array.of(0, 0, 0, 1, 0, 0, 0, 1)]
  for (let at = 0; at < input.length; at += blockBytes) {
    const block = snappy.compress(input.subarray(at, at + blockBytes))
    const size = Buffer.allocUnsafe(4)
    size.writeUInt32BE(block.length)
    parts.push(size, block)
  }
  return Buffer.concat(parts)
}

/** Returns null if the output would exceed `bytesMax`. Throws Malformed. */
export function decodeSnappy(input: Buffer, bytesMax: number): Bytes | null {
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

function littleEndian(reader: ByteReader, bytes: number): number {
  let value = 0
  for (let i = 0; i < bytes; i++) value += reader.byte() * 256 ** i
  return value
}
