import { constants, setPriority } from 'node:os'

/**
 * Throttles the thread that creates and installs snapshots, in favor of client requests. The thread runs at a lower
 * priority, and after each unit of work it pauses for `restFactor` times that unit's duration. On an idle machine both
 * are short. Under load both grow, and the thread's share stays bounded. Priority alone is not enough: Linux applies it
 * only within one session or container, and not to the disk.
 *
 * Each pause is capped, which bounds the duration of a request. Closing the store or hurrying a snapshot ends all pauses.
 */
export const restFactor = 2
export const restMsMax = 200

export class Throttle {
  /** A 32-bit flag shared with the main thread, which sets it to 1 to stop throttling. */
  private readonly urgentFlag: Int32Array
  private readonly now: () => number
  private sinceMs = 0

  constructor(urgentFlag: Int32Array, now = () => performance.now()) {
    this.urgentFlag = urgentFlag
    this.now = now
  }

  /** Starts timing a request, so that idle time does not count as work. */
  start(): void {
    this.sinceMs = this.now()
  }

  /** Pauses after a unit of work, and returns the planned pause in ms. The caller must not hold a contended lock. */
  rest(): number {
    const ms = Math.min(restMsMax, (this.now() - this.sinceMs) * restFactor)
    Atomics.wait(this.urgentFlag, 0, 0, ms)
    this.start()
    return ms
  }
}

/** Lowers this thread's priority if permitted. Linux only: elsewhere it would affect the whole process. */
export function stepBack(): void {
  if (process.platform !== 'linux') return
  try {
    setPriority(0, constants.priority.PRIORITY_BELOW_NORMAL)
  } catch {
    // A sandbox may forbid it.
  }
}
