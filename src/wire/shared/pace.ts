import type { Clock } from '../../base/lib/clock.ts'

/** How long the requests that one client has in flight should take together. */
export const paceTargetMs = 250
/** The limit grows by at most this factor at a time, and stays above this fraction of its highest value. */
const growthMax = 4
const shrinkMax = 16

/**
 * Limits the requests that one client has in flight to those that the cluster finishes in `paceTargetMs`. Its other requests
 * wait in the socket, where no timeout runs. This matters when the disk is the bottleneck, because fair-shares.ts counts only thread time.
 *
 * It measures only while the limit is reached, by timing as many completions as there are requests in flight.
 */
export class Pace {
  private readonly limitMax: number
  private readonly clock: Clock
  private limit: number
  private measured = 0
  private left = 0
  private sinceMs = 0

  constructor(clock: Clock, limitMax: number) {
    this.clock = clock
    this.limit = this.limitMax = limitMax
  }

  /** Whether another request must wait. */
  isFull(inFlight: number): boolean {
    if (inFlight < this.limit) return false
    if (this.left === 0) {
      this.left = this.measured = inFlight
      this.sinceMs = this.clock.now()
    }
    return true
  }

  /** Must be called when a request has ended. */
  ended(): void {
    if (this.left === 0 || --this.left > 0) return
    const factor = Math.min(growthMax, paceTargetMs / (this.clock.now() - this.sinceMs))
    const limitMin = Math.ceil(this.limitMax / shrinkMax)
    this.limit = Math.max(limitMin, Math.min(this.limitMax, Math.floor(this.measured * factor)))
  }
}
