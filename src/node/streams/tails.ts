import type { Command } from '../../commands/command.ts'
import { RoundhouseError } from '../../errors.ts'
import { sleep } from '../../lib/clock.ts'
import type { Host } from '../../shard/host.ts'
import type { Replica } from '../../shard/replica.ts'
import type { WaitRequest } from '../peer-methods.ts'
import type { NodeContext } from '../routing/context.ts'
import { LongPolls, type LongPollsOptions } from '../routing/long-polls.ts'

/**
 * Readers that wait at the end of a partition. The local replica wakes them when it applies the next record, so an idle
 * reader costs one map entry. Without a local replica, all readers of the partition share one long poll to a node that has
 * one. That node responds when its replica applies a record or the poll times out.
 */
export interface TailsOptions extends Pick<NodeContext, 'clock'>, LongPollsOptions {
  readonly host: Pick<Host, 'readable'>
}

export interface TailLocation {
  readonly shard: number
  /** The stream's ID. */
  readonly id: number
  readonly partition: number
}

export const tailLimits = {
  /** Per node, including the long polls of other nodes. */
  waitersMax: 10_000,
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
  readonly settle: (isMore: boolean) => void
  readonly fail: (error: RoundhouseError) => void
}

interface Tail extends TailLocation {
  readonly waiters: Set<Waiter>
  /** The end that other nodes reported. It is used only without a local replica. */
  knownEnd: number
  isPolling: boolean
}

/** An internal command that reads the end from a row, without opening the partition's files. */
function endOf({ id, partition }: TailLocation): Command {
  return {
    name: 'STREAM.END',
    summary: 'The end of a partition',
    usage: '',
    arity: { min: 0, max: 0 },
    keys: 'none',
    access: 'read',
    isInternal: true,
    run: keyspace => ({
      kind: 'count',
      count: keyspace.partitions.find({ stream: id, partition })?.end ?? 0,
    }),
  }
}

export class StreamTails {
  private readonly options: TailsOptions
  private readonly longPolls: LongPolls
  private readonly tails = new Map<number, Map<string, Tail>>()
  private waiters = 0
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

  /**
   * Resolves with true when the partition may extend past `offset`, and with false after `timeoutMs` or an abort. Rejects
   * with OVERLOADED, or with SHUTTING_DOWN, because false would make the reader retry in a tight loop.
   */
  async wait(
    location: TailLocation,
    offset: number,
    timeoutMs: number,
    signal?: AbortSignal,
  ): Promise<boolean> {
    if (this.isStopped) throw new RoundhouseError('SHUTTING_DOWN', {})
    if (signal?.aborted === true) return false
    const replica = this.options.host.readable(location.shard)
    const found = this.tails.get(location.shard)?.get(nameOf(location))
    const end = replica === null ? (found?.knownEnd ?? 0) : this.endAt(replica, location)
    if (end > offset) return true
    if (this.waiters >= tailLimits.waitersMax)
      throw new RoundhouseError('OVERLOADED', {
        what: 'consumers waiting on this node',
        max: tailLimits.waitersMax,
      })
    const tail = found ?? this.add(location)
    return new Promise((resolve, reject) => {
      const leave = () => {
        if (!tail.waiters.delete(waiter)) return false
        this.waiters--
        cancelTimer()
        signal?.removeEventListener('abort', onAbort)
        if (tail.waiters.size === 0) this.remove(tail)
        return true
      }
      const waiter: Waiter = {
        offset,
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
      if (replica === null) {
        // A reader that waits at an offset has already seen that the partition reaches it.
        this.learn(tail, offset)
        void this.poll(tail)
      }
    })
  }

  /** Serves another node's long poll. Returns the end of the local replica, at the latest after the requested timeout. */
  async handle(request: WaitRequest): Promise<{ readonly end: number }> {
    const { shard, offset } = request
    if (this.options.host.readable(shard) === null)
      throw new RoundhouseError('NOT_READY', { why: `this node has no replica of shard ${shard}` })
    await this.wait(request, offset, Math.min(request.timeoutMs, tailLimits.longPollMs))
    const replica = this.options.host.readable(shard)
    return { end: replica === null ? 0 : this.endAt(replica, request) }
  }

  /** Called when a local replica has applied entries. */
  progressed(replica: Replica): void {
    const tails = this.tails.get(replica.group)
    if (tails === undefined) return
    for (const tail of [...tails.values()]) this.wake(tail, this.endAt(replica, tail))
  }

  /** Wakes the readers of a deleted stream, whose next read then fails. */
  dropped(id: number): void {
    for (const tails of [...this.tails.values()])
      for (const tail of [...tails.values()]) if (tail.id === id) this.wake(tail, Number.POSITIVE_INFINITY)
  }

  stop(): void {
    this.isStopped = true
    this.cancelCheck?.()
    for (const tails of [...this.tails.values()])
      for (const tail of [...tails.values()])
        for (const waiter of [...tail.waiters]) waiter.fail(new RoundhouseError('SHUTTING_DOWN', {}))
  }

  private endAt(replica: Replica, location: TailLocation): number {
    const reply = replica.peek(endOf(location), [])
    return reply?.kind === 'count' ? Number(reply.count) : 0
  }

  private wake(tail: Tail, end: number): void {
    for (const waiter of [...tail.waiters]) if (waiter.offset < end) waiter.settle(true)
  }

  private learn(tail: Tail, end: number): void {
    if (end <= tail.knownEnd) return
    tail.knownEnd = end
    this.wake(tail, end)
  }

  private add({ shard, id, partition }: TailLocation): Tail {
    const tail: Tail = { shard, id, partition, waiters: new Set(), knownEnd: 0, isPolling: false }
    const tails = this.tails.get(shard)
    if (tails === undefined) this.tails.set(shard, new Map([[nameOf(tail), tail]]))
    else tails.set(nameOf(tail), tail)
    return tail
  }

  private remove(tail: Tail): void {
    const tails = this.tails.get(tail.shard)
    if (tails?.get(nameOf(tail)) !== tail) return
    tails.delete(nameOf(tail))
    if (tails.size === 0) this.tails.delete(tail.shard)
  }

  private scheduleCheck(): void {
    if (this.cancelCheck !== null) return
    this.cancelCheck = this.options.clock.after(tailLimits.pollMs, () => {
      this.cancelCheck = null
      this.longPolls.review()
      for (const [shard, tails] of [...this.tails]) {
        const replica = this.options.host.readable(shard)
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
    for (let attempt = 0; tail.waiters.size > 0 && !this.isStopped; ) {
      if (this.options.host.readable(tail.shard) !== null) break
      const end = await this.pollOnce(tail, attempt)
      if (end !== null) {
        attempt = 0
        this.learn(tail, end)
        continue
      }
      const pauseMs = Math.min(tailLimits.retryMs.max, tailLimits.retryMs.min * 2 ** attempt++)
      await sleep(this.options.clock, pauseMs)
    }
    tail.isPolling = false
  }

  /** Returns null if no node responded. */
  private async pollOnce({ shard, id, partition, waiters }: Tail, attempt: number): Promise<number | null> {
    const offset = Math.min(...[...waiters].map(waiter => waiter.offset))
    const { longPollMs, pollSlackMs } = tailLimits
    const request: WaitRequest = { shard, id, partition, offset, timeoutMs: longPollMs }
    const response = await this.longPolls.poll(
      shard,
      attempt,
      'STREAM.WAIT',
      request,
      longPollMs + pollSlackMs,
    )
    return response !== null && Number.isSafeInteger(response.end) ? response.end : null
  }
}

function nameOf({ id, partition }: TailLocation): string {
  return `${id}/${partition}`
}
