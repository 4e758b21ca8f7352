import { RoundhouseError } from '../../../base/errors.ts'
import { fromUtf8, quote } from '../../../base/lib/bytes.ts'
import type { Keys } from '../keys.ts'
import {
  dueKey,
  emptyRow,
  numberKey,
  prefixes,
  readNumber,
  readNumberKey,
  writeNumber,
} from '../rows/rows.ts'
import { type OpenTransaction, transactionGenerationOf } from './partition-transactions.ts'
import { logStart, type PartitionId, Partitions } from './partitions.ts'
import { producerLock } from './producer-lock.ts'
import { type BatchSequence, Producers, transactionalSide } from './producers.ts'

/**
 * The latest transaction of each producer in a partition.
 *
 * ```
 *  'n' generation(12) 'p' producer(8)                 →  number(8) deadline ms(8) [first offset(8), while it is open]
 *  'e' due(8) 'p' stream(8) partition(8) producer(8)  →  –   a sweep moves it if it is early
 * ```
 *
 * Invariant: no batch of a transaction is appended after its end, because nothing would end it again (KIP-890). Until the
 * transaction's deadline, the row rejects such a batch. After that the log clock does, so the row can expire.
 */
interface Latest {
  readonly number: number
  /** The highest deadline of the producer's transactions. */
  readonly deadlineMs: number
  /** Null once the transaction has ended. */
  readonly first: number | null
}

export type BatchTransaction = Pick<OpenTransaction, 'id' | 'number' | 'deadlineMs'>
export type EndedTransaction = Pick<OpenTransaction, 'producer' | 'number' | 'deadlineMs'>

/** How long a sweep waits before it checks a row again that is still in use. */
const recheckMs = 60_000

export class TransactionalProducers {
  private readonly keys: Keys
  private readonly partitions: Partitions
  private readonly producers: Producers

  constructor(keys: Keys, partitions = new Partitions(keys), producers = new Producers(keys)) {
    this.keys = keys
    this.partitions = partitions
    this.producers = producers
  }

  /** Like `Producers.appendOnce`. Also throws TRANSACTION_ENDED, TRANSACTION_STATE, OVERLOADED, LOCKED. */
  appendOnce(
    id: PartitionId,
    batch: BatchSequence,
    transaction: BatchTransaction,
    count: number,
    append: () => number,
  ): number {
    const { keys, partitions, producers } = this
    const { producer, epoch, sequence } = batch
    const { number, deadlineMs } = transaction
    keys.onAccess?.(producerLock(producer))
    const latest = this.find(id, producer)
    const first = latest?.number === number ? latest.first : null
    const hasEnded = latest !== null && number <= latest.number && first === null
    if (hasEnded || keys.logNowMs > deadlineMs) throw new RoundhouseError('TRANSACTION_ENDED', { producer })
    // Without the producer's sequences, a duplicate of the first batch would be appended again.
    if (first !== null && !producers.has(transactionalSide(id), producer))
      throw new RoundhouseError('PRODUCER_FORGOTTEN', { producer, sequence })
    let ownFrom = first
    const offset = producers.appendOnce(transactionalSide(id), batch, count, () => {
      const from = append()
      ownFrom ??= from
      if (first === null) {
        this.replace(id, producer, latest, { number, deadlineMs, first: from }, false)
        partitions.changeTransactions(id, ({ transactions, timestampMs: startedMs }) =>
          partitions.transactions.begin(id, transactions, {
            ...transaction,
            producer,
            epoch,
            first: from,
            startedMs,
          }),
        )
      }
      partitions.transactions.rangesOf(id, ownFrom).append({ from, to: from + count })
      return from
    })
    if (ownFrom !== null && offset >= ownFrom) return offset
    // kafkajs reuses the sequences of a request that has failed in part. Acknowledging its new records as a duplicate would let the
    // transaction commit without them. They cannot be appended either, because a late copy of the old batch looks the same.
    throw new RoundhouseError('TRANSACTION_STATE', {
      id: quote(fromUtf8(transaction.id)),
      why: `an earlier transaction has used sequence ${sequence}; start a new producer`,
    })
  }

  /** Does nothing if the transaction has ended. It is a piece of a transaction across shards, so it throws only LOCKED. */
  end(id: PartitionId, { producer, number, deadlineMs }: EndedTransaction, isCommit: boolean): void {
    this.keys.onAccess?.(producerLock(producer))
    if (this.partitions.find(id) === null && this.partitions.isGone(id.stream)) return
    const latest = this.find(id, producer)
    if (latest !== null && latest.number > number) return
    this.replace(
      id,
      producer,
      latest,
      { number, deadlineMs, first: null },
      isCommit && latest?.number === number,
    )
  }

  /** Handles a due row of this file or of partition-transactions.ts, and returns how much of `rowsMax` it has used. */
  sweep(name: string, dueMs: number, rowsMax: number): number {
    const { partitions } = this
    const { rows, logNowMs } = this.keys
    const id = { stream: readNumberKey(name, 0), partition: readNumberKey(name, 8) }
    rows.delete(dueKey(dueMs, 'partition', name))
    if (name.length === 16) {
      partitions.changeTransactions(
        id,
        found =>
          found.transactions &&
          partitions.transactions.sweep(id, found.transactions, logStart(found), rowsMax),
      )
      return rowsMax
    }
    const producer = readNumberKey(name, 16)
    const latest = this.find(id, producer)
    if (latest === null) return 1
    if (latest.first === null && logNowMs > latest.deadlineMs) rows.delete(rowOf(id, producer))
    else rows.put(dueKey(Math.max(latest.deadlineMs, logNowMs) + recheckMs, 'partition', name), emptyRow)
    return 1
  }

  /** Ends `latest` if it is open. An earlier transaction than `next` is open only if its end was lost with a shard. */
  private replace(
    id: PartitionId,
    producer: number,
    latest: Latest | null,
    next: Latest,
    isCommit: boolean,
  ): void {
    const { partitions } = this
    const { rows } = this.keys
    const first = latest?.first ?? null
    if (first !== null)
      partitions.changeTransactions(id, ({ transactions }) =>
        isCommit
          ? partitions.transactions.commit(id, transactions!, first)
          : partitions.transactions.abort(id, transactions!, first),
      )
    const bytes = new Uint8Array(next.first === null ? 16 : 24)
    writeNumber(bytes, 0, next.number)
    writeNumber(bytes, 8, Math.max(next.deadlineMs, latest?.deadlineMs ?? 0))
    if (next.first !== null) writeNumber(bytes, 16, next.first)
    rows.put(rowOf(id, producer), bytes)
    if (latest !== null) return
    const name = numberKey(id.stream) + numberKey(id.partition) + numberKey(producer)
    rows.put(dueKey(next.deadlineMs + 1, 'partition', name), emptyRow)
  }

  private find(id: PartitionId, producer: number): Latest | null {
    const bytes = this.keys.rows.get(rowOf(id, producer))
    if (bytes === undefined) return null
    const first = bytes.length > 16 ? readNumber(bytes, 16) : null
    return { number: readNumber(bytes, 0), deadlineMs: readNumber(bytes, 8), first }
  }
}

const rowOf = (id: PartitionId, producer: number) =>
  `${prefixes.node}${transactionGenerationOf(id)}p${numberKey(producer)}`
