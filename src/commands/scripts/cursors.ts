/**
 * Scan cursors in scripts. Scripts expect digits, and a script cannot use the short numbers that a node keeps for its Redis
 * clients. A cursor is therefore its position (shared/cursor.ts) in decimal: a 1, and three digits for each byte.
 */
import { type Bytes, equalBytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import type { Reply } from '../command.ts'
import { scanEnd } from '../shared/cursor.ts'

/** The position of the cursor among the arguments. */
export const cursorIndexes: ReadonlyMap<string, number> = new Map([
  ['SCAN', 0],
  ['HSCAN', 1],
  ['SSCAN', 1],
  ['ZSCAN', 1],
])

const digitsMax = 8_192

/** Anything else is left for the command to reject. */
export function positionOf(cursor: Bytes): Bytes {
  if (cursor.length > digitsMax || !/^1(?:[01]\d\d)+$/.test(toLatin1(cursor))) return cursor
  return Uint8Array.from(toLatin1(cursor).slice(1).match(/.../g)!, Number)
}

export function withDecimalCursor(page: Reply): Reply {
  if (page.kind !== 'list' || page.cursor === undefined || equalBytes(page.cursor, scanEnd)) return page
  const digits = Array.from(page.cursor, byte => String(byte).padStart(3, '0'))
  return { ...page, cursor: fromLatin1(`1${digits.join('')}`) }
}
