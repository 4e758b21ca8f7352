/**
 * A consumer is an async iterable of the records of one or more streams: those of one partition, of all partitions, or of those
 * that its group assigns to it. It reads only as fast as the application iterates, and buffers a few messages per partition.
 *
 * ```
 *  Consumer ─▶ Source (a stream) ─▶ Cursor (a partition) ─▶ PartitionReader (a call)
 *      └─────▶ GroupSession, which opens and releases cursors, and commits what they have processed
 * ```
 *
 * A *delivery* is one record or one batch. It counts as processed only when the loop requests the next one. Rebalances and
 * seeks take effect between two deliveries.
 */

import { isTransient } from '../../base/errors.ts'
import { Pause } from '../../base/lib/clock.ts'
import type { AtomicCommand } from '../commands/atomic.ts'
import type { Decode } from '../commands/reply.ts'
import { aborted, rejectionOf } from '../core/call.ts'
import type { Closer } from '../core/engine-options.ts'
import { integer, optionsOf } from '../core/options.ts'
import { type Committable, isRecords, offsetsToCommit, type RecordPosition } from '../groups/commit.ts'
import { GroupSession, heartbeatMs } from '../groups/session.ts'
import {
  type BatchOptions,
  checkedOptions,
  isIndex,
  isPlainObject,
  isPosition,
  type PartitionSelector,
  type Positions,
  type SeekTarget,
} from './consume-options.ts'
import type { Cursor } from './cursor.ts'
import { nameOf } from './partitions.ts'
import { readRecord, type StreamRecord } from './record.ts'
import { type ConsumerContext, range, Source } from './source.ts'

const name = 'CONSUME'
/** The pause before a rebalance that has failed is tried again. */
const retryMs = 100
/** How often a consumer that follows a stream checks it for added partitions. */
const growthPollMs = 5_000
/** Readers wake the loop when records arrive; this timer covers a node that stops responding. */
const idleMsMax = 5_000
/** How long `close` waits for the loop. The wait needs a limit because the loop itself may be the caller, which `close` cannot detect. */
const loopWaitMsMax = 10_000
/** As Kafka's `max.poll.records`. */
const batchSizeDefault = 500

export interface ConsumerOptions<Data>
  extends Pick<ConsumerContext, 'engine' | 'partitions' | 'streams' | 'timeoutMs' | 'signal'> {
  readonly names: string | readonly string[]
  readonly options: unknown
  readonly decode: Decode<Data>
}

interface Delivery {
  readonly cursor: Cursor
  readonly records: readonly RecordPosition[]
  /**
   * Whether the records may count as processed. It is false after a seek in their partition, which usually means that processing failed.
   */
  mayCount: boolean
}

/** The key of the method through which a transaction commits a consumer's offsets. */
export const offsetsCommand = Symbol('offsetsCommand')

export class Consumer<Data> implements AsyncIterable<StreamRecord<Data>> {
  private readonly context: ConsumerContext
  private readonly decode: Decode<Data>
  private readonly sources = new Map<string, Source>()
  private session: GroupSession | null = null
  private growing: NodeJS.Timeout | undefined
  private started: Promise<void> | null = null
  private closed: Promise<void> | null = null
  private isIterated = false
  private failure: { readonly error: unknown } | null = null
  private readonly idle = new Pause()
  /** Whether something has happened since the loop last checked for work. */
  private isWoken = false
  private readonly onAbort = () => void this.close()
  /** The delivery that the loop is processing. `finishing` is the wait of `close` for that delivery. */
  private inHand: Delivery | null = null
  private readonly finishing = new Pause()
  private isAbandoned = false
  private readonly closer: Closer = {
    close: () => this.close(),
    destroy: () => this.abandon(),
    unfinished: () => this.closed,
  }
  /** The seeks in progress, which run in the order of their calls. It never rejects. */
  private seeking: Promise<unknown> | null = null

  /** Use `Client.consume`. Throws TypeError. */
  constructor({ names, options, decode, ...shared }: ConsumerOptions<Data>) {
    this.decode = decode
    this.context = {
      ...shared,
      requested: checkedOptions(names, options),
      isClosed: () => this.closed !== null,
      wake: () => this.wake(),
      fail: error => {
        this.failure ??= { error }
        this.wake()
      },
    }
    for (const [stream, from] of this.context.requested.starts)
      this.sources.set(stream, new Source(this.context, stream, from))
  }

  /**
   * Resolves when the start positions are known. With `from: 'latest'`, every record that is acknowledged after that is delivered. In a
   * group, it is delivered to one of the members. Iterating also waits for the start positions.
   */
  ready(): Promise<void> {
    this.started ??= this.start()
    return this.started
  }

  /**
   * The offset after the last delivered record of each partition, where another consumer can resume. Empty until ready.
   * During `onRevoke`, it excludes a delivery that the loop has not finished.
   */
  get positions(): Positions {
    const field = this.session?.isRevoking === true ? 'processed' : 'delivered'
    const positions: Record<string, number> = {}
    for (const [, { stream, partition, [field]: offset }] of this.cursors())
      if (offset !== null)
        positions[this.context.requested.isList ? `${stream}/${partition}` : partition] = offset
    return positions
  }

  /** The paused partitions among those that the consumer reads. */
  get paused(): { readonly stream: string; readonly partition: number }[] {
    return [...this.cursors()]
      .filter(([source, { partition }]) => source.isPaused(partition))
      .map(([, { stream, partition }]) => ({ stream, partition }))
  }

  [Symbol.asyncIterator](): AsyncGenerator<StreamRecord<Data>, void, void> {
    return this.deliveries(1, records => records[0]!)
  }

  /** Iterates over batches instead of records. A batch has the records of one partition that have arrived, and is never empty. */
  batches(options?: BatchOptions): AsyncGenerator<StreamRecord<Data>[], void, void> {
    const { size = batchSizeDefault } = optionsOf(options, { size: integer(1) }, 'batches')
    return this.deliveries(size, records => [...records])
  }

  /**
   * Stops delivering the selected partitions, by default all. A group member keeps its paused partitions, and a rebalance does not resume
   * them.
   */
  pause(selector: PartitionSelector = {}): void {
    for (const source of this.selected('pause', selector)) source.setPaused(true, selector.partition)
  }

  /** Continues the selected partitions, by default all, after their last delivered records. */
  resume(selector: PartitionSelector = {}): void {
    for (const source of this.selected('resume', selector)) source.setPaused(false, selector.partition)
    this.wake()
  }

  /**
   * Continues the selected partitions at another position; `seek(record)` delivers that record again. In a group, the committed offsets
   * move back too. If the call rejects, for example with OFFSET_OUT_OF_RANGE, no partition has moved.
   */
  async seek(target: SeekTarget): Promise<void> {
    const sources = this.selected('seek', target)
    const { partition, offset } = target
    if (!isPosition(offset))
      throw new TypeError(
        `seek: offset: expected earliest, latest, an offset or a Date, got ${String(offset)}`,
      )
    const cursorsOf = ({ cursors }: Source) =>
      [...cursors.values()].filter(each => each.partition === (partition ?? each.partition))
    const { inHand } = this
    if (inHand !== null && sources.some(source => cursorsOf(source).includes(inHand.cursor)))
      inHand.mayCount = false
    const run = async () => {
      await this.ready()
      if (this.closed !== null) throw rejectionOf('SEEK', 'CLOSED', 'the consumer is closed')
      const found = await Promise.all(sources.map(source => source.locate(cursorsOf(source), offset)))
      const targets = found.flat()
      if (targets.length === 0 && partition !== undefined)
        throw rejectionOf('SEEK', 'NO_SUCH_PARTITION', `this consumer does not read partition ${partition}`)
      if (this.session !== null) return await this.session.seek(targets)
      for (const { cursor, offset } of targets) cursor.moveTo(offset)
    }
    const running = this.seeking?.then(run) ?? run()
    const ended: Promise<unknown> = running
      .catch(() => {})
      .then(() => {
        if (this.seeking === ended) this.seeking = null
        this.wake()
      })
    this.seeking = ended
    await running
  }

  /**
   * Commits the group's offsets up to and including the given records, or at the given positions. The default is `positions`. Resolves when
   * the commit is durable. Offsets never move back. If a partition no longer belongs to this member, the call rejects and commits nothing,
   * and the partition's new owner receives the records again.
   */
  async commit(through: Committable = this.positions): Promise<void> {
    const offsets = this.offsetsIn(through)
    await this.session?.commit(offsets)
  }

  /** Returns the command that commits these records, by default those of the current delivery, or null if there are none. */
  [offsetsCommand](records: unknown = this.inHand?.records): AtomicCommand | null {
    if (!isRecords(records))
      throw new TypeError(
        'commitOffsets: expected a record or an array of records, or a call inside the loop',
      )
    // With the limit, the transaction fails if the group has already committed one of the records.
    const moves = this.offsetsIn(records).map(each => ({ ...each, limit: each.first }))
    return moves.length === 0 ? null : this.session!.member.moveCommand(moves)
  }

  /**
   * Closes the consumer. A group member first waits for the loop to finish its current record or batch, and then commits and leaves the
   * group. If the loop needs more than 10 s, the promise resolves at that point, and the member commits and leaves when the loop has
   * finished. Inside the loop, use `break` instead.
   */
  async close(): Promise<void> {
    this.closed ??= this.end()
    const wait = new Pause()
    await Promise.race([this.closed, wait.wait(loopWaitMsMax)]).finally(() => wait.wake())
    if (!this.isHeldByLoop) await this.closed
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  // --- The loop ---------------------------------------------------------------------------------------------------------

  private async *deliveries<Item>(
    size: number,
    itemOf: (records: StreamRecord<Data>[]) => Item,
  ): AsyncGenerator<Item, void, void> {
    if (this.isIterated)
      throw new TypeError('a consumer can be iterated only once; create another one from its positions')
    this.isIterated = true
    try {
      await this.ready()
      const { session, decode } = this
      if (session !== null) session.busySinceMs = null
      while (this.closed === null) {
        await this.settle()
        this.isWoken = false
        let isActive = false
        for (const [source, cursor] of this.cursors()) {
          const { stream, partition, error } = cursor
          if (error !== null) await source.recover(cursor, error)
          if (this.isUnsettled) await this.settle()
          if (source.isPaused(partition) || !cursor.fill()) continue
          isActive = true
          while (cursor.hasRecords) {
            const records = cursor.take(size).map(record => readRecord(record, stream, partition, decode))
            const delivery = { cursor, records, mayCount: true }
            this.inHand = delivery
            if (session !== null) session.busySinceMs = performance.now()
            yield itemOf(records)
            // Only this line counts records as processed. After `break`, `return` or an error it is never reached.
            if (delivery.mayCount) cursor.processed = cursor.delivered
            this.endDelivery()
            if (this.isUnsettled) await this.settle()
          }
        }
        if (isActive) continue
        if (await this.isFinished()) break
        if (!this.isWoken) await this.idle.wait(session === null ? idleMsMax : heartbeatMs)
      }
    } finally {
      this.endDelivery()
      await this.close()
    }
    this.check()
  }

  private wake(): void {
    this.isWoken = true
    this.idle.wake()
    this.finishing.wake()
  }

  private endDelivery(): void {
    this.inHand = null
    if (this.session !== null) this.session.busySinceMs = null
    this.finishing.wake()
  }

  private *cursors(): Generator<readonly [Source, Cursor], void, void> {
    for (const source of this.sources.values())
      for (const cursor of source.cursors.values()) yield [source, cursor]
  }

  private get isUnsettled(): boolean {
    if (this.closed !== null) return false
    return this.failure !== null || this.seeking !== null || this.session?.isUnsettled === true
  }

  /** Completes the seeks and the rebalance that must precede the next delivery. */
  private async settle(): Promise<void> {
    for (this.check(); this.isUnsettled; this.check()) {
      if (this.seeking !== null) await this.seeking
      else {
        await this.session?.settle()
        if (this.session?.isUnsettled === true && this.failure === null) await this.idle.wait(retryMs)
      }
    }
  }

  private async isFinished(): Promise<boolean> {
    const isAtEnd = () => !this.isUnsettled && [...this.cursors()].every(([, cursor]) => cursor.isDone)
    if (this.closed !== null) return true
    if (this.context.requested.follow === true || !isAtEnd()) return false
    return ((await this.session?.isRestRead()) ?? true) && isAtEnd()
  }

  /** Throws if the consumer was aborted or has failed permanently. */
  private check(): void {
    const { engine, signal } = this.context
    if (signal?.aborted) throw aborted(name, signal)
    // A member without partitions has no reader that would fail.
    const loss = this.closed === null ? engine.nodes.loss : null
    if (loss !== null) this.failure = { error: rejectionOf(name, loss.code, loss.text) }
    if (this.failure !== null) throw this.failure.error
  }

  // --- Start and end ----------------------------------------------------------------------------------------------------

  private async start(): Promise<void> {
    const { engine, signal, requested } = this.context
    const { partition, group } = requested
    const sources = [...this.sources.values()]
    if (this.closed !== null || !engine.watching(this.closer))
      throw rejectionOf(name, 'CLOSED', 'the client is closed')
    signal?.addEventListener('abort', this.onAbort)
    if (partition !== undefined) return void (await Promise.all(sources.map(each => each.open([partition]))))
    await Promise.all(sources.map(each => each.lookUp()))
    if (group === undefined) await Promise.all(sources.map(each => each.open(range(0, each.count))))
    else {
      this.session = new GroupSession(this.context, sources, group)
      await this.session.join()
    }
    this.growSoon()
  }

  private async end(): Promise<void> {
    const { engine, signal } = this.context
    clearTimeout(this.growing)
    for (const [, cursor] of this.cursors()) cursor.close()
    this.wake()
    signal?.removeEventListener('abort', this.onAbort)
    if (this.session !== null) {
      // If this member left now, another member would process the same records while the loop is still processing them. The session ends
      // this wait after `processingTimeout`.
      while (this.isHeldByLoop) await this.finishing.wait(Number.POSITIVE_INFINITY)
      await this.session.leave(signal?.aborted !== true)
    }
    engine.unwatch(this.closer)
  }

  /** Whether the member must keep its partitions, because the loop is processing a delivery. */
  private get isHeldByLoop(): boolean {
    return this.inHand !== null && this.session?.isMember === true && !this.isAbandoned
  }

  /** Makes `end` stop waiting for the loop. */
  private abandon(): void {
    this.isAbandoned = true
    this.wake()
  }

  private growSoon(): void {
    if (this.closed !== null || this.context.requested.follow !== true) return
    this.growing = setTimeout(async () => {
      await Promise.all([...this.sources.values()].map(source => this.grow(source)))
      this.growSoon()
    }, growthPollMs)
  }

  /** Starts on the partitions that the stream has gained, from their first record. Never rejects. */
  private async grow(source: Source): Promise<void> {
    try {
      const count = await source.currentCount()
      if (count <= source.count || this.closed !== null) return
      await (this.session?.extend(source, count) ?? source.open(range(source.count, count)))
      source.count = count
    } catch (error) {
      // After a transient error, the next poll tries again. If the cluster keeps failing, the readers fail too.
      if (!isTransient(error) && this.closed === null) this.context.fail(error)
    }
  }

  // --- Arguments --------------------------------------------------------------------------------------------------------

  private offsetsIn(through: unknown) {
    const { group, isList } = this.context.requested
    if (group === undefined) throw new TypeError('commit: this consumer has no group to commit to')
    this.session?.requireMembership()
    return offsetsToCommit(through, this.sources, isList)
  }

  /** Throws TypeError. */
  private selected(method: string, selector: PartitionSelector): Source[] {
    const isValid = (given: unknown) =>
      isPlainObject(given) &&
      (given.partition === undefined || isIndex(given.partition)) &&
      // A misspelled field would select everything. A record has further fields.
      ('timestampMs' in given || Object.keys(given).every(key => /^(stream|partition|offset)$/.test(key)))
    if (!isValid(selector))
      throw new TypeError(`${method}: expected a record, or an object with a stream, a partition or both`)
    if (selector.stream === undefined) return [...this.sources.values()]
    const source = this.sources.get(nameOf(selector.stream))
    if (source === undefined) throw new TypeError(`${method}: this consumer does not read ${selector.stream}`)
    return [source]
  }
}
