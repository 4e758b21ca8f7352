import type { Clock } from '../../../base/lib/clock.ts'
import { Component } from '../part.ts'

export const gatheringLimits = {
  waitMsMax: 50,
  /** The most commits that start at once after a wait has timed out. */
  skippedMax: 31,
}

/**
 * Delays the next commit until the clients of the last one have sent their next transactions. They would otherwise form two halves
 * that take turns, and each would wait for the other's commit anyway. Waits that time out make further ones rarer, so
 * clients that do not return at once hardly pay for this.
 */
export class Gathering extends Component<{ readonly clock: Clock; readonly onEnd: () => void }> {
  private expected = 0
  private skipped = 0
  private backoff = 0
  private waitMs = 0
  private hasReplied = false
  private cancel = () => {}

  get isWaiting(): boolean {
    return this.expected > 0
  }

  /** Waits for `count` arrivals, but no longer than `waitMs`. */
  start(count: number, waitMs: number): void {
    if (this.isWaiting || this.skipped++ < this.backoff) return
    this.expected = count
    this.waitMs = Math.min(waitMs, gatheringLimits.waitMsMax)
    this.hasReplied = false
    this.setTimer()
  }

  /** The time starts again at the first reply, because no client can return before. On a busy node, that takes most of a commit's time. */
  noteReply(): void {
    if (!this.isWaiting || this.hasReplied) return
    this.hasReplied = true
    this.cancel()
    this.setTimer()
  }

  private setTimer(): void {
    this.cancel = this.options.clock.after(this.waitMs, () =>
      this.end(Math.min(2 * this.backoff + 1, gatheringLimits.skippedMax)),
    )
  }

  noteArrival(): void {
    if (this.isWaiting && --this.expected === 0) this.end(0)
  }

  private end(backoff: number): void {
    this.cancel()
    this.expected = this.skipped = 0
    this.backoff = backoff
    this.options.onEnd()
  }
}
