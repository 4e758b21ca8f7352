/**
 * The share (fair-shares.ts) of the independent calls on one connection: unary gRPC calls and HTTP requests.
 *
 * Unlike the requests of a pipeline, these promise no order, so one that waits for a leader, a lock or a record must not hold up the
 * others. A call therefore counts only until it has been running for the node's `stallMs`.
 */
import { Fifo } from '../../base/lib/fifo.ts'
import type { FairShares, Flow } from './fair-shares.ts'

/** Calls that start within this time age together. */
const cohortMs = 10

/** The calls that still count, among those that have started together. */
export interface Cohort {
  readonly sinceMs: number
  count: number
  costMs: number
}

export class UnaryFlow {
  private readonly flow: Flow
  private readonly shares: FairShares
  /** Oldest first. */
  private readonly cohorts = new Fifo<Cohort>()
  private newest: Cohort | null = null
  private isTimerSet = false

  constructor(flow: Flow, shares: FairShares) {
    this.flow = flow
    this.shares = shares
  }

  /** Like `Flow.isFull`, but it also calls `onTurn` when running calls have stopped counting. */
  isFull(costMs: number, callsBehind: number): boolean {
    const { flow, shares } = this
    if (!flow.isFull(costMs, callsBehind * costMs)) return false
    if (this.isTimerSet) return true
    this.isTimerSet = true
    shares.clock.after(cohortMs, () => {
      this.isTimerSet = false
      this.forgetOld(shares.clock.now())
      flow.onTurn()
    })
    return true
  }

  started(costMs: number): Cohort {
    const nowMs = this.shares.clock.now()
    if (this.newest === null || nowMs - this.newest.sinceMs >= cohortMs) {
      this.forgetOld(nowMs)
      this.newest = { sinceMs: nowMs, count: 0, costMs: 0 }
      this.cohorts.push(this.newest)
    }
    this.newest.count++
    this.newest.costMs += costMs
    this.flow.started(costMs)
    return this.newest
  }

  /** Without `isFinished`, the call does not show that the node has a quiet client. */
  ended(cohort: Cohort, costMs: number, isFinished: boolean): void {
    if (cohort.count === 0) {
      if (isFinished) this.flow.noteQuiet()
      return
    }
    cohort.count--
    cohort.costMs -= costMs
    if (isFinished) this.flow.ended(costMs)
    else this.flow.forget(costMs, 1)
  }

  private forgetOld(nowMs: number): void {
    const { cohorts, shares } = this
    while (cohorts.first !== undefined && nowMs - cohorts.first.sinceMs >= shares.stallMs) {
      const cohort = cohorts.shift()!
      if (cohort.count > 0) this.flow.forget(cohort.costMs, cohort.count)
      cohort.count = 0
    }
  }
}
