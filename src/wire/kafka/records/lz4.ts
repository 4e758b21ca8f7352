/**
 * Decodes the LZ4 frame format. The libraries either cannot limit their output or cannot read blocks that refer to
 * earlier ones. The frame's checksums are skipped, because the batch's own covers the same bytes.
 *
 * ```
 *  frame     magic:4  flags:1  block size:1  [content size:8]  checksum:1  blocks  0:4  [checksum:4]
 *  block     size:4, with the top bit set if it is not compressed  sequences  [checksum:4]
 *  sequence  token:1  [more literal length]  literals, and unless the block ends:  distance:2  [more match length]
 * ```
 */
import { ByteReader, Malformed } from '../../../lib/byte-reader.ts'
import type { Bytes } from '../../../lib/bytes.ts'
import { copyBytes } from './batch-format.ts'

const magic = 0x184d_2204
const frameFlags = {
  version: 0xc0,
  blockChecksums: 16,
  contentSize: 8,
  contentChecksum: 4,
  dictionary: 1,
} as const
const version1 = 0x40
const matchBytesMin = 4

/** Returns null if the output would exceed `bytesMax`. Throws Malformed. */
export function decodeLz4(input: Bytes, bytesMax: number): Bytes | null {
  return new Lz4Decoder(input, bytesMax).decode()
}

class Lz4Decoder {
  private readonly input: Bytes
  private readonly reader: ByteReader
  private readonly bytesMax: number
  private out = new Uint8Array(0)
  private length = 0

  constructor(input: Bytes, bytesMax: number) {
    this.input = input
    this.reader = new ByteReader(input)
    this.bytesMax = bytesMax
  }

  decode(): Bytes | null {
    while (!this.reader.isAtEnd) if (!this.frame()) return null
    return this.out.subarray(0, this.length)
  }

  /** This and the following methods return false at the limit. */
  private frame(): boolean {
    const { reader } = this
    if (this.uint32() !== magic) throw new Malformed('it does not start with an LZ4 frame')
    const flags = reader.byte()
    if ((flags & (frameFlags.version | frameFlags.dictionary)) !== version1)
      throw new Malformed(`frame flags ${flags}`)
    reader.skip((flags & frameFlags.contentSize) === 0 ? 2 : 10)
    for (let size = this.uint32(); size !== 0; size = this.uint32()) {
      if (!(size >= 2 ** 31 ? this.literals(size - 2 ** 31) : this.block(reader.at + size))) return false
      if ((flags & frameFlags.blockChecksums) !== 0) reader.skip(4)
    }
    if ((flags & frameFlags.contentChecksum) !== 0) reader.skip(4)
    return true
  }

  private block(end: number): boolean {
    const { reader } = this
    for (;;) {
      const token = reader.byte()
      if (!this.literals(this.lengthOf(token >> 4))) return false
      if (reader.at === end) return true
      if (reader.at > end) throw new Malformed('a sequence is longer than its block')
      const distance = reader.byte() | (reader.byte() << 8)
      if (!this.match(distance, this.lengthOf(token & 15) + matchBytesMin)) return false
    }
  }

  private literals(count: number): boolean {
    const from = this.reader.at
    this.reader.skip(count)
    if (!this.reserve(count)) return false
    this.length = copyBytes(this.input, from, from + count, this.out, this.length)
    return true
  }

  private match(distance: number, count: number): boolean {
    if (distance === 0 || distance > this.length) throw new Malformed(`a match at distance ${distance}`)
    if (!this.reserve(count)) return false
    const { out, length } = this
    // A match may overlap its own output, so it is copied byte by byte.
    for (let at = length; at < length + count; at++) out[at] = out[at - distance]!
    this.length += count
    return true
  }

  private reserve(count: number): boolean {
    const needed = this.length + count
    if (needed <= this.out.length) return true
    if (needed > this.bytesMax) return false
    const larger = new Uint8Array(Math.min(this.bytesMax, Math.max(2 * needed, 4 * this.input.length)))
    larger.set(this.out)
    this.out = larger
    return true
  }

  private lengthOf(nibble: number): number {
    let length = nibble
    for (let more = nibble === 15 ? 255 : 0; more === 255; length += more) more = this.reader.byte()
    return length
  }

  private uint32(): number {
    const { reader } = this
    return (reader.byte() | (reader.byte() << 8) | (reader.byte() << 16) | (reader.byte() << 24)) >>> 0
  }
}
