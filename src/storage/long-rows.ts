import { glanceBytes } from '../keyspace/rows/row-store.ts'
import { prefixes } from '../keyspace/rows/rows.ts'
import type { Bytes } from '../lib/bytes.ts'

export const longRowLimits = { bytesMin: 8 * 1024, rowsMax: 128 } as const

/**
 * The beginnings of the long strings that a replica wrote last. Who overwrites a key needs its type and expiry; to take them
 * from the base, all of the old value would be read and checked. It is told of every write, so it has nothing that is old.
 */
export class LongRows {
  /** The oldest first. */
  private readonly heads = new Map<string, Bytes>()

  headOf(key: string): Bytes | undefined {
    return this.heads.get(key)
  }

  /** null: the row is deleted. */
  note(key: string, value: Bytes | null): void {
    const { heads } = this
    if (heads.size > 0) heads.delete(key)
    if (value === null || value.length < longRowLimits.bytesMin || !key.startsWith(prefixes.header)) return
    // A copy: a view would keep all of the value.
    heads.set(key, new Uint8Array(value.subarray(0, glanceBytes)))
    if (heads.size > longRowLimits.rowsMax) heads.delete(heads.keys().next().value!)
  }
}
