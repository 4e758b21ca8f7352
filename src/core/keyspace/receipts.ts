/**
 * Receipts: the stored replies of single-use writes, such as HTTP requests with an idempotency key. They are kept apart
 * from the session table, so that any number of them can neither fill it nor keep other clients from writing.
 *
 * ```
 *  'r' id(16) sequence(8)   the reply
 *  'c' receipts             how many there are (8)
 *  'c' receiptHorizon       the row key of the last receipt that was removed
 * ```
 * An ID starts with its creation time, so row order is age order. Receipts are removed only from the front: an hour after
 * their creation time, or earlier when the shard holds more than `receiptsMax`.
 *
 * Invariant: every receipt that was ever removed is at or below the horizon. A write above the horizon that has no receipt
 * was therefore never applied. At or below the horizon that cannot be decided, and the write must be rejected.
 */
import { type Bytes, fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import { limits } from './limits.ts'
import type { RowStore } from './rows/row-store.ts'
import { endOf, numberKey, prefixes, readCount, readNumberKey, systemRows, writeCount } from './rows/rows.ts'
import { scaled } from './scale.ts'

const end = endOf(prefixes.receipt)
const sequencePosition = 17

export class Receipts {
  private readonly rows: RowStore

  constructor(rows: RowStore) {
    this.rows = rows
  }

  get count(): number {
    return readCount(this.rows, systemRows.receipts)
  }

  get(id: string, sequence: number): Bytes | undefined {
    return this.rows.get(rowOf(id, sequence))
  }

  /** Returns the receipts of one ID by ascending sequence. */
  of(id: string): (readonly [sequence: number, reply: Bytes])[] {
    const prefix = prefixes.receipt + id
    return Array.from(this.rows.range(prefix, endOf(prefix)), ([row, reply]) => [
      readNumberKey(row, sequencePosition),
      reply,
    ])
  }

  /** Whether a receipt for this write may have existed and been removed. */
  mayHaveRemoved(id: string, sequence: number): boolean {
    return rowOf(id, sequence) <= this.horizon
  }

  /** The write must be above the horizon and have no receipt yet. */
  add(id: string, sequence: number, reply: Bytes): void {
    this.rows.put(rowOf(id, sequence), reply)
    const count = this.count + 1
    writeCount(this.rows, systemRows.receipts, count)
    const max = scaled(this.rows, limits.receiptsMax, count)
    if (count > max) this.removeOldest(count - max, Number.POSITIVE_INFINITY)
  }

  /** The log time at which the oldest receipt expires, or null if there is none. */
  nextDueMs(): number | null {
    if (this.count > 0) for (const [row] of this.rows.range(this.horizon, end, true)) return dueMsOf(row)
    return null
  }

  /** Removes up to `rowsMax` expired receipts and returns how many. */
  sweep(logNowMs: number, rowsMax: number): number {
    return this.count === 0 ? 0 : this.removeOldest(rowsMax, logNowMs)
  }

  private removeOldest(rowsMax: number, dueByMs: number): number {
    const removed: string[] = []
    let bytes = 0
    // Starting at the horizon skips the tombstones of earlier removals.
    for (const [row, reply] of this.rows.range(this.horizon, end, true)) {
      if (removed.length >= rowsMax || bytes > limits.sweepBytesMax || dueMsOf(row) > dueByMs) break
      removed.push(row)
      bytes += reply.length
    }
    if (removed.length === 0) return 0
    for (const row of removed) this.rows.delete(row)
    this.rows.put(systemRows.receiptHorizon, fromLatin1(removed.at(-1)!))
    writeCount(this.rows, systemRows.receipts, this.count - removed.length)
    return removed.length
  }

  private get horizon(): string {
    const row = this.rows.get(systemRows.receiptHorizon)
    return row === undefined ? prefixes.receipt : toLatin1(row)
  }
}

function rowOf(id: string, sequence: number): string {
  return prefixes.receipt + id + numberKey(sequence)
}

function dueMsOf(row: string): number {
  return readNumberKey(`\0\0${row.slice(1, 7)}`, 0) + limits.sessionIdleMs
}
