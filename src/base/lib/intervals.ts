import type { Clock } from './clock.ts'

interface Task {
  readonly ms: number
  readonly run: () => void
  dueMs: number
}

interface Timer {
  readonly ms: number
  readonly tasks: Task[]
  /** The time of the next round, unless `waitUntil` has delayed it. */
  dueMs: number
  cancel: () => void
}

/**
 * Runs periodic tasks. A task shares the timer of an earlier one whose interval divides its own, because waking an idle
 * process costs more than most tasks.
 */
export class Intervals {
  private readonly clock: Clock
  private readonly timers: Timer[] = []
  private isStopped = false

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** A timer waits from the end of its previous round, and rounds missed during a stall are skipped. */
  every(ms: number, run: () => void): void {
    const task = { ms, run, dueMs: this.clock.now() + ms }
    const known = this.timers.find(timer => ms % timer.ms === 0)
    if (known !== undefined) {
      known.tasks.push(task)
      return
    }
    const timer = { ms, tasks: [task], dueMs: task.dueMs, cancel: () => {} }
    this.timers.push(timer)
    this.wait(timer, ms)
  }

  /** Runs no task before `atMs`. It replaces the time of an earlier call. */
  waitUntil(atMs: number): void {
    const nowMs = this.clock.now()
    for (const timer of this.timers)
      this.wait(timer, Math.max(0, Math.ceil(Math.max(atMs, timer.dueMs) - nowMs)))
  }

  /** Stops all tasks permanently. */
  stop(): void {
    this.isStopped = true
    for (const { cancel } of this.timers) cancel()
  }

  private wait(timer: Timer, ms: number): void {
    timer.cancel()
    if (!this.isStopped) timer.cancel = this.clock.after(ms, () => this.runRound(timer))
  }

  private runRound(timer: Timer): void {
    const { ms, tasks } = timer
    // A longer task runs in the round that is nearest to its time, so late rounds do not stretch its interval.
    const nowMs = this.clock.now()
    for (const each of tasks) {
      if (this.isStopped || (each.ms > ms && each.dueMs > nowMs + ms / 2)) continue
      each.dueMs = (nowMs - each.dueMs > ms ? nowMs : each.dueMs) + each.ms
      each.run()
    }
    timer.dueMs = nowMs + ms
    this.wait(timer, ms)
  }
}
