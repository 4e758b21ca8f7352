/**
 * Turns time into the ticks of the host. Waking an idle process costs more than the tick itself, so the node *rests*
 * through the ticks at which nothing would happen, and adds them to Raft's timers before the host's next turn. Raft sees
 * the same order of ticks and messages as without the rest, so elections start neither earlier nor later.
 */
import type { Clock } from '../../base/lib/clock.ts'
import type { Intervals } from '../../base/lib/intervals.ts'
import { spanOf } from '../shard/loop/delays.ts'
import type { Host } from '../shard/loop/host.ts'
import type { TickSource } from '../shard/loop/host-options.ts'
import { Component } from './part.ts'
import { Pauses } from './pauses.ts'

export interface TickerOptions {
  readonly clock: Clock
  readonly tickMs: number
  /** All of its tasks wait during a rest. */
  readonly intervals: Intervals
  /** The longest time from one tick that wakes the node to the next. */
  readonly restMsMax: number
  readonly host: () => Pick<Host, 'tick' | 'skipTicks' | 'delays'>
  /** Whether something other than the host needs its periodic tasks on time. */
  readonly hasWork: () => boolean
  /** Called once after each time for which the process did not run its timers. */
  readonly onPause?: (ms: number) => void
  /** Called with the time for which each tick has waited for the event loop. */
  readonly onTick?: (nowMs: number, lateMs: number) => void
}

export class Ticker extends Component<TickerOptions> implements TickSource {
  readonly pauses = new Pauses(this.options.clock, () => this.dueMs)
  /** The time of the last tick, whether it ran or was skipped. */
  private tickedMs = Number.POSITIVE_INFINITY
  /** The ticks of the current rest that have not been passed to the host yet. */
  private ticksToSkip = 0

  start(): void {
    const { clock, tickMs, intervals, host } = this.options
    this.tickedMs = clock.now()
    intervals.every(tickMs, () => {
      this.pauses.check()
      const pausedMs = this.notePause()
      if (pausedMs > 0) this.options.onPause?.(pausedMs)
      const { dueMs } = this
      this.catchUp()
      this.ticksToSkip = 0
      const nowMs = clock.now()
      this.options.onTick?.(nowMs, Math.max(0, nowMs - dueMs))
      host().tick(Math.floor((nowMs - this.tickedMs) / tickMs) - 1)
      this.tickedMs = nowMs
    })
  }

  private get dueMs(): number {
    return this.tickedMs + (this.ticksToSkip + 1) * this.options.tickMs
  }

  /** Returns for how long the process has not run its timers because it was busy or stopped, which an overdue tick shows. Otherwise 0. */
  notePause(): number {
    const { clock, host } = this.options
    const { delays } = host()
    const { dueMs } = this
    const nowMs = clock.now()
    if (nowMs - dueMs <= delays.floorMs) return 0
    delays.share(spanOf('busy_node', null, dueMs, nowMs))
    return nowMs - dueMs
  }

  rest(quietTicks: number): void {
    const { tickMs, intervals, restMsMax, hasWork } = this.options
    const ticks = Math.min(quietTicks, Math.floor(restMsMax / tickMs) - 1)
    if (ticks <= 0 || hasWork()) return
    this.ticksToSkip = ticks
    intervals.waitUntil(this.tickedMs + (ticks + 1) * tickMs)
  }

  catchUp(): void {
    if (this.ticksToSkip === 0) return
    const { clock, tickMs, host } = this.options
    // Ticks beyond the rest were missed during a stall, and are dropped.
    const ticks = Math.min(this.ticksToSkip, Math.floor((clock.now() - this.tickedMs) / tickMs))
    if (ticks === 0) return
    this.ticksToSkip -= ticks
    this.tickedMs += ticks * tickMs
    host().skipTicks(ticks)
  }

  resume(): void {
    this.catchUp()
    if (this.ticksToSkip === 0) return
    this.ticksToSkip = 0
    this.options.intervals.waitUntil(this.tickedMs + this.options.tickMs)
  }
}
