/**
 * The clients that wait on this node for an element of a list, sorted set or stream. Waiting is not replicated. Each key has a queue
 * of waiters and one watch, and costs nothing while it stays unchanged. When the key changes, the queue counts the elements and lets that
 * many waiters run an ordinary pop, oldest first. Queues on different nodes are independent, so between nodes the fastest pop wins.
 */

import type { CollectionType } from '../../../base/api/pubsub/blocking-pops.ts'
import { hasCode, overloaded, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { type Clock, sleep } from '../../../base/lib/clock.ts'
import { fanOutLimits } from '../../../base/lib/fan-out.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import { Component, type Part } from '../part.ts'
import { type Call, type CallResult, plainCall } from '../ports.ts'
import { readersToWake, tailCall, tailIn } from '../redis-streams/tail.ts'
import type { Paused } from '../routing/pause.ts'
import type { OpenWatch, WatchService } from '../watch/ports.ts'
import type { PopService, WaitingPop } from './ports.ts'

export interface WaitingPopsOptions {
  readonly execute: (call: Call) => Promise<CallResult>
  readonly watches: WatchService
  readonly hold?: Paused
  readonly clock: Clock
  readonly timeoutMs: number
}

/** The command that counts the elements of a key. */
export const lengthCommands: Readonly<Record<CollectionType, string>> = { list: 'LLEN', zset: 'ZCARD' }

const waitersMax = 50_000
/** The most distinct keys that all waiters together wait for. */
const keysMax = 500_000
/** An empty queue keeps its watch this long, because a client that took an element often returns for the next. */
const idleMsMax = 5_000
const watchBytesMax = 64 * 1024
/** The polling interval while the key's watch or its count fails. */
const retryMs = 200
/** How long an element is set aside for a client that pops it in a separate request. */
const claimMs = 200
const waking = 'waking blocked clients'

export class WaitingPops extends Component<WaitingPopsOptions> implements PopService, Part {
  readonly onStop = { draining: () => this.stop() }
  private readonly queues = new Map<string, KeyQueue>()
  private readonly waiters = new Set<Waiter>()
  private isStopped = false

  all(): WaitingPop<unknown>[] {
    return Array.from(this.waiters, ({ request }) => request)
  }

  stats() {
    return { blocked_pops: this.waiters.size }
  }

  /** Rejects all waiters with SHUTTING_DOWN, so that they continue on another node. */
  stop(): void {
    this.isStopped = true
    for (const waiter of [...this.waiters]) waiter.end(new RoundhouseError('SHUTTING_DOWN', {}))
  }

  async take<Result>(pop: WaitingPop<Result>, waitMs: number, signal: AbortSignal): Promise<Result | null> {
    const group = pop.reader?.group ?? null
    const kind = group === null ? pop.type : `group ${group.length} ${toLatin1(group)}`
    const names = pop.keys.map(key => `${pop.database ?? 0} ${kind} ${toLatin1(key)}`)
    const versions = names.map(name => this.queues.get(name)?.version)
    const ready = pop.find === undefined ? null : await pop.find()
    // An element that is popped for a caller that has gone is lost.
    if (signal.aborted) return null
    const isFirst = !names.some(name => this.queues.get(name)?.hasWaiters)
    let found = ready !== null && isFirst ? await pop.pop(ready) : null
    // Another client was faster, but a later key may have had an element all along.
    if (found === null && ready !== null && isFirst && ready !== pop.keys.at(-1) && !signal.aborted)
      found = await pop.pop()
    // Earlier waiters go first, but they may leave an element, or wait for other keys. Only the queues can decide that.
    const isUndecided = ready !== null && !isFirst
    if (found === null && !isUndecided) pop.onWait?.()
    if (found !== null || signal.aborted) return found
    if (this.isStopped) throw new RoundhouseError('SHUTTING_DOWN', {})
    if (this.waiters.size >= waitersMax) throw overloaded('blocking pops on this node', waitersMax)
    if (this.queues.size + names.filter(name => !this.queues.has(name)).length > keysMax)
      throw overloaded('keys of blocking pops on this node', keysMax)
    return new Promise((resolve, reject) => {
      const waiter = new Waiter(pop, (result, error) => {
        cancelTimer()
        signal.removeEventListener('abort', end)
        this.waiters.delete(waiter)
        for (const queue of queues) queue.leave(waiter)
        if (error === null) resolve(result as Result | null)
        else reject(error)
      })
      const end = () => waiter.end(null)
      const cancelTimer = waitMs > 0 ? this.options.clock.after(waitMs, end) : () => {}
      signal.addEventListener('abort', end, { once: true })
      this.waiters.add(waiter)
      const queues = pop.keys.map((key, i) => this.queueOf(names[i]!, key, pop))
      const isEmpty = pop.find !== undefined && ready === null
      const served = queues.map((queue, i) => queue.join(waiter, isEmpty ? versions[i] : undefined))
      if (isUndecided)
        void Promise.all(served).then(() => {
          if (this.waiters.has(waiter)) pop.onWait?.()
        })
    })
  }

  private queueOf(name: string, key: Bytes, pop: WaitingPop<unknown>): KeyQueue {
    const queue =
      this.queues.get(name) ?? new KeyQueue(this.options, key, pop, () => this.queues.delete(name))
    this.queues.set(name, queue)
    return queue
  }
}

class Waiter {
  readonly request: WaitingPop<unknown>
  private readonly settle: (result: unknown, error: Error | null) => void
  private attempt: Promise<void> | null = null
  private ending: { readonly error: Error | null } | null = null

  constructor(request: WaitingPop<unknown>, settle: Waiter['settle']) {
    this.request = request
    this.settle = settle
  }

  /** Concurrent calls from the queues of several keys share one pop. */
  tryPop(key: Bytes): Promise<void> {
    this.attempt ??= this.request.pop(key).then(
      result => this.tried(result, null),
      (error: Error) => this.tried(null, error),
    )
    return this.attempt
  }

  /** A pop in flight may already have removed an element, so its result takes precedence. */
  end(error: Error | null): void {
    this.ending ??= { error }
    if (this.attempt === null) this.settle(null, error)
  }

  private tried(result: unknown, error: Error | null): void {
    this.attempt = null
    if (result !== null || error !== null) this.settle(result, error)
    else if (this.ending !== null) this.settle(null, this.ending.error)
  }
}

/** The waiters for one key, oldest first. */
class KeyQueue {
  private readonly waiters = new Set<Waiter>()
  private readonly options: WaitingPopsOptions
  private readonly database: number
  private readonly key: Bytes
  private readonly type: WaitingPop<unknown>['type']
  /** Each consumer group of a stream has a queue of its own. */
  private readonly group: Bytes | null
  private readonly onEnd: () => void
  /**
   * One timer for each element that a woken client is about to pop, oldest first. Claims only keep one element from waking
   * every waiter; correctness does not depend on them.
   */
  private readonly claims: (() => void)[] = []
  private watch: OpenWatch | null = null
  /** Cancels the end of a queue that has no waiters. */
  private cancelEnd: (() => void) | null = null
  private isEnded = false
  /** Resolves when no element is left for the waiters. Null while none are being handed out. */
  private serving: Promise<void> | null = null
  private isDue = false
  private isRetrying = false
  /** Rises whenever the key may have changed. */
  version = 0

  constructor(options: WaitingPopsOptions, key: Bytes, pop: WaitingPop<unknown>, onEnd: () => void) {
    this.options = options
    this.database = pop.database ?? 0
    this.key = key
    this.type = pop.type
    this.group = pop.reader?.group ?? null
    this.onEnd = onEnd
    void this.run()
  }

  get hasWaiters(): boolean {
    return this.waiters.size > 0
  }

  /** Resolves once the waiter has had its turn at the present elements. It found the key empty at `emptyVersion`, if that is given. */
  join(waiter: Waiter, emptyVersion: number | undefined): Promise<void> | null {
    this.cancelEnd?.()
    this.cancelEnd = null
    this.waiters.add(waiter)
    return emptyVersion === this.version ? null : this.serve()
  }

  leave(waiter: Waiter): void {
    if (!this.waiters.delete(waiter) || this.hasWaiters) return
    this.cancelEnd = this.options.clock.after(idleMsMax, () => {
      this.isEnded = true
      this.watch?.close()
      this.onEnd()
    })
  }

  private async run(): Promise<void> {
    const { watches, clock } = this.options
    const budget = turnBudgetOf(clock)
    // The first waiter joins right after the constructor returns.
    await Promise.resolve()
    while (!this.isEnded) {
      try {
        if (budget.isSpent) await budget.pause(waking)
        this.watch = await watches.open({
          key: this.key,
          prefix: null,
          database: this.database,
          from: null,
          ignoresExpiry: true,
          isInternal: true,
        })
        // The watch does not report elements that arrived before it opened.
        await this.serve()
        while (!this.isEnded) {
          const found = await this.watch.next(watchBytesMax, Number.POSITIVE_INFINITY)
          if (found.kind === 'idle') continue
          // A change is either the claimed pop or a push, and both make the count meaningful again.
          for (const cancel of this.claims.splice(0, found.changes.length)) cancel()
          await this.serve()
        }
      } catch (error) {
        this.watch?.close()
        this.endIfLeaderless(error)
        await sleep(clock, retryMs)
        await this.serve()
      } finally {
        this.watch?.close()
      }
    }
  }

  /** Elements may be arriving through other nodes, so the waiters must try one of those. */
  private endIfLeaderless(error: unknown): void {
    if (hasCode(error, 'NO_LEADER')) for (const waiter of [...this.waiters]) waiter.end(error as Error)
  }

  /** Hands out elements until the key or the queue is empty. */
  private serve(): Promise<void> {
    this.version++
    this.isDue = true
    this.serving ??= this.handOut()
    return this.serving
  }

  private async handOut(): Promise<void> {
    while (this.isDue) {
      this.isDue = false
      for (let ready = await this.ready(); ready.length > 0; ready = await this.ready())
        await this.wakeAll(ready)
    }
    this.serving = null
  }

  /** The pops start oldest first, and run concurrently. */
  private async wakeAll(ready: readonly Waiter[]): Promise<void> {
    const pops: Promise<void>[] = []
    for (const [i, waiter] of ready.entries()) {
      // A pop does most of its work after it has returned, so the turn budget cannot measure how many pops fit into a turn.
      if (i > 0 && i % fanOutLimits.incrementReceivers === 0)
        await turnBudgetOf(this.options.clock).pause(waking)
      if (this.waiters.has(waiter)) pops.push(this.wake(waiter))
    }
    for (const pop of pops) await pop
  }

  private wake(waiter: Waiter): Promise<void> {
    if (waiter.request.isDeferred === true) {
      const expire = () => {
        this.claims.shift()?.()
        void this.serve()
      }
      this.claims.push(this.options.clock.after(claimMs, expire))
    }
    return waiter.tryPop(this.key)
  }

  /** Returns the waiters for which there are unclaimed elements. A key of another type counts as empty. */
  private async ready(): Promise<Waiter[]> {
    if (!this.hasWaiters) return []
    const { key, type, waiters, claims } = this
    const { execute, timeoutMs, clock, hold } = this.options
    // Waits for the end of a pause, because this key's shard may be released before the shard of the pop's destination.
    if (hold?.isOn === true) await hold.released()
    const budget = turnBudgetOf(clock)
    if (budget.isSpent) await budget.pause(waking)
    const [command, args] = type === 'stream' ? tailCall(key, this.group) : [lengthCommands[type], [key]]
    try {
      const { reply } = await execute({ database: this.database, ...plainCall(command, args, timeoutMs) })
      if (type === 'stream') return readersToWake(key, tailIn(reply), waiters, claims.length)
      const available = reply.kind === 'count' ? Number(reply.count) - claims.length : 0
      const oldest: Waiter[] = []
      for (const waiter of waiters) {
        if (oldest.length >= available) break
        oldest.push(waiter)
      }
      return oldest
    } catch (error) {
      if (hasCode(error, 'WRONG_TYPE', 'NO_STREAM_KEY_GROUP'))
        return type === 'stream' ? readersToWake(key, null, waiters, 0) : []
      this.endIfLeaderless(error)
      if (this.isRetrying) return []
      // The shard is unavailable, or the node is stopping.
      this.isRetrying = true
      clock.after(retryMs, () => {
        this.isRetrying = false
        void this.serve()
      })
      return []
    }
  }
}
