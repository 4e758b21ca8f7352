import type { Clock } from './clock.ts'

/** Work that is repeated. All that has the same interval shares a timer: to wake an idle process costs more than most of it. */
export class Intervals {
  private readonly clock: Clock
  private readonly byMs = new Map<number, { readonly runs: (() => void)[]; cancel: () => void }>()
  private isStopped = false

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** An interval counts from the end of its last round: rounds that a stall has cost are not made up for. */
  every(ms: number, run: () => void): void {
    const known = this.byMs.get(ms)
    if (known !== undefined) {
      known.runs.push(run)
      return
    }
    const timer = { runs: [run], cancel: () => {} }
    const wait = () => {
      if (!this.isStopped) timer.cancel = this.clock.after(ms, round)
    }
    const round = () => {
      for (const each of timer.runs) if (!this.isStopped) each()
      wait()
    }
    this.byMs.set(ms, timer)
    wait()
  }

  /** For good. */
  stop(): void {
    this.isStopped = true
    for (const { cancel } of this.byMs.values()) cancel()
  }
}
