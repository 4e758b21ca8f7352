/**
 * The connections of one client that are busy. Those with long pipelines or heavy calls use the client's part of the window (fair-shares.ts)
 * in turns, in order of arrival. Dividing the part among them instead would leave each connection of a pool with tiny batches.
 *
 * Requests that wait for a lock or a leader must not hold up the client's other connections. If no turn has started for a while, the
 * client is therefore *stalled*: its connections take no turns, and each gets an equal share, until those requests have ended.
 */
import type { Clock } from '../../base/lib/clock.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'

/** A connection that may wait for its turn. */
export interface Waiter {
  /** It should start what it can. */
  readonly onTurn: () => void
}

/** The node's side. */
export interface Window {
  readonly clock: Clock
  /** A client is stalled after one to two such intervals without a turn. */
  stallMsOf(client: BusyClient): number
  /** The work that each busy client may have in flight. */
  readonly partMs: number
}

export class BusyClient {
  /** Whether it has been busy in this period. */
  isActive = true
  /** The estimates of the requests in flight that were admitted into its part. */
  runningMs = 0
  /** While it is stalled, the number of connections that were waiting. Otherwise 0. */
  stalledCount = 0
  private readonly window: Window
  private readonly waiters = new Set<Waiter>()
  /** The connection whose turn it is. */
  private current: Waiter | null = null
  private turns = 0
  private isTurnDue = false
  private isTimerSet = false

  constructor(window: Window) {
    this.window = window
  }

  get hasWaiters(): boolean {
    return this.waiters.size > 0
  }

  get hasCapacity(): boolean {
    return this.runningMs < this.window.partMs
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
    this.watchForStall()
    if (!isNext) this.continueSoon()
    return false
  }

  ended(costMs: number): void {
    this.runningMs -= costMs
    if (this.stalledCount > 0 && this.hasCapacity) this.stalledCount = 0
    this.continueSoon()
  }

  private continueSoon(): void {
    if (this.isTurnDue || !this.hasWaiters) return
    this.isTurnDue = true
    turnBudgetOf(this.window.clock).later('a pipeline', () => {
      this.isTurnDue = false
      const [next] = this.waiters
      if (next === undefined || (this.stalledCount === 0 && !this.hasCapacity)) return
      this.startTurn(next)
      next.onTurn()
      this.continueSoon()
    })
  }

  private startTurn(waiter: Waiter): void {
    this.waiters.delete(waiter)
    this.current = waiter
    this.turns++
  }

  /** A waiter may have nothing in flight, and the requests of the others may never end. */
  private watchForStall(): void {
    if (this.isTimerSet || !this.hasWaiters) return
    this.isTimerSet = true
    const { turns, window } = this
    window.clock.after(window.stallMsOf(this), () => {
      this.isTimerSet = false
      if (this.turns === turns) this.stalledCount = Math.max(this.stalledCount, this.waiters.size)
      this.continueSoon()
      this.watchForStall()
    })
  }
}
