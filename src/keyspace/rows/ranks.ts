/** Keeps and uses the landmarks (landmarks.ts) of a row store. */
import type { Bytes } from '../../lib/bytes.ts'
import { databaseOfRow, databasePrefixLength } from './database-rows.ts'
import { Landmarks, landmarkLimits, strideOf } from './landmarks.ts'
import { getReplaced, type RowStore } from './row-store.ts'
import { endOf, generationBytes, prefixes } from './rows.ts'

/** The landmarks of one store, by prefix. */
export class RankedRanges extends Map<string, Landmarks> {
  /** Returns the landmarks of the prefix, which may be new. */
  of(prefix: string): Landmarks {
    const found = this.get(prefix) ?? new Landmarks()
    this.set(prefix, found)
    return found
  }

  /** Must be called before `rows` puts or deletes the row. Returns the prefix of its range, if that has landmarks. */
  note(rows: Pick<RowStore, 'get' | 'getReplaced'>, key: string, isPut: boolean): string | null {
    if (this.size === 0) return null
    const at = databaseOfRow(key) === 0 ? 0 : databasePrefixLength
    const isHeader = key[at] === prefixes.header
    if (!isHeader && key[at] !== prefixes.field) return null
    const prefix = key.slice(0, at + 1 + (isHeader ? 0 : generationBytes))
    const landmarks = this.get(prefix)
    if (landmarks === undefined) return null
    const old = isHeader ? getReplaced(rows, key) : rows.get(key, true)
    landmarks.shift(key.slice(prefix.length), Number(isPut) - Number(old !== undefined))
    return prefix
  }
}

/** Returns the row with this rank among the `size` rows with the prefix, or null if there are fewer. */
export function rowAt(
  rows: RowStore,
  prefix: string,
  size: number,
  rank: number,
): readonly [row: string, value: Bytes] | null {
  const landmarks = size <= landmarkLimits.strideMin ? undefined : rows.landmarks?.(prefix, { rank, size })
  const name = landmarks?.nameAt(rank)
  if (name !== undefined) return [prefix + name, rows.get(prefix + name)!]
  const start = landmarks?.before(rank) ?? { name: '', rank: 0 }
  const cursor = rows.range(prefix + start.name, endOf(prefix))
  let row = cursor.next()
  for (let at = start.rank; at < rank && row !== null; at++) row = cursor.next()
  return row && [row.key, row.value]
}

/** Does one increment of the reading that the first search of a range needs. Returns true if none is left. */
export function countAhead(rows: RowStore, prefix: string, size: number): boolean {
  // The draw itself reads so few rows.
  if (size <= landmarkLimits.namesMax) return true
  const stride = strideOf(prefix, size)
  const counted = (rank: number) =>
    rows.landmarks?.(prefix, { rank, size, bytesMax: landmarkLimits.incrementBytes })?.before(size).rank ??
    size
  const before = counted(0)
  if (size - before <= stride) return true
  const after = counted(size - 1)
  // A damaged collection can have fewer rows than its size.
  return size - after <= stride || after === before
}
