import { type Bytes, fromLatin1 } from '../../lib/bytes.ts'

/**
 * HyperLogLog (Flajolet et al., 2007) in Redis's format, so that a value copied from Redis keeps working. Each of
 * 16,384 registers holds the longest run of trailing zeros seen in a hash. They estimate the number of distinct
 * elements with a standard error of 0.81%.
 *
 * ```
 *   "HYLL"  encoding(1)  0 0 0  cached count(8), whose last byte has its high bit set if it is stale
 *   dense   registers of 6 bits, the lowest bits first
 *   sparse  runs:  00llllll             l + 1 registers of 0
 *                  01llllll llllllll    the same, up to 16,384
 *                  1vvvvvll             l + 1 registers of v + 1
 * ```
 *
 * A value is stored sparse as long as that takes at most 3,000 bytes and no register exceeds 32.
 */
export const registerCount = 16_384
const headerBytes = 16
const denseBytes = headerBytes + (registerCount * 6) / 8
const sparseBytesMax = 3_000
const sparseValueMax = 32

/** Returns undefined if the value is not a HyperLogLog. */
export function decodeRegisters(value: Bytes): Uint8Array | undefined {
  const magic = [...'HYLL'].every((char, i) => value[i] === char.charCodeAt(0))
  if (!magic || value.length < headerBytes) return undefined
  const registers = new Uint8Array(registerCount)
  if (value[4] === 0) {
    if (value.length !== denseBytes) return undefined
    for (let i = 0; i < registerCount; i++) {
      const at = headerBytes + ((i * 6) >>> 3)
      registers[i] = ((value[at]! | ((value[at + 1] ?? 0) << 8)) >>> ((i * 6) & 7)) & 63
    }
    return registers
  }
  if (value[4] !== 1) return undefined
  let next = 0
  for (let at = headerBytes; at < value.length; at++) {
    const byte = value[at]!
    let length = (byte & 63) + 1
    if (byte >= 0x80) {
      length = (byte & 3) + 1
      registers.fill(((byte >>> 2) & 31) + 1, next, next + length)
    } else if (byte >= 0x40) length = (((byte & 63) << 8) | (value[++at] ?? 0)) + 1
    next += length
  }
  return next === registerCount ? registers : undefined
}

export function encodeRegisters(registers: Uint8Array): Bytes {
  const runs = sparseRuns(registers)
  const value = new Uint8Array(runs === null ? denseBytes : headerBytes + runs.length)
  value.set(fromLatin1('HYLL'))
  value[15] = 0x80
  if (runs !== null) {
    value[4] = 1
    value.set(runs, headerBytes)
    return value
  }
  for (let i = 0; i < registerCount; i++) {
    const at = headerBytes + ((i * 6) >>> 3)
    const bits = registers[i]! << ((i * 6) & 7)
    value[at] = value[at]! | bits
    if (bits > 0xff) value[at + 1] = bits >>> 8
  }
  return value
}

/** Returns null if the registers do not fit the sparse encoding. */
function sparseRuns(registers: Uint8Array): number[] | null {
  const runs: number[] = []
  for (let at = 0; at < registerCount; ) {
    const value = registers[at]!
    if (value > sparseValueMax) return null
    const lengthMax = value === 0 ? registerCount : 4
    let length = 1
    while (length < lengthMax && registers[at + length] === value) length++
    if (value > 0) runs.push(0x80 | ((value - 1) << 2) | (length - 1))
    else if (length <= 64) runs.push(length - 1)
    else runs.push(0x40 | ((length - 1) >>> 8), (length - 1) & 0xff)
    if (headerBytes + runs.length > sparseBytesMax) return null
    at += length
  }
  return runs
}

/** Returns true if the element changed a register. */
export function addElement(registers: Uint8Array, element: Bytes): boolean {
  const hash = murmur64(element)
  const register = Number(hash & BigInt(registerCount - 1))
  let rest = (hash >> 14n) | (1n << 50n)
  let zeros = 1
  for (; (rest & 1n) === 0n; rest >>= 1n) zeros++
  if (registers[register]! >= zeros) return false
  registers[register] = zeros
  return true
}

const mask = 2n ** 64n - 1n
const multiplier = 0xc6a4a7935bd1e995n
const seed = 0xadc83b19n

/** MurmurHash64A (Appleby). */
function murmur64(bytes: Bytes): bigint {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  let hash = seed ^ ((BigInt(bytes.length) * multiplier) & mask)
  let at = 0
  for (; at + 8 <= bytes.length; at += 8) {
    let part = (view.getBigUint64(at, true) * multiplier) & mask
    part = ((part ^ (part >> 47n)) * multiplier) & mask
    hash = ((hash ^ part) * multiplier) & mask
  }
  if (at < bytes.length) {
    for (let i = bytes.length - 1; i >= at; i--) hash ^= BigInt(bytes[i]!) << BigInt(8 * (i - at))
    hash = (hash * multiplier) & mask
  }
  hash = ((hash ^ (hash >> 47n)) * multiplier) & mask
  return hash ^ (hash >> 47n)
}

const valueMax = 50

/** Ertl's estimator ("New cardinality estimation algorithms for HyperLogLog sketches", 2017, algorithm 6). */
export function estimate(registers: Uint8Array): number {
  const counts = new Float64Array(64)
  for (const value of registers) counts[value] = counts[value]! + 1
  const m = registerCount
  let z = m * tau((m - counts[valueMax + 1]!) / m)
  for (let value = valueMax; value >= 1; value--) z = 0.5 * (z + counts[value]!)
  z += m * sigma(counts[0]! / m)
  return Math.round((0.7213475204444817 * m * m) / z)
}

function sigma(share: number): number {
  if (share === 1) return Number.POSITIVE_INFINITY
  let [x, y, z, last] = [share, 1, share, -1]
  while (z !== last) {
    x *= x
    last = z
    z += x * y
    y += y
  }
  return z
}

function tau(share: number): number {
  if (share === 0 || share === 1) return 0
  let [x, y, z, last] = [share, 1, 1 - share, -1]
  while (z !== last) {
    x = Math.sqrt(x)
    last = z
    y *= 0.5
    z -= (1 - x) ** 2 * y
  }
  return z / 3
}
