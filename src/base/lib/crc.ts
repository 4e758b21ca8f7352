import { crc32 as zlibCrc32 } from 'node:zlib'
import type { Bytes } from './bytes.ts'

/** Returns the CRC-32 (ISO-HDLC) of `bytes`, continuing from `seed`, as an unsigned 32-bit integer. */
export function crc32(bytes: Bytes, seed = 0): number {
  // A zlib call costs as much as 40 bytes in JavaScript. zlib also drops the seed for an empty array with no backing
  // memory.
  return bytes.length <= 40 ? crc32Short(bytes, 0, bytes.length, seed) : zlibCrc32(bytes, seed)
}

/** The CRC of a short range [from, to). With a subarray for zlib instead, producing records allocates 15% more (`npm run cost`). */
export function crc32Short(bytes: Bytes, from: number, to: number, seed = 0): number {
  const steps = table
  let crc = ~seed
  let at = from
  // Four bytes per step ("slicing by four").
  for (; at + 4 <= to; at += 4)
    crc =
      steps[768 + ((crc ^ bytes[at]!) & 0xff)]! ^
      steps[512 + (((crc >> 8) ^ bytes[at + 1]!) & 0xff)]! ^
      steps[256 + (((crc >> 16) ^ bytes[at + 2]!) & 0xff)]! ^
      steps[((crc >> 24) ^ bytes[at + 3]!) & 0xff]!
  for (; at < to; at++) crc = (crc >>> 8) ^ steps[(crc ^ bytes[at]!) & 0xff]!
  return ~crc >>> 0
}

/** `crc32Short` is faster up to this length. */
const shortBytesMax = 96

/** The CRC of a range [from, to) of any length. */
export function crc32Part(bytes: Bytes, from: number, to: number, seed = 0): number {
  return to - from <= shortBytesMax
    ? crc32Short(bytes, from, to, seed)
    : crc32(bytes.subarray(from, to), seed)
}

/** `crc32OfView` is faster than zlib up to this length. */
const viewBytesMax = 320

/** Like `crc32Part`, for the rows of checkpoints, snapshots and restores. A row of 84 bytes takes 41 ns here, and 197 ns with zlib. */
export function crc32OfView(view: DataView, from: number, to: number, seed = 0): number {
  if (to - from > viewBytesMax)
    return crc32(new Uint8Array(view.buffer, view.byteOffset + from, to - from), seed)
  const steps = wideTable
  let crc = ~seed
  let at = from
  // Eight bytes per step.
  for (; at + 8 <= to; at += 8) {
    const low = crc ^ view.getInt32(at, true)
    const high = view.getInt32(at + 4, true)
    crc =
      steps[1792 + (low & 0xff)]! ^
      steps[1536 + ((low >> 8) & 0xff)]! ^
      steps[1280 + ((low >> 16) & 0xff)]! ^
      steps[1024 + (low >>> 24)]! ^
      steps[768 + (high & 0xff)]! ^
      steps[512 + ((high >> 8) & 0xff)]! ^
      steps[256 + ((high >> 16) & 0xff)]! ^
      steps[high >>> 24]!
  }
  for (; at < to; at++) crc = (crc >>> 8) ^ steps[(crc ^ view.getUint8(at)) & 0xff]!
  return ~crc >>> 0
}

/** The checksum of a row. It is seeded with the key's length, so that it also covers the boundary between key and value. */
export function rowChecksum(key: string, value: Bytes): number {
  return crc32(value, crc32(Buffer.from(key, 'latin1'), key.length))
}

/**
 * Computes the CRC of two concatenated byte strings from their CRCs, like zlib's crc32_combine. `second` covers `bytes`
 * bytes and has seed 0. Appending them multiplies the first CRC, as a polynomial over GF(2), by x^(8·bytes).
 */
export function crc32Combined(first: number, second: number, bytes: number): number {
  return (product(shiftOf(bytes), first) ^ second) >>> 0
}

/** Bit-reflected like the CRC values: the lowest bit is the highest power. */
const polynomial = 0xedb88320 | 0

/** Branchless, because a branch would be mispredicted half the time. */
function timesX(factor: number): number {
  return (factor >>> 1) ^ (polynomial & -(factor & 1))
}

/** An entry of consecutive tables of 256 entries. Table n has the CRC of each byte that is followed by n more bytes. */
function tableEntry(_: unknown, at: number): number {
  let crc = at & 0xff
  for (let bit = 0; bit < 8 * (1 + (at >> 8)); bit++) crc = timesX(crc)
  return crc
}

/** A plain array is faster here than a typed one. */
const table = Array.from({ length: 4 * 256 }, tableEntry)
const wideTable = Int32Array.from({ length: 8 * 256 }, tableEntry)

/** Multiplies modulo the CRC polynomial. */
function product(a: number, b: number): number {
  let sum = 0
  let shifted = b | 0
  for (let rest = a | 0; rest !== 0; rest <<= 1) {
    sum ^= shifted & (rest >> 31)
    shifted = timesX(shifted)
  }
  return sum
}

/** Caches x^(8·bytes) by length. 0 means not computed yet. */
const shifts = new Int32Array(4096)

function shiftOf(bytes: number): number {
  const known = shifts[bytes]
  if (known !== undefined && known !== 0) return known
  let shift = 1 << 31
  // Start with x^8 and square it for each bit of the length.
  let power = 1 << 23
  for (let rest = bytes; rest > 0; rest = Math.floor(rest / 2)) {
    if (rest % 2 === 1) shift = product(power, shift)
    power = product(power, power)
  }
  if (bytes < shifts.length) shifts[bytes] = shift
  return shift
}
