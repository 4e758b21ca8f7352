/**
 * What the calls of one connection have really cost. The size of a request does not show that a script is slow or that a command
 * visits many rows, so the next call of the same kind is expected to cost as much as the recent ones (fair-shares.ts).
 */
import type { ReplyTurn } from '../../cluster/node/routing/reply-budget.ts'
import type { Payer } from '../../cluster/node/slow-log/trace.ts'

export const costLimits = {
  /** A cheaper call is left to the estimate from its size. Most connections therefore store nothing. */
  notableMs: 0.25,
  /** Longer work runs in increments or in a thread, so it delays the others no more than this. */
  callMsMax: 10,
  latestWeight: 1 / 4,
} as const

export class CallCosts implements Payer {
  /** How long the call that is starting has waited for its share. */
  shareWaitMs = 0
  /** Set only while a request of a pipeline is being started. */
  turn: ReplyTurn | null = null
  private byKind: Map<string, number> | null = null

  takeShareWaitMs(): number {
    const { shareWaitMs } = this
    this.shareWaitMs = 0
    return shareWaitMs
  }

  /** `kind` must come from a small set, such as the names of known commands. */
  note(us: number, kind = ''): void {
    const { notableMs, callMsMax, latestWeight } = costLimits
    const ms = Math.min(callMsMax, us / 1_000)
    const knownMs = this.byKind?.get(kind)
    if (knownMs === undefined && ms < notableMs) return
    const expectedMs = knownMs === undefined ? ms : knownMs + (ms - knownMs) * latestWeight
    this.byKind ??= new Map()
    if (expectedMs < notableMs) this.byKind.delete(kind)
    else this.byKind.set(kind, expectedMs)
  }

  /** Raises an estimate to the cost of the recent calls. */
  expectedMs(estimateMs: number, kind = ''): number {
    return this.byKind === null ? estimateMs : Math.max(estimateMs, this.byKind.get(kind) ?? 0)
  }
}
