/**
 * Steps all wall clocks at once and checks the cluster's reaction (node/cluster-clock.ts). A step that is reverted
 * before it is accepted must leave no trace: no timestamp and no node's cluster time may be ahead of the true time. A
 * lasting step is followed no earlier than documented.
 */
import { clockLimits } from '../../src/cluster/node/control/cluster-clock.ts'

/** The maximum skew between correct clocks, including heartbeat delay and steering. */
const slackMs = 750

export class ClockSteps {
  private step: { readonly offMs: number; readonly followedAtMs: number } | null = null
  private followedMs = 0
  /**
   * Whether machines remember the time across restarts. Otherwise it comes from running nodes or, without any, from
   * wall clocks.
   */
  isRemembered = false

  /** Offsets all clocks by `offMs` from now on. Zero corrects them, which a partitioned node learns only later. */
  set(offMs: number, nowMs: number): void {
    this.followedMs = this.aheadMsMax(nowMs + clockLimits.freshMs)
    this.step = offMs === 0 ? null : { offMs, followedAtMs: nowMs + clockLimits.holdMs }
  }

  /** The current offset of all wall clocks. */
  get offMs(): number {
    return this.step?.offMs ?? 0
  }

  /** How far the steps so far allow the cluster time to be ahead of the true time. */
  aheadMsMax(nowMs: number): number {
    const { step, followedMs } = this
    return step === null || nowMs < step.followedAtMs ? followedMs : Math.max(followedMs, step.offMs)
  }

  /** Returns the violation if a node's cluster time must not be `aheadMs` ahead of the true time, or null. */
  violationOf(aheadMs: number, nowMs: number): string | null {
    const max = this.aheadMsMax(nowMs) + slackMs
    return aheadMs <= max ? null : `${Math.round(aheadMs)} ms ahead, and at most ${Math.round(max)} are right`
  }
}
