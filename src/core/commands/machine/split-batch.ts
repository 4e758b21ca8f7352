/**
 * A few bytes of arguments can rewrite or return a large value, so the size of a batch says nothing about its memory. A replica may
 * therefore *split* a batch between any two writes. Its rows are then those that it would have if the earlier writes had been part of
 * the previous entry: they can be read, checkpointed and sent as a snapshot. One row says where to continue:
 *
 * ```
 *  index(8) · term(8) · writes applied(8)
 * ```
 * The end of the entry deletes that row and leaves the same rows as without a split, so replicas need not split alike.
 */
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { readNumber, systemRows, writeNumber } from '../../keyspace/rows/rows.ts'

export const splitLimits = {
  /** A replica checks the node's memory after it has read, stored or returned about this much. */
  incrementBytesMax: 2 * 1024 * 1024,
} as const

export interface Split {
  readonly index: number
  readonly term: number
  readonly writes: number
}

export function readSplit(rows: RowStore): Split | null {
  const row = rows.get(systemRows.split)
  if (row === undefined) return null
  return { index: readNumber(row, 0), term: readNumber(row, 8), writes: readNumber(row, 16) }
}

export function writeSplit(rows: RowStore, { index, term, writes }: Split): void {
  const row = new Uint8Array(24)
  for (const [i, number] of [index, term, writes].entries()) writeNumber(row, 8 * i, number)
  rows.put(systemRows.split, row)
}
