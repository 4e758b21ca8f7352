/**
 * Lets a doubling wait for long calls before it pauses the other clients (docs/internals/doubling.md).
 *
 * A client that repeats a long call would always have one in flight. While a doubling waits, the reply to such a call is therefore
 * delayed until the pause starts, which then holds the client's next call. A late reply is always safe: the network can delay it too.
 */

import { isBlockingPop } from '../../../base/api/pubsub/blocking-pops.ts'
import { isBlockingRead } from '../../../base/api/redis-streams/read-arguments.ts'
import { type Clock, sleep } from '../../../base/lib/clock.ts'
import { Component } from '../part.ts'
import type { Call } from '../ports.ts'
import type { Pause } from './pause.ts'

export const longCallLimits = {
  /** A shorter call ends in time for a pause (doubling/call-pause.ts), so its reply is not delayed. */
  msMin: 300,
  replyDelayMsMax: 900,
  waitMsMax: 10_000,
} as const
const pollMs = 5

export interface LongCallsWait {
  /** `running`: a call has outlasted the wait. `ended`: there was a long call, and another one may have started meanwhile. */
  readonly state: 'none' | 'ended' | 'running'
  readonly waitedMs: number
}

export class LongCalls extends Component<{
  readonly clock: Clock
  readonly gate: { readonly markedCalls: number; mark(): void; readonly replies: Pause }
}> {
  private lastEndMs = Number.NEGATIVE_INFINITY

  /** Waits for the calls that are in flight now. New ones start as usual. */
  async wait(): Promise<LongCallsWait> {
    const { clock, gate } = this.options
    const { msMin, replyDelayMsMax, waitMsMax } = longCallLimits
    const startedMs = clock.now()
    gate.mark()
    for (; ; await sleep(clock, pollMs)) {
      const waitedMs = clock.now() - startedMs
      gate.replies.start('doubling', replyDelayMsMax)
      if (gate.markedCalls === 0)
        return { state: this.lastEndMs >= startedMs || waitedMs >= msMin ? 'ended' : 'none', waitedMs }
      if (waitedMs >= waitMsMax) return { state: 'running', waitedMs }
    }
  }

  /** How long the reply to a call that has just ended must wait. */
  delayMsOf({ command, args, callerTimeoutMs = Number.POSITIVE_INFINITY }: Call, startedMs: number): number {
    if (!this.options.gate.replies.isOn) return 0
    const nowMs = this.options.clock.now()
    if (nowMs - startedMs < longCallLimits.msMin) return 0
    // A pause does not wait for blocking calls.
    const name = command.toUpperCase()
    if (isBlockingPop(name) || isBlockingRead(name, args)) return 0
    this.lastEndMs = nowMs
    return Math.min(longCallLimits.replyDelayMsMax, (startedMs + callerTimeoutMs - nowMs) / 2)
  }
}
