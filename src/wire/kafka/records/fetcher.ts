/**
 * Serves one Fetch request. It first confirms the ranges of the session's partitions by one linearizable read per shard, so
 * that any node returns what was acknowledged before the request, and a node that is cut off returns an error instead of an
 * endless silence. The records of the partitions that have any then come from the nearest replica, one partition after the
 * other, so no more is read than the response holds.
 */

import { type TurnBudget, turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { ReadRecords, WatchedPartition } from '../../../cluster/node/streams/ports.ts'
import type { StreamService } from '../../../cluster/node/streams/streams.ts'
import type { PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import type { RequestContext } from '../api.ts'
import { KafkaError } from '../errors.ts'
import { batchAt, incrementBytes } from './batch-format.ts'
import { encodeBatches, hasZstd, skipBatch } from './encode-batch.ts'
import type { FetchCursor, FetchSession } from './fetch-session.ts'

export const fetchLimits = {
  /** The records of one response. One record or compressed batch may exceed it. */
  bytesMax: 8 * 1024 * 1024,
  /** A partition's least share of `bytesMax`. */
  shareBytesMin: 16 * 1024,
  waitMsMax: 300_000,
  /** How long a partition without a leader may delay the others, unless the request allows a longer wait. */
  readMs: 2_000,
} as const

const workName = 'a Kafka fetch'

/** The first version of Fetch whose clients can decompress zstd (KIP-110). */
const zstdVersion = 10

/** The isolation level that stops at the stable offset. */
export const readCommitted = 1

interface Limits {
  readonly isolationLevel: number
  readonly maxWaitMs: number
  readonly minBytes: number
  readonly maxBytes: number
}

/** What this request has read of one partition. */
interface Progress {
  /** The offset after the records in the cursor's batches. */
  readonly next: number
  readonly bytes: number
}

export class Fetcher {
  private readonly session: FetchSession
  private readonly limits: Limits
  private readonly context: RequestContext
  private readonly streams: StreamService
  private readonly turns: TurnBudget
  private readonly timeoutMs: number
  /** It shrinks while the node is short of memory. */
  private bytesMax: number
  private readonly progress = new Map<FetchCursor, Progress>()
  private bytes = 0
  /** An error or a size limit has been met, so waiting would not help. */
  private isComplete = false

  constructor(session: FetchSession, limits: Limits, context: RequestContext) {
    this.session = session
    this.limits = limits
    this.context = context
    this.streams = context.service.streams
    this.turns = turnBudgetOf(context.options.clock)
    this.timeoutMs = Math.min(
      Math.max(limits.maxWaitMs, fetchLimits.readMs),
      context.options.messageTimeoutMs,
    )
    this.bytesMax = Math.min(limits.maxBytes, fetchLimits.bytesMax)
  }

  private get isReadCommitted(): boolean {
    return this.limits.isolationLevel === readCommitted
  }

  private readableEndOf({ stable, end }: Pick<WatchedPartition, 'stable' | 'end'>): number {
    return this.isReadCommitted ? stable : end
  }

  /** Fills the cursors until they have `minBytes` or `maxWaitMs` has passed. */
  async run(): Promise<void> {
    const { options, connection } = this.context
    const deadline = options.clock.now() + Math.min(this.limits.maxWaitMs, fetchLimits.waitMsMax)
    await this.session.watch.confirm(this.timeoutMs)
    for (let ready = this.ready(); ; ready = this.ready()) {
      if (ready.length > 0) await this.readPaced(ready)
      this.context.memory.hold(this.bytes)
      const waitMs = deadline - options.clock.now()
      if (this.isComplete || this.bytes >= this.limits.minBytes || waitMs <= 0) return
      if (connection.interruptSignal.aborted || connection.closedSignal.aborted || this.session.isEmpty)
        return
      // After a read, a partition may have more, or may have changed meanwhile.
      if (ready.length === 0) await this.wait(waitMs)
    }
  }

  /** Returns the partitions that have records to read, in their order, and fails those that have an error. */
  private ready(): FetchCursor[] {
    const ready: FetchCursor[] = []
    for (const cursor of this.session.active) {
      if (cursor.errorCode !== 0) {
        this.isComplete = true
        continue
      }
      const { start, end, error } = cursor.watched!
      const next = this.progress.get(cursor)?.next
      const offset = next ?? cursor.fetchOffset
      if (error !== null) this.fail(cursor, error)
      // The read rejects an offset before the start, unless only aborted records were deleted after it.
      else if (next === undefined && (offset < 0 || offset > end))
        this.fail(
          cursor,
          new KafkaError('OFFSET_OUT_OF_RANGE', `offset ${offset} is not within ${start} to ${end}`),
        )
      else if (offset < this.readableEndOf(cursor.watched!)) ready.push(cursor)
    }
    return ready.sort((a, b) => a.turn - b.turn)
  }

  private readPaced(ready: readonly FetchCursor[]): Promise<void> {
    const { pacedRead, closedSignal } = this.context.connection
    return pacedRead(Math.max(0, this.bytesMax - this.bytes), closedSignal, bytes => {
      this.bytesMax = Math.min(this.bytesMax, this.bytes + bytes)
      return this.readAll(ready)
    })
  }

  private async readAll(ready: readonly FetchCursor[]): Promise<void> {
    // A client that allows more than our limit expects all partitions to fit, so it may never change their order.
    const isShared = this.limits.maxBytes > this.bytesMax
    for (const [i, cursor] of ready.entries()) {
      // A read from this node's replica need not leave the turn.
      if (i > 0 && this.turns.isSpent) await this.turns.pause(workName)
      const freeBytes = this.bytesMax - this.bytes
      if (this.bytes > 0 && freeBytes <= batchAt.records) {
        this.isComplete = true
        return
      }
      const share = isShared
        ? Math.max(Math.floor(freeBytes / (ready.length - i)), fetchLimits.shareBytesMin)
        : freeBytes
      try {
        await this.read(cursor, cursor.watched!, Math.min(share, freeBytes))
      } catch (error) {
        this.fail(cursor, error)
      }
    }
  }

  private async read(cursor: FetchCursor, watched: WatchedPartition, shareBytes: number): Promise<void> {
    const { next, bytes } = this.progress.get(cursor) ?? { next: cursor.fetchOffset, bytes: 0 }
    const bytesMax = Math.min(cursor.bytesMax - bytes, shareBytes)
    const confirmedEnd = this.readableEndOf(watched)
    // The topic's configs may have changed since the session found it.
    const { stream, partition, id } = watched.location
    const location = await this.streams.find(stream, partition, id)
    // A replica that is behind may still have deleted records.
    const isLinearizable = next < watched.start
    const readAt = (keepsBatches: boolean) =>
      this.readAt(location, next, bytesMax, { keepsBatches, isLinearizable })
    let found = await readAt(location.compression !== 'uncompressed')
    if (this.context.version < zstdVersion && hasZstd(found.stored)) found = await readAt(false)
    watched.reached(found)
    if (isAtEnd(found, next)) {
      this.isComplete = true
      return
    }
    // Reading the records and verifying their checksums was an increment of its own.
    if (found.stored.bytes > incrementBytes) await this.turns.pause(workName)
    const fetched =
      found.stored.length === 0
        ? skipBatch(found.next)
        : await this.turns.run(workName, encodeBatches(found, next, location, bytesMax))
    // The first record of the response may have any size, and that of a partition may exceed the partition's limit.
    if (
      (this.bytes > 0 && this.bytes + fetched.bytes > this.bytesMax) ||
      (bytes > 0 && bytes + fetched.bytes > cursor.bytesMax)
    ) {
      this.isComplete = true
      return
    }
    cursor.batches = cursor.batches?.concat(fetched.batches) ?? fetched.batches
    this.progress.set(cursor, { next: fetched.next, bytes: bytes + fetched.bytes })
    this.bytes += fetched.bytes
    // A replica that is behind has only a part of what was acknowledged. `readAt` gets the rest from the leader.
    const isCutShort = fetched.next >= found.visibleEnd && this.readableEndOf(found) < confirmedEnd
    if (isCutShort && fetched.bytes < bytesMax) await this.read(cursor, watched, shareBytes - fetched.bytes)
  }

  private async readAt(
    location: PartitionLocation,
    offset: number,
    bytesMax: number,
    { keepsBatches, isLinearizable }: { readonly keepsBatches: boolean; readonly isLinearizable: boolean },
  ): Promise<ReadRecords> {
    const options = {
      bytesMax: Math.max(0, bytesMax - batchAt.records),
      isLinearizable,
      keepsBatches,
      isUncommitted: !this.isReadCommitted,
      timeoutMs: this.timeoutMs,
      signal: this.context.connection.closedSignal,
      trace: this.context.connection.newTrace(),
    }
    const found = await this.streams.read(location, offset, options)
    // The nearest replica may be behind.
    return isAtEnd(found, offset)
      ? this.streams.read(location, offset, { ...options, isLinearizable: true })
      : found
  }

  /** Waits until a partition changes. */
  private wait(waitMs: number): Promise<void> {
    const { session } = this
    const { options, connection } = this.context
    const signals = [connection.interruptSignal, connection.closedSignal]
    return new Promise(resolve => {
      const stop = () => {
        session.onActive = () => {}
        cancelTimer()
        for (const signal of signals) signal.removeEventListener('abort', stop)
        resolve()
      }
      const cancelTimer = options.clock.after(waitMs, stop)
      for (const signal of signals) signal.addEventListener('abort', stop)
      session.onActive = stop
    })
  }

  private fail(cursor: FetchCursor, error: unknown): void {
    this.isComplete = true
    // The records already read are returned, and the next request meets the error again.
    if (cursor.batches === null) this.session.fail(cursor, error, this.context)
  }
}

const isAtEnd = ({ stored, next }: ReadRecords, from: number) => stored.length === 0 && next <= from
