/**
 * A copy of a memtable in buffers that can be transferred to another thread. It includes the hash table and the orders, because
 * building them again would take that thread longer than most of its reads.
 */
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import { LongRow, type RowValue } from '../../core/keyspace/rows/long-row.ts'

type Block = Uint8Array<ArrayBuffer>

/** Long values are copied in blocks of at least this size, because each transferred buffer has a cost. */
const blockBytes = 1024 * 1024

/** The values of consecutive entries of `rows`, back to back. */
export interface LongValues {
  readonly block: Block
  readonly rows: readonly (readonly [row: number, length: number])[]
}

/** See row-memory.ts. */
export interface RowsImage {
  readonly bytes: Block
  readonly table: Uint32Array<ArrayBuffer>
  readonly longValues: readonly LongValues[]
}

export interface OrderImage {
  readonly namespace: number
  /** It has the rows whose numbers are below this one. */
  readonly rows: number
  readonly numbers: Int32Array<ArrayBuffer>
}

export interface MemtableImage extends RowsImage {
  readonly seed: number
  readonly size: number
  readonly slots: Int32Array<ArrayBuffer>
  readonly orders: readonly OrderImage[]
  readonly orderedRows: number
}

export function buffersOf({ bytes, table, longValues, slots, orders }: MemtableImage): ArrayBuffer[] {
  const arrays = [
    bytes,
    table,
    slots,
    ...longValues.map(each => each.block),
    ...orders.map(each => each.numbers),
  ]
  return arrays.map(({ buffer }) => buffer)
}

/** Pauses after each block. */
export function* copyLongValues(
  values: readonly (readonly [row: number, RowValue])[],
): Pausable<LongValues[]> {
  const copies: LongValues[] = []
  for (let end = 0; end < values.length; ) {
    const first = end
    let length = 0
    while (end < values.length && length < blockBytes) length += values[end++]![1].length
    const part = values.slice(first, end)
    const block = new Uint8Array(length)
    let at = 0
    for (const [, value] of part) {
      if (value instanceof LongRow) value.copyTo(block, at)
      else block.set(value, at)
      at += value.length
    }
    copies.push({ block, rows: part.map(([row, value]) => [row, value.length]) })
    yield
  }
  return copies
}

export function* longValuesIn(copies: readonly LongValues[]): Generator<[row: number, Bytes]> {
  for (const { block, rows } of copies) {
    let at = 0
    for (const [row, length] of rows) {
      yield [row, block.subarray(at, at + length)]
      at += length
    }
  }
}
