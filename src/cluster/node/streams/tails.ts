import { notReady, overloaded, RoundhouseError } from '../../../base/errors.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { partitionRow } from '../../../core/keyspace/streams/partitions.ts'
import type { PartitionRange } from '../../../core/keyspace/streams/visible-records.ts'
import type { Host } from '../../shard/loop/host.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { WaitRequest, WaitResponse } from '../peer-methods.ts'
import type { NodeContext } from '../routing/context.ts'
import { LongPolls, type LongPollsOptions } from '../routing/long-polls.ts'
import { peek } from '../routing/own-reads.ts'

/**
 * Readers that wait at the end of a partition. The local replica wakes them when it applies the next record, and reports
 * which partitions it has changed, so an idle reader costs one map entry and no time. Without a local replica, all readers of the partition share one long poll to a node that has
 * one. That node responds when its replica applies a record or the poll times out.
 */
export interface TailsOptions extends Pick<NodeContext, 'clock'>, LongPollsOptions {
  readonly host: Pick<Host, 'readable'>
}

export type TailLocation = Pick<WaitRequest, 'shard' | 'id' | 'partition'>

export const tailLimits = {
  /** Per node, including the long polls of other nodes. */
  waitersMax: 10_000,
  /** Per node: the partitions of all watches (partition-watch.ts), which take about 1 KB each. */
  listenersMax: 500_000,
  /** The duration of a long poll. */
  longPollMs: 20_000,
  /** The allowance for network delay. */
  pollSlackMs: 5_000,
  /** The polling interval while readers wait, because a replica can be added or removed without applying an entry. */
  pollMs: 1_000,
  retryMs: { min: 20, max: 1_000 },
} as const

interface Waiter {
  readonly offset: number
  readonly isDue: (range: PartitionRange) => boolean
  readonly settle: (isMore: boolean) => void
  readonly fail: (error: RoundhouseError) => void
}

export interface TailListener {
  /** The partition has changed, and has reached at least this range. */
  reached(range: PartitionRange): void
  /** The shards have doubled. It gets no further report unless it listens in the partition's new shard. */
  doubled(): void
  /** The stream is deleted, its shard has no leader, or the node is stopping. */
  failed(error: RoundhouseError): void
}

interface Tail extends TailLocation {
  readonly listeners: Set<TailListener>
  readonly waiters: Set<Waiter>
  /** The range that other nodes reported. It is used only without a local replica. */
  known: PartitionRange
  /** The visible end that the poll in flight assumes, from a reader's offset, or 0. The poll ends at once if that is wrong. */
  assumedEnd: number
  isPolling: boolean
}

export function rangeAt(replica: Replica, { id, partition }: TailLocation): PartitionRange | undefined {
  return peek(replica, ({ partitions }) => partitions.rangeOf({ stream: id, partition }))
}

const noRange: PartitionRange = { start: 0, visibleEnd: 0, stable: 0, end: 0 }

export class StreamTails {
  private readonly options: TailsOptions
  private readonly longPolls: LongPolls
  private readonly tails = new Map<number, Map<string, Tail>>()
  private waiters = 0
  private listeners = 0
  private cancelCheck: (() => void) | null = null
  private isStopped = false

  constructor(options: TailsOptions) {
    this.options = options
    this.longPolls = new LongPolls(options)
  }

  /** The number of waiting readers. */
  get size(): number {
    return this.waiters
  }

  /** The IDs of the streams that Kafka connections fetch, also between their requests. */
  get fetchedStreams(): number[] {
    return [...new Set(this.all().flatMap(({ id, listeners }) => (listeners.size > 0 ? [id] : [])))]
  }

  /**
   * Resolves with true when the visible end may be past `offset`, and with false after `timeoutMs` or an abort. Rejects
   * with OVERLOADED, NO_LEADER or SHUTTING_DOWN, because false would make the reader retry in a tight loop.
   */
  wait(location: TailLocation, offset: number, timeoutMs: number, signal?: AbortSignal): Promise<boolean> {
    return this.until(location, ({ visibleEnd }) => visibleEnd > offset, offset, timeoutMs, signal)
  }

  private async until(
    location: TailLocation,
    isDue: Waiter['isDue'],
    offset: number,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<boolean> {
    if (this.isStopped) throw new RoundhouseError('SHUTTING_DOWN', {})
    if (signal?.aborted === true) return false
    const replica = this.local(location.shard)
    const found = this.tails.get(location.shard)?.get(nameOf(location))
    if (isDue((replica === null ? found?.known : rangeAt(replica, location)) ?? noRange)) return true
    if (replica === null && offset < (found?.assumedEnd ?? 0)) return true
    if (this.waiters >= tailLimits.waitersMax)
      throw overloaded('consumers waiting on this node', tailLimits.waitersMax)
    const tail = found ?? this.add(location)
    return new Promise((resolve, reject) => {
      const leave = () => {
        if (!tail.waiters.delete(waiter)) return false
        this.waiters--
        cancelTimer()
        signal?.removeEventListener('abort', onAbort)
        this.removeIfUnused(tail)
        return true
      }
      const waiter: Waiter = {
        offset,
        isDue,
        settle: isMore => {
          if (leave()) resolve(isMore)
        },
        fail: error => {
          if (leave()) reject(error)
        },
      }
      const onAbort = () => waiter.settle(false)
      const cancelTimer = this.options.clock.after(timeoutMs, () => waiter.settle(false))
      signal?.addEventListener('abort', onAbort, { once: true })
      tail.waiters.add(waiter)
      this.waiters++
      this.scheduleCheck()
      if (replica === null) void this.poll(tail)
    })
  }

  /** Reports each later change until `unlisten`, which it returns. Throws OVERLOADED, SHUTTING_DOWN. */
  listen(location: TailLocation, listener: TailListener): () => void {
    if (this.isStopped) throw new RoundhouseError('SHUTTING_DOWN', {})
    if (this.listeners >= tailLimits.listenersMax)
      throw overloaded('partitions that Kafka consumers read on this node', tailLimits.listenersMax)
    const tail = this.tails.get(location.shard)?.get(nameOf(location)) ?? this.add(location)
    tail.listeners.add(listener)
    this.listeners++
    this.scheduleCheck()
    if (this.local(location.shard) === null) void this.poll(tail)
    return () => {
      if (tail.listeners.delete(listener)) this.listeners--
      this.removeIfUnused(tail)
    }
  }

  /** Serves another node's long poll. Returns the ends of the local replica, at the latest after the requested timeout. */
  async handle(request: WaitRequest): Promise<WaitResponse> {
    const { shard, offset, stable: seenStable } = request
    if (this.local(shard) === null) throw notReady(`this node has no replica of shard ${shard}`)
    const isDue = ({ visibleEnd, stable, end }: PartitionRange) =>
      end > offset || (seenStable === undefined ? end === offset && visibleEnd < end : stable > seenStable)
    await this.until(request, isDue, offset, Math.min(request.timeoutMs, tailLimits.longPollMs))
    const replica = this.local(shard)
    const { visibleEnd, stable, end } = (replica && rangeAt(replica, request)) ?? noRange
    return visibleEnd === end ? { end } : { visibleEnd, stable, end }
  }

  /** Called when a local replica has applied entries. Returns false if it cannot be read, and reports them later then. */
  progressed(replica: Replica): boolean {
    const tails = this.tails.get(replica.group)
    if (tails === undefined) return true
    const rows = peek(replica, ({ partitions }) => partitions.changed.take())
    if (rows === undefined) return false
    for (const row of rows ?? [...tails.keys()]) {
      const tail = tails.get(row)
      if (tail !== undefined) this.wake(tail, rangeAt(replica, tail)!)
    }
    return true
  }

  /** Wakes the readers of deleted streams, whose next read then fails. `names` maps their IDs to their names. */
  dropped(names: ReadonlyMap<number, string>): void {
    for (const tail of this.all().filter(({ id }) => names.has(id))) {
      for (const waiter of [...tail.waiters]) waiter.settle(true)
      for (const listener of [...tail.listeners])
        listener.failed(new RoundhouseError('NO_SUCH_STREAM', { stream: names.get(tail.id)! }))
    }
  }

  /** Called when the shards have doubled. Each reader reads again, and then waits in the partition's new shard. */
  doubled(): void {
    for (const tail of this.all()) for (const waiter of [...tail.waiters]) waiter.settle(true)
    const listeners = this.all().flatMap(({ listeners }) => [...listeners])
    for (const tail of this.all()) tail.listeners.clear()
    this.listeners = 0
    this.tails.clear()
    this.longPolls.abandonAll()
    for (const listener of listeners) listener.doubled()
  }

  stop(): void {
    this.isStopped = true
    this.cancelCheck?.()
    const error = new RoundhouseError('SHUTTING_DOWN', {})
    for (const tail of this.all()) fail(tail, error)
  }

  private local(shard: number): Replica | null {
    return this.options.contact.isBypassed(shard) ? null : this.options.host.readable(shard)
  }

  private all(): Tail[] {
    return [...this.tails.values()].flatMap(tails => [...tails.values()])
  }

  private wake(tail: Tail, range: PartitionRange): void {
    for (const waiter of tail.waiters) if (waiter.isDue(range)) waiter.settle(true)
    for (const listener of tail.listeners) listener.reached(range)
  }

  private learn(tail: Tail, { end, stable = end, visibleEnd = stable }: WaitResponse): void {
    const { known } = tail
    if (end <= known.end && stable <= known.stable) return
    tail.known = {
      start: 0,
      visibleEnd: Math.max(visibleEnd, known.visibleEnd),
      stable: Math.max(stable, known.stable),
      end: Math.max(end, known.end),
    }
    this.wake(tail, tail.known)
  }

  private add({ shard, id, partition }: TailLocation): Tail {
    const tail: Tail = {
      shard,
      id,
      partition,
      listeners: new Set(),
      waiters: new Set(),
      known: noRange,
      assumedEnd: 0,
      isPolling: false,
    }
    const tails = this.tails.get(shard)
    if (tails === undefined) {
      this.tails.set(shard, new Map([[nameOf(tail), tail]]))
      // The observation starts now. The periodic check acts on its result.
      this.options.contact.check(shard)
    } else tails.set(nameOf(tail), tail)
    return tail
  }

  private removeIfUnused(tail: Tail): void {
    const tails = this.tails.get(tail.shard)
    if (isUsed(tail) || tails?.get(nameOf(tail)) !== tail) return
    tails.delete(nameOf(tail))
    if (tails.size === 0) this.tails.delete(tail.shard)
  }

  private scheduleCheck(): void {
    if (this.cancelCheck !== null) return
    this.cancelCheck = this.options.clock.after(tailLimits.pollMs, () => {
      this.cancelCheck = null
      this.longPolls.review()
      for (const [shard, tails] of [...this.tails]) {
        const error = this.options.contact.check(shard)
        if (error !== null) for (const tail of [...tails.values()]) fail(tail, error)
        const replica = this.local(shard)
        if (replica !== null) this.progressed(replica)
        else for (const tail of tails.values()) void this.poll(tail)
      }
      if (this.tails.size > 0 && !this.isStopped) this.scheduleCheck()
    })
  }

  /** Polls other nodes while there are waiting readers and no local replica. */
  private async poll(tail: Tail): Promise<void> {
    if (tail.isPolling) return
    tail.isPolling = true
    for (let attempt = 0; isUsed(tail) && !this.isStopped; ) {
      if (this.local(tail.shard) !== null) break
      const response = await this.pollOnce(tail, attempt)
      if (response !== null) {
        attempt = 0
        this.learn(tail, response)
        continue
      }
      const pauseMs = Math.min(tailLimits.retryMs.max, tailLimits.retryMs.min * 2 ** attempt++)
      await sleep(this.options.clock, pauseMs)
    }
    tail.isPolling = false
  }

  /** Returns null if no node responded. */
  private async pollOnce(tail: Tail, attempt: number): Promise<WaitResponse | null> {
    const { shard, id, partition, known, waiters, listeners } = tail
    const least = listeners.size > 0 ? 0 : Math.min(...[...waiters].map(waiter => waiter.offset))
    tail.assumedEnd = least > known.end ? least : 0
    const seen = least > known.end ? { offset: least } : { offset: known.end, stable: known.stable }
    const { longPollMs, pollSlackMs } = tailLimits
    const request: WaitRequest = { shard, id, partition, ...seen, timeoutMs: longPollMs }
    const response = await this.longPolls.poll(
      shard,
      attempt,
      'STREAM.WAIT',
      request,
      longPollMs + pollSlackMs,
    )
    tail.assumedEnd = 0
    return response !== null && Number.isSafeInteger(response.end) ? response : null
  }
}

function fail({ waiters, listeners }: Tail, error: RoundhouseError): void {
  for (const waiter of [...waiters]) waiter.fail(error)
  for (const listener of [...listeners]) listener.failed(error)
}

const isUsed = ({ waiters, listeners }: Tail) => waiters.size + listeners.size > 0
const nameOf = ({ id, partition }: TailLocation) => partitionRow({ stream: id, partition })
