/**
 * Protobuf encoding and decoding for gRPC. One writer is reused because allocating a writer costs more than encoding a
 * small message. Text must be valid UTF-8: the default decoder would map two different invalid keys to the same
 * replacement characters.
 */
import { BinaryReader, BinaryWriter } from '@bufbuild/protobuf/wire'
import { RoundhouseError } from '../../errors.ts'
import { type Bytes, toLatin1 } from '../../lib/bytes.ts'

export interface Encoder<T> {
  encode(message: T, writer?: BinaryWriter): BinaryWriter
}

export interface Decoder<T> {
  decode(input: BinaryReader | Uint8Array, length?: number): T
}

/** A writer that grows past this size for one large message is not reused. */
const retainedWriterBytesMax = 1024 * 1024

let shared = new BinaryWriter()

/** Returns the output of `write` in a new buffer. Not reentrant: `write` must not call `encodeWith`. */
export function encodeWith(write: (writer: BinaryWriter) => void): Buffer {
  const writer = shared
  let bytes: Uint8Array
  try {
    write(writer)
    bytes = writer.finish()
  } catch (error) {
    // A partly written message must not become the start of the next one.
    shared = new BinaryWriter()
    throw error
  }
  if (bytes.length > retainedWriterBytesMax) shared = new BinaryWriter()
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
}

export function encodeMessage<T>(type: Encoder<T>, message: T): Buffer {
  return encodeWith(writer => type.encode(message, writer))
}

const strict = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
/** Up to this length, checking each byte for ASCII is cheaper than calling the decoder. */
const shortTextBytesMax = 64

function decodeStrictly(bytes: Uint8Array): string {
  if (bytes.length > shortTextBytesMax) return strict.decode(bytes)
  for (let at = 0; at < bytes.length; at++) if (bytes[at]! >= 0x80) return strict.decode(bytes)
  return toLatin1(bytes)
}

/** A reader that throws on invalid UTF-8. */
export function strictReader(bytes: Bytes): BinaryReader {
  return new BinaryReader(bytes, decodeStrictly)
}

/** Throws the protobuf library's error if `bytes` is malformed or contains invalid UTF-8. */
export function decodeMessage<T>(type: Decoder<T>, bytes: Bytes): T {
  const reader = strictReader(bytes)
  const message = type.decode(reader)
  // The generated code treats a zero tag as the end of the message, wherever it occurs.
  if (reader.pos !== reader.len) throw new RangeError(`${reader.len - reader.pos} bytes after the message`)
  return message
}

/**
 * Checks whether a message has more than `max` top-level fields, without allocating. Call it before decoding: an
 * element of a repeated field can take two bytes encoded and a hundred decoded, and 16 MiB of such elements took 9 s
 * and 1.8 GB. For malformed input, the result covers the fields scanned and the decoder reports the error.
 */
export function hasMoreFields(bytes: Bytes, max: number): boolean {
  const { length } = bytes
  // Every field takes at least two bytes.
  if (length <= 2 * max) return false
  let at = 0
  let fields = 0
  while (at < length) {
    if (++fields > max) return true
    const wireType = bytes[at]! & 7
    at = afterVarint(bytes, at)
    if (wireType === 0) at = afterVarint(bytes, at)
    else if (wireType === 1) at += 8
    else if (wireType === 5) at += 4
    else if (wireType === 2) {
      const lengthEnd = afterVarint(bytes, at)
      let value = 0
      for (let i = lengthEnd - 1; i >= at; i--) value = value * 0x80 + (bytes[i]! & 0x7f)
      at = lengthEnd + value
    }
    // The fields of a protobuf group count as top-level fields.
  }
  return false
}

function afterVarint(bytes: Bytes, from: number): number {
  let at = from
  while (at < bytes.length && bytes[at]! >= 0x80) at++
  return at + 1
}

/** Converts a protobuf uint64 to the safe integer used internally. Throws INVALID_ARGUMENT above 2^53 - 1. */
export function toSafeInteger(value: bigint, what: string): number {
  if (value < 0n || value > 9007199254740991n) {
    throw new RoundhouseError('INVALID_ARGUMENT', { what, accepted: 'an integer from 0 to 2^53 - 1' })
  }
  return Number(value)
}
