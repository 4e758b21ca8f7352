/**
 * The one way in which a node makes work wait for a backup, a rewind or a doubling. A node has one pause per scope:
 *
 *   scope          what waits                                  where
 *   requests       the next request of each client             at its connection, so it takes no part of the node's budgets
 *   calls          the calls that enter the node               call-gate.ts
 *   routes         those that its features send to the router  call-gate.ts
 *   replies        the replies to long calls                   long-calls.ts
 *   transactions   the attempts that the node coordinates      transactions/coordinator.ts
 *
 * Safety does not depend on a pause, so each can have a time limit. The shards themselves reject what must not run
 * (core/commands/machine/hold-gate.ts).
 */
import { type Clock, pollUntil } from '../../../base/lib/clock.ts'

/** The cause `catch-up` means that the node has learned of a doubling whose hold it had missed. */
export type Cause = 'backup' | 'rewind' | 'doubling' | 'catch-up'

/** A pause as the waiting work sees it. */
export type Paused = Pick<Pause, 'isOn' | 'wait' | 'released'>

const timerMsMax = 2 ** 31 - 1

export class Pause {
  /** Whether new work must wait. */
  isOn = false
  private readonly clock: Clock
  /** Each cause has the function that cancels its time limit. */
  private readonly causes = new Map<Cause, () => void>()
  /** In the order of arrival. */
  private readonly waiting = new Set<() => void>()

  constructor(clock: Clock) {
    this.clock = clock
  }

  has(cause: Cause): boolean {
    return this.isOn && this.causes.has(cause)
  }

  /** Turns the pause on until `end`, or for at most `msMax`. Another start with the same cause replaces that limit. */
  start(cause: Cause, msMax = Number.POSITIVE_INFINITY): void {
    this.causes.get(cause)?.()
    this.causes.set(
      cause,
      this.after(msMax, () => this.end(cause)),
    )
    this.isOn = true
  }

  /** Resumes the waiting work in order, unless the pause has another cause. */
  end(cause: Cause): void {
    this.causes.get(cause)?.()
    this.causes.delete(cause)
    this.isOn = this.causes.size > 0
    for (const resume of this.waiting) if (!this.isOn) resume()
  }

  /** Calls `resume` once the pause is off or `withinMs` has passed, unless the returned function is called first. The pause must be on. */
  wait(resume: () => void, withinMs = Number.POSITIVE_INFINITY): () => void {
    const cancel = () => {
      cancelTimer()
      this.waiting.delete(end)
    }
    const end = () => {
      cancel()
      resume()
    }
    const cancelTimer = this.after(withinMs, end)
    this.waiting.add(end)
    return cancel
  }

  /** Resolves once the pause is off, or the signal has aborted. */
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

  private after(ms: number, run: () => void): () => void {
    return ms > timerMsMax ? () => {} : this.clock.after(Math.max(0, ms), run)
  }
}

/** Waits for the work that has started before a pause. Resolves to false if some is still in flight after `msMax`. */
export function drain(clock: Clock, isQuiet: () => boolean, msMax: number, pollMs: number): Promise<boolean> {
  // A request of several steps has no call in flight between them, so one quiet moment proves little.
  let quietPolls = 0
  const isDrained = () => {
    quietPolls = isQuiet() ? quietPolls + 1 : 0
    return quietPolls >= 3
  }
  return pollUntil(clock, isDrained, msMax, pollMs)
}
