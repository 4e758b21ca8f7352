import type { ServiceError } from '@grpc/grpc-js'
import { bytesOf } from '../../client/streams/record.ts'
import { isError, isTransient, RemoteError, RoundhouseError } from '../../errors.ts'
import { ConsumeRequest, type ConsumeResponse, LogClient, Record } from '../../gen/log/v1/log.ts'
import { StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { pause } from '../../lib/clock.ts'
import { batchesOf } from './batches.ts'
import type { Cluster, Sides } from './ports.ts'
import type { StreamRanges } from './stream-ranges.ts'

/**
 * Mirrors one partition: reads from the source at the offset where the copy ends, and appends the records at the same
 * offsets.
 *
 * Each record is copied exactly once without any stored state, because the copy's end is the position and an append at any
 * other offset is rejected. A killed mirror, a lost response and two concurrent mirrors therefore all have the same
 * result. The existing copy is trusted only if its last record equals the source's; otherwise another producer is writing
 * to it.
 */
export interface PartitionOptions {
  readonly stream: string
  /** The stream's ID at the source, or 0 for a plain log. */
  readonly streamId: bigint
  readonly partition: number
  /** Stops when the copy has caught up. */
  readonly once: boolean
  /** If the source has deleted records that were not copied, discards the copy's records and restarts after the gap. */
  readonly skipGaps: boolean
  /** The source is a single log without streams, such as Proglog, and knows only that protocol's fields. */
  readonly isPlainLog: boolean
  readonly beforeAppend: () => Promise<void>
}

export interface PartitionProgress {
  /** Records copied by this run. */
  copied: number
  bytes: number
  /** The copy's end. */
  next: number
  /** The source's end, if it reports one; else the same as `next`. */
  end: number
  skipped: number
}

/** Limits for one append. Streams.Copy accepts at most 5,000 records and 7 MiB. */
const recordsMax = 5_000
const appendBytesMax = 4 * 2 ** 20
/** How much is buffered while an append is in flight, before the source must wait. */
const bufferedBytesMax = 2 * 2 ** 20
/** The size limit of one response from the source. */
const readBytes = 1024 * 1024
/** The delay after a transient error. */
const retryMs = 500
/** A plain log does not report its end, so after this much silence the mirror asks for the next record. */
const quietMs = 1_000

export const recreatedText =
  'it was deleted and recreated at the source; delete it here too, and restart the mirror'

export class PartitionMirror {
  readonly progress: PartitionProgress = { copied: 0, bytes: 0, next: 0, end: 0, skipped: 0 }
  /** The existing records have been found to be a copy of the source's. */
  isVerified = false
  /** The copy is verified, and ends at `progress.next`. */
  private isTrusted = false
  /** The copy has no records before this offset. */
  private start = 0
  private readonly options: PartitionOptions
  private readonly source: Cluster
  private readonly target: Cluster
  private readonly ranges: Sides<StreamRanges>
  private readonly signal: AbortSignal

  constructor(
    options: PartitionOptions,
    { source, target }: Sides,
    ranges: Sides<StreamRanges>,
    signal: AbortSignal,
  ) {
    this.options = options
    this.ranges = ranges
    this.source = source
    this.target = target
    this.signal = signal
  }

  get name(): string {
    return `${this.options.stream}/${this.options.partition}`
  }

  /** Resolves when the signal aborts, when the copy has reached `until`, or with `once` when everything is copied. */
  async run(until = Number.POSITIVE_INFINITY): Promise<void> {
    let lastSuccessMs = Date.now()
    let before = 0
    while (!this.signal.aborted) {
      try {
        if (!this.isTrusted) {
          const range = await this.rangeOf('target')
          this.progress.next = range.end
          await this.compare(range)
        }
        this.isTrusted = this.isVerified = true
        if (this.progress.next >= until || (await this.follow(until))) return
      } catch (error) {
        if (this.signal.aborted) return
        // The copy ends at an unexpected offset: a response was lost, or another mirror or producer wrote to it.
        if (isError(error, 'OFFSET_OUT_OF_RANGE') || isRange(error)) this.isTrusted = false
        else if (error instanceof RemoteError && error.code === 'STREAM_REMADE')
          throw this.rejection(recreatedText)
        else if (!isTransient(error)) throw error
        // With --once an unavailable source ends the mirror; without it the mirror waits for its return.
        if (this.progress.copied > before) lastSuccessMs = Date.now()
        before = this.progress.copied
        if (this.options.once && Date.now() - lastSuccessMs > this.source.timeoutMs) throw error
        await pause(retryMs, this.signal)
      }
    }
  }

  private rejection(why: string): RoundhouseError {
    return new RoundhouseError('MIRROR', { partition: this.name, why })
  }

  private notACopy(reason: string): RoundhouseError {
    return this.rejection(
      `this partition is not a copy of the source, because ${reason}; only mirrors may write to it`,
    )
  }

  private async rangeOf(
    side: 'source' | 'target',
  ): Promise<{ readonly start: number; readonly end: number }> {
    const { partitions } = await this.ranges[side].all()
    const found = partitions.find(each => each.partition === this.options.partition)
    if (found === undefined) throw this.rejection(`there is no such partition at ${this[side].address}`)
    if (found.error !== '') throw new RoundhouseError('NOT_READY', { why: found.error })
    return { start: Number(found.startOffset), end: Number(found.endOffset) }
  }

  /** Verifies the copy by its last record, and skips ahead if the source now starts after the copy's end. */
  private async compare(copy: { readonly start: number; readonly end: number }): Promise<void> {
    const { isPlainLog } = this.options
    const source = isPlainLog ? null : await this.rangeOf('source')
    if (source !== null && source.end < copy.end)
      throw this.notACopy(`it ends at ${copy.end} here but at ${source.end} at the source`)
    if (source !== null && source.start > copy.end) {
      await this.skipTo(copy, source.start)
      return
    }
    const last = copy.end - 1
    if (last < copy.start || (source !== null && last < source.start)) return
    const theirs = await this.one(this.source, last).catch((error: unknown) => {
      // A plain log does not report its range, so retries would fail silently forever.
      if (isPlainLog && isRange(error))
        throw this.rejection(
          `the source does not have record ${last}, the last one here; it has deleted the record or is a different log`,
        )
      throw error
    })
    // The source has compacted this record away and returned a later one.
    if (!isPlainLog && Number(theirs.offset) !== last) return
    const ours = await this.one(this.target, last)
    const isSame =
      Buffer.compare(theirs.value, ours.value) === 0 &&
      (isPlainLog || (theirs.crc !== undefined && theirs.crc === ours.crc))
    if (!isSame) throw this.notACopy(`record ${last} differs`)
  }

  private async one(cluster: Cluster, offset: number): Promise<Record> {
    const { stream, partition } = this.options
    const request = { stream, partition, offset: BigInt(offset), linearizable: true }
    const requested = ConsumeRequest.fromPartial(request)
    const { record } = await cluster.call('read', LogClient, log => log.consume, requested)
    if (record === undefined)
      throw new RoundhouseError('NOT_READY', { why: 'the response contained no record' })
    return record
  }

  private async skipTo(copy: { readonly start: number; readonly end: number }, to: number): Promise<void> {
    const { skipGaps } = this.options
    const isEmpty = copy.start === copy.end
    // A copy that has never had a record can start anywhere.
    if (!(isEmpty && copy.end === 0) && !skipGaps)
      throw this.rejection(
        `the source deleted records ${copy.end} to ${to - 1} before they were copied; --skip-gaps deletes the records here too and continues after the gap`,
      )
    if (!isEmpty) await this.truncate(copy.end)
    this.progress.skipped += to - copy.end
    this.progress.next = to
  }

  private async truncate(before: number): Promise<void> {
    const { stream: name, partition } = this.options
    const request = { name, partition, beforeOffset: BigInt(before) }
    await this.target.call('write', StreamsClient, streams => streams.truncate, request)
  }

  /** Removes the records before the source's start. Call it after `run`. `timestampMs` is that of the source's last record. */
  async startAt(start: number, timestampMs: bigint): Promise<void> {
    if (start <= this.start) return
    const copy = await this.rangeOf('target')
    // The source has no records, but the next one here must get the same offset. Only an append can move the end.
    if (copy.end < start) {
      const { stream: name, partition } = this.options
      const records = [Record.fromPartial({ timestampMs })]
      const request = { name, partition, offset: BigInt(start - 1), records, offsets: [] }
      await this.target
        .call('write', StreamsClient, streams => streams.copy, request)
        .catch(error => {
          // A response was lost, and the retry has found the record.
          if (!isRange(error)) throw error
        })
    }
    if (copy.start < start) await this.truncate(start)
    this.start = start
  }

  /** Returns true if the mirror is finished. */
  private async follow(until: number): Promise<boolean> {
    const { once, isPlainLog, stream, streamId, partition } = this.options
    const { progress } = this
    const link = await this.source.link()
    const call = link.open(
      LogClient,
      log => log.consumeStream,
      ConsumeRequest.fromPartial({
        stream,
        streamId,
        partition,
        offset: BigInt(progress.next),
        maxBytes: readBytes,
        batches: true,
        linearizable: once,
        ...(once ? { idleMs: 0 } : {}),
      }),
    )
    const cancel = () => void setImmediate(() => call.cancel())
    this.signal.addEventListener('abort', cancel, { once: true })
    let isQuiet = false
    const end = () => {
      isQuiet = true
      cancel()
    }
    const isEndless = once && isPlainLog
    let quiet = isEndless ? setTimeout(end, quietMs) : undefined
    try {
      for await (const responses of batchesOf(call, bytesOfResponse, bufferedBytesMax)) {
        // Time spent appending must not count as silence of the source.
        clearTimeout(quiet)
        const received = responses.flatMap(({ record, records }) =>
          record === undefined ? records : [record],
        )
        const reported = responses.map(({ endOffset }) => Number(endOffset))
        progress.end = Math.max(progress.end, ...reported, progress.next + received.length)
        for (const some of inAppends(received)) await this.append(some)
        if (this.signal.aborted || progress.next >= until) return true
        if (isEndless) quiet = setTimeout(end, quietMs)
      }
      return isQuiet ? await this.isAtEnd() : once
    } catch (error) {
      if (this.signal.aborted) return true
      if (isQuiet) return await this.isAtEnd()
      if (!('metadata' in (error as object))) throw error
      throw this.source.errorOf(error as ServiceError, link)
    } finally {
      clearTimeout(quiet)
      this.signal.removeEventListener('abort', cancel)
      cancel()
    }
  }

  /** Silence may also mean that the source, the network or this process is slow. */
  private async isAtEnd(): Promise<boolean> {
    try {
      await this.one(this.source, this.progress.next)
      return false
    } catch (error) {
      if (isRange(error)) return true
      throw error
    }
  }

  private async append(records: readonly Record[]): Promise<void> {
    const { stream, partition, isPlainLog } = this.options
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
    // A plain log has no timestamps, so the time of copying is used.
    const timed = records.map(each => (each.timestampMs === 0n ? { ...each, timestampMs: nowMs } : each))
    const offsets = hasGaps ? records.map(({ offset }) => offset) : []
    const request = { name: stream, partition, offset: BigInt(progress.next), records: timed, offsets }
    const { endOffset } = await this.target.call('write', StreamsClient, streams => streams.copy, request)
    progress.next = Number(endOffset)
    progress.copied += records.length
    for (const { value } of records) progress.bytes += value.length
  }
}

function isRange(error: unknown): boolean {
  return error instanceof RemoteError && error.code === 'OFFSET_OUT_OF_RANGE'
}

function bytesOfResponse({ record, records }: ConsumeResponse): number {
  return (record === undefined ? records : [record]).reduce((sum, each) => sum + bytesOf(each), 0)
}

/** Splits records into the largest batches that one append accepts, in order. */
function* inAppends(records: readonly Record[]): Generator<readonly Record[]> {
  let from = 0
  let bytes = 0
  for (const [i, record] of records.entries()) {
    const more = bytesOf(record)
    if (i > from && (i - from >= recordsMax || bytes + more > appendBytesMax)) {
      yield records.slice(from, i)
      from = i
      bytes = 0
    }
    bytes += more
  }
  if (from < records.length) yield records.slice(from)
}
