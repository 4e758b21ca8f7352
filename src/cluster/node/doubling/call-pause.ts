/**
 * The pause that a node's clients see during a doubling (docs/internals/doubling.md). Safety does not depend on it: it only keeps
 * calls from being in flight when the count changes, because not all of them can start again (routing/rerouted-call.ts).
 */

import { RoundhouseError } from '../../../base/errors.ts'
import { pollUntil, sleep } from '../../../base/lib/clock.ts'
import { holdMsMax, type TimedHold } from '../../../core/metadata/doubling.ts'
import { Component, type Part } from '../part.ts'
import type { CallGate } from '../routing/call-gate.ts'
import type { NodeContext } from '../routing/context.ts'
import type { LongCalls, LongCallsWait } from '../routing/long-calls.ts'
import { drain } from '../routing/pause.ts'
import type { Watches } from '../watch/watches.ts'
import type { Splits } from './splits.ts'

export interface CallPauseOptions extends NodeContext {
  readonly gate: CallGate
  readonly longCalls: Pick<LongCalls, 'wait'>
  readonly splits: Pick<Splits, 'isSwitching' | 'children'>
  readonly watches: readonly Pick<Watches, 'announceCursors'>[]
}

/** The longest wait for calls in flight. If a call takes longer, the doubling tries again later. */
const drainMsMax = 0.6 * holdMsMax
/** If the meta shard neither decides nor releases, or a child gets no leader, the node serves what it can after this long. */
const pauseMsMax = 3 * holdMsMax
/** How long a node waits for a checkpoint in progress before a hold. */
export const checkpointMsMax = 5_000
const pollMs = 2

export class CallPause extends Component<CallPauseOptions> implements Part {
  /** The number of the latest hold. */
  private hold = 0

  /** Waits for what would prolong a pause: buffered records, long calls, and a checkpoint, which would delay those of the children. */
  async prepare(): Promise<LongCallsWait> {
    const { clock, host, longCalls, splits, watches } = this.options
    // Another node may wait that long for its own checkpoint.
    host.checkpointer.postpone(checkpointMsMax + pauseMsMax)
    for (const each of splits.children) {
      // A follower may have deferred applying entries with records.
      host.applier.catchUp(each.parent)
      each.flushRecords()
    }
    const isQuiet = () => !host.checkpointer.isRunning && !splits.children.some(each => each.isFlushing)
    await pollUntil(clock, isQuiet, checkpointMsMax, pollMs)
    // All shards may now have a checkpoint of the same moment, so a crash of the cluster would otherwise end most watches.
    for (const each of watches) each.announceCursors(checkpointMsMax)
    return await longCalls.wait()
  }

  /** Resolves once this node has no call in flight and starts none. Rejects with NOT_READY if a call takes too long. */
  async start({ hold, extraMs = 0 }: TimedHold): Promise<void> {
    const { gate, clock, host } = this.options
    if (hold <= this.hold) throw new RoundhouseError('NOT_READY', { why: 'the hold is outdated' })
    this.hold = hold
    gate.hold('doubling')
    gate.replies.end('doubling')
    host.checkpointer.postpone(pauseMsMax + extraMs)
    void this.endAfter(hold, pauseMsMax + extraMs)
    const isQuiet = () => gate.inFlight === 0 || !this.isOn(hold)
    if (!(await drain(clock, isQuiet, drainMsMax + extraMs, pollMs))) this.end(hold)
    if (!this.isOn(hold)) throw new RoundhouseError('NOT_READY', { why: 'a call is still running' })
    gate.close()
  }

  /** Must be called when the count has changed. A node that has missed the hold pauses now, until its calls in flight have ended. */
  doubled(): void {
    const { gate } = this.options
    if (gate.isBehind && gate.returned === null) void this.catchUp()
  }

  private async catchUp(): Promise<void> {
    const { gate, clock, host } = this.options
    gate.catchUp()
    // Sleeping first also lets the result of the last call reach its receiver.
    do await sleep(clock, pollMs)
    while (gate.isBehind && !host.isStopped)
    gate.endCatchUp()
  }

  private async endAfter(hold: number, msMax: number): Promise<void> {
    const { clock, host, log, metadata, sharding, splits } = this.options
    const [startedMs, before] = [clock.now(), sharding()]
    const isOver = () => {
      if (sharding() !== before) return !splits.isSwitching
      const { lastHold = 0, doubling } = metadata() ?? {}
      return lastHold > hold || (lastHold === hold && doubling?.phase !== 'holding')
    }
    while (!isOver() && !host.isStopped && clock.now() < startedMs + msMax) await sleep(clock, pollMs)
    const ms = Math.round(clock.now() - startedMs)
    if (this.end(hold))
      log.info('calls were paused for a doubling', { ms, hasDoubled: sharding() !== before })
  }

  private isOn(hold: number): boolean {
    return this.hold === hold && this.options.gate.calls.has('doubling')
  }

  private end(hold: number): boolean {
    if (!this.isOn(hold)) return false
    this.options.gate.open('doubling')
    return true
  }
}
