/**
 * Bytes and their two string forms. Row keys inside a replica are *latin1 strings*, one char a byte: V8 joins, hashes
 * and compares them several times faster than Buffers, and their order is the order of the bytes.
 *
 * Ask bytes for their `length`. On Node 20, `byteLength`, `byteOffset` and `buffer` are calls that take several times as long.
 */
export type Bytes = Uint8Array

export const emptyBytes: Bytes = new Uint8Array(0)

type Slice = (this: Bytes, from: number, to: number) => string

/**
 * Node's slices by encoding skip the argument checks of toString; @types/node does not list them. They take any array of
 * bytes: a Buffer made for each would cost twice the slice.
 */
const { latin1Slice, utf8Slice, equals } = Buffer.prototype as unknown as {
  readonly latin1Slice: Slice
  readonly utf8Slice: Slice
  readonly equals: (this: Bytes, other: Bytes) => boolean
}

/** One char (0–255) a byte; the inverse of `fromLatin1`. */
export function toLatin1(bytes: Bytes): string {
  return latin1Slice.call(bytes, 0, bytes.length)
}

/** The same of the bytes from `from` to `to`. */
export function latin1Of(bytes: Bytes, from: number, to: number): string {
  return latin1Slice.call(bytes, from, to)
}

/** Writes a short text of chars 0–255, as far as there is room, and answers the position behind it. */
export function writeLatin1(text: string, target: Bytes, position: number): number {
  const length = Math.min(text.length, target.length - position)
  for (let i = 0; i < length; i++) target[position + i] = text.charCodeAt(i)
  return position + length
}

/** V8 keeps an array of so many bytes on its heap, until somebody wants a view of it: to move it out costs ten copies. */
export const onHeapBytesMax = 64

/** The bytes from `from` on, for reading: a view or a copy, whichever is cheaper. */
export function tailOf(bytes: Bytes, from: number): Bytes {
  const length = bytes.length - from
  if (bytes.length > onHeapBytesMax) return new Uint8Array(bytes.buffer, bytes.byteOffset + from, length)
  const tail = new Uint8Array(length)
  for (let i = 0; i < length; i++) tail[i] = bytes[from + i]!
  return tail
}

/** `text` holds chars 0–255 only. */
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
  return a === b || (a.length === b.length && equals.call(a, b))
}

/** For error texts: at most 64 chars, quoted, unprintable bytes escaped. */
export function quote(bytes: Bytes): string {
  const text = toUtf8(bytes.length > 64 ? bytes.subarray(0, 64) : bytes)
  return JSON.stringify(text) + (bytes.length > 64 ? '…' : '')
}

const nameCharsMax = 32
const names: string[] = new Array(64).fill('')

/** `latin1Of` for the same few short texts again and again, such as names of commands: they need not be made and hashed. */
export function toName(bytes: Bytes, from = 0, to = bytes.length): string {
  const length = to - from
  if (length === 0) return ''
  const place = (length ^ bytes[from]! ^ (bytes[to - 1]! << 2)) & 63
  const known = names[place]!
  if (known.length === length) {
    let at = 0
    while (at < length && known.charCodeAt(at) === bytes[from + at]) at++
    if (at === length) return known
  }
  const name = latin1Of(bytes, from, to)
  if (length <= nameCharsMax) names[place] = name
  return name
}
