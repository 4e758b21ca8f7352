/**
 * Decodes the LZ4 frame format. The libraries either cannot limit their output or cannot read blocks that refer to
 * earlier ones.
 *
 * ```
 *  frame     magic:4  flags:1  block size:1  [content size:8]  checksum:1  blocks  0:4  [checksum:4]
 *  block     size:4, with the top bit set if it is not compressed  sequences  [checksum:4]
 *  sequence  token:1  [more literal length]  literals, and unless the block ends:  distance:2  [more match length]
 * ```
 */
import { ByteReader, Malformed } from '../byte-reader.ts'
import { type Bytes, copyBytes, plainBytes } from '../bytes.ts'
import type { Pausable } from '../pausable.ts'
import type { Findings } from './findings.ts'
import { decoderLimits } from './limits.ts'
import { xxh32 } from './xxh32.ts'

const magic = 0x184d_2204
const frameFlags = {
  version: 0xc0,
  independentBlocks: 32,
  blockChecksums: 16,
  contentSize: 8,
  contentChecksum: 4,
  reserved: 2,
  dictionary: 1,
} as const
const version1 = 0x40
const matchBytesMin = 4
/** A block with a match ends with at least this many literals, and its last match starts this far before its end. */
const lastLiteralsMin = 5
const lastMatchBytesMin = 12
/** Up to this length a loop is faster than a call. */
const matchLoopBytesMax = 32

/** Returns null if the output would exceed `bytesMax`. Throws Malformed. */
export function decodeLz4(input: Bytes, bytesMax: number, findings: Findings): Pausable<Bytes | null> {
  return new Lz4Decoder(input, bytesMax, findings).decode()
}

class Lz4Decoder {
  private readonly input: Bytes
  private readonly reader: ByteReader
  private readonly bytesMax: number
  private readonly findings: Findings
  private out = new Uint8Array(0)
  private length = 0
  /** The first byte of the output that a match may refer to. */
  private window = 0
  /** Where the latest match of the current block starts in the output, or -1. */
  private lastMatch = -1
  /** The sum of the input and output at the last pause. */
  private pausedAt = 0

  constructor(input: Bytes, bytesMax: number, findings: Findings) {
    this.input = plainBytes(input)
    this.reader = new ByteReader(input)
    this.bytesMax = bytesMax
    this.findings = findings
  }

  *decode(): Pausable<Bytes | null> {
    if (this.reader.isAtEnd) this.findings.violation = 'it is empty'
    while (!this.reader.isAtEnd) {
      if (this.endsIncrement()) yield
      if (!(yield* this.frame())) return null
    }
    return this.out.subarray(0, this.length)
  }

  private endsIncrement(): boolean {
    const position = this.reader.at + this.length
    if (position - this.pausedAt < decoderLimits.incrementBytes) return false
    this.pausedAt = position
    return true
  }

  /** This and the following methods return false at the limit. */
  private *frame(): Pausable<boolean> {
    const { reader, findings } = this
    const isFirst = reader.at === 0
    if (this.uint32() !== magic) throw new Malformed('it does not start with an LZ4 frame')
    const header = reader.at
    const flags = reader.byte()
    if ((flags & (frameFlags.version | frameFlags.dictionary)) !== version1)
      throw new Malformed(`frame flags ${flags}`)
    if ((flags & frameFlags.reserved) !== 0) findings.violation = `frame flags ${flags}`
    // Kafka's Java client reads only one frame of independent blocks.
    if (!isFirst || (flags & frameFlags.independentBlocks) === 0) findings.isPortable = false
    const sizeCode = reader.byte()
    if ((sizeCode & 0xcf) !== 0x40) throw new Malformed(`block size code ${sizeCode}`)
    const blockBytesMax = 2 ** (8 + (sizeCode >> 3))
    const declared = (flags & frameFlags.contentSize) === 0 ? 0 : this.uint32() + this.uint32() * 2 ** 32
    if (((xxh32(this.input.subarray(header, reader.at)) >> 8) & 0xff) !== reader.byte())
      throw new Malformed('the header does not match its checksum')
    const start = this.length
    for (let size = this.uint32(); size !== 0; size = this.uint32()) {
      const [from, before] = [reader.at, this.length]
      this.window = (flags & frameFlags.independentBlocks) === 0 ? start : before
      this.lastMatch = -1
      let result = size >= 2 ** 31 ? this.literals(size - 2 ** 31) : this.block(from + size)
      for (; result === 'paused'; result = this.block(from + size)) yield
      if (!result) return false
      // Some decoders take an empty block for the end of the frame.
      if (this.length === before) findings.isPortable = false
      if (this.endsIncrement()) yield
      if (Math.max(reader.at - from, this.length - before) > blockBytesMax)
        throw new Malformed(`a block exceeds ${blockBytesMax} bytes`)
      if ((flags & frameFlags.blockChecksums) !== 0) this.verify(this.input.subarray(from, reader.at))
    }
    if ((flags & frameFlags.contentChecksum) !== 0) this.verify(this.out.subarray(start, this.length))
    if (declared === 0 && (flags & frameFlags.contentSize) !== 0) findings.isPortable = false
    if (declared !== 0 && declared !== this.length - start)
      throw new Malformed('a frame does not have its declared size')
    return true
  }

  private verify(bytes: Bytes): void {
    if (this.uint32() !== xxh32(bytes)) throw new Malformed('a frame does not match its checksum')
  }

  /** After a pause, it continues with the next sequence. */
  private block(end: number): boolean | 'paused' {
    const { reader } = this
    for (;;) {
      const token = reader.byte()
      const literals = this.lengthOf(token >> 4)
      if (!this.literals(literals)) return false
      if (reader.at === end) {
        this.checkEnd(token, literals)
        return true
      }
      if (reader.at > end) throw new Malformed('a sequence is longer than its block')
      const distance = reader.byte() | (reader.byte() << 8)
      this.lastMatch = this.length
      if (!this.match(distance, this.lengthOf(token & 15) + matchBytesMin)) return false
      if (this.endsIncrement()) return 'paused'
    }
  }

  /** Decoders copy several bytes at once, and rely on the format's rules for the end of a block. */
  private checkEnd(token: number, literals: number): void {
    const { findings, lastMatch } = this
    if (lastMatch >= 0 && literals < lastLiteralsMin)
      findings.violation = `a block ends with ${literals} literals: expected at least ${lastLiteralsMin}`
    // The reference library passes over these two unless the block is full, and so some compressors ignore them.
    if ((lastMatch >= 0 && this.length - lastMatch < lastMatchBytesMin) || (token & 15) !== 0)
      findings.isPortable = false
  }

  private literals(count: number): boolean {
    const from = this.reader.at
    this.reader.skip(count)
    if (!this.reserve(count)) return false
    this.length = copyBytes(this.input, from, from + count, this.out, this.length)
    return true
  }

  private match(distance: number, count: number): boolean {
    if (distance === 0 || distance > this.length - this.window)
      throw new Malformed(`a match at distance ${distance}`)
    if (!this.reserve(count)) return false
    const { out, length } = this
    const from = length - distance
    if (count <= matchLoopBytesMax) for (let i = 0; i < count; i++) out[length + i] = out[from + i]!
    // A match that overlaps its own output repeats a pattern, so each copy can be twice as long as the one before.
    else
      for (let at = length; at < length + count; at += at - from)
        out.copyWithin(at, from, from + Math.min(at - from, length + count - at))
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
