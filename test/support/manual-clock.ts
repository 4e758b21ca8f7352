import type { Clock } from '../../src/base/lib/clock.ts'

/** Lets all ready callbacks run. */
export const settle = () => new Promise<void>(resolve => setImmediate(resolve))

/** A clock that advances only when a test moves it. */
export class ManualClock implements Clock {
  private nowMs = 0
  private readonly timers = new Set<{ readonly atMs: number; readonly run: () => void }>()
  now = () => this.nowMs
  wall = () => this.nowMs
  after(ms: number, run: () => void): () => void {
    const timer = { atMs: this.nowMs + ms, run }
    this.timers.add(timer)
    return () => void this.timers.delete(timer)
  }

  get pending(): number {
    return this.timers.size
  }

  /** Moves the time without running any timer, as work on the thread does. */
  stall(ms: number): void {
    this.nowMs += ms
  }

  async pass(ms: number): Promise<void> {
    const untilMs = this.nowMs + ms
    for (;;) {
      await settle()
      const [next] = [...this.timers].filter(({ atMs }) => atMs <= untilMs).sort((a, b) => a.atMs - b.atMs)
      if (next === undefined) break
      this.timers.delete(next)
      this.nowMs = Math.max(this.nowMs, next.atMs)
      next.run()
    }
    this.nowMs = untilMs
  }
}
