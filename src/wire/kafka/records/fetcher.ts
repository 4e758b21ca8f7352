/**
 * Serves one Fetch request. It first learns the range of every partition by a linearizable read, so that any node returns
 * what was acknowledged before the request, and a node that is cut off returns an error instead of an endless silence. The
 * records then come from the nearest replica, one partition after the other, so no more is read than the response holds.
 */
import { setMaxListeners } from 'node:events'
import { hasCode } from '../../../errors.ts'
import type { PartitionLocation } from '../../../metadata/partition-slots.ts'
import { streamLimits } from '../../../metadata/streams.ts'
import type { StreamService } from '../../../node/ports.ts'
import type { RequestContext } from '../api.ts'
import { errorCodes, KafkaError } from '../errors.ts'
import { batchAt } from './batch-format.ts'
import { encodeAppendTimeBatches, encodeBatch } from './encode-batch.ts'
import { forEachPartition, locate } from './partitions.ts'

export const fetchLimits = {
  /** The records of one response. One record may exceed it. */
  bytesMax: 8 * 1024 * 1024,
  /** A partition's least share of `bytesMax`. */
  shareBytesMin: 16 * 1024,
  waitMsMax: 300_000,
  /** How long a partition without a leader may delay the others, unless the request allows a longer wait. */
  readMs: 2_000,
} as const

interface Limits {
  readonly maxWaitMs: number
  readonly minBytes: number
  readonly maxBytes: number
}

interface Wanted {
  readonly partition: number
  readonly fetchOffset: number
  readonly partitionMaxBytes: number
}

/** The progress of one partition. */
export interface FetchCursor {
  readonly topic: string
  readonly partition: number
  /** Null until it is known, and after an error. */
  location: PartitionLocation | null
  errorCode: number
  start: number
  end: number
  /** The offset after the records in `batches`. */
  next: number
  /** What remains of the partition's size limit. */
  freeBytes: number
  /** Whether there may be a record at `next`. */
  hasMore: boolean
  readonly batches: Buffer[]
}

export class Fetcher {
  private readonly limits: Limits
  private readonly context: RequestContext
  private readonly streams: StreamService
  private readonly timeoutMs: number
  private readonly bytesMax: number
  private readonly cursors: FetchCursor[] = []
  private bytes = 0
  /** An error or a size limit has been met, so waiting would not help. */
  private isComplete = false

  constructor(limits: Limits, context: RequestContext) {
    this.limits = limits
    this.context = context
    this.streams = context.service.streams
    this.timeoutMs = Math.min(
      Math.max(limits.maxWaitMs, fetchLimits.readMs),
      context.options.messageTimeoutMs,
    )
    this.bytesMax = Math.min(limits.maxBytes, fetchLimits.bytesMax)
  }

  add(topic: string, { partition, fetchOffset, partitionMaxBytes }: Wanted): FetchCursor {
    const cursor: FetchCursor = {
      topic,
      partition,
      location: null,
      errorCode: 0,
      start: -1,
      end: -1,
      next: fetchOffset,
      freeBytes: partitionMaxBytes,
      hasMore: false,
      batches: [],
    }
    this.cursors.push(cursor)
    return cursor
  }

  /** Fills the cursors until they have `minBytes` or `maxWaitMs` has passed. */
  async run(): Promise<void> {
    const { options, connection } = this.context
    const deadline = options.clock.now() + Math.min(this.limits.maxWaitMs, fetchLimits.waitMsMax)
    await forEachPartition(this.cursors, cursor => this.open(cursor).catch(error => this.fail(cursor, error)))
    // Each partition has a wait of its own. Only a request that repeats partitions can have more than the cluster.
    this.isComplete ||= this.cursors.length > streamLimits.allPartitionsMax
    while (this.cursors.length > 0) {
      await this.readAll()
      const waitMs = deadline - options.clock.now()
      if (this.isComplete || this.bytes >= this.limits.minBytes || waitMs <= 0) return
      if (connection.interruptSignal.aborted) return
      if (!this.cursors.some(({ hasMore }) => hasMore) && !(await this.wait(waitMs))) return
    }
  }

  private async open(cursor: FetchCursor): Promise<void> {
    const location = await locate(this.context, cursor.topic, cursor.partition)
    const { start, end } = await this.streams.rangeOf(location, this.timeoutMs)
    if (cursor.next < start || cursor.next > end)
      throw new KafkaError('OFFSET_OUT_OF_RANGE', `offset ${cursor.next} is not within ${start} to ${end}`)
    cursor.location = location
    cursor.start = start
    cursor.end = end
    cursor.hasMore = cursor.next < end
  }

  private async readAll(): Promise<void> {
    const ready = this.cursors.filter(({ hasMore }) => hasMore)
    // A client that allows more than our limit expects all partitions to fit, so it may never change their order.
    const isShared = this.limits.maxBytes > fetchLimits.bytesMax
    for (const [i, cursor] of ready.entries()) {
      const freeBytes = this.bytesMax - this.bytes
      if (this.bytes > 0 && freeBytes <= batchAt.records) {
        this.isComplete = true
        return
      }
      const share = isShared
        ? Math.max(Math.floor(freeBytes / (ready.length - i)), fetchLimits.shareBytesMin)
        : freeBytes
      await this.read(cursor, Math.min(cursor.freeBytes, share, freeBytes)).catch(error =>
        this.fail(cursor, error),
      )
    }
  }

  private async read(cursor: FetchCursor, bytesMax: number): Promise<void> {
    const { next } = cursor
    const location = cursor.location!
    const options = {
      bytesMax: Math.max(0, bytesMax - batchAt.records),
      isLinearizable: false,
      timeoutMs: this.timeoutMs,
      signal: this.context.connection.closedSignal,
    }
    let found = await this.streams.read(location, next, options)
    // The nearest replica is behind.
    if (found.stored.length === 0)
      found = await this.streams.read(location, next, { ...options, isLinearizable: true })
    cursor.start = Math.max(cursor.start, found.start)
    cursor.end = Math.max(cursor.end, found.end)
    cursor.hasMore = false
    if (found.stored.length === 0) return
    const isCompacted = location.isCompacted === true
    const batch = location.usesAppendTime
      ? encodeAppendTimeBatches(found, next, isCompacted, bytesMax)
      : encodeBatch(found, next, isCompacted)
    const { length } = batch.bytes
    // The first record of the response may have any size, and that of a partition may exceed the partition's limit.
    if (
      this.bytes + length > (this.bytes === 0 ? length : this.bytesMax) ||
      (cursor.batches.length > 0 && length > cursor.freeBytes)
    ) {
      this.isComplete = true
      return
    }
    cursor.batches.push(batch.bytes)
    cursor.next = batch.next
    cursor.freeBytes -= length
    cursor.hasMore = cursor.next < cursor.end
    this.bytes += length
  }

  /** Returns false if no partition has changed. */
  private async wait(waitMs: number): Promise<boolean> {
    const { interruptSignal } = this.context.connection
    const done = new AbortController()
    setMaxListeners(0, done.signal)
    const stop = () => done.abort()
    interruptSignal.addEventListener('abort', stop)
    await Promise.all(
      this.cursors.map(async cursor => {
        try {
          cursor.hasMore = await this.streams.wait(cursor.location!, cursor.next, waitMs, done.signal)
        } catch (error) {
          this.fail(cursor, error)
        }
        stop()
      }),
    )
    interruptSignal.removeEventListener('abort', stop)
    return this.cursors.some(({ hasMore }) => hasMore)
  }

  private fail(cursor: FetchCursor, error: unknown): void {
    this.isComplete = true
    cursor.location = null
    cursor.hasMore = false
    // The records already read are returned, and the next request meets the error again.
    if (cursor.batches.length > 0) return
    // A read changes nothing, and consumers treat REQUEST_TIMED_OUT as fatal.
    const isTimeout = hasCode(error) && error.kind === 'outcome_unknown'
    cursor.errorCode = isTimeout ? errorCodes.NOT_LEADER_OR_FOLLOWER : this.context.failureOf(error).errorCode
    cursor.start = cursor.end = -1
  }
}
