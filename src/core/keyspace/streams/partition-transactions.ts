import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Keys } from '../keys.ts'
import type { RowStore } from '../rows/row-store.ts'
import {
  dueKey,
  emptyRow,
  endOf,
  numberKey,
  prefixes,
  readNumber,
  readNumberKey,
  writeNumber,
} from '../rows/rows.ts'
import { type OffsetRange, OffsetRanges } from './offset-ranges.ts'

/**
 * The offsets of a partition that belong to open and aborted Kafka transactions. Their records are in the log like any
 * others, and no markers are stored. The rows share a generation, so one garbage row deletes them with their stream.
 *
 * ```
 *  'n' generation(12) 'a' …           the aborted ranges (offset-ranges.ts)
 *  'n' generation(12) 'o' first(8)    an open transaction, by its first offset:
 *                                     is aborted(1) producer(8) epoch(8) number(8) started ms(8) deadline ms(8) ID
 *  'n' generation(12) 'r' first(8) …  its ranges
 *  'n' generation(12) 'p' …           see transactional-producers.ts
 *  'e' 0(8) 'p' stream(8) partition(8)  –   the partition has ranges left to move or remove
 * ```
 *
 * A commit discards the transaction's ranges, and an abort moves them to the aborted ones. Sweeps continue a move that
 * is too long for one entry, and the transaction counts as open until then.
 *
 * Invariant: an offset in the log below the first open one is aborted if and only if it is in an aborted range.
 */
export interface TransactionState {
  readonly open: number
  /** The number of open transactions whose ranges are being moved. */
  readonly aborting: number
  /** The first offset of the oldest open transaction, or 0 without one. */
  readonly firstOpen: number
  /** No aborted range ends after this offset. */
  readonly abortedTo: number
  /** The total length of the aborted ranges. */
  readonly abortedRecords: number
}

export interface OpenTransaction {
  /** The transactional ID. */
  readonly id: string
  readonly producer: number
  readonly epoch: number
  /** It rises with each transaction of the producer. */
  readonly number: number
  /** The offset and the time of its first record in this partition. */
  readonly first: number
  readonly startedMs: number
  readonly deadlineMs: number
}

interface PartitionId {
  readonly stream: number
  readonly partition: number
}

export const partitionTransactionLimits = {
  /** Open transactions per partition. */
  openMax: 10_000,
  /** The ranges that a command moves or removes itself. One entry can end a transaction in many partitions. */
  inlineRangesMax: 32,
} as const

/** The rows of all partitions are in this range. */
export const allTransactionRows = [`${prefixes.node}\x02`, `${prefixes.node}\x03`] as const

const none: TransactionState = { open: 0, aborting: 0, firstOpen: 0, abortedTo: 0, abortedRecords: 0 }

/** The methods that write take the state from the partition's row and return the new one, which the caller must store. */
export class PartitionTransactions {
  private readonly keys: Pick<Keys, 'rows'>

  constructor(keys: Pick<Keys, 'rows'>) {
    this.keys = keys
  }

  /** Throws OVERLOADED. */
  begin(id: PartitionId, given: TransactionState | null, transaction: OpenTransaction): TransactionState {
    const state = given ?? none
    const { openMax } = partitionTransactionLimits
    if (state.open >= openMax)
      throw new RoundhouseError('OVERLOADED', { what: 'open transactions in a partition', max: openMax })
    this.keys.rows.put(openRow(id, transaction.first), encodeOpen(transaction))
    return { ...state, open: state.open + 1, firstOpen: state.open > 0 ? state.firstOpen : transaction.first }
  }

  /** The ranges of the open transaction that starts at `first`. */
  rangesOf(id: PartitionId, first: number): OffsetRanges {
    return new OffsetRanges(this.keys.rows, prefixes.node + rangesPartOf(id, first))
  }

  abortedOf(id: PartitionId): OffsetRanges {
    return new OffsetRanges(this.keys.rows, abortedPrefixOf(id))
  }

  /** Lists the open transactions from offset `from` on, oldest first. */
  list(
    id: PartitionId,
    from: number,
    countMax = Number.POSITIVE_INFINITY,
  ): (OpenTransaction & { readonly isAborted: boolean })[] {
    const found = []
    for (const [row, bytes] of this.keys.rows.range(openRow(id, from), endOf(openPrefixOf(id))))
      if (found.push(decodeOpen(row, bytes)) >= countMax) break
    return found
  }

  /** Returns the oldest open transaction of each partition in the shard. It visits only partitions that have rows here. */
  oldestOfEach(): (PartitionId & OpenTransaction)[] {
    const found = []
    for (let from: string = allTransactionRows[0]; ; ) {
      const [next] = this.keys.rows.range(from, allTransactionRows[1])
      if (next === undefined) return found
      const id = partitionOfRow(next[0])
      for (const oldest of this.list(id, 0, 1)) found.push({ ...id, ...oldest })
      from = endOf(prefixes.node + transactionGenerationOf(id))
    }
  }

  commit(id: PartitionId, state: TransactionState, first: number): TransactionState | null {
    const { inlineRangesMax } = partitionTransactionLimits
    const ranges = this.rangesOf(id, first)
    const found = ranges.after(first, inlineRangesMax + 1)
    // A garbage row costs another entry, which most transactions can avoid.
    if (found.length > inlineRangesMax)
      this.keys.rows.put(prefixes.garbage + rangesPartOf(id, first), emptyRow)
    else for (const range of found) ranges.delete(range)
    return this.close(id, state, first)
  }

  abort(id: PartitionId, state: TransactionState, first: number): TransactionState | null {
    const { rows } = this.keys
    const marked = Uint8Array.from(rows.get(openRow(id, first))!)
    marked[0] = 1
    rows.put(openRow(id, first), marked)
    const aborting = { ...state, aborting: state.aborting + 1 }
    return this.move(id, aborting, first, partitionTransactionLimits.inlineRangesMax)
  }

  /** Returns `given` if the range is already aborted. */
  addAborted(id: PartitionId, given: TransactionState | null, range: OffsetRange): TransactionState {
    const state = given ?? none
    if (!this.abortedOf(id).add(range)) return state
    const abortedRecords = state.abortedRecords + range.to - range.from
    return { ...state, abortedTo: Math.max(state.abortedTo, range.to), abortedRecords }
  }

  /** Removes the aborted ranges that have left the log. One that ends at its start stays, because it may be the tail. */
  trim(
    id: PartitionId,
    state: TransactionState | null,
    logStart: number,
    rangesMax: number = partitionTransactionLimits.inlineRangesMax,
  ): TransactionState | null {
    if (state === null) return null
    const aborted = this.abortedOf(id)
    const gone = aborted.after(0, rangesMax).filter(({ to }) => to < logStart)
    if (gone.length === rangesMax) this.continueLater(id)
    let { abortedRecords } = state
    for (const range of gone) {
      aborted.delete(range)
      abortedRecords -= range.to - range.from
    }
    return unlessEmpty({ ...state, abortedRecords })
  }

  /** Continues what `abort` and `trim` have left. */
  sweep(
    id: PartitionId,
    state: TransactionState,
    logStart: number,
    rangesMax: number,
  ): TransactionState | null {
    if (state.aborting === 0) return this.trim(id, state, logStart, rangesMax)
    this.continueLater(id)
    return this.move(id, state, this.list(id, state.firstOpen).find(each => each.isAborted)!.first, rangesMax)
  }

  drop(id: PartitionId): void {
    this.keys.rows.put(prefixes.garbage + transactionGenerationOf(id), emptyRow)
  }

  private move(
    id: PartitionId,
    given: TransactionState,
    first: number,
    rangesMax: number,
  ): TransactionState | null {
    const ranges = this.rangesOf(id, first)
    const found = ranges.after(first, rangesMax + 1)
    let state = given
    for (const range of found.slice(0, rangesMax)) {
      ranges.delete(range)
      state = this.addAborted(id, state, range)
    }
    if (found.length <= rangesMax) return this.close(id, { ...state, aborting: state.aborting - 1 }, first)
    this.continueLater(id)
    return state
  }

  private close(id: PartitionId, state: TransactionState, first: number): TransactionState | null {
    this.keys.rows.delete(openRow(id, first))
    const open = state.open - 1
    const firstOpen = open === 0 ? 0 : this.list(id, state.firstOpen, 1)[0]!.first
    return unlessEmpty({ ...state, open, firstOpen })
  }

  private continueLater({ stream, partition }: PartitionId): void {
    this.keys.rows.put(dueKey(0, 'partition', numberKey(stream) + numberKey(partition)), emptyRow)
  }
}

/** Yields the aborted ranges, then those of each open transaction. */
export function* hiddenRanges(rows: RowStore, id: PartitionId): Generator<OffsetRange> {
  const transactions = new PartitionTransactions({ rows })
  const open = transactions.list(id, 0).map(({ first }) => transactions.rangesOf(id, first))
  for (const ranges of [transactions.abortedOf(id), ...open]) yield* ranges.after(0, Number.POSITIVE_INFINITY)
}

const unlessEmpty = (state: TransactionState) => (state.open + state.abortedRecords === 0 ? null : state)

/** Its first byte sets it apart from the generations of collections and of producer-times.ts. */
export function transactionGenerationOf({ stream, partition }: PartitionId): string {
  return `\x02${numberKey(stream).slice(1)}${numberKey(partition).slice(4)}`
}

function partitionOfRow(row: string): PartitionId {
  const numberAt = (from: number, to: number) => readNumberKey(row.slice(from, to).padStart(8, '\0'), 0)
  return { stream: numberAt(2, 9), partition: numberAt(9, 13) }
}

export const abortedPrefixOf = (id: PartitionId): string => `${prefixes.node}${transactionGenerationOf(id)}a`
export const openPrefixOf = (id: PartitionId): string => `${prefixes.node}${transactionGenerationOf(id)}o`
const openRow = (id: PartitionId, first: number) => openPrefixOf(id) + numberKey(first)
const rangesPartOf = (id: PartitionId, first: number) => `${transactionGenerationOf(id)}r${numberKey(first)}`

const idAt = 41

function encodeOpen({ id, producer, epoch, number, startedMs, deadlineMs }: OpenTransaction): Bytes {
  const name = fromUtf8(id)
  const bytes = new Uint8Array(idAt + name.length)
  for (const [i, value] of [producer, epoch, number, startedMs, deadlineMs].entries())
    writeNumber(bytes, 1 + 8 * i, value)
  bytes.set(name, idAt)
  return bytes
}

function decodeOpen(row: string, bytes: Bytes): OpenTransaction & { readonly isAborted: boolean } {
  return {
    id: toUtf8(bytes.subarray(idAt)),
    producer: readNumber(bytes, 1),
    epoch: readNumber(bytes, 9),
    number: readNumber(bytes, 17),
    first: readNumberKey(row, row.length - 8),
    startedMs: readNumber(bytes, 25),
    deadlineMs: readNumber(bytes, 33),
    isAborted: bytes[0] === 1,
  }
}

export const transactionStateBytes = 40

export function writeTransactionState(bytes: Uint8Array, at: number, state: TransactionState): void {
  const { open, aborting, firstOpen, abortedTo, abortedRecords } = state
  for (const [i, value] of [open, aborting, firstOpen, abortedTo, abortedRecords].entries())
    writeNumber(bytes, at + 8 * i, value)
}

export function readTransactionState(bytes: Bytes, at: number): TransactionState {
  return {
    open: readNumber(bytes, at),
    aborting: readNumber(bytes, at + 8),
    firstOpen: readNumber(bytes, at + 16),
    abortedTo: readNumber(bytes, at + 24),
    abortedRecords: readNumber(bytes, at + 32),
  }
}
