import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, fromLatin1, readUint32, toLatin1, toUtf8, writeUint32 } from '../../../base/lib/bytes.ts'
import { crc32 } from '../../../base/lib/crc.ts'
import { type Packed, PackedWalk, pack } from '../../../base/lib/packed.ts'
import { Slices } from '../../../base/lib/slices.ts'
import type { Keys } from '../keys.ts'
import { limits } from '../limits.ts'
import type { StoredRun } from '../rows/row-store.ts'
import {
  emptyRow,
  endOf,
  numberKey,
  prefixes,
  readCount,
  readNumber,
  readNumberKey,
  systemRows,
  writeCount,
  writeNumber,
} from '../rows/rows.ts'
import { ChangedPartitions } from './changed-partitions.ts'
import { type CompactedPart, CompactedRows, type Cutoffs, keepAll, lastOfKeys } from './compacted.ts'
import { widthAt } from './compressed-batch.ts'
import { DeletedStreams, type IdRange, isGone } from './deleted-streams.ts'
import { expandRun } from './expand.ts'
import type { OffsetRange, OffsetRanges } from './offset-ranges.ts'
import {
  PartitionTransactions,
  partitionTransactionLimits,
  readTransactionState,
  type TransactionState,
  transactionStateBytes,
  writeTransactionState,
} from './partition-transactions.ts'
import { ProducerTimes } from './producer-times.ts'
import { keepRecord, recordStamp, stampEndAt } from './record.ts'
import { type Isolation, type Page, type PartitionRange, readVisible } from './visible-records.ts'

/**
 * Stream partitions. Each has one row and a record log (rows/row-store.ts). The row is the authority on where the log
 * starts and ends, and is identical on all replicas.
 *
 * ```
 *  'p' stream id(8) partition(8)  →  form(1) start(7) end(8) timestamp ms(8) chain(4) birth(8) [compacted]
 *                                    [transactions] routing key
 *                                    compacted, if form & 1: generation(12) to(8) records(8) bytes(8)
 *                                    transactions, if form & 2: see partition-transactions.ts
 *  'c' streams                    →  next(8), then each live stream ID below it(8), ascending
 *  'c' settings stream id(8)      →  the revision of the stream's settings(8), if they have changed
 * ```
 *
 * Offsets are dense from 0 and never reused, because `end` never decreases. Compaction removes superseded records and
 * moves the rest into rows (compacted.ts); only that part has gaps. Timestamps never decrease either, so a time is
 * found by binary search. The *chain* is a running checksum over the checksums of all appended records: replicas with
 * different records have different rows, which `verify` detects. Everything is keyed by stream ID, which is never
 * reused, so a stream recreated under the same name starts empty. *Birth* is the revision that created the partition's
 * log, and names it.
 *
 * Deletion is permanent. A late append to a deleted stream must be rejected, or its record would be acknowledged and
 * then dropped. The shard therefore tracks deleted IDs. The catalog assigns IDs sequentially, so every ID below *next*
 * is deleted unless the row lists it. This is exact, and its size is bounded by the number of live streams
 * (`streamsMax`).
 */
export interface PartitionId {
  readonly stream: number
  readonly partition: number
}

export interface Partition {
  readonly start: number
  /** The offset that the next record will get. */
  readonly end: number
  /** Timestamp of the last record in ms since 1970, or 0 if there has been none. */
  readonly timestampMs: number
  readonly chain: number
  readonly birth: number
  /** Null if the partition was never compacted or its compacted part has been trimmed away. */
  readonly compacted: CompactedPart | null
  /** Null without open transactions and aborted ranges. */
  readonly transactions: TransactionState | null
  /** The routing key, which determines the partition's slot. Commands on the partition use it as their key. */
  readonly key: Bytes
}

/** Records before this offset are in rows, and the rest are in the log. */
export function logStart({ start, compacted }: Pick<Partition, 'start' | 'compacted'>): number {
  return compacted === null ? start : compacted.to
}

export interface Records extends PartitionRange, Page {}

/** Counts the stored records, including open ones, and trimmed and aborted ones that have not been removed yet. */
export function recordCount(partition: Partition): number {
  return partition.end - logStart(partition) + (partition.compacted?.records ?? 0)
}

/** The plan for the next compaction step. */
export interface CompactionStep {
  /** The range [from, to) leaves the log, and only `records` are retained. */
  readonly from: number
  readonly to: number
  readonly offsets: readonly number[]
  readonly records: readonly Bytes[]
  /** The previously compacted part has records to remove. */
  readonly isSweepDue: boolean
}

/** A record that is copied with its offset and timestamp. */
export interface CopiedRecord {
  readonly offset: number
  readonly timestampMs: number
  readonly record: Bytes
}

const fixedBytes = 36
const compactedBytes = 36
/** Limits of one compaction step, which must fit in one entry. */
export const stepLimits = { records: 1_000, bytes: 1024 * 1024 }
/**
 * `end` must remain a safe integer, and this leaves room for as many appends again. Checked on apply, by every replica.
 */
const copyOffsetMax = 2 ** 52

export class Partitions {
  private readonly keys: Keys
  readonly producerTimes: ProducerTimes
  readonly transactions: PartitionTransactions
  /** The state machine fills this, because the effects of scripts write rows directly. */
  readonly changed = new ChangedPartitions()

  constructor(keys: Keys) {
    this.keys = keys
    this.producerTimes = new ProducerTimes(keys.rows)
    this.transactions = new PartitionTransactions(keys)
  }

  /** Returns null if nothing has been appended to the partition in this shard. */
  find(id: PartitionId): Partition | null {
    const bytes = this.keys.rows.get(partitionRow(id))
    return bytes === undefined ? null : decodePartition(bytes)
  }

  rangeOf(id: PartitionId, { start, end, transactions }: Partition = this.find(id) ?? empty): PartitionRange {
    if (transactions === null) return { start, visibleEnd: end, stable: end, end }
    const stable = transactions.open === 0 ? end : Math.max(start, transactions.firstOpen)
    // Aborted ranges never touch, so the offset before this one is committed.
    const [tail] = transactions.abortedTo < stable ? [] : this.transactions.abortedOf(id).after(stable - 1, 1)
    return { start, visibleEnd: Math.max(start, Math.min(stable, tail?.from ?? stable)), stable, end }
  }

  /** The stored records that a reader of committed records does not get: aborted ones, and all from the stable offset on. */
  hiddenCount(id: PartitionId, found: Partition): number {
    if (found.transactions === null) return 0
    const { stable, end } = this.rangeOf(id, found)
    const aborted = this.transactions.abortedOf(id)
    const first = logStart(found)
    // The total of the aborted ranges includes those that have left the log, and those that count as open here.
    let count = end - stable + found.transactions.abortedRecords
    for (const { from, to } of aborted.after(0, partitionTransactionLimits.inlineRangesMax))
      count -= Math.max(0, Math.min(to, first) - from)
    for (const { from, to } of aborted.after(stable, partitionTransactionLimits.openMax))
      count -= to - Math.max(from, stable)
    return Math.min(count, end - first)
  }

  /** Does nothing if the partition does not exist. The write of its row wakes the waiting readers. */
  changeTransactions(id: PartitionId, change: (found: Partition) => TransactionState | null): void {
    const found = this.find(id)
    if (found !== null) this.store(id, { ...found, transactions: change(found) })
  }

  /** Marks records as aborted. The same entry must have appended them, so that no reader has seen them. */
  hide(id: PartitionId, range: OffsetRange): void {
    this.changeTransactions(id, ({ transactions }) => this.transactions.addAborted(id, transactions, range))
  }

  /** Appends all `records` (record.ts) and returns the offset of the first. Throws NO_SUCH_STREAM. */
  append(id: PartitionId, key: Bytes, records: readonly Packed[]): number {
    this.access(id)
    const { term, logNowMs, level } = this.keys
    const found = this.find(id) ?? this.create(id, key)
    // A restored partition can be ahead of this cluster's clock.
    const timestampMs = level >= featureLevels.imageKinds ? Math.max(logNowMs, found.timestampMs) : logNowMs
    const stamp = recordStamp(timestampMs, term)
    this.keys.rows.records.append(partitionLog(id, found.birth), found.end, records, stamp)
    let first = found.end
    for (const packed of records) {
      this.producerTimes.add(id, first, packed)
      first += packed.count
    }
    this.store(id, {
      ...found,
      end: records.reduce((end, { count }) => end + count, found.end),
      timestampMs,
      chain: chained(found.chain, records),
    })
    return found.end
  }

  /**
   * Appends records from another cluster with their original offsets and timestamps, and returns the new end. `at` must
   * be the current end, so a repeated or concurrent copy is applied only once. An empty partition skips ahead to `at`.
   * The records of a run share a timestamp. Throws OFFSET_OUT_OF_RANGE, NO_SUCH_STREAM.
   */
  copy(id: PartitionId, key: Bytes, at: number, timesMs: readonly number[], runs: readonly Packed[]): number {
    this.access(id)
    checkCopiedOffset(at)
    const { term, logNowMs, revision, rows } = this.keys
    let found = this.find(id) ?? this.create(id, key)
    if (at !== found.end) {
      if (at < found.end || found.start !== found.end) throw outOfRange(id, at, found.start, found.end)
      // A log cannot have gaps, so start a new one at `at`.
      rows.records.drop(partitionLog(id, found.birth))
      found = { ...found, start: at, end: at, birth: revision }
    }
    let { timestampMs } = found
    const log = partitionLog(id, found.birth)
    let end = at
    for (const [i, run] of runs.entries()) {
      // Timestamps must not decrease or pass the log clock, which stamps the next ordinary append.
      timestampMs = Math.max(timestampMs, Math.min(timesMs[i]!, logNowMs))
      rows.records.append(log, end, [run], recordStamp(timestampMs, term))
      this.producerTimes.add(id, end, run)
      end += run.count
    }
    this.store(id, { ...found, end, timestampMs, chain: chained(found.chain, runs) })
    return end
  }

  /** A prepared append has promised its offset, so it locks the partition. Throws LOCKED. */
  private access(id: PartitionId): void {
    this.keys.onAccess?.(lockOf(id))
  }

  /**
   * Creates a partition unless its stream is deleted. This is the only check needed: a drop removes a stream's
   * partition rows in the entry that records the deletion, and partition-loads.ts checks too. The deletion is itself a
   * row, so it survives snapshots, restarts and leader changes, and it is never undone. A retry of an append that was
   * applied before the deletion does not get here, because its session has the reply.
   */
  create(id: PartitionId, key: Bytes): Partition {
    if (this.isGone(id.stream))
      throw new RoundhouseError('NO_SUCH_STREAM', { stream: toUtf8(key).replace(/\/\d+$/, '') })
    return { ...empty, birth: this.keys.revision, key }
  }

  /**
   * Reads records starting at `from`, at least one if that is in [start, visibleEnd). With `keepsBatches`, an item may be a
   * compressed batch, which can start before `from`. Throws OFFSET_OUT_OF_RANGE, CORRUPT.
   */
  read(
    id: PartitionId,
    from: number,
    countMax: number,
    bytesMax: number,
    keepsBatches = false,
    isolation: Isolation = 'committed',
  ): Records {
    const found = this.find(id) ?? empty
    const { start, visibleEnd, stable, end } = this.rangeOf(id, found)
    // A reader that waited at an aborted tail has lost nothing if only that tail was truncated.
    const isLost = from < start && !this.transactions.abortedOf(id).covers({ from, to: start })
    if (isLost || from > end) throw outOfRange(id, from, start, end)
    const { compacted } = found
    // Compaction stops at the stable offset and drops aborted records, so these rows need no filter.
    if (compacted !== null && from < compacted.to) {
      const { records, offsets } = new CompactedRows(this.keys.rows, compacted).read(from, countMax, bytesMax)
      if (records.length > 0)
        return {
          start,
          visibleEnd,
          stable,
          end,
          records: Slices.of(records),
          offsets,
          next: offsets.at(-1)! + 1,
        }
    }
    const first = Math.max(from, logStart(found))
    const to = isolation === 'committed' ? stable : end
    const page = readVisible(
      this.hiddenFrom(id, found, first, isolation),
      first,
      to,
      countMax,
      bytesMax,
      (at, until, bytes) => this.readRun(id, found, at, until, bytes, keepsBatches),
    )
    const { records, next } = page
    const offsets = records.length === 0 ? null : first === from ? page.offsets : offsetsIn(page, first)
    return { start, visibleEnd, stable, end, records, offsets, next }
  }

  private hiddenFrom(
    id: PartitionId,
    { transactions: state }: Partition,
    from: number,
    isolation: Isolation,
  ): OffsetRanges[] {
    if (state === null) return []
    const { transactions } = this
    const hidden = from < state.abortedTo ? [transactions.abortedOf(id)] : []
    if (isolation === 'decided' || (isolation === 'uncommitted' && state.aborting > 0))
      for (const { first, isAborted } of transactions.list(id, state.firstOpen))
        if (isAborted || isolation === 'decided') hidden.push(transactions.rangesOf(id, first))
    return hidden
  }

  private readRun(
    id: PartitionId,
    found: Partition,
    from: number,
    to: number,
    bytesMax: number,
    keepsBatches: boolean,
  ): Page {
    const run = this.keys.rows.records.read(partitionLog(id, found.birth), from, to, bytesMax)
    const isDense = run.to - run.from === run.items.length
    // A batch that starts before the log has records that were truncated or compacted away, and must not be seen.
    const isKept = keepsBatches && run.from >= logStart(found)
    if (isKept) return { records: run.items, offsets: isDense ? null : offsetsOf(run), next: run.to }
    const last = keepsBatches ? Math.min(to, offsetsOf(run)[1] ?? to) : to
    const records = expandRun(run, from, last, bytesMax)
    return { records, offsets: null, next: from + records.length }
  }

  /** Returns the first offset with a timestamp at or after `timestampMs`, or the end. Throws CORRUPT. */
  seek(id: PartitionId, timestampMs: number): number {
    const found = this.find(id) ?? empty
    const { start, end, timestampMs: lastMs, compacted } = found
    if (start === end || timestampMs > lastMs) return end
    const retained =
      compacted === null
        ? null
        : new CompactedRows(this.keys.rows, compacted).seek(timestampMs, start, compacted.to)
    return retained ?? this.seekInLog(id, found, timestampMs)
  }

  private seekInLog(id: PartitionId, found: Partition, timestampMs: number): number {
    // There may be no log after the compacted part yet.
    if (logStart(found) === found.end) return found.end
    return this.keys.rows.records.seek(partitionLog(id, found.birth), timestampMs)
  }

  /** Discards the records before `start`. Does nothing if they are already gone. Throws OFFSET_OUT_OF_RANGE. */
  trim(id: PartitionId, start: number): number {
    const found = this.find(id) ?? empty
    if (start > found.end) throw outOfRange(id, start, found.start, found.end)
    if (start <= found.start) return found.start
    const { rows } = this.keys
    if (start > logStart(found)) rows.records.trim(partitionLog(id, found.birth), start)
    this.producerTimes.trim(id, start)
    let { compacted } = found
    if (compacted !== null && start >= compacted.to) {
      this.dropCompacted(found)
      compacted = null
    } else if (compacted !== null) {
      const retained = new CompactedRows(rows, compacted)
      // Later compaction steps remove whatever exceeds this budget.
      retained.sweep(start, keepAll, found.end, limits.sweepRowsMax)
      compacted = retained.partTo(compacted.to)
    }
    const transactions = this.transactions.trim(id, found.transactions, logStart({ start, compacted }))
    this.store(id, { ...found, start, compacted, transactions })
    return start
  }

  private dropCompacted({ compacted }: Partition): void {
    if (compacted !== null) this.keys.rows.put(prefixes.garbage + compacted.generation, emptyRow)
  }

  // --- Compaction -----------------------------------------------------------------------------------------------------

  /**
   * Reads the first log records older than `supersededMs` and decides which of them `compact` retains. Only the leader runs
   * this, outside of apply, because a replica that failed to read its log would otherwise diverge.
   */
  nextStep(id: PartitionId, cutoffs: Cutoffs): CompactionStep {
    const beforeMs = cutoffs.supersededMs
    const found = this.find(id) ?? empty
    const { timestampMs, compacted } = found
    const { start, visibleEnd, stable } = this.rangeOf(id, found)
    const from = logStart(found)
    const isSweepDue =
      compacted !== null && new CompactedRows(this.keys.rows, compacted).isDue(start, cutoffs, visibleEnd)
    // Only a committed record may supersede another. What is below the stable offset never changes, even on a stale replica.
    const until = beforeMs > timestampMs ? stable : Math.min(stable, this.seekInLog(id, found, beforeMs))
    const page = readVisible(
      this.hiddenFrom(id, found, from, 'committed'),
      from,
      until,
      stepLimits.records,
      stepLimits.bytes,
      (at, to, bytes) => this.readRun(id, found, at, to, bytes, false),
    )
    return { from, to: page.next, ...lastOfKeys(offsetsIn(page, from), page.records.views()), isSweepDue }
  }

  /**
   * Removes [from, to) from the log, stores the retained records as rows, and deletes the rows that they supersede.
   * Does nothing if the log no longer starts at `from`, which means that another proposal won. Returns the start of the
   * log.
   */
  compact(
    id: PartitionId,
    { from, to, offsets, records }: Omit<CompactionStep, 'isSweepDue'>,
    cutoffs: Cutoffs,
  ): number {
    const found = this.find(id)
    if (found === null) return 0
    const { visibleEnd, stable } = this.rangeOf(id, found)
    if (from !== logStart(found) || to > stable) return logStart(found)
    const retained = this.compactedOf(found)
    retained.sweep(found.start, cutoffs, visibleEnd, limits.sweepRowsMax)
    for (const [i, offset] of offsets.entries()) retained.add(offset, records[i]!, cutoffs.supersededMs)
    if (to > from) this.keys.rows.records.trim(partitionLog(id, found.birth), to)
    const transactions = this.transactions.trim(id, found.transactions, to)
    this.store(id, { ...found, compacted: retained.partTo(to), transactions })
    return to
  }

  private compactedOf({ compacted }: Partition): CompactedRows {
    return new CompactedRows(
      this.keys.rows,
      compacted ?? { generation: this.keys.birth(), records: 0, bytes: 0 },
    )
  }

  /**
   * Like `copy`, for a source with gaps: `records` are all that remain from `at` up to the last of them. They go into
   * the compacted part, which allows gaps, so the log must be empty. Throws OFFSET_OUT_OF_RANGE, NO_SUCH_STREAM,
   * NOT_COMPACTED.
   */
  copyCompacted(id: PartitionId, key: Bytes, at: number, records: readonly CopiedRecord[]): number {
    this.access(id)
    const { term, logNowMs, revision, rows } = this.keys
    let found = this.find(id) ?? this.create(id, key)
    checkCopiedOffset(records.at(-1)!.offset)
    if (at !== found.end) {
      if (at < found.end || found.start !== found.end) throw outOfRange(id, at, found.start, found.end)
      found = { ...found, start: at, end: at }
    }
    if (logStart(found) !== found.end)
      throw new RoundhouseError('NOT_COMPACTED', { what: `partition ${id.partition}`, to: logStart(found) })
    const retained = this.compactedOf(found)
    const supersededMs = this.keys.level >= featureLevels.exactCopies ? 0 : Number.POSITIVE_INFINITY
    let { timestampMs } = found
    for (const { offset, timestampMs: givenMs, record } of records) {
      timestampMs = Math.max(timestampMs, Math.min(givenMs, logNowMs))
      retained.add(offset, keepRecord(record, recordStamp(timestampMs, term)), supersededMs)
    }
    const end = records.at(-1)!.offset + 1
    // A log cannot have gaps, so start a new one at the new end.
    rows.records.drop(partitionLog(id, found.birth))
    const packed = records.map(({ record }) => pack([record]))
    for (const [i, { offset }] of records.entries()) this.producerTimes.add(id, offset, packed[i]!)
    const chain = chained(found.chain, packed)
    this.store(id, { ...found, end, timestampMs, chain, birth: revision, compacted: retained.partTo(end) })
    return end
  }

  // --- Deletion and retention ----------------------------------------------------------------------------------------

  get deleted(): DeletedStreams {
    return new DeletedStreams(this.keys)
  }

  /** Marks these streams as deleted, drops their partitions and returns how many. */
  dropRange(range: IdRange): number {
    const { rows } = this.keys
    const [from, to] = range
    this.deleted.add(range)
    const dropped = [...this.all(prefixes.partition + numberKey(from), prefixes.partition + numberKey(to))]
    for (const each of dropped) this.remove(each)
    for (const [row] of [...rows.range(settingsRow(from), settingsRow(to))]) rows.delete(row)
    return dropped.length
  }

  /** Like `dropRange`, for all streams below `next` except `alive`. */
  drop(next: number, alive: readonly number[]): number {
    const merged = this.deleted.addToList({ next, alive: alive.toSorted((a, b) => a - b) })
    if (merged === null) return 0
    const dropped = [...this.all()].filter(({ stream }) => isGone(merged, stream))
    for (const each of dropped) this.remove(each)
    for (const [row] of [...this.keys.rows.range(systemRows.settings, endOf(systemRows.settings))])
      if (isGone(merged, readNumberKey(row, systemRows.settings.length))) this.keys.rows.delete(row)
    return dropped.length
  }

  private remove(partition: PartitionId & Partition): void {
    this.keys.rows.records.drop(partitionLog(partition, partition.birth))
    this.dropCompacted(partition)
    this.producerTimes.drop(partition)
    if (partition.transactions !== null) this.transactions.drop(partition)
    this.keys.rows.delete(partitionRow(partition))
  }

  /** Records that the stream's settings have reached this revision. A late or repeated entry never lowers it. */
  revise(stream: number, revision: number): void {
    if (this.isOutdated(stream, revision) || this.isGone(stream)) return
    writeCount(this.keys.rows, settingsRow(stream), revision)
  }

  /** Whether the stream's settings are known to have changed since this revision. */
  isOutdated(stream: number, revision: number): boolean {
    return revision < readCount(this.keys.rows, settingsRow(stream))
  }

  isGone(stream: number): boolean {
    return this.deleted.has(stream)
  }

  /** Approximate size of the partition on this node's disk. */
  bytesOf(id: PartitionId): number {
    const found = this.find(id)
    if (found === null) return 0
    return this.keys.rows.records.bytesOf(partitionLog(id, found.birth)) + (found.compacted?.bytes ?? 0)
  }

  /**
   * Returns the offset to which retention would trim on this node: whole files beyond `bytesMax`, and records before
   * `expiredBeforeMs`. A null limit does not apply. It stops at the stable offset, since no consumer could read further.
   */
  trimOffsetFor(id: PartitionId, bytesMax: number | null, expiredBeforeMs: number | null): number {
    const found = this.find(id)
    if (found === null) return 0
    const byBytes = bytesMax === null ? found.start : this.trimOffsetForBytes(id, found, bytesMax)
    const byAge = expiredBeforeMs === null ? found.start : this.seek(id, expiredBeforeMs)
    return Math.min(this.rangeOf(id, found).stable, Math.max(found.start, byBytes, byAge))
  }

  private trimOffsetForBytes(id: PartitionId, found: Partition, bytesMax: number): number {
    const { rows } = this.keys
    const { start, birth, compacted } = found
    const inLog = rows.records.trimOffsetFor(partitionLog(id, birth), bytesMax)
    if (compacted === null || inLog > compacted.to) return inLog
    const excess = this.bytesOf(id) - bytesMax
    if (excess <= 0) return start
    return new CompactedRows(rows, compacted).startWithout(excess, compacted.to, limits.rowsVisitedMax)
  }

  /** Yields the partitions of this shard in ID order, by default all of them. */
  *all(
    fromRow: string = prefixes.partition,
    toRow = endOf(prefixes.partition),
  ): Generator<PartitionId & Partition> {
    for (const [row, bytes] of this.keys.rows.range(fromRow, toRow))
      yield { ...partitionIdOf(row), ...decodePartition(bytes) }
  }

  private store(id: PartitionId, partition: Partition): void {
    this.keys.rows.put(partitionRow(id), encodePartition(partition))
  }
}

function offsetsOf({ from, items }: StoredRun): number[] {
  const offsets = [from]
  for (let i = 0; i < items.length - 1; i++)
    offsets.push(offsets[i]! + widthAt(items.source(i), stampEndAt(items.source(i), items.from(i))))
  return offsets
}

function offsetsIn({ records, offsets }: Page, from: number): readonly number[] {
  return offsets ?? Array.from({ length: records.length }, (_, i) => from + i)
}

function checkCopiedOffset(offset: number): void {
  if (offset > copyOffsetMax) throw invalid(`offset ${offset} of a copy`, `at most ${copyOffsetMax}`)
}

const empty: Partition = {
  start: 0,
  end: 0,
  timestampMs: 0,
  chain: 0,
  birth: 0,
  compacted: null,
  transactions: null,
  key: new Uint8Array(0),
}

/** The name under which a partition is locked. Its routing key would not do, because any key of the shard reaches it. */
export function lockOf({ stream, partition }: PartitionId): string {
  return `\0partition ${stream}/${partition}`
}

export function partitionRow({ stream, partition }: PartitionId): string {
  return prefixes.partition + numberKey(stream) + numberKey(partition)
}

const settingsRow = (stream: number) => systemRows.settings + numberKey(stream)

/** Decodes the key of a partition row. */
export function partitionIdOf(row: string): PartitionId {
  return { stream: readNumberKey(row, 1), partition: readNumberKey(row, 9) }
}

/** Returns the name of the partition's log, a two-level path in the replica's directory. */
export function partitionLog({ stream, partition }: PartitionId, birth: number): string {
  return `${stream}/${partition}-${birth}`
}

export function encodePartition(partition: Partition): Bytes {
  const { start, end, timestampMs, chain, birth, compacted, transactions, key } = partition
  const stateAt = fixedBytes + (compacted === null ? 0 : compactedBytes)
  const keyAt = stateAt + (transactions === null ? 0 : transactionStateBytes)
  const bytes = new Uint8Array(keyAt + key.length)
  writeNumber(bytes, 0, start)
  writeNumber(bytes, 8, end)
  writeNumber(bytes, 16, timestampMs)
  writeUint32(bytes, 24, chain)
  writeNumber(bytes, 28, birth)
  // The top byte of `start`, a safe integer, is always 0, so it can hold the form.
  bytes[0] = (compacted === null ? 0 : 1) | (transactions === null ? 0 : 2)
  if (transactions !== null) writeTransactionState(bytes, stateAt, transactions)
  if (compacted !== null) {
    bytes.set(fromLatin1(compacted.generation), fixedBytes)
    writeNumber(bytes, fixedBytes + 12, compacted.to)
    writeNumber(bytes, fixedBytes + 20, compacted.records)
    writeNumber(bytes, fixedBytes + 28, compacted.bytes)
  }
  bytes.set(key, keyAt)
  return bytes
}

export function decodePartition(bytes: Bytes): Partition {
  const isCompacted = (bytes[0]! & 1) !== 0
  const hasTransactions = (bytes[0]! & 2) !== 0
  const stateAt = fixedBytes + (isCompacted ? compactedBytes : 0)
  return {
    start: (readUint32(bytes, 0) % 2 ** 24) * 2 ** 32 + readUint32(bytes, 4),
    end: readNumber(bytes, 8),
    timestampMs: readNumber(bytes, 16),
    chain: readUint32(bytes, 24),
    birth: readNumber(bytes, 28),
    compacted: isCompacted
      ? {
          generation: toLatin1(bytes.subarray(fixedBytes, fixedBytes + 12)),
          to: readNumber(bytes, fixedBytes + 12),
          records: readNumber(bytes, fixedBytes + 20),
          bytes: readNumber(bytes, fixedBytes + 28),
        }
      : null,
    transactions: hasTransactions ? readTransactionState(bytes, stateAt) : null,
    key: bytes.subarray(stateAt + (hasTransactions ? transactionStateBytes : 0)),
  }
}

/** Each record and batch starts with its checksum, so the chain covers only those instead of all bytes. */
function chained(chain: number, records: readonly Packed[]): number {
  let next = chain
  for (const { bytes, count } of records) {
    const checksums = new Uint8Array(Math.min(count * 4, bytes.length))
    let at = 0
    for (const walk = new PackedWalk(bytes); walk.next(); )
      for (let byte = 0; byte < 4; byte++) checksums[at++] = bytes[walk.from + byte]!
    next = crc32(at === checksums.length ? checksums : checksums.subarray(0, at), next)
  }
  return next
}

function outOfRange(id: PartitionId, offset: number, start: number, end: number): RoundhouseError {
  return new RoundhouseError('OFFSET_OUT_OF_RANGE', { what: `partition ${id.partition}`, offset, start, end })
}
