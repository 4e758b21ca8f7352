/**
 * Reports rejected calls without flooding the log: the first few in each ten-second window, then a count of the rest.
 */
import type { Clock } from '../lib/clock.ts'

export interface Rejection {
  /** The method that was called, or `connection` if the connection itself was rejected. */
  readonly method: string
  /** The caller's host:port. */
  readonly from: string
  readonly why: string
  /** Number of earlier rejections that were not reported. */
  readonly unreported: number
}

const reportLimits = {
  /** Default number of rejections reported per `windowMs`. The rest are only counted. */
  reportsMax: 10,
  windowMs: 10_000,
} as const

export class RejectionReporter {
  private readonly clock: Clock
  private readonly onRejected: (rejection: Rejection) => void
  private readonly reportsMax: number
  private windowFromMs = Number.NEGATIVE_INFINITY
  private reports = 0
  private unreported = 0

  constructor(
    clock: Clock,
    onRejected: (rejection: Rejection) => void,
    reportsMax: number = reportLimits.reportsMax,
  ) {
    this.clock = clock
    this.onRejected = onRejected
    this.reportsMax = reportsMax
  }

  /** `before` is a number of earlier, unreported rejections to add to the count. */
  report(method: string, from: string, why: string, before = 0): void {
    const nowMs = this.clock.now()
    if (nowMs - this.windowFromMs > reportLimits.windowMs) {
      this.windowFromMs = nowMs
      this.reports = 0
    }
    this.unreported += before
    if (this.reports >= this.reportsMax) {
      this.unreported++
      return
    }
    this.reports++
    this.onRejected({ method, from, why, unreported: this.unreported })
    this.unreported = 0
  }
}
