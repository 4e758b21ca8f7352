import { hasCode, notReady, nullIf, RoundhouseError } from '../../../base/errors.ts'
import { Record } from '../../../base/gen/log/v1/log.ts'
import {
  type CopyStreamRequest,
  type Stream,
  type StreamPartition,
  StreamsClient,
} from '../../../base/gen/roundhouse/v1/streams.ts'
import { batchesOf, sum } from '../../../base/lib/lists.ts'
import { bytesOf } from '../../../client/streams/record.ts'
import { clocksApartMs } from '../follow/copied-keys.ts'
import type { Changes } from '../source.ts'
import { missingRecord } from './missing-record.ts'
import type { KafkaBatch, Page, StreamReader, StreamSides } from './ports.ts'
import {
  describe,
  firstRecord,
  pageOf,
  type Range,
  rangeOf,
  readBytes,
  readerOf,
  recordsOf,
} from './reads.ts'
import { lacksTombstone } from './removed-tombstones.ts'
import { isSameRecord } from './same-record.ts'

/**
 * Mirrors one partition: reads from the source at the offset where the copy ends, and appends the records at the same
 * offsets.
 *
 * Each record is copied exactly once without any stored state, because the copy's end is the position and an append at any other offset is
 * rejected. A killed mirror, a lost response and two concurrent mirrors therefore all have the same result. The existing copy is trusted
 * only if its last record equals the source's; otherwise another producer is writing to it. An import also records where the copied records
 * end, so it can accept later records from producers that have moved from the source to the copy.
 *
 * The copy stops at the source's first open Kafka transaction. Aborted records use up their offsets in the copy too.
 */
export interface PartitionOptions extends StreamSides {
  readonly stream: string
  /** The stream's ID at the source, or 0 for a plain log. */
  readonly streamId: bigint
  readonly partition: number
  /** If the source has deleted records that were not copied, continues after the gap. */
  readonly skipGaps: boolean
  /** The source is a single log without streams, such as Proglog, and knows only that protocol's fields. */
  readonly isPlainLog: boolean
  /** The copy may come from a backup or an export, which omit open Kafka transactions. */
  readonly checksGaps?: boolean
  /** The stream at the destination. */
  readonly copy: Stream
  readonly signal: AbortSignal
  /** Returns the offset up to which the copy with this ID is known to have only copied records. */
  ownEndOf?(id: bigint, partition: number): number
  /** Whether an import may delete the copy's records before this offset. A mirror deletes none. */
  mayDelete?(partition: number, before: number): Promise<boolean>
  readonly onCopied: Changes['copied']
  beforeAppend(): Promise<void>
  describeAgain(): Promise<Ranges>
}

/**
 * The ranges of a partition on both sides. The copy is described before the source, because another mirror may append to the copy in
 * between.
 */
export interface Ranges {
  /** Absent if the copy is trusted. */
  readonly copy: StreamPartition | undefined
  /** Absent for a plain log. */
  readonly source: StreamPartition | undefined
  /** The time before they were read, in ms since 1970. */
  readonly atMs: number
  /** How long the source keeps a tombstone. See `lacksTombstones`. */
  readonly tombstoneMs: number
  readonly isCompacted: boolean
}

export interface PartitionProgress {
  /** Records copied by this run. */
  copied: number
  bytes: number
  /** The copy's end. */
  next: number
  /** The source's end, if it reports one. */
  end: number
  skipped: number
}

/** Limits for one append. Streams.Copy accepts at most 5,000 records and 7 MiB. */
const recordsMax = 5_000
const appendBytesMax = 4 * 2 ** 20
/** A plain log returns one record per call, so this many calls are made together. */
const plainCallsMax = 256
/** A gap that compaction may have left is treated as a gap of aborted records, and filled, only up to this length. */
const filledGapMax = 50_000
/** The pace of a partition's producers is read from this many of its last offsets. */
const paceOffsets = 100

export const recreatedText =
  'it was deleted and recreated at the source; delete it here too, and restart the mirror'

export class PartitionMirror {
  readonly progress: PartitionProgress = { copied: 0, bytes: 0, next: 0, end: 0, skipped: 0 }
  /** The copy is verified, and ends at `progress.next`. */
  isTrusted = false
  /** The records before this offset are copies. Null if that is unknown. */
  ownEnd: number | null
  /**
   * True if copying has stopped because the source has removed a tombstone that the copy lacks. The deleted key disappears from the
   * destination only if the partition is copied again.
   */
  lacksTombstones = false
  /** The copy may have passed a gap of compaction, and has not reached the source's end since. */
  private hasPassedGap = false
  /** The copy had records when it was opened, and has not reached the source's end since. */
  private isResumed = false
  /** The tombstones that the copy lacks were appended after this time. Null while it is empty. */
  private syncedMs: number | null = null
  /** The copy has no records before this offset. */
  start = 0
  /** The copy continues at this offset, after a gap. */
  private skippedTo = 0
  /** The source as it was last described. */
  private source: Range | undefined
  private areGapsAborted = false
  /** The copy's gaps before this offset need no further check. */
  private checkedTo = 0
  private hasReadPace = false
  private readonly options: PartitionOptions

  constructor(options: PartitionOptions) {
    this.options = options
    this.ownEnd = options.ownEndOf?.(options.copy.id, options.partition) ?? null
  }

  get name(): string {
    return `${this.options.stream}/${this.options.partition}`
  }

  /** Says what an open Kafka transaction keeps from being copied, or returns null. */
  get heldBack(): string | null {
    const { stable = 0, logEnd = 0 } = this.source ?? {}
    const from = Math.max(stable, this.progress.next)
    return from < logEnd
      ? `offsets ${from} to ${logEnd - 1} wait for an open Kafka transaction at the source`
      : null
  }

  /**
   * Returns the offset in the copy for a group's offset at the source. An offset among aborted or open records that the copy lacks is
   * lowered to the copy's end, because the group would otherwise skip the next records that are appended to the copy.
   */
  positionOf(offset: number): number {
    return offset > (this.source?.logEnd ?? 0) ? offset : Math.min(offset, this.progress.next)
  }

  /** Verifies the copy, and continues it for up to `forMs`, at least to the source's end in `given`. */
  async run(given: Ranges, forMs = Number.POSITIVE_INFINITY): Promise<void> {
    if (this.lacksTombstones) return
    const untilMs = performance.now() + forMs
    for (let ranges = given, failedAt = -1; ; ranges = await this.options.describeAgain()) {
      const source = ranges.source && rangeOf(ranges.source)
      this.source = source
      // Only compaction leaves fewer stored records than offsets. Its gaps can be far too long to fill.
      this.areGapsAborted =
        source !== undefined && Number(ranges.source!.records) >= source.logEnd - source.start
      try {
        if (!this.isTrusted) {
          const copy = rangeOf(ranges.copy!)
          if (copy.start < copy.end && this.syncedMs === null) {
            this.syncedMs = Number(ranges.copy!.timestampMs)
            this.isResumed = true
          }
          await this.verify(copy, source)
          if (source && this.options.checksGaps) await this.checkGaps(ranges.copy!, source)
        }
        this.isTrusted = this.progress.next <= (source?.stable ?? this.progress.next)
        if (!this.isTrusted) continue
        if (forMs === 0) return
        const reached = await this.copyTo(source?.end ?? Number.POSITIVE_INFINITY, untilMs, ranges)
        if (!source || reached < source.end) return
        this.hasPassedGap = this.isResumed = false
        await this.copyAbortedTail(source)
        if (reached > source.start) this.syncedMs = ranges.atMs
        if (!this.hasReadPace) await this.readPace(source, ranges.source!.timestampMs === 0n)
        return
      } catch (error) {
        this.isTrusted = false
        if (hasCode(error, 'STREAM_REMADE')) throw this.rejection(recreatedText)
        // The source has deleted records, a response was lost, or another mirror or producer has written to the copy.
        if (!isRange(error)) throw error
        if (failedAt === this.progress.next) throw notReady(error.message)
        failedAt = this.progress.next
      }
    }
  }

  /**
   * Reads how often the partition's producers write. A short or repeated import may see no write of a slow producer, but the times of the
   * last records show when its next write is due.
   */
  private async readPace({ start, end }: Range, isKafka: boolean): Promise<void> {
    const { target, stream, partition, onCopied } = this.options
    const at = { stream, partition, offset: Math.max(start, end - paceOffsets) }
    const timesMs: number[] = []
    try {
      // The copy of a Kafka record has two times: when it was copied, and the producer's timestamp.
      for await (const record of recordsOf(readerOf(target), at, end))
        timesMs.push(Number((isKafka ? record.producerTimestampMs : record.timestampMs) ?? 0))
    } catch (error) {
      // The partition ends with aborted records, or retention has overtaken the read.
      if (!isRange(error)) throw error
    }
    const earlierMs = timesMs.filter(ms => ms <= Date.now() + clocksApartMs).sort((a, b) => a - b)
    onCopied(`partition ${this.name}`, earlierMs)
    this.hasReadPace = true
  }

  private rejection(why: string): RoundhouseError {
    return new RoundhouseError('MIRROR', { partition: this.name, why })
  }

  private notACopy(reason: string): RoundhouseError {
    return this.rejection(
      `this partition is not a copy of the source, because ${reason}; only mirrors may write to it`,
    )
  }

  private lacks(offset: number | bigint): RoundhouseError {
    return this.rejection(
      `record ${offset} is committed only at the source, as after a restore that aborted its open Kafka transaction; delete the stream here, and restart the mirror`,
    )
  }

  /** Call it after `verify`, which checks the offsets after the copy's last record. */
  private async checkGaps(copy: StreamPartition, source: Range): Promise<void> {
    const { restored, createdMs, compactAfterMs } = this.options.copy
    // The check is needed only for a copy that was restored or imported from JSON lines. An import does not mark the stream as restored,
    // but its records are older than the stream. A record that is newer than the stream comes from a mirror, which has already made this
    // check. An ordinary restart therefore does not read the whole copy.
    if (!restored && copy.timestampMs > createdMs) return
    const { start, end: to, logEnd } = rangeOf(copy)
    const from = Math.max(start, source.start, this.checkedTo)
    const isCompacted = compactAfterMs !== undefined || Number(copy.records) < logEnd - start
    const missing = await missingRecord(this.options, { from, to, isCompacted })
    this.checkedTo = missing ?? to
    if (missing !== undefined) throw this.lacks(missing)
  }

  /** Verifies the copy by its last record, and skips ahead if the source now starts after the copy's end. */
  private async verify(copy: Range, source: Range | null = null): Promise<void> {
    const { ownEnd } = this
    const next = copy.logEnd
    const hasOthers = ownEnd !== null && ownEnd < next
    // The copy has all that the source has, and its later records come from producers that have moved.
    const hasMoved = hasOthers && ownEnd === source?.stable && this.options.ownEndOf !== undefined
    this.progress.next = hasMoved ? ownEnd : next
    if (hasMoved) return
    if (source !== null && source.stable < next && next <= source.logEnd)
      throw this.rejection(
        `it continues past offset ${source.stable}, where a Kafka transaction is open at the source; restart the mirror once that has ended`,
      )
    if (source !== null && source.stable < next)
      throw this.notACopy(`it ends at ${next} here but at ${source.stable} at the source`)
    // An import would delete these records when it truncates the copy to the source's start.
    if (hasOthers && source !== null && source.start >= next && copy.start < next)
      throw this.notACopy(
        `the source lacks the records from ${ownEnd} on, which a client may have written here`,
      )
    if (source !== null && source.start > next) return this.skipTo({ ...copy, end: next }, source.start)
    const tail = Math.max(copy.end, source?.start ?? 0)
    if (source !== null && tail < Math.min(next, source.end)) {
      const lacking = await this.one(this.options.from, tail, next)
      if (lacking !== undefined) throw this.lacks(lacking.offset)
    }
    await this.verifyLast(copy, source)
    this.ownEnd = next
  }

  private async verifyLast(copy: Range, source: Range | null): Promise<void> {
    const { from, target, isPlainLog } = this.options
    const [first, last] = [Math.max(copy.start, source?.start ?? 0), copy.end - 1]
    if (last < first) return
    if (source !== null && last >= source.end) throw this.notACopy(`record ${last} is aborted at the source`)
    const found = await this.one(from, last, last + 1).catch((error: unknown) => {
      // A plain log does not report its range, so retries would fail silently forever.
      if (isPlainLog && isRange(error))
        throw this.rejection(
          `the source does not have record ${last}, the last one here; it has deleted the record or is a different log`,
        )
      throw error
    })
    // If compaction has removed that record at the source, an earlier record that is not yet known to be a copy is compared instead.
    const theirs = found ?? (await this.one(from, Math.max(first, this.ownEnd ?? last), last))
    if (theirs === undefined) return
    const offset = found === undefined ? Number(theirs.offset) : last
    const ours = (await this.one(readerOf(target), offset))!
    const isSame = theirs.value.equals(ours.value) && (isPlainLog || isSameRecord(theirs, ours))
    if (!isSame) throw this.notACopy(`record ${offset} differs`)
  }

  private async one(reader: StreamReader, offset: number, end = Number.POSITIVE_INFINITY) {
    const { stream, partition, isPlainLog } = this.options
    const at = { stream, partition, offset }
    // A plain log may return any offset with a record.
    if (isPlainLog) return [...(await reader.read(at, true)).records()][0]
    return await firstRecord(reader, at, end)
  }

  private async skipTo(copy: Range, to: number): Promise<void> {
    const { skipGaps, mayDelete, partition } = this.options
    const isEmpty = copy.start === copy.end
    // A copy that has never had a record can start anywhere.
    const gap = `the source deleted records ${copy.end} to ${to - 1} before they were copied`
    if (!(isEmpty && copy.end === 0) && !skipGaps)
      throw this.rejection(`${gap}; --skip-gaps continues after the gap`)
    if (!isEmpty && (await mayDelete?.(partition, copy.end)) === false)
      throw this.rejection(
        `${gap}; --vanished delete deletes the earlier ones here, and continues after the gap`,
      )
    // The source no longer has the copy's records, so only an import, which has a ledger, can distinguish them from records that a client
    // wrote. A mirror keeps them.
    const keeps = !isEmpty && mayDelete === undefined
    if (keeps && this.options.copy.compactAfterMs !== undefined)
      throw this.rejection(
        'the gap may have had tombstones of its keys; delete the stream here, and restart the mirror',
      )
    this.progress.skipped += to - Math.max(copy.end, this.skippedTo)
    this.skippedTo = to
    if (keeps) return
    if (!isEmpty) await this.truncate(copy.end)
    this.syncedMs = null
    this.progress.next = to
  }

  private async truncate(before: number): Promise<void> {
    const { stream: name, partition } = this.options
    const request = { name, partition, beforeOffset: BigInt(before) }
    await this.options.target.call('write', StreamsClient, streams => streams.truncate, request)
  }

  /** Removes the records before the source's start. Call it after `run`. `timestampMs` is that of the source's last record. */
  async startAt(start: number, timestampMs: bigint): Promise<void> {
    const { target, stream: name, partition } = this.options
    const { stream, partitions } = await describe(target, name)
    requireSame(this.options.copy, stream!)
    const copy = rangeOf(partitions[partition]!)
    // This comes first, so that a destination which denies truncations is not left with the placeholder below.
    if (copy.start < start) await this.truncate(Math.min(start, copy.logEnd))
    // The source has no records, but the copy's next record must get the same offset as the source's. Only an append can move the copy's
    // end, so a placeholder is appended and then truncated.
    if (copy.logEnd < start) {
      const records = [Record.fromPartial({ timestampMs })]
      // If a response was lost, the retry finds the record.
      await this.copy(start - 1, { records }).catch(nullIf('OFFSET_OUT_OF_RANGE'))
      this.ownEnd = start
      await this.truncate(start)
    }
    this.start = start
  }

  /** Returns the offset up to which the source was read. */
  private async copyTo(end: number, untilMs: number, ranges: Ranges): Promise<number> {
    const read = async (from: number, previous?: Page) =>
      from < end && performance.now() < untilMs ? await this.read(from, previous) : null
    let from = Math.max(this.progress.next, this.skippedTo)
    for (let page = await read(from); page !== null; ) {
      if (this.endsDelay(page, page.next >= end, ranges)) await this.checkTombstones()
      if (this.lacksTombstones) break
      const following = read(page.next, page)
      // It is awaited after the appends, unless they fail.
      following.catch(() => {})
      await this.appendPage(page, from)
      this.syncedMs ??= ranges.atMs
      this.options.signal.throwIfAborted()
      from = page.next
      page = await following
    }
    return from
  }

  /**
   * Whether this page ends a period in which the copy was so far behind that the source may have removed tombstones that the copy lacks.
   * The keys are compared before the page is appended, so a copy that is interrupted before the comparison still looks behind. A copy
   * counts as behind after half of a tombstone's lifetime, which leaves the other half for copying the rest.
   */
  private endsDelay(page: Page, isLast: boolean, { tombstoneMs, isCompacted }: Ranges): boolean {
    const beforeMs = Date.now() - tombstoneMs / 2
    this.hasPassedGap ||= !(page.areGapsAborted ?? this.areGapsAborted) || (this.isResumed && isCompacted)
    if (!this.hasPassedGap || this.syncedMs === null) return false
    // The records in the copy of a Kafka topic have the time of copying, which does not show how far behind the copy is.
    if (page.areGapsAborted !== undefined) return isLast && (this.isResumed || this.syncedMs < beforeMs)
    return this.syncedMs < beforeMs && (isLast || [...page.records()].at(-1)!.timestampMs >= beforeMs)
  }

  /** Most gaps contain only superseded records, so the keys of both sides are compared to find out whether a tombstone is missing. */
  private async checkTombstones(): Promise<void> {
    const { target, stream, partition, describeAgain } = this.options
    const copy = rangeOf((await describe(target, stream)).partitions[partition]!)
    const describeSource = async () => rangeOf((await describeAgain()).source!)
    this.lacksTombstones = await lacksTombstone(this.options, copy, describeSource)
    this.syncedMs = Date.now()
  }

  /** `from` is where the page was read. The copy ends before it if the previous page has ended with a gap. */
  private async appendPage(page: Page, from: number): Promise<void> {
    const { progress } = this
    const fills = (page.areGapsAborted ?? this.areGapsAborted) && from - progress.next <= filledGapMax
    if (fills && page.batches !== undefined && (await this.appendBatches(page.batches, page.next))) return
    for (const some of batchesOf(
      page.records(progress.next),
      page.recordsMax ?? recordsMax,
      appendBytesMax,
      bytesOf,
    ))
      await this.append(some, fills)
  }

  /**
   * Appends the batches and fills the gaps up to `end`. Returns false if the node rejects a batch, whose records must then be appended
   * without their batch.
   */
  private async appendBatches(batches: readonly KafkaBatch[], end: number): Promise<boolean> {
    const { target, stream: name, partition } = this.options
    const { progress } = this
    // The node may take only the first few batches.
    for (let left = batches; progress.next < end; left = left.filter(({ from }) => from >= progress.next)) {
      const request = {
        name,
        partition,
        offset: BigInt(progress.next),
        batches: left.map(({ bytes }) => bytes),
        endOffset: BigInt(end),
      }
      const response = await target
        .call('write', StreamsClient, streams => streams.copyBatches, request)
        .catch(nullIf('TOO_LARGE', 'INVALID_ARGUMENT'))
      if (response === null) return false
      this.onAppended(Number(response.endOffset))
      for (const { from, to, bytes } of left.filter(({ to }) => to <= progress.next)) {
        progress.copied += to - from
        progress.bytes += bytes.length
      }
    }
    return true
  }

  /**
   * Extends the copy over the aborted records at the source's end. A Kafka group can be positioned after them, and their removal at the
   * source must not look like a loss.
   */
  private async copyAbortedTail({ stable }: Range): Promise<void> {
    const { next } = this.progress
    if (next < stable && next >= this.skippedTo)
      this.onAppended(await this.copy(next, { endOffset: BigInt(stable) }))
  }

  /** Returns the copy's new end. */
  private async copy(offset: number, given: Partial<CopyStreamRequest>): Promise<number> {
    const { target, stream: name, partition } = this.options
    const request = { name, partition, offset: BigInt(offset), records: [], offsets: [], ...given }
    return Number((await target.call('write', StreamsClient, streams => streams.copy, request)).endOffset)
  }

  private onAppended(end: number): void {
    this.progress.next = this.ownEnd = end
    this.options.onCopied(`partition ${this.name}`)
  }

  /**
   * A plain log does not report its end, so the first offset that it lacks is taken as the end. The previous page, `before`, determines how
   * many records to request.
   */
  private async read(from: number, before: Page | undefined): Promise<Page | null> {
    const { from: source, stream, streamId, partition, isPlainLog } = this.options
    if (!isPlainLog) return await source.read({ stream, streamId, partition, offset: from })
    const previous = [...(before?.records() ?? [])]
    const fitting = Math.floor(readBytes / Math.max(1, ...previous.map(bytesOf)))
    const length = Math.max(1, Math.min(8 * previous.length, fitting, plainCallsMax))
    const found = await Promise.all(
      Array.from({ length }, (_, i) => this.one(source, from + i).catch(nullIf('OFFSET_OUT_OF_RANGE'))),
    )
    const records = found.slice(0, [...found, null].indexOf(null)) as Record[]
    return records.length === 0 ? null : pageOf(records)
  }

  private async append(records: readonly Record[], fills: boolean): Promise<void> {
    const { isPlainLog } = this.options
    const { progress } = this
    let due = progress.next
    let hasGaps = false
    for (const { offset } of records) {
      // Any stream can have gaps, because its compaction can be turned on and off.
      const isDue = isPlainLog ? Number(offset) === due : Number(offset) >= due
      if (!isDue) throw this.rejection(`the source sent record ${offset} instead of ${due}`)
      hasGaps ||= Number(offset) > due
      due = Number(offset) + 1
    }
    await this.options.beforeAppend()
    const nowMs = BigInt(Date.now())
    // A plain log and Kafka report no time of the append, so the time of copying is used.
    const timed = records.map(each => (each.timestampMs === 0n ? { ...each, timestampMs: nowMs } : each))
    const offsets = hasGaps ? records.map(({ offset }) => offset) : []
    const end = hasGaps && fills ? { endOffset: BigInt(due) } : {}
    this.onAppended(await this.copy(progress.next, { records: timed, offsets, ...end }))
    progress.copied += records.length
    for (const { value } of records) progress.bytes += value.length
  }
}

/**
 * Calls name a stream and not its ID. So before an import deletes records, it checks that no client has replaced the copy with another
 * stream. Throws NOT_READY.
 */
export function requireSame(copy: Stream, found: Stream): void {
  if (found.id !== copy.id) throw notReady(`${copy.name} was recreated in the destination`)
}

/** After an outage, the source may have other records at the last copied offsets, as after an unclean leader election. */
export function distrust(parts: readonly PartitionMirror[]): void {
  for (const part of parts) part.isTrusted = false
}

/** See `RecordCounts`. */
export const countsOf = (parts: readonly PartitionMirror[]) => ({
  written: sum(parts.map(({ progress }) => progress.copied)),
  waiting: sum(parts.map(({ progress: { next, end } }) => Math.max(0, end - next))),
})

const isRange = (error: unknown) => hasCode(error, 'OFFSET_OUT_OF_RANGE')
