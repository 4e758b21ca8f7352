import type { Clock } from './clock.ts'

/**
 * Runs periodic tasks. Tasks with the same interval share a timer, because waking an idle process costs more than most
 * tasks.
 */
export class Intervals {
  private readonly clock: Clock
  private readonly byMs = new Map<number, { readonly runs: (() => void)[]; cancel: () => void }>()
  private isStopped = false

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** The interval is measured from the end of the previous round, so rounds missed during a stall are skipped. */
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

  /** Stops all tasks permanently. */
  stop(): void {
    this.isStopped = true
    for (const { cancel } of this.byMs.values()) cancel()
  }
}
