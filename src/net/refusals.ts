/** Reports refusals to the operator without flooding the log: the first few of ten seconds, then how many more there were. */
import type { Clock } from '../lib/clock.ts'

export interface Refusal {
  /** The method that was called; `connection` where none was. */
  readonly method: string
  /** host:port of the caller. */
  readonly from: string
  readonly why: string
  /** Refusals before this one that were not reported. */
  readonly unreported: number
}

const reportLimits = {
  /** Refusals that are reported within `windowMs`, by default; the rest is counted. */
  reportsMax: 10,
  windowMs: 10_000,
} as const

export class Refusals {
  private readonly clock: Clock
  private readonly onRefused: (refusal: Refusal) => void
  private readonly reportsMax: number
  private windowFromMs = Number.NEGATIVE_INFINITY
  private reports = 0
  private unreported = 0

  constructor(
    clock: Clock,
    onRefused: (refusal: Refusal) => void,
    reportsMax: number = reportLimits.reportsMax,
  ) {
    this.clock = clock
    this.onRefused = onRefused
    this.reportsMax = reportsMax
  }

  /** `before`: others that were not reported, counted in this one. */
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
    this.onRefused({ method, from, why, unreported: this.unreported })
    this.unreported = 0
  }
}
