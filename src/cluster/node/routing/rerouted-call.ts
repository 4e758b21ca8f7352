/**
 * A call that entered a node under a former shard count can no longer reach a shard (call-gate.ts). If its client could safely send it
 * again, the node restarts it under the new count, so that the client sees no error.
 */

import { type Deferred, deferred } from '../../../base/lib/deferred.ts'
import { type Call, type CallReceiver, type CallResult, changedCall, newBatchReport } from '../ports.ts'
import { afterUnknown, type Failure, failureOf, mayResend } from './call-outcome.ts'
import type { LongCalls } from './long-calls.ts'
import type { Pause } from './pause.ts'

export interface Rerouter {
  readonly gate: { readonly returned: ReroutedCall[] | null; readonly replies: Pause }
  readonly longCalls: Pick<LongCalls, 'delayMsOf'>
  start(call: Call, receiver: CallReceiver): void
  isRead(call: Call): boolean
}

/** A call as it was when it first started at this node. */
export interface Entry {
  readonly call: Call
  readonly receiver: CallReceiver | null
  readonly number: number
  /** The messages that the call's client had published by then. */
  readonly messages: number | undefined
  readonly startedMs: number
}

/** The receiver for the outcome of a call that has just ended. Outside of a doubling, that needs no `ReroutedCall`. */
export function receiverOf(rerouter: Rerouter | null, entry: Entry): CallReceiver {
  const isAffected = rerouter !== null && (rerouter.gate.returned !== null || rerouter.gate.replies.isOn)
  return isAffected ? new ReroutedCall(rerouter, entry) : entry.receiver!
}

export class ReroutedCall implements CallReceiver {
  readonly entry: Entry
  private readonly rerouter: Rerouter
  /** The first attempt that may have been applied. */
  private unknown: Failure | null = null
  private ended: Deferred<void> | null = null

  constructor(rerouter: Rerouter, entry: Entry) {
    this.rerouter = rerouter
    this.entry = entry
  }

  receive(outcome: CallResult | Error): void {
    if (outcome instanceof Error) this.fail(failureOf(outcome))
    else this.succeed(outcome)
  }

  /** Resolves when the call has ended, which may take another restart. */
  restart(): Promise<void> {
    const { call } = this.entry
    this.ended ??= deferred()
    try {
      // The owner of a batch must still find in its report that the first attempt may have been applied.
      this.rerouter.start(call.batch ? changedCall(call, { batch: newBatchReport(call.batch) }) : call, this)
    } catch (error) {
      this.receive(error as Error)
    }
    return this.ended.promise
  }

  private succeed(result: CallResult): void {
    const { longCalls, gate } = this.rerouter
    const delayMs = longCalls.delayMsOf(this.entry.call, this.entry.startedMs)
    if (delayMs > 0) gate.replies.wait(() => this.end(result), delayMs)
    else this.end(result)
  }

  private fail(last: Failure): void {
    const { returned } = this.rerouter.gate
    const failure = this.unknown === null ? last : afterUnknown(this.unknown, last, true)
    if (returned === null || !this.mayRestart(last)) this.end(failure.error)
    else {
      if (last.status === 'unknown' && this.entry.call.session !== null) this.unknown ??= last
      returned.push(this)
    }
  }

  private mayRestart(failure: Failure): boolean {
    const { call } = this.entry
    const { order, session, batch } = call
    // These callers have chosen the shards, or repeat their calls themselves.
    if (call.shard !== null || call.shards !== undefined || !call.forward || call.chain !== undefined)
      return false
    // If a batch has applied nothing, its total order plans its calls again, so only an uncertain batch is restarted here.
    if (batch !== undefined)
      return session !== null && failure.status === 'unknown' && batch.mayBeApplied !== false
    // A later message of the client has waited for this call and is in flight by now, unless a total order still holds it back.
    if (call.totalOrder === undefined && order?.messages !== this.entry.messages) return false
    // A read whose response was lost could see the writes behind it, which may have been applied.
    const isRepeatable = this.rerouter.isRead(call)
      ? order === undefined || call.isAlone === true
      : session !== null
    return mayResend(failure, isRepeatable)
  }

  private end(outcome: CallResult | Error): void {
    this.entry.receiver!.receive(outcome)
    this.ended?.resolve()
  }
}

/** Restarts the calls in their original order. Those of one total order may have gone from one shard to several, so they run in turn. */
export function restartAll(calls: readonly ReroutedCall[]): void {
  const latest = new Map<unknown, Promise<void>>()
  for (const each of calls.toSorted((a, b) => a.entry.number - b.entry.number)) {
    const { totalOrder } = each.entry.call
    const ended = latest.get(totalOrder)?.then(() => each.restart()) ?? each.restart()
    if (totalOrder !== undefined) latest.set(totalOrder, ended)
  }
}
