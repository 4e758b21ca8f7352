import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { largeLimits } from '../../keyspace/limits.ts'
import type { StringParts } from '../../keyspace/types/strings.ts'
import { rejectOptions, rejectOverLimit, rejectSyntax } from './errors.ts'
import { parseInt64 } from './integer.ts'
import { parseIndex } from './lists.ts'

/** Bitmap commands treat a string as a sequence of bits. Bit 0 is the highest bit of the first byte. */
const bitsMax = BigInt(largeLimits.valueBytesMax) * 8n
const redisBitsMax = 2n ** 32n
const outOfRange = 'bit offset is not an integer or out of range'

/** `#3` is the fourth field of `width` bits. Throws SYNTAX. */
export function parseBitOffset(text: Bytes, use: 'read' | 'write', level: number, width = 0): number {
  const isField = width > 0 && text[0] === '#'.charCodeAt(0)
  const given = parseInt64(isField ? text.subarray(1) : text)
  const offset = given === undefined ? -1n : isField ? given * BigInt(width) : given
  if (offset < 0n || offset >= redisBitsMax) rejectOptions(outOfRange)
  const last = offset + BigInt(Math.max(1, width)) - 1n
  if (last >= bitsMax && level < featureLevels.highBitOffsets) rejectOverLimit(outOfRange)
  if (last >= bitsMax && use === 'write')
    rejectOverLimit(
      `bit offset ${last} is beyond the limit of ${largeLimits.valueBytesMax} bytes per value; use offsets of at most ${bitsMax - 1n}, in several keys`,
    )
  return Number(offset)
}

export function bitAt(value: Bytes, offset: number): 0 | 1 {
  return (((value[offset >>> 3] ?? 0) >>> (7 - (offset & 7))) & 1) as 0 | 1
}

/** Returns a copy of the bytes that hold `width` bits from `offset`, with zeros past the end of the string. */
export function bytesAround(string: StringParts, offset: number, width: number): Uint8Array {
  const from = offset >>> 3
  const copy = new Uint8Array(Math.ceil((offset + width) / 8) - from)
  copy.set(string.read(from, from + copy.length))
  return copy
}

/** The range argument of BITCOUNT and BITPOS. */
export interface BitRange {
  readonly start: number
  /** null means the end of the string. */
  readonly end: number | null
  readonly isBits: boolean
}

/**
 * Parses `[start [end [BYTE | BIT]]]`. Both ends are inclusive, and negative ones count from the end. Throws SYNTAX,
 * NOT_INTEGER.
 */
export function parseBitRange([start, end, unit, ...more]: readonly Bytes[]): BitRange {
  const word = unit === undefined ? 'BYTE' : toLatin1(unit).toUpperCase()
  if (more.length > 0 || (word !== 'BYTE' && word !== 'BIT'))
    rejectSyntax('expected start, end, and BYTE or BIT')
  return {
    start: start === undefined ? 0 : parseIndex(start),
    end: end === undefined ? null : parseIndex(end),
    isBits: word === 'BIT',
  }
}

export function bitsOf(
  value: StringParts,
  { start, end, isBits }: BitRange,
): readonly [from: number, to: number] {
  const unit = isBits ? 1 : 8
  const length = (value.length * 8) / unit
  const from = Math.max(0, start < 0 ? length + start : start)
  const to = Math.min(length, Math.max(0, end === null ? length - 1 : end < 0 ? length + end : end) + 1)
  return from < to ? [from * unit, to * unit] : [0, 0]
}

/** Throws WRONG_TYPE. */
export function stringAt(keyspace: Keyspace, key: Bytes): Bytes {
  return keyspace.getString(key) ?? new Uint8Array(0)
}
