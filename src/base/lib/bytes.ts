/**
 * Conversions between bytes and strings. Row keys inside a replica are *latin1 strings*, with one character per byte.
 * V8 concatenates, hashes and compares them several times faster than Buffers, and they sort in byte order.
 *
 * Prefer `length` on byte arrays. On Node.js 20, `byteLength`, `byteOffset` and `buffer` are several times slower.
 */
export type Bytes = Uint8Array

export const emptyBytes: Bytes = new Uint8Array(0)

type Slice = (this: Bytes, from: number, to: number) => string

/**
 * These Buffer methods skip the argument checks of `toString`; @types/node does not list them. They accept any
 * Uint8Array, which avoids creating a Buffer at twice the cost of the slice.
 */
const { latin1Slice, utf8Slice, equals } = Buffer.prototype as unknown as {
  readonly latin1Slice: Slice
  readonly utf8Slice: Slice
  readonly equals: (this: Bytes, other: Bytes) => boolean
}

/** Converts each byte to one character (0–255). The inverse of `fromLatin1`. */
export function toLatin1(bytes: Bytes): string {
  return latin1Slice.call(bytes, 0, bytes.length)
}

/** Like `toLatin1`, for the bytes in [from, to). */
export function latin1Of(bytes: Bytes, from: number, to: number): string {
  return latin1Slice.call(bytes, from, to)
}

/** Writes as much of a short latin1 string as fits, and returns the position after it. */
export function writeLatin1(text: string, target: Bytes, position: number): number {
  const length = Math.min(text.length, target.length - position)
  for (let i = 0; i < length; i++) target[position + i] = text.charCodeAt(i)
  return position + length
}

/**
 * V8 stores arrays up to this size on its heap. Taking a view moves the array off the heap, at the cost of ten copies.
 */
export const onHeapBytesMax = 64

/** Returns the bytes starting at `from` as a view or a copy, whichever is cheaper. Do not modify the result. */
export function tailOf(bytes: Bytes, from: number): Bytes {
  const { length } = bytes
  return length > onHeapBytesMax
    ? new Uint8Array(bytes.buffer, bytes.byteOffset + from, length - from)
    : copyOf(bytes, from, length)
}

/** Copies [from, to), which must be within the array. For a few bytes, a loop is several times faster than `slice`. */
export function copyOf(bytes: Bytes, from: number, to: number): Bytes {
  if (to - from > onHeapBytesMax) return Uint8Array.prototype.slice.call(bytes, from, to)
  const copy = new Uint8Array(to - from)
  for (let at = from; at < to; at++) copy[at - from] = bytes[at]!
  return copy
}

/** Returns [from, to) as a view or a copy, whichever is cheaper. Do not modify the result. */
export function partOf(bytes: Bytes, from: number, to: number): Bytes {
  if (to - from === bytes.length) return bytes
  return to - from > onHeapBytesMax ? bytes.subarray(from, to) : copyOf(bytes, from, to)
}

/** Returns long bytes as they are, or a copy if they would keep a much larger buffer in memory. */
export function withoutExcess(bytes: Bytes): Bytes {
  return bytes.buffer.byteLength > 2 * bytes.length ? new Uint8Array(bytes) : bytes
}

/** Compares two ranges in byte order. The result is negative if the first one sorts first. */
export function compareRanges(
  a: Bytes,
  aAt: number,
  aEnd: number,
  b: Bytes,
  bAt: number,
  bEnd: number,
): number {
  const common = Math.min(aEnd - aAt, bEnd - bAt)
  for (let i = 0; i < common; i++) {
    const difference = a[aAt + i]! - b[bAt + i]!
    if (difference !== 0) return difference
  }
  return aEnd - aAt - (bEnd - bAt)
}

/** Reads a big-endian number without the argument checks of `readUInt32BE`. */
export function readUint32(bytes: Bytes, at: number): number {
  return ((bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!) >>> 0
}

export function writeUint32(bytes: Bytes, at: number, value: number): void {
  bytes[at] = value >>> 24
  bytes[at + 1] = value >>> 16
  bytes[at + 2] = value >>> 8
  bytes[at + 3] = value
}

export function readUint32LE(bytes: Bytes, at: number): number {
  return (bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)) >>> 0
}

export const readUint16 = (bytes: Bytes, at: number) => (bytes[at]! << 8) | bytes[at + 1]!

export function writeUint16(bytes: Bytes, at: number, value: number): void {
  bytes[at] = value >> 8
  bytes[at + 1] = value
}

/** `text` must contain only characters 0–255. */
export function fromLatin1(text: string): Bytes {
  return Buffer.from(text, 'latin1')
}

export function toUtf8(bytes: Bytes): string {
  return utf8Slice.call(bytes, 0, bytes.length)
}

export function fromUtf8(text: string): Bytes {
  return Buffer.from(text, 'utf8')
}

export function equalBytes(a: Bytes, b: Bytes): boolean {
  const { length } = a
  if (a === b || length !== b.length) return a === b
  // For short arrays, the native call costs more than the comparison.
  if (length > onHeapBytesMax) return equals.call(a, b)
  for (let i = 0; i < length; i++) if (a[i] !== b[i]) return false
  return true
}

export function startsWith(bytes: Bytes, prefix: Bytes): boolean {
  const { length } = prefix
  if (bytes.length < length) return false
  for (let i = 0; i < length; i++) if (bytes[i] !== prefix[i]) return false
  return true
}

/** Quotes up to 64 bytes for an error message, escaping control characters. */
export function quote(bytes: Bytes): string {
  const text = toUtf8(bytes.length > 64 ? bytes.subarray(0, 64) : bytes)
  return JSON.stringify(text) + (bytes.length > 64 ? '…' : '')
}

const nameCharsMax = 32
const names: string[] = new Array(64).fill('')

/** Like `latin1Of`, but caches short recurring strings such as command names, to avoid allocating and hashing them. */
export function toName(bytes: Bytes, from = 0, to = bytes.length): string {
  const length = to - from
  if (length === 0) return ''
  const slot = (length ^ bytes[from]! ^ (bytes[to - 1]! << 2)) & 63
  const known = names[slot]!
  if (known.length === length) {
    let at = 0
    while (at < length && known.charCodeAt(at) === bytes[from + at]) at++
    if (at === length) return known
  }
  const name = latin1Of(bytes, from, to)
  if (length <= nameCharsMax) names[slot] = name
  return name
}

const upperNames: string[] = new Array(256).fill('')
const upper = (byte: number) => (byte >= 0x61 && byte <= 0x7a ? byte - 0x20 : byte)

/** Like `toName`, with ASCII letters in upper case. Other bytes are unchanged, so no version of Unicode is involved. */
export function toUpperName(bytes: Bytes): string {
  const { length } = bytes
  let slot = length
  for (let i = 0; i < length; i++) slot = (slot * 31 + upper(bytes[i]!)) & 0xff
  const known = upperNames[slot]!
  let at = 0
  while (at < length && known.charCodeAt(at) === upper(bytes[at]!)) at++
  if (at === length && known.length === length) return known
  const copy = new Uint8Array(length)
  for (let i = 0; i < length; i++) copy[i] = upper(bytes[i]!)
  const name = toLatin1(copy)
  if (length <= nameCharsMax) upperNames[slot] = name
  return name
}

/** Up to this length a loop is faster than creating a view. */
const loopBytesMax = 64

/** Copies `source[from, to)` and returns the position after it. */
export function copyBytes(source: Bytes, from: number, to: number, out: Uint8Array, at: number): number {
  if (to - from > loopBytesMax) out.set(source.subarray(from, to), at)
  else for (let i = from; i < to; i++) out[at + i - from] = source[i]!
  return at + to - from
}

/** Up to this length, copying four bytes at a time is faster than creating a view. */
export const wordsBytesMax = 192

/** Like `copyBytes`, and several times as fast for up to `wordsBytesMax` bytes. */
export function copyWords(
  source: DataView,
  from: number,
  to: number,
  out: DataView,
  position: number,
): number {
  let at = position
  let i = from
  for (; i + 4 <= to; i += 4, at += 4) out.setInt32(at, source.getInt32(i, true), true)
  for (; i < to; i++) out.setUint8(at++, source.getUint8(i))
  return at
}

export const bufferOf = (bytes: Bytes): Buffer =>
  Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)

export const viewOf = ({ buffer, byteOffset, length }: Bytes) => new DataView(buffer, byteOffset, length)

/** Returns the bytes as a plain Uint8Array, whose views are cheaper than those of a Buffer. */
export const plainBytes = ({ buffer, byteOffset, length }: Bytes) =>
  new Uint8Array(buffer, byteOffset, length)

/** Allocates without clearing, for a caller that exposes only the bytes that it writes. */
export const unzeroedBytes = (length: number) => plainBytes(Buffer.allocUnsafe(length))
