import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import type { StringParts } from '../../keyspace/types/strings.ts'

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
const [staleAt, staleBit] = [15, 0x80]

const magic = fromLatin1('HYLL')
const hasHeader = (value: Bytes) => value.length >= headerBytes && magic.every((byte, i) => value[i] === byte)

/** Returns undefined if the value is not a HyperLogLog. */
export function decodeRegisters(value: Bytes): Uint8Array | undefined {
  if (!hasHeader(value)) return undefined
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
  value.set(magic)
  value[staleAt] = staleBit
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
    writeRun(runs, value, length)
    if (headerBytes + runs.length > sparseBytesMax) return null
    at += length
  }
  return runs
}

function writeRun(out: number[], value: number, length: number): void {
  if (value > 0)
    for (let left = length; left > 0; left -= 4) out.push(0x80 | ((value - 1) << 2) | (Math.min(4, left) - 1))
  else if (length > 64) out.push(0x40 | ((length - 1) >>> 8), (length - 1) & 0xff)
  else if (length > 0) out.push(length - 1)
}

/** The register of an element, and the value that it raises the register to. */
export type Observation = readonly [register: number, value: number]

export function observationOf(element: Bytes): Observation {
  const hash = murmur64(element)
  let rest = (hash >> 14n) | (1n << 50n)
  let zeros = 1
  for (; (rest & 1n) === 0n; rest >>= 1n) zeros++
  return [Number(hash & BigInt(registerCount - 1)), zeros]
}

/** Returns true if that changed a register. */
export function observe(registers: Uint8Array, [register, value]: Observation): boolean {
  if (registers[register]! >= value) return false
  registers[register] = value
  return true
}

export function isDense(string: StringParts): boolean {
  if (string.length !== denseBytes) return false
  const header = string.read(0, headerBytes)
  return hasHeader(header) && header[4] === 0
}

/** Like `observe`, in a string that `isDense`. */
export function observeDense(string: StringParts, [register, value]: Observation): boolean {
  const [at, shift] = [headerBytes + ((register * 6) >>> 3), (register * 6) & 7]
  const old = string.read(at, at + 2)
  const bits = old[0]! | ((old[1] ?? 0) << 8)
  if (((bits >>> shift) & 63) >= value) return false
  const raised = (bits & ~(63 << shift)) | (value << shift)
  string.write(at, old.length === 1 ? Uint8Array.of(raised) : Uint8Array.of(raised, raised >>> 8))
  // A value from Redis can have a count, which Redis would trust if the value were copied back.
  const flags = string.read(staleAt, staleAt + 1)[0]!
  if (flags < staleBit) string.write(staleAt, Uint8Array.of(flags | staleBit))
  return true
}

const runBytes = (byte: number) => (byte >>> 6 === 1 ? 2 : 1)
const runValue = (byte: number) => (byte < 0x80 ? 0 : ((byte >>> 2) & 31) + 1)

function runLength(sparse: Bytes, at: number): number {
  const byte = sparse[at]!
  return (byte >= 0x80 ? byte & 3 : byte < 0x40 ? byte : ((byte & 63) << 8) | (sparse[at + 1] ?? 0)) + 1
}

/**
 * Returns a sparse value with the observation, or the same one if that changes nothing. Returns null if the value is not
 * sparse, or if the result might not be.
 */
export function observeSparse(sparse: Bytes, [register, value]: Observation): Bytes | null {
  if (!hasHeader(sparse) || sparse[4] !== 1 || value > sparseValueMax) return null
  // `found` is the position of the register's run, `first` its first register, and `from` the position of the run before it.
  let [found, first, from, next] = [0, 0, headerBytes, 0]
  for (let at = headerBytes; at < sparse.length; at += runBytes(sparse[at]!)) {
    if (next <= register) {
      from = found || at
      found = at
      first = next
    }
    next += runLength(sparse, at)
  }
  if (next !== registerCount) return null
  const old = runValue(sparse[found]!)
  if (old >= value) return sparse
  // The runs on either side are written again, because they may have the new value.
  const runs: [value: number, length: number][] = []
  const add = (each: number, length: number) => {
    if (runs.at(-1)?.[0] === each) runs.at(-1)![1] += length
    else if (length > 0) runs.push([each, length])
  }
  if (from < found) add(runValue(sparse[from]!), runLength(sparse, from))
  add(old, register - first)
  add(value, 1)
  add(old, first + runLength(sparse, found) - register - 1)
  let to = found + runBytes(sparse[found]!)
  if (to < sparse.length) {
    add(runValue(sparse[to]!), runLength(sparse, to))
    to += runBytes(sparse[to]!)
  }
  const middle: number[] = []
  for (const [each, length] of runs) writeRun(middle, each, length)
  const tail = sparse.subarray(to)
  if (from + middle.length + tail.length > sparseBytesMax) return null
  const result = new Uint8Array(from + middle.length + tail.length)
  result.set(sparse.subarray(0, from))
  result.set(middle, from)
  result.set(tail, from + middle.length)
  result[staleAt] = result[staleAt]! | staleBit
  return result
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
  for (let i = 0; i < registerCount; i++) counts[registers[i]!]!++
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
