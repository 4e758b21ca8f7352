import type { Clock } from '../../../base/lib/clock.ts'

/** A request that takes this long shows a backlog. */
export const backlogMsMin = 500

/**
 * Measures a queue that several shards share, such as the journal or the connection to a node. A request to a quiet shard can
 * wait there behind those of other shards, and its own shard then shows no progress.
 *
 * Its timeout therefore starts `delayMs` later. A request that is ahead of it has waited at least as long when it completes, so
 * it cannot time out while the queue moves. A request that is stuck still does, because later ones that pass it report less.
 */
export class Backlog {
  private readonly clock: Clock
  /** A delay counts for one to two windows. */
  private readonly windowMs: number
  private windowStartMs = 0
  private currentMs = 0
  private previousMs = 0

  constructor(clock: Clock, windowMs: number) {
    this.clock = clock
    this.windowMs = windowMs
  }

  /** The longest time that a recently completed request has taken, or 0 if none was slow. */
  get delayMs(): number {
    if (this.currentMs + this.previousMs > 0) this.advance()
    return Math.max(this.currentMs, this.previousMs)
  }

  noteCompleted(tookMs: number): void {
    if (tookMs < backlogMsMin) return
    this.advance()
    this.currentMs = Math.max(this.currentMs, tookMs)
  }

  private advance(): void {
    const windows = Math.floor((this.clock.now() - this.windowStartMs) / this.windowMs)
    if (windows === 0) return
    this.previousMs = windows === 1 ? this.currentMs : 0
    this.currentMs = 0
    this.windowStartMs += windows * this.windowMs
  }
}
