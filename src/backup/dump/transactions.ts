/** Keeps transactions whole in a backup: those across shards, and those of Kafka, which end with one. */
import { sum } from '../../base/lib/lists.ts'
import type { RowStore } from '../../core/keyspace/rows/row-store.ts'
import type { OffsetRange } from '../../core/keyspace/streams/offset-ranges.ts'
import { hiddenRanges } from '../../core/keyspace/streams/partition-transactions.ts'
import { logStart, type Partition, type PartitionId } from '../../core/keyspace/streams/partitions.ts'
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

/** A partition without open transactions. */
export interface Decided extends PartitionId, Partition {
  /** Ascending. */
  readonly aborted: readonly OffsetRange[]
}

/**
 * Aborts the Kafka transactions that are open in a shard's copy. They are open in the other copies too, and no restore reads their
 * pending offsets or their producers, so nothing is left of them.
 */
export function decided(rows: RowStore, partition: PartitionId & Partition): Decided {
  if (partition.transactions === null) return { ...partition, aborted: [] }
  const aborted = [...hiddenRanges(rows, partition)]
    .map(({ from, to }) => ({ from: Math.max(from, partition.start), to: Math.min(to, partition.end) }))
    .filter(({ from, to }) => from < to)
    .sort((a, b) => a.from - b.from)
  const abortedRecords = sum(aborted.map(({ from, to }) => to - from))
  const state = { open: 0, aborting: 0, firstOpen: 0, abortedTo: aborted.at(-1)?.to ?? 0, abortedRecords }
  return { ...partition, aborted, transactions: abortedRecords === 0 ? null : state }
}

export const abortedInLog = (partition: Decided): number =>
  sum(partition.aborted.map(({ from, to }) => Math.max(0, to - Math.max(from, logStart(partition)))))

/** The offset after the last committed record, or the start. */
export const committedEndOf = ({ end, aborted }: Decided): number =>
  aborted.reduceRight((last, { from, to }) => (to === last ? from : last), end)
