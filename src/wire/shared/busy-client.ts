/**
 * The connections of one client that pipeline requests. They use the client's part of the window (fair-shares.ts) in turns, the one
 * that has used least first. Dividing the part among them instead would leave each connection of a pool with tiny batches.
 *
 * A request counts toward the part for one to two generations. After that it probably waits for a lock or a leader and not for the
 * thread, and it must not hold up the client's other connections.
 */
import type { Clock } from '../../base/lib/clock.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'

/** The estimates of the requests in flight that have started in one interval. */
export interface Generation {
  runningMs: number
}

/** A connection that may wait for its turn. */
export interface Waiter {
  /** The estimates of all requests that it has started, on the scale of `BusyClient.usedMs`. */
  readonly usedMs: number
  /** It should start what it can. */
  readonly onTurn: () => void
}

/** The node's side. */
export interface Window {
  readonly clock: Clock
  readonly generationMs: number
  /** Whether the client may add to this much work in flight. */
  admits(client: BusyClient, runningMs: number): boolean
}

export class BusyClient {
  /** Whether it has been busy in this period. */
  isActive = true
  /** The estimates of its requests that have finished in this period. */
  finishedMs = 0
  /** The factor of its part. */
  boost = 1
  /** What the connection with the latest turn had used. No connection counts as having used less, so none can save up turns. */
  usedMs = 0
  generation: Generation = { runningMs: 0 }
  private previous: Generation = { runningMs: 0 }
  private generationStartMs = Number.NEGATIVE_INFINITY
  private readonly window: Window
  private readonly waiters = new Set<Waiter>()
  /** The connection whose turn it is. */
  private current: Waiter | null = null
  private isTurnDue = false
  private isTimerSet = false

  constructor(window: Window) {
    this.window = window
  }

  get hasWaiters(): boolean {
    return this.waiters.size > 0
  }

  /** Returns whether the connection may start a request. If not, its `onTurn` is called later. */
  admits(waiter: Waiter): boolean {
    const { waiters } = this
    const isNext = this.current === waiter || waiters.size === (waiters.has(waiter) ? 1 : 0)
    if (isNext && this.hasCapacity) {
      if (this.current !== waiter) this.startTurn(waiter)
      return true
    }
    if (this.current === waiter) this.current = null
    waiters.add(waiter)
    this.continueAfterGeneration()
    if (!isNext) this.continueSoon()
    return false
  }

  /** Called when the part may have capacity again. */
  continueSoon(): void {
    if (this.isTurnDue || !this.hasWaiters) return
    this.isTurnDue = true
    turnBudgetOf(this.window.clock).later('a pipeline', () => {
      this.isTurnDue = false
      this.nextTurn()
    })
  }

  /** Starts a new generation if it is time. */
  age(nowMs: number): void {
    const generations = (nowMs - this.generationStartMs) / this.window.generationMs
    if (generations < 1) return
    this.previous = generations < 2 ? this.generation : { runningMs: 0 }
    this.generation = { runningMs: 0 }
    this.generationStartMs = nowMs
  }

  private get hasCapacity(): boolean {
    return this.window.admits(this, this.generation.runningMs + this.previous.runningMs)
  }

  private nextTurn(): void {
    if (!this.hasWaiters || !this.hasCapacity) return
    let next: Waiter | null = null
    for (const waiter of this.waiters) if (next === null || waiter.usedMs < next.usedMs) next = waiter
    this.startTurn(next!)
    next!.onTurn()
    this.continueSoon()
  }

  private startTurn(waiter: Waiter): void {
    this.waiters.delete(waiter)
    this.current = waiter
    this.usedMs = Math.max(this.usedMs, waiter.usedMs)
  }

  /** A waiter may have nothing in flight, and the requests of the others may never end. */
  private continueAfterGeneration(): void {
    if (this.isTimerSet || !this.hasWaiters) return
    this.isTimerSet = true
    const { clock, generationMs } = this.window
    clock.after(generationMs, () => {
      this.isTimerSet = false
      this.age(clock.now())
      this.continueSoon()
      this.continueAfterGeneration()
    })
  }
}
