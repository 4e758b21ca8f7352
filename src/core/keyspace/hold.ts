/**
 * The hold that keeps clients out of a shard during a rewind (docs/internals/rewind.md).
 *
 * ```
 *  'c' hold    number(8) is held(1)
 * ```
 *
 * Each rewind has a higher number than the last. The row outlasts the release, so that a late request cannot hold the shard again.
 */
import type { RowStore } from './rows/row-store.ts'
import { readNumber, systemRows, writeNumber } from './rows/rows.ts'

export interface Hold {
  readonly number: number
  readonly isHeld: boolean
}

const never: Hold = { number: 0, isHeld: false }

/** `rows` are those of the shard, not of one database. */
export const readHold = (rows: Pick<RowStore, 'get'>, row: string = systemRows.hold): Hold =>
  decodeHold(rows.get(row))

export function decodeHold(bytes: Uint8Array | undefined): Hold {
  return bytes === undefined ? never : { number: readNumber(bytes, 0), isHeld: bytes[8] === 1 }
}

export function storeHold(rows: RowStore, { number, isHeld }: Hold, row: string = systemRows.hold): void {
  const bytes = new Uint8Array(9)
  writeNumber(bytes, 0, number)
  bytes[8] = Number(isHeld)
  rows.put(row, bytes)
}
