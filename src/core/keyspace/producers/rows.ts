/**
 * The rows of Kafka's transactional producers. An ID is in the shard of its name, and has one row in either index.
 *
 * ```
 *  'T' 'c'                          the number of IDs (8)
 *  'T' 'i' id                       TransactionalId, as JSON
 *  'T' 'o' due(8) id                –   an unfinished transaction, by the time at which the leader aborts it
 *  'T' 'x' expiry(8) id             –   every other ID
 *  'T' 'f' …, 'T' 'g' …             see ended.ts
 * ```
 */
import type { RowStore } from '../rows/row-store.ts'
import { numberKey, prefixes } from '../rows/rows.ts'

export const producerKeys = {
  count: `${prefixes.transactionalId}c`,
  ids: `${prefixes.transactionalId}i`,
  unfinished: `${prefixes.transactionalId}o`,
  idle: `${prefixes.transactionalId}x`,
  ended: `${prefixes.transactionalId}f`,
  endedByDeadline: `${prefixes.transactionalId}g`,
} as const

/** Shards enforce these while applying, so changing one needs a feature level. */
export const transactionalLimits = {
  /** The IDs of a shard. */
  idsMax: 100_000,
  /** An unused ID expires after this time, as in Kafka. */
  idleMs: 7 * 24 * 3_600_000,
  /** A full shard removes its least recently used ID, once that has been unused for this long. Flink uses each ID only once. */
  evictableMs: 3_600_000,
  timeoutMsMax: 24 * 3_600_000,
  /** The participants of one transaction. The commands that end it must fit in one entry. */
  partitionsMax: 8_000,
  groupsMax: 100,
  /** The offsets of one transaction in one group, as stored. */
  offsetBytesMax: 2 * 1024 * 1024,
  /** The node that fences a producer has this long to abort its transaction, before the leader does it. */
  abortMs: 2_000,
  /** The IDs that one call lists or removes. */
  pageIds: 1_000,
  /** Epochs have 16 bits with a sign. No producer gets the highest, so that each can be fenced. */
  epochMax: 2 ** 15 - 1,
}

export interface ProducerEpoch {
  readonly producerId: number
  readonly epoch: number
}

/** Identifies a transaction to the partitions and groups that take part in it. */
export interface TransactionRef {
  readonly producer: number
  /** It rises with each transaction of an ID, across epochs. */
  readonly number: number
  /** By the log clock. */
  readonly deadlineMs: number
}

/** The slot locates the partition even after its stream is deleted. */
export type AddedPartition = readonly [stream: number, partition: number, slot: number]

export interface Transaction extends TransactionRef {
  /**
   * The number of the ID's transaction before this one. Null if the ID was `Empty`, in which case no EndTxn of this epoch has
   * succeeded. 0 if that transaction has `hasSeveralCommits`. Absent below `featureLevels.priorTransactions`.
   */
  readonly priorNumber?: number | null
  /** Whether the producer has announced offsets more than once, so that a connection cannot tell when it has received them all. */
  readonly hasSeveralCommits?: true
  readonly startedMs: number
  readonly partitions: readonly AddedPartition[]
  readonly groups: readonly string[]
}

/** Kafka's names. In PrepareAbort the producer is fenced, and its transaction is still open. */
export type TransactionalState = 'Empty' | 'Ongoing' | 'PrepareAbort' | 'CompleteCommit' | 'CompleteAbort'

export interface TransactionalId extends ProducerEpoch {
  readonly state: TransactionalState
  /** The producer that may still claim the current epoch: it has requested that itself (KIP-360), or has timed out (KIP-588). */
  readonly previous: ProducerEpoch | null
  /** The user who owns the ID. Null without access control. */
  readonly owner: string | null
  readonly timeoutMs: number
  /** The time and the number of the latest change. */
  readonly changedMs: number
  readonly version: number
  /** The unfinished transaction, or else the last one, which may lack partitions (`EndRequest`). */
  readonly transaction: Transaction | null
}

export const isUnfinished = ({ state }: Pick<TransactionalId, 'state'>): boolean =>
  state === 'Ongoing' || state === 'PrepareAbort'

/** Returns up to `countMax` names from an index, whose time is not after `nowMs`. */
export function dueIn(
  rows: Pick<RowStore, 'range'>,
  index: string,
  nowMs: number,
  countMax: number,
): string[] {
  const names: string[] = []
  for (const [key] of rows.range(index, index + numberKey(nowMs + 1), true))
    if (names.push(key.slice(index.length + 8)) >= countMax) break
  return names
}
