import { rowInDatabase } from '../../../keyspace/rows/database-rows.ts'
import { headerPrefixBytes } from '../../../keyspace/rows/row-store.ts'
import { prefixes } from '../../../keyspace/rows/rows.ts'
import type { Bytes } from '../../../lib/bytes.ts'

export const longRowLimits = { bytesMin: 8 * 1024, rowsMax: 128 } as const

/**
 * Caches the first bytes of the long strings that a replica wrote most recently. Overwriting a key needs its type and
 * expiry, and fetching those from the base would read and verify the whole old value. The cache sees every write, so it
 * is never stale.
 */
export class LongRows {
  /** Oldest first. */
  private readonly heads = new Map<string, Bytes>()

  headOf(key: string): Bytes | undefined {
    return this.heads.get(key)
  }

  /** Records a write. A null value is a delete. */
  note(key: string, value: Bytes | null): void {
    const { heads } = this
    if (heads.size > 0) heads.delete(key)
    if (
      value === null ||
      value.length < longRowLimits.bytesMin ||
      !rowInDatabase(key).startsWith(prefixes.header)
    )
      return
    // Copy the bytes, since a view would retain the whole value.
    heads.set(key, new Uint8Array(value.subarray(0, headerPrefixBytes)))
    if (heads.size > longRowLimits.rowsMax) heads.delete(heads.keys().next().value!)
  }
}
