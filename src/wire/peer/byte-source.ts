/**
 * Reads protobuf primitives whose numbers are safe integers; the counterpart of ByteSink. The input is untrusted: every
 * read checks its bounds and throws INVALID_ARGUMENT.
 */
import { invalid, type RoundhouseError } from '../../base/errors.ts'
import { ByteReader } from '../../base/lib/byte-reader.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { type Decoder, decodeMessage } from '../../base/net/grpc/proto-io.ts'

export const varint = 0
const fixed64 = 1
export const lengthDelimited = 2
const fixed32 = 5

export class ByteSource {
  at = 0
  private readonly buffer: Bytes
  private readonly views: ByteReader

  constructor(buffer: Bytes) {
    this.buffer = buffer
    this.views = new ByteReader(buffer)
  }

  get length(): number {
    return this.buffer.length
  }

  /** Reads a varint of at most 2^53 - 1. */
  number(): number {
    const { buffer, at } = this
    // Most numbers take one or two bytes. This part is small enough to be inlined, and needs no floating point.
    if (at + 1 >= buffer.length) return this.longNumber()
    const first = buffer[at]!
    if (first < 0x80) {
      this.at = at + 1
      return first
    }
    const second = buffer[at + 1]!
    if (second >= 0x80) return this.longNumber()
    this.at = at + 2
    return (first & 0x7f) | (second << 7)
  }

  private longNumber(): number {
    const { buffer } = this
    // Each half has 28 bits, so a value that needs a ninth byte is never a safe integer.
    let low = 0
    let high = 0
    for (let shift = 0, { at } = this; shift < 56; shift += 7) {
      if (at >= buffer.length) throw malformedFrame('a complete varint')
      const byte = buffer[at++]!
      if (shift < 28) low |= (byte & 0x7f) << shift
      else high |= (byte & 0x7f) << (shift - 28)
      if (byte >= 0x80) continue
      if (high >= 2 ** 25) break
      this.at = at
      return high === 0 ? low : high * 2 ** 28 + low
    }
    throw malformedFrame('numbers from 0 to 2^53 - 1')
  }

  /** Reads a length prefix and returns the end offset of its payload, which must not exceed `end`. */
  lengthWithin(end: number): number {
    const length = this.number()
    if (length > end - this.at) throw malformedFrame('fields that fit within their enclosing message')
    return this.at + length
  }

  /** Reads a length-prefixed byte string and returns it as a view. */
  bytesWithin(end: number): Bytes {
    const to = this.lengthWithin(end)
    const bytes = this.views.bufferOf(this.at, to)
    this.at = to
    return bytes
  }

  /** Skips an unknown field, such as one added by a later release. */
  skip(tag: number, end: number): void {
    switch (tag & 7) {
      case varint:
        this.number()
        break
      case fixed64:
        this.at += 8
        break
      case lengthDelimited:
        this.at = this.lengthWithin(end)
        break
      case fixed32:
        this.at += 4
        break
      default:
        throw malformedFrame('a proto3 wire type')
    }
  }

  expectEnd(end: number): void {
    if (this.at !== end) throw malformedFrame('fields that fit within their enclosing message')
  }
}

export function malformedFrame(accepted: string): RoundhouseError {
  return invalid('frame', accepted)
}

/** Decodes a rare message with the generated codec. Throws INVALID_ARGUMENT. */
export function decodeOrReject<T>(type: Decoder<T>, bytes: Bytes, bytesMax: number, what: string): T {
  if (bytes.length > bytesMax) throw malformedFrame(`${what} of at most ${bytesMax} bytes`)
  try {
    return decodeMessage(type, bytes)
  } catch {
    throw malformedFrame(`${what} in protobuf`)
  }
}
