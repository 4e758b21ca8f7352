import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, quote, toLatin1 } from '../../../base/lib/bytes.ts'

/** Redis's integers are exact, signed and 64 bits wide. */
export const int64Min = -(2n ** 63n)
export const int64Max = 2n ** 63n - 1n

/**
 * Accepts only the canonical spelling of a 64-bit integer: no `+`, spaces, leading zeros or `-0`. Otherwise it returns
 * undefined.
 */
export function parseInt64(bytes: Bytes): bigint | undefined {
  const small = parseSmallInteger(bytes)
  if (small !== undefined) return BigInt(small)
  if (bytes.length === 0 || bytes.length > 20) return undefined
  const text = toLatin1(bytes)
  if (!/^(0|-?[1-9][0-9]*)$/.test(text)) return undefined
  const value = BigInt(text)
  return value < int64Min || value > int64Max ? undefined : value
}

/** Throws NOT_INTEGER. */
export function parseAmount(text: Bytes): bigint {
  const amount = parseInt64(text)
  if (amount === undefined) throw new RoundhouseError('NOT_INTEGER', { what: quote(text) })
  return amount
}

/** Like `parseInt64`, but returns undefined unless the number is a safe integer. */
export function parseSafeInteger(bytes: Bytes): number | undefined {
  const small = parseSmallInteger(bytes)
  if (small !== undefined) return small
  const value = parseInt64(bytes)
  return value === undefined ? undefined : safe(value)
}

/** The fast path of the number parsers: a canonical integer of at most 15 digits, without a sign. */
export function parseSmallInteger(bytes: Bytes): number | undefined {
  const { length } = bytes
  if (length === 0 || length > 15 || (length > 1 && bytes[0] === 0x30)) return undefined
  let value = 0
  for (let i = 0; i < length; i++) {
    const digit = bytes[i]! - 0x30
    if (digit < 0 || digit > 9) return undefined
    value = 10 * value + digit
  }
  return value
}

function safe(value: bigint): number | undefined {
  const number = Number(value)
  return Number.isSafeInteger(number) ? number : undefined
}

/** Parses the revision of a key. Throws NOT_INTEGER. */
export function revisionOf(text: Bytes): number {
  const revision = parseSafeInteger(text)
  if (revision === undefined) throw new RoundhouseError('NOT_INTEGER', { what: quote(text) })
  return revision
}

/** Throws OVERFLOW. */
export function addExact(value: bigint, by: bigint): bigint {
  const sum = value + by
  if (sum < int64Min || sum > int64Max) throw new RoundhouseError('OVERFLOW', { what: `${value} and ${by}` })
  return sum
}

/** Converts an integer for a reply: to a number if that is exact, otherwise it stays a bigint. */
export function countOf(value: bigint): number | bigint {
  return safe(value) ?? value
}

export function integerBytes(value: bigint | number): Bytes {
  return fromLatin1(value.toString())
}
