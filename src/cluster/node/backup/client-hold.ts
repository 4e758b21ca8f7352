/**
 * Makes clients wait while the shards are held for a rewind (docs/internals/rewind.md) or a doubling.
 *
 * The protocols start no request of a client while `isOn`, and the shards are held only once the requests in flight have ended. A
 * request therefore runs before the hold or after it, in the order of its connection. While it waits, it takes no part of the node's
 * budgets, which the holder's own calls need.
 *
 * Safety does not depend on this: a held shard rejects whatever still reaches it (core/commands/machine/hold-gate.ts).
 */

import { isInterrupted } from '../../../base/api/health/rewinds.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { readHold } from '../../../core/keyspace/hold.ts'
import type { Part } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'

export interface ClientHoldOptions extends Pick<NodeContext, 'metadata' | 'clock' | 'timeMs' | 'host'> {
  readonly hasCalls: () => boolean
  readonly isStopping: () => boolean
}

const pollMs = 10
/** All clients wait meanwhile, so a call that takes longer is left to be rejected. */
export const drainMsMax = 2_000
/** How long clients wait for a local replica to apply its release. One that is cut off never does. */
const releaseLagMsMax = 1_000
const timerMsMax = 2 ** 31 - 1

export class ClientHold implements Part {
  /** Whether new requests must wait. */
  isOn = false
  private pauses = 0
  private isRewinding = false
  private readonly options: ClientHoldOptions
  /** In the order of arrival. */
  private readonly waiting = new Set<() => void>()

  constructor(options: ClientHoldOptions) {
    this.options = options
  }

  /** Called when the local metadata has changed. */
  registered(): void {
    if (this.isRewinding || !this.isProgressing) return
    this.isRewinding = true
    void this.releaseAtEnd(this.pause())
  }

  /** Turns the hold on. The returned function must be called once to end it. */
  pause(): () => void {
    this.pauses++
    this.isOn = true
    return () => {
      if (--this.pauses > 0) return
      this.isOn = false
      for (const end of this.waiting) end()
    }
  }

  /** Calls `resume` once the hold is off or `withinMs` has passed, unless the returned function is called first. The hold must be on. */
  wait(resume: () => void, withinMs = Number.POSITIVE_INFINITY): () => void {
    const cancel = () => {
      cancelTimer?.()
      this.waiting.delete(end)
    }
    const end = () => {
      cancel()
      resume()
    }
    const cancelTimer = withinMs > timerMsMax ? null : this.options.clock.after(Math.max(0, withinMs), end)
    this.waiting.add(end)
    return cancel
  }

  /** Resolves once the hold is off, or the signal has aborted. */
  async released(signal?: AbortSignal): Promise<void> {
    if (!this.isOn || signal?.aborted === true) return
    await new Promise<void>(resolve => {
      const end = () => {
        cancel()
        signal?.removeEventListener('abort', end)
        resolve()
      }
      const cancel = this.wait(end)
      signal?.addEventListener('abort', end)
    })
  }

  /** Returns once this node knows of the rewind with this number and has no call in flight, or after `drainMsMax`. */
  async drain(number: number): Promise<void> {
    const { clock, metadata, hasCalls } = this.options
    const untilMs = clock.now() + drainMsMax
    // A request of several steps has no call in flight between them, so one quiet moment proves little.
    for (let quietPolls = 0; quietPolls < 3 && clock.now() < untilMs; await sleep(clock, pollMs)) {
      const isKnown = (metadata()?.restore?.rewind?.number ?? 0) >= number
      quietPolls = isKnown && !hasCalls() ? quietPolls + 1 : 0
    }
  }

  /** As for a busy shard, clients wait only while there is progress. Otherwise they get the error that says what to do. */
  private get isProgressing(): boolean {
    const { metadata, timeMs, isStopping } = this.options
    const rewind = metadata()?.restore?.rewind
    return rewind !== undefined && !isInterrupted(rewind.seenMs, timeMs()) && !isStopping()
  }

  private async releaseAtEnd(release: () => void): Promise<void> {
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
    this.isRewinding = false
    release()
  }
}
