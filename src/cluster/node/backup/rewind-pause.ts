/**
 * Makes clients wait while the shards are held for a rewind (docs/internals/rewind.md).
 *
 * The protocols start no request of a client during the pause, and the shards are held only once the requests in flight have ended. A
 * request therefore runs before the hold or after it, in the order of its connection. A waiting request uses none of the node's budgets,
 * because the rewind's own calls need them.
 *
 * Safety does not depend on this: a held shard rejects whatever still reaches it (core/commands/machine/hold-gate.ts).
 */

import { isInterrupted } from '../../../base/api/health/rewinds.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { readHold } from '../../../core/keyspace/hold.ts'
import { Component, type Part } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'
import { drain, type Pause } from '../routing/pause.ts'

export interface RewindPauseOptions extends Pick<NodeContext, 'metadata' | 'clock' | 'timeMs' | 'host'> {
  readonly requests: Pause
  readonly hasCalls: () => boolean
  readonly isStopping: () => boolean
}

const pollMs = 10
/** The longest wait for calls in flight. All clients wait meanwhile, so a call that takes longer is left to be rejected by its shard. */
export const drainMsMax = 2_000
/** How long clients wait for a local replica to apply its release. A replica that is cut off never applies it. */
const releaseLagMsMax = 1_000

export class RewindPause extends Component<RewindPauseOptions> implements Part {
  /** Called when the local metadata has changed. */
  registered(): void {
    const { requests } = this.options
    if (requests.has('rewind') || !this.isProgressing) return
    requests.start('rewind')
    void this.releaseAtEnd()
  }

  /** Returns once this node knows of the rewind with this number and has no call in flight, or after `drainMsMax`. */
  async drain(number: number): Promise<void> {
    const { clock, metadata, hasCalls } = this.options
    const isKnown = () => (metadata()?.restore?.rewind?.number ?? 0) >= number
    await drain(clock, () => isKnown() && !hasCalls(), drainMsMax, pollMs)
  }

  /** As with a busy shard, clients wait only while the rewind makes progress. Otherwise they get an error that says what to do. */
  private get isProgressing(): boolean {
    const { metadata, timeMs, isStopping } = this.options
    const rewind = metadata()?.restore?.rewind
    return rewind !== undefined && !isInterrupted(rewind.seenMs, timeMs()) && !isStopping()
  }

  private async releaseAtEnd(): Promise<void> {
    const { clock, host, metadata, isStopping } = this.options
    // A follower that still has the hold would reject stale reads.
    const isBehind = () =>
      metadata()?.restore === undefined &&
      !isStopping() &&
      [...host.all()].some(({ state }) => readHold(state).isHeld)
    let progressedMs = clock.now()
    for (; ; await sleep(clock, pollMs)) {
      if (this.isProgressing) progressedMs = clock.now()
      else if (clock.now() - progressedMs > releaseLagMsMax || !isBehind()) break
    }
    this.options.requests.end('rewind')
  }
}
