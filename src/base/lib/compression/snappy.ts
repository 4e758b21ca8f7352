/**
 * Snappy, as one block or in the framing of Kafka's Java client. The library's decoder can neither pause nor limit its output.
 * Nodes of earlier releases use it, so this one accepts exactly the complete blocks that the library accepts.
 *
 * ```
 *  block    varint size of the output · elements
 *  element  tag, whose low two bits are its form · 0: [more length] literals; 1, 2 and 3: a distance of 1, 2 or 4 bytes
 * ```
 */
import snappy from 'snappyjs'
import { ByteReader, Malformed } from '../byte-reader.ts'
import { type Bytes, copyBytes } from '../bytes.ts'
import type { Pausable } from '../pausable.ts'
import type { Findings } from './findings.ts'
import { decoderLimits } from './limits.ts'

/** Java's framing: this magic, two versions of four bytes, then blocks that each start with their size. */
const snappyMagic = Buffer.from('\x82SNAPPY\0', 'latin1')
const snappyHeader = Buffer.concat([snappyMagic, Uint8Array.of(0, 0, 0, 1, 0, 0, 0, 1)])
const blockBytes = 32 * 1024
const sizeBytes = 5
/** Starting a block costs about as much as decoding this many bytes. */
const blockCostBytes = 64

/** Every Kafka client reads this framing. */
export function encodeSnappy(input: Buffer): Bytes {
  const parts: Bytes[] = [snappyHeader]
  for (let at = 0; at < input.length; at += blockBytes) {
    const block = snappy.compress(input.subarray(at, at + blockBytes))
    const size = Buffer.allocUnsafe(4)
    size.writeUInt32BE(block.length)
    parts.push(size, block)
  }
  return Buffer.concat(parts)
}

/** Returns null if the output would exceed `bytesMax`. Throws Malformed. */
export function* decodeSnappy(input: Buffer, bytesMax: number, findings: Findings): Pausable<Bytes | null> {
  const blocks: Bytes[] = []
  let bytes = 0
  let left: number = decoderLimits.incrementBytes
  for (const encoded of blocksOf(input, findings)) {
    const reader = new ByteReader(encoded)
    const declared = reader.varint()
    if (declared > bytesMax - bytes) return null
    if (reader.at > sizeBytes) throw new Malformed('the size of a block is too long')
    if (declared === 0) findings.isPortable = false
    const block = new BlockDecoder(reader, declared, findings)
    left -= blockCostBytes
    for (left = block.decode(left); left <= 0; left = block.decode(decoderLimits.incrementBytes)) yield
    if (block.length !== declared) throw wrongSize()
    blocks.push(block.out)
    bytes += declared
  }
  return blocks.length === 1 ? blocks[0]! : Buffer.concat(blocks, bytes)
}

function* blocksOf(input: Buffer, findings: Findings): Generator<Bytes> {
  if (!input.subarray(0, snappyMagic.length).equals(snappyMagic)) return yield input
  if (input.length < snappyHeader.length) findings.violation = 'its header is incomplete'
  // Some clients recognize the framing only with these versions.
  if (!input.subarray(0, snappyHeader.length).equals(snappyHeader)) findings.isPortable = false
  for (const reader = new ByteReader(input, snappyHeader.length); !reader.isAtEnd; ) {
    reader.skip(4)
    const from = reader.at
    reader.skip(input.readUInt32BE(from - 4))
    yield input.subarray(from, reader.at)
  }
}

const wrongSize = () => new Malformed('a block does not have its declared size')

class BlockDecoder {
  readonly out: Buffer
  length = 0
  private readonly reader: ByteReader
  private readonly findings: Findings

  constructor(reader: ByteReader, declared: number, findings: Findings) {
    this.findings = findings
    this.reader = reader
    this.out = Buffer.alloc(declared)
  }

  /** Continues until the block ends, or until it has read and written `allowance` bytes. Returns what is left of that. */
  decode(allowance: number): number {
    const { reader } = this
    const end = reader.at + this.length + allowance
    while (!reader.isAtEnd && reader.at + this.length < end) {
      const tag = reader.byte()
      const form = tag & 3
      if (form === 0) this.literals((tag >> 2) + 1)
      else if (form === 1) this.copy(((tag >> 5) << 8) | reader.byte(), ((tag >> 2) & 7) + 4)
      // The library reads a distance as signed. A negative one copies zeros, and a stored batch may have one.
      else this.copy(littleEndian(reader, form === 2 ? 2 : 4) | 0, (tag >> 2) + 1)
    }
    return end - reader.at - this.length
  }

  private literals(code: number): void {
    const { reader, out } = this
    if (code > 60 && reader.at + 4 > reader.bytes.length) throw new Malformed('a block is incomplete')
    const count = code > 60 ? littleEndian(reader, code - 60) + 1 : code
    const from = reader.at
    reader.skip(count)
    if (this.length + count > out.length) throw wrongSize()
    this.length = copyBytes(reader.bytes, from, from + count, out, this.length)
  }

  private copy(distance: number, count: number): void {
    const { out, length } = this
    if (distance === 0 || distance > length) throw new Malformed(`a copy at distance ${distance}`)
    if (length + count > out.length) throw wrongSize()
    if (distance > 0) for (let at = length; at < length + count; at++) out[at] = out[at - distance]!
    else this.findings.violation = `a copy at distance ${distance >>> 0}`
    this.length += count
  }
}

function littleEndian(reader: ByteReader, bytes: number): number {
  let value = 0
  for (let i = 0, factor = 1; i < bytes; i++, factor *= 256) value += reader.byte() * factor
  return value
}
