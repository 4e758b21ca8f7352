import { setTimeout as delay } from 'node:timers/promises'

/**
 * The time port: `now` for durations, `wall` for timestamps and `after` for timers. All code that waits takes a Clock,
 * so a simulation can run hours in a second and tests never sleep.
 */
export interface Clock {
  /** Monotonic milliseconds since an arbitrary start. */
  now(): number
  /** Milliseconds since 1970 by this machine's clock, which can jump in either direction. */
  wall(): number
  /** Calls `run` once after `ms` and returns a cancel function. The timer does not keep the process alive. */
  after(ms: number, run: () => void): () => void
  /** How long the event loop has waited for events so far. Absent if computing takes no time, as in a simulation. */
  idleMs?(): number
  /** Calls `run` once the event loop has polled for events. If absent, a timer of 0 ms does the same. */
  immediately?(run: () => void): void
}

export const systemClock: Clock = {
  now: () => performance.now(),
  wall: () => Date.now(),
  idleMs: () => performance.nodeTiming.idleTime,
  immediately: run => void setImmediate(run),
  after(ms, run) {
    const timer = setTimeout(run, ms)
    timer.unref()
    return () => clearTimeout(timer)
  },
}

export function sleep(clock: Clock, ms: number): Promise<void> {
  return new Promise(resolve => void clock.after(ms, resolve))
}

/** Checks the condition every `everyMs`. Returns false if it is not met within `msMax`. */
export async function pollUntil(
  clock: Clock,
  isMet: () => boolean,
  msMax: number,
  everyMs: number,
): Promise<boolean> {
  for (const untilMs = clock.now() + msMax; !isMet(); await sleep(clock, everyMs))
    if (clock.now() >= untilMs) return false
  return true
}

/** Returns the result of `work`, or `fallback` if it fails or takes longer than `ms`. */
export function resultOr<Result, Fallback>(
  work: Promise<Result>,
  fallback: Fallback,
  clock: Clock,
  ms: number,
): Promise<Result | Fallback> {
  return new Promise(resolve => {
    const cancel = clock.after(ms, () => resolve(fallback))
    void work.then(resolve, () => resolve(fallback)).finally(cancel)
  })
}

/** Waits for `ms`, or until the signal aborts. */
export const pause = (ms: number, signal: AbortSignal) => delay(ms, undefined, { signal }).catch(() => {})

/** A pause for one waiter at a time, which `wake` ends early. Without a `clock`, a finite one keeps the process alive. */
export class Pause {
  private end: (() => void) | null = null

  wait(msMax: number, clock?: Clock): Promise<void> {
    return new Promise(resolve => {
      // Node.js would fire a timer of infinite length after 1 ms.
      const isTimed = Number.isFinite(msMax)
      const timer = isTimed && clock === undefined ? setTimeout(resolve, msMax) : undefined
      const cancel = isTimed ? clock?.after(msMax, resolve) : undefined
      this.end = () => {
        this.end = null
        clearTimeout(timer)
        cancel?.()
        resolve()
      }
    })
  }

  /** It has no effect on later waits. */
  wake(): void {
    this.end?.()
  }
}
