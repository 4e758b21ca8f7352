import { restMsAfter } from '../../../base/transfer/bulk-share.ts'

/**
 * Throttles the thread that creates and installs snapshots, in favor of client requests. The thread runs at a lower
 * priority, and after each unit of work it pauses for as long as the node's share for bulk work requires. Priority alone is not
 * enough: Linux applies it only within one session or container, and not to the disk.
 *
 * Each pause is capped, which bounds the duration of a request. The full share ends a pause at once.
 */
export const restMsMax = 200

/** Holds the share in percent. The main thread writes it, and the throttled thread reads it. */
export const newShareCell = () => new Int32Array(new SharedArrayBuffer(4)).fill(100)

export function storeShare(cell: Int32Array, share: number): void {
  const percent = Math.round(100 * share)
  if (Atomics.exchange(cell, 0, percent) < 100 && percent === 100) Atomics.notify(cell, 0)
}

export class Throttle {
  private readonly shareCell: Int32Array
  private readonly now: () => number
  private sinceMs = 0

  constructor(shareCell: Int32Array, now = () => performance.now()) {
    this.shareCell = shareCell
    this.now = now
  }

  /** Starts timing a request, so that idle time does not count as work. */
  start(): void {
    this.sinceMs = this.now()
  }

  /** Pauses after a unit of work, and returns the planned pause in ms. The caller must not hold a contended lock. */
  rest(): number {
    const percent = Atomics.load(this.shareCell, 0)
    const ms = Math.min(restMsMax, restMsAfter(this.now() - this.sinceMs, percent / 100))
    if (ms > 0) Atomics.wait(this.shareCell, 0, percent, ms)
    this.start()
    return ms
  }
}
