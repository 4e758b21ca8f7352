import type { Bytes } from '../../../base/lib/bytes.ts'
import { rowInDatabase } from '../../../core/keyspace/rows/database-rows.ts'
import { LongRow, type RowValue } from '../../../core/keyspace/rows/long-row.ts'
import { headerPrefixBytes } from '../../../core/keyspace/rows/row-store.ts'
import { prefixes } from '../../../core/keyspace/rows/rows.ts'
import type { CacheBudget, Evictable } from './cache-budget.ts'

/** A row that was only read is held from `readBytesMin`, because reading a shorter one again costs little. */
export const longRowLimits = { rowsMax: 128, readBytesMin: 32 * 1024 } as const
/** Only the header of a string may be truncated, and no other is this long (keyspace/rows/packed-items.ts). */
export const truncatedBytesMin = 8 * 1024

/**
 * Caches long strings, because the base reads and verifies a whole value even for one byte of it. It has the first bytes of those
 * that a replica wrote most recently, which is all that overwriting a key needs, and all of those that it has edited or read. The cache
 * sees every write, so it is never stale.
 */
export class LongRows {
  /** Oldest first. */
  private readonly heads = new Map<string, Bytes>()
  private readonly wholes = new Map<string, Evictable & { readonly row: RowValue }>()
  private readonly budget: CacheBudget

  constructor(budget: CacheBudget) {
    this.budget = budget
  }

  headOf(key: string): Bytes | undefined {
    return this.heads.get(key)
  }

  get(key: string): RowValue | undefined {
    const held = this.wholes.size === 0 ? undefined : this.wholes.get(key)
    if (held !== undefined) this.budget.use(held, held.row.length)
    return held?.row
  }

  /** Records what the base has returned for a row that is in no memtable. */
  noteRead(key: string, value: Bytes): void {
    if (value.length >= longRowLimits.readBytesMin && isHeader(key)) this.hold(key, value)
  }

  /** Records a write. A null value is a delete. */
  note(key: string, value: RowValue | null): void {
    const { heads } = this
    if (heads.size > 0) heads.delete(key)
    if (this.wholes.size > 0) this.drop(key)
    if (value === null || value.length < truncatedBytesMin || !isHeader(key)) return
    if (value instanceof LongRow) {
      this.hold(key, value)
      return
    }
    // Copy the bytes, since a view would retain the whole value.
    heads.set(key, new Uint8Array(value.subarray(0, headerPrefixBytes)))
    if (heads.size > longRowLimits.rowsMax) heads.delete(heads.keys().next().value!)
  }

  clear(): void {
    this.heads.clear()
    for (const key of this.wholes.keys()) this.drop(key)
  }

  private hold(key: string, row: RowValue): void {
    const held = { row, evict: () => this.drop(key) }
    this.wholes.set(key, held)
    this.budget.use(held, row.length)
  }

  private drop(key: string): void {
    const held = this.wholes.get(key)
    if (held === undefined) return
    this.wholes.delete(key)
    this.budget.release(held)
  }
}

const isHeader = (key: string) => rowInDatabase(key).startsWith(prefixes.header)
