import type { RowStore } from '../../core/keyspace/rows/row-store.ts'
import { lastTransactedIn, preparedIn } from '../../core/keyspace/transactions/rows.ts'

/**
 * Whether a shard's copy could disagree with the other copies about a transaction across shards. A backup for whose
 * copies this is all false has every transaction entirely or not at all.
 *
 * A shard applies its piece only after all other shards have prepared theirs. If a copy has a transaction that was applied
 * before any copy was made, every other copy therefore has its piece too, either applied or still prepared. Without a
 * barrier, `startRevision` is the shard's revision before the first copy. At a barrier it is null: a barrier respects
 * causality, so it includes the preparations of every transaction that it includes.
 */
export function maySplitTransaction(rows: RowStore, startRevision: number | null): boolean {
  if (startRevision !== null && lastTransactedIn(rows) > startRevision) return true
  for (const [, { writes }] of preparedIn(rows)) if (writes.length > 0) return true
  return false
}
