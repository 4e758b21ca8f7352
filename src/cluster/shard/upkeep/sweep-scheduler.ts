/**
 * Decides which leader of this node proposes a sweep next, and of how many rows.
 *
 * A write that follows a sweep in the log must wait for it, so pacing the applier is not enough: the estimated time of all
 * sweeps in flight is limited too. The cost of a row varies with its size and type, so each shard starts small, and then
 * sizes every sweep by the time that its previous one took. The size travels in the entry, so all replicas use the same.
 *
 * Expired keys are already invisible, so sweeping is not urgent. The node rests between its sweeps, which leaves the processor
 * and the disk to clients. A shard that is written faster than it is swept gets further sweeps (sweep-debt.ts).
 */

import type { Clock } from '../../../base/lib/clock.ts'
import { extended } from '../../../base/lib/extended.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import type { Loop } from '../loop/host-options.ts'
import type { Replica } from '../replica/replica.ts'
import { backgroundCreditMsMax } from './background.ts'

/** Two budgets, so that one can be applied while the other is being committed. */
const inFlightMsMax = 2 * backgroundCreditMsMax
/** The time that one sweep should take. */
const targetMs = backgroundCreditMsMax / 2
/** The share of a node's time that these sweeps take. */
const idleShare = 1 / 6
/** Limits both a burst after a quiet period, and the rest after a stall of the process during a sweep. */
const owedMsMax = 2 * inFlightMsMax
/** A sweep is never estimated lower, which limits how many are in flight. */
const estimateMsMin = 0.25
const rowsMin = 32
/** A sweep that is not applied after this long no longer counts, so that a shard without a quorum cannot block the others. */
const stalledMs = 1_000

interface Plan {
  readonly rows: number
  readonly estimateMs: number
}

const firstPlan: Plan = { rows: rowsMin, estimateMs: estimateMsMin }

export class SweepScheduler {
  private readonly clock: Clock
  private readonly loop: Pick<Loop, 'dirty' | 'wake'>
  /** Leaders take turns in the order of this map. */
  private readonly ready = new Map<Replica, Plan>()
  private readonly inFlight = new Map<Replica, Plan & { readonly proposedMs: number }>()
  /** Leaders whose last sweep was not full. They wait for a tick, or a steady trickle of expiries would cost a commit each. */
  private readonly resting = new Map<Replica, Plan>()
  /** The time that sweeps have taken beyond their share, as of `paidMs`. Negative if some is left. */
  private owedMs = Number.NEGATIVE_INFINITY
  /** Neither starts as an integer, or V8 would discard the optimized loop of the host at the first sweep. */
  private paidMs = Number.NEGATIVE_INFINITY
  private isWaking = false
  private isStopped = false

  constructor(clock: Clock, loop: Pick<Loop, 'dirty' | 'wake'>) {
    this.clock = clock
    this.loop = loop
  }

  /** The leader sweeps until nothing is due. */
  request(replica: Replica): void {
    if (this.ready.has(replica) || this.inFlight.has(replica) || this.resting.has(replica)) return
    this.ready.set(replica, firstPlan)
    this.loop.wake()
  }

  tick(): void {
    for (const [replica, plan] of this.resting) this.ready.set(replica, plan)
    this.resting.clear()
  }

  /** Proposes no further sweep. */
  stop(): void {
    this.isStopped = true
  }

  forget(replica: Replica): void {
    for (const each of [this.ready, this.inFlight, this.resting]) each.delete(replica)
  }

  /** `isBehind`: committed background entries are waiting on this node, so it keeps only one sweep of its own in flight. */
  propose(isBehind: boolean): void {
    if (this.ready.size === 0 || this.isStopped) return
    const nowMs = this.clock.now()
    let inFlightMs = 0
    for (const { proposedMs, estimateMs } of this.inFlight.values())
      if (nowMs - proposedMs < stalledMs) inFlightMs += estimateMs
    for (const [replica, plan] of this.ready) {
      if (this.mustRest(nowMs)) return
      if (inFlightMs > 0 && (isBehind || inFlightMs + plan.estimateMs > inFlightMsMax)) return
      this.ready.delete(replica)
      if (!replica.sweeps.propose(plan.rows)) continue
      this.inFlight.set(replica, extended(plan, { proposedMs: nowMs }))
      this.loop.dirty.add(replica)
      inFlightMs += plan.estimateMs
      this.charge(replica, plan.estimateMs)
    }
  }

  /** Every replica repeats a sweep. In turn, this node repeats about as many sweeps of other leaders. */
  private charge({ configuration }: Replica, ms: number): void {
    this.pay(-ms * configuration.members.length)
  }

  private pay(ms: number): void {
    this.owedMs = Math.min(owedMsMax, Math.max(-owedMsMax, this.owedMs - ms))
  }

  private mustRest(nowMs: number): boolean {
    this.pay(idleShare * (nowMs - this.paidMs))
    this.paidMs = nowMs
    if (this.owedMs <= 0) return false
    if (!this.isWaking)
      this.clock.after(Math.ceil(this.owedMs / idleShare), () => {
        this.isWaking = false
        this.loop.wake()
      })
    this.isWaking = true
    return true
  }

  /** Plans the next sweep of each leader whose last one was applied or lost. */
  collect(): void {
    if (this.inFlight.size === 0) return
    for (const [replica, plan] of this.inFlight) {
      if (replica.isLeader && replica.sweeps.inFlightAt !== null) continue
      this.inFlight.delete(replica)
      if (!replica.isLeader) continue
      const { rows: swept, elapsedMs } = replica.sweeps.last
      this.charge(replica, elapsedMs - plan.estimateMs)
      const msPerRow = elapsedMs / Math.max(1, swept)
      const fitting = msPerRow > 0 ? Math.floor(targetMs / msPerRow) : limits.sweepRowsMax
      const next = Math.max(rowsMin, Math.min(fitting, 4 * swept, limits.sweepRowsMax))
      const estimateMs = Math.max(estimateMsMin, next * msPerRow)
      const queue = swept < plan.rows ? this.resting : this.ready
      queue.set(replica, { rows: next, estimateMs })
      if (this.ready.size > 0) this.loop.wake()
    }
  }
}
