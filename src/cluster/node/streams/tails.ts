import { notReady, overloaded, RoundhouseError } from '../../../base/errors.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { partitionRow } from '../../../core/keyspace/streams/partitions.ts'
import type { PartitionRange } from '../../../core/keyspace/streams/visible-records.ts'
import type { Host } from '../../shard/loop/host.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component, type Part } from '../part.ts'
import type { WaitRequest, WaitResponse } from '../peer-methods.ts'
import type { NodeContext } from '../routing/context.ts'
import { LongPolls, type LongPollsOptions } from '../routing/long-polls.ts'
import { peek } from '../routing/own-reads.ts'

/**
 * Readers that wait at the end of a partition. The local replica wakes them when it applies the next record, and reports which partitions
 * it has changed, so an idle reader costs one map entry and no time. Without a local replica, all readers of the partition share one long
 * poll to a node that has one. That node responds when its replica applies a record or the poll times out.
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

export interface TailListener {
  /** Set by a reader that waits once, for the records from this offset. */
  readonly offset?: number
  /** The partition has changed, and has reached at least this range. */
  reached(range: PartitionRange): void
  /** The shards have doubled. The listener gets no further report unless it listens in the partition's new shard. */
  doubled(): void
  /** The stream is deleted, its shard has no leader, or the node is stopping. */
  failed(error: RoundhouseError): void
}

interface Tail extends TailLocation {
  readonly listeners: Set<TailListener>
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

export class StreamTails extends Component<TailsOptions> implements Part {
  readonly onStop = { handedOver: () => this.stop() }
  private readonly longPolls = new LongPolls(this.options)
  private readonly tails = new Map<number, Map<string, Tail>>()
  private counts = { waiters: 0, listeners: 0 }
  private cancelCheck: (() => void) | null = null
  private isStopped = false

  /** The number of waiting readers. */
  get size(): number {
    return this.counts.waiters
  }

  /** The IDs of the streams that Kafka connections fetch, also between their requests. */
  get fetchedStreams(): number[] {
    const fetched = this.all().filter(tail => [...tail.listeners].some(each => each.offset === undefined))
    return [...new Set(fetched.map(({ id }) => id))]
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
    isDue: (range: PartitionRange) => boolean,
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
    if (this.counts.waiters >= tailLimits.waitersMax)
      throw overloaded('consumers waiting on this node', tailLimits.waitersMax)
    return new Promise((resolve, reject) => {
      const end = (outcome: boolean | Error) => {
        cancelTimer()
        signal?.removeEventListener('abort', giveUp)
        unlisten()
        if (outcome instanceof Error) reject(outcome)
        else resolve(outcome)
      }
      const giveUp = () => end(false)
      const cancelTimer = this.options.clock.after(timeoutMs, giveUp)
      signal?.addEventListener('abort', giveUp)
      const unlisten = this.add(location, 'waiters', {
        offset,
        reached: range => isDue(range) && end(true),
        // The reader reads again, and then waits in the partition's new shard.
        doubled: () => end(true),
        // The reader of a deleted stream is woken, and its next read fails.
        failed: error => end(error.code === 'NO_SUCH_STREAM' ? true : error),
      })
    })
  }

  /** Reports each later change until the returned function is called. Throws OVERLOADED, SHUTTING_DOWN. */
  listen(location: TailLocation, listener: TailListener): () => void {
    if (this.isStopped) throw new RoundhouseError('SHUTTING_DOWN', {})
    if (this.counts.listeners >= tailLimits.listenersMax)
      throw overloaded('partitions that Kafka consumers read on this node', tailLimits.listenersMax)
    return this.add(location, 'listeners', listener)
  }

  private add(location: TailLocation, kind: 'waiters' | 'listeners', listener: TailListener): () => void {
    const tail = this.tails.get(location.shard)?.get(nameOf(location)) ?? this.create(location)
    tail.listeners.add(listener)
    this.counts[kind]++
    this.scheduleCheck()
    if (this.local(location.shard) === null) void this.poll(tail)
    return () => {
      if (tail.listeners.delete(listener)) this.counts[kind]--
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

  /** Called when a local replica has applied entries. Returns false if the replica cannot be read. Its changes are then reported later. */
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

  /** Called with the names of deleted streams, by ID. */
  dropped(names: ReadonlyMap<number, string>): void {
    for (const tail of this.all().filter(({ id }) => names.has(id)))
      fail(tail, new RoundhouseError('NO_SUCH_STREAM', { stream: names.get(tail.id)! }))
  }

  /** Called when the shards have doubled. */
  doubled(): void {
    const listeners = this.all().flatMap(({ listeners }) => [...listeners])
    for (const tail of this.all()) tail.listeners.clear()
    this.counts = { waiters: 0, listeners: 0 }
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

  private create({ shard, id, partition }: TailLocation): Tail {
    const listeners = new Set<TailListener>()
    const tail: Tail = { shard, id, partition, listeners, known: noRange, assumedEnd: 0, isPolling: false }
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
    const { shard, id, partition, known, listeners } = tail
    let least = Number.POSITIVE_INFINITY
    for (const { offset = 0 } of listeners) least = Math.min(least, offset)
    tail.assumedEnd = least > known.end ? least : 0
    const seen = least > known.end ? { offset: least } : { offset: known.end, stable: known.stable }
    const { longPollMs, pollSlackMs } = tailLimits
    const request: WaitRequest = { shard, id, partition, ...seen, timeoutMs: longPollMs }
    const timeoutMs = longPollMs + pollSlackMs
    const response = await this.longPolls.poll(shard, attempt, 'STREAM.WAIT', request, timeoutMs)
    tail.assumedEnd = 0
    return response !== null && Number.isSafeInteger(response.end) ? response : null
  }
}

function fail({ listeners }: Tail, error: RoundhouseError): void {
  for (const listener of [...listeners]) listener.failed(error)
}

const isUsed = ({ listeners }: Tail) => listeners.size > 0
const nameOf = ({ id, partition }: TailLocation) => partitionRow({ stream: id, partition })
