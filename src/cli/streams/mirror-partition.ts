import type { ServiceError } from '@grpc/grpc-js'
import { statusFailure } from '../../client/core/failure.ts'
import { bytesOf } from '../../client/streams/record.ts'
import { isError, isTransient, RemoteError, RoundhouseError } from '../../errors.ts'
import { ConsumeRequest, type ConsumeResponse, LogClient, type Record } from '../../gen/log/v1/log.ts'
import { StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { pause } from '../../lib/clock.ts'
import type { Nodes } from '../core/connection.ts'
import { gathered } from '../core/gathered.ts'
import { errorOf } from '../core/remote-error.ts'
import type { StreamRanges } from './stream-ranges.ts'

/**
 * One partition of a mirror: reads at the source from where the copy ends, and appends what comes at the same offsets.
 *
 * Exactly once, without a memory of its own: the copy's end is the position, and an append elsewhere than there is refused.
 * So a mirror that was killed, an answer that was lost, and two mirrors at once all have the same result. What is behind the
 * position is trusted after a look at its last record, which must be the source's: else somebody else writes here.
 */
export interface PartitionOptions {
  readonly stream: string
  /** At the source; 0: a plain log. */
  readonly streamId: bigint
  readonly partition: number
  /** Ends when the copy has what the source has. */
  readonly once: boolean
  /** Records that the source does not have any more: let those of the copy go, and begin after the gap. */
  readonly skipGaps: boolean
  /** The source knows of no streams: a log of the systems that Roundhouse replaces, with its fields alone. */
  readonly isPlainLog: boolean
  /** Its partitions have gaps. */
  readonly isCompacted: boolean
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

/** Of its stream, shared by all its partitions. */
export interface RangesOfBoth {
  readonly source: StreamRanges
  readonly target: StreamRanges
}

/** Of one append; Streams.Copy takes no more than 5,000 and 7 MiB. */
const recordsMax = 5_000
const appendBytesMax = 4 * 2 ** 20
/** What may have come while an append is under way; then the source waits. */
const gatheredBytesMax = 2 * 2 ** 20
/** Of one answer of the source. */
const readBytes = 1024 * 1024
/** After what may pass. */
const retryMs = 500
/** A plain log does not say where it ends: when nothing came for so long, it has ended. */
const quietMs = 1_000

export const recreatedText =
  'it was deleted and made anew at the source: delete it here, too, and start the mirror again'

export class PartitionMirror {
  readonly progress: PartitionProgress = { copied: 0, bytes: 0, next: 0, end: 0, skipped: 0 }
  private readonly options: PartitionOptions
  private readonly source: Nodes
  private readonly target: Nodes
  private readonly ranges: RangesOfBoth
  private readonly signal: AbortSignal

  constructor(
    options: PartitionOptions,
    source: Nodes,
    target: Nodes,
    ranges: RangesOfBoth,
    signal: AbortSignal,
  ) {
    this.options = options
    this.ranges = ranges
    this.source = source
    this.target = target
    this.signal = signal
  }

  private get name(): string {
    return `${this.options.stream}/${this.options.partition}`
  }

  /** Resolves when it is to end, and with `once` when all is copied. */
  async run(): Promise<void> {
    let isTrusted = false
    let lastSuccessMs = Date.now()
    let before = 0
    while (!this.signal.aborted) {
      try {
        const range = await this.rangeOf('target')
        this.progress.next = range.end
        if (!isTrusted) await this.compare(range)
        isTrusted = true
        if (await this.follow()) return
      } catch (error) {
        if (this.signal.aborted) return
        // The copy ends elsewhere than we thought: an answer was lost, or another mirror is at work. Or another producer.
        if (isError(error, 'OFFSET_OUT_OF_RANGE') || isRange(error)) isTrusted = false
        else if (error instanceof RemoteError && error.code === 'STREAM_REMADE')
          throw this.refusal(recreatedText)
        else if (!isTransient(error)) throw error
        // With --once an unavailable source ends the mirror; without it the mirror waits for its return.
        if (this.progress.copied > before) lastSuccessMs = Date.now()
        before = this.progress.copied
        if (this.options.once && Date.now() - lastSuccessMs > this.source.timeoutMs) throw error
        await pause(retryMs, this.signal)
      }
    }
  }

  private refusal(why: string): RoundhouseError {
    return new RoundhouseError('MIRROR', { partition: this.name, why })
  }

  private notACopy(why: string): RoundhouseError {
    return this.refusal(`what is here is no copy of the source, for ${why}: only mirrors may write to it`)
  }

  private async rangeOf(
    side: 'source' | 'target',
  ): Promise<{ readonly start: number; readonly end: number }> {
    const partitions = await this.ranges[side].all()
    const found = partitions.find(each => each.partition === this.options.partition)
    if (found === undefined) throw this.refusal(`there is no such partition at ${this[side].address}`)
    if (found.error !== '') throw new RoundhouseError('NOT_READY', { why: found.error })
    return { start: Number(found.startOffset), end: Number(found.endOffset) }
  }

  /** Whether the copy is one, as its last record tells; and where it has a gap before it, leaps that. */
  private async compare(copy: { readonly start: number; readonly end: number }): Promise<void> {
    const { isPlainLog, isCompacted } = this.options
    const source = isPlainLog ? null : await this.rangeOf('source')
    if (source !== null && source.end < copy.end)
      throw this.notACopy(`it ends at ${copy.end} here, at ${source.end} at the source`)
    if (source !== null && source.start > copy.end) {
      await this.skipTo(copy, source.start)
      return
    }
    const last = copy.end - 1
    if (last < copy.start || (source !== null && last < source.start)) return
    const theirs = await this.one(this.source, last).catch((error: unknown) => {
      // A plain log does not say what it has: retries would fail silently for ever.
      if (isPlainLog && isRange(error))
        throw this.refusal(
          `the source does not have record ${last}, the last here: it let it go, or is another log`,
        )
      throw error
    })
    // Superseded there meanwhile: what follows it came instead.
    if (isCompacted && Number(theirs.offset) !== last) return
    const ours = await this.one(this.target, last)
    const isSame =
      Buffer.compare(theirs.value, ours.value) === 0 &&
      (isPlainLog || (theirs.crc !== undefined && theirs.crc === ours.crc))
    if (!isSame) throw this.notACopy(`record ${last} is another one here`)
  }

  private async one(nodes: Nodes, offset: number): Promise<Record> {
    const { stream, partition } = this.options
    const request = { stream, partition, offset: BigInt(offset), linearizable: true }
    const asked = ConsumeRequest.fromPartial(request)
    const { record } = await nodes.ask('read', LogClient, log => log.consume, asked)
    if (record === undefined) throw new RoundhouseError('NOT_READY', { why: 'it answered no record' })
    return record
  }

  private async skipTo(copy: { readonly start: number; readonly end: number }, to: number): Promise<void> {
    const { stream, partition, skipGaps } = this.options
    const isEmpty = copy.start === copy.end
    // A copy that never had anything misses nothing that it could have had.
    if (!(isEmpty && copy.end === 0) && !skipGaps)
      throw this.refusal(
        `the source let records ${copy.end} to ${to - 1} go before they were copied; --skip-gaps lets what is here go, too, and begins after them`,
      )
    if (!isEmpty)
      await this.target.ask('write', StreamsClient, streams => streams.truncate, {
        ...{ name: stream, partition, beforeOffset: BigInt(copy.end) },
      })
    this.progress.skipped += to - copy.end
    this.progress.next = to
  }

  /** True: the copy has all that there is, and that is enough. */
  private async follow(): Promise<boolean> {
    const { once, isPlainLog, stream, streamId, partition } = this.options
    const { progress } = this
    const link = await this.source.link()
    const call = link.open(
      LogClient,
      log => log.consumeStream,
      ConsumeRequest.fromPartial({
        ...{ stream, streamId, partition },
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
      for await (const responses of gathered(call, bytesOfResponse, gatheredBytesMax)) {
        // It is the source that may fall silent, not the copy.
        clearTimeout(quiet)
        const came = responses.flatMap(({ record, records }) => (record === undefined ? records : [record]))
        const told = responses.map(({ endOffset }) => Number(endOffset))
        progress.end = Math.max(progress.end, ...told, progress.next + came.length)
        for (const some of inAppends(came)) await this.append(some)
        if (this.signal.aborted) return true
        if (isEndless) quiet = setTimeout(end, quietMs)
      }
      return once
    } catch (error) {
      if (isQuiet) return true
      if (this.signal.aborted) return true
      if (!('metadata' in (error as object))) throw error
      const failure = statusFailure(error as ServiceError, link.address)
      if (!failure.isHeard) link.suspect()
      throw errorOf(failure)
    } finally {
      clearTimeout(quiet)
      this.signal.removeEventListener('abort', cancel)
      cancel()
    }
  }

  private async append(records: readonly Record[]): Promise<void> {
    const { stream, partition, isCompacted } = this.options
    const { progress } = this
    let due = progress.next
    let hasGaps = false
    for (const { offset } of records) {
      const isDue = isCompacted ? Number(offset) >= due : Number(offset) === due
      if (!isDue) throw this.refusal(`the source sends record ${offset} where ${due} is due`)
      hasGaps ||= Number(offset) > due
      due = Number(offset) + 1
    }
    const nowMs = BigInt(Date.now())
    // A plain log notes no times: when they were copied is the nearest there is.
    const timed = records.map(each => (each.timestampMs === 0n ? { ...each, timestampMs: nowMs } : each))
    const offsets = hasGaps ? records.map(({ offset }) => offset) : []
    const request = { name: stream, partition, offset: BigInt(progress.next), records: timed, offsets }
    const { endOffset } = await this.target.ask('write', StreamsClient, streams => streams.copy, request)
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

/** In their order, as many together as one append takes. */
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
