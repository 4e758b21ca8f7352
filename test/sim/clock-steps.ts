/**
 * All wall clocks step at once, and what the cluster may make of it (node/cluster-clock.ts). A step that is taken back before it is
 * believed must leave no trace: no stamp, and no node's idea of the time, is ahead of the true time. One that lasts is followed no
 * faster than is promised.
 */
import { clockLimits } from '../../src/node/cluster/cluster-clock.ts'

/** Clocks in order are this far apart, greetings and steering included. */
const slackMs = 750
/** A node steers its clock about once a second, and later where its process is held up: then by as much as it has missed. */
const lateMs = 6_000

export class ClockSteps {
  private step: { readonly offMs: number; readonly atMs: number } | null = null
  private followedMs = 0
  /** Machines remember the time over restarts. Otherwise the nodes that run tell it, and where none does, wall clocks. */
  isRemembered = false

  /** All clocks are off by so much from now on; 0: they are right again, which a node that is cut off learns later. */
  set(offMs: number, nowMs: number): void {
    this.followedMs = this.aheadMsMax(nowMs + clockLimits.freshMs)
    this.step = offMs === 0 ? null : { offMs, atMs: nowMs }
  }

  /** How far all wall clocks are off now. */
  get offMs(): number {
    return this.step?.offMs ?? 0
  }

  /** How far ahead of the true time the cluster's may be for what was done to the clocks; 0: not at all. */
  aheadMsMax(nowMs: number): number {
    const { holdMs, catchUpMs, stepMs } = clockLimits
    if (this.step === null) return this.followedMs
    const { offMs, atMs } = this.step
    const sinceMs = nowMs - atMs - holdMs
    if (offMs <= 0 || sinceMs < 0) return this.followedMs
    return Math.max(this.followedMs, Math.min(offMs, (offMs * (sinceMs + lateMs)) / catchUpMs + stepMs))
  }

  /** What is wrong with a node's idea of the time, which is so far ahead of the true one; null: nothing. */
  judge(aheadMs: number, nowMs: number): string | null {
    const most = this.aheadMsMax(nowMs) + slackMs
    return aheadMs <= most
      ? null
      : `${Math.round(aheadMs)} ms ahead, and at most ${Math.round(most)} are right`
  }
}
