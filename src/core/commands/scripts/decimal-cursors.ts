/**
 * Below feature level 10, a scan cursor in a script is its position in decimal: a 1, and three digits for each byte. That is
 * never 14 digits, so it stays valid next to those of shared/numeric-cursors.ts.
 */
import { type Bytes, equalBytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { scanEnd } from '../shared/cursor.ts'

const digitsMax = 8_192

export function writeDecimalCursor(position: Bytes): string {
  if (equalBytes(position, scanEnd)) return '0'
  return `1${Array.from(position, byte => String(byte).padStart(3, '0')).join('')}`
}

/** Anything else is left for the command to reject. */
export function readDecimalCursor(cursor: Bytes): Bytes {
  const text = cursor.length > digitsMax ? '' : toLatin1(cursor)
  return /^1(?:[01]\d\d)+$/.test(text) ? Uint8Array.from(text.slice(1).match(/.../g)!, Number) : cursor
}
