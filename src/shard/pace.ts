import type { Clock } from '../lib/clock.ts'

/** Work that was sent to other nodes in one turn. */
export interface Flight {
  /** Whether a quorum has responded, or there is nothing left to wait for. */
  isDone(): boolean
}

/**
 * Limits how many flights a node has at once. Work that arrives meanwhile joins the next flight, so under load each
 * turn, socket write and sync serves more requests. A node with nothing in flight starts at once.
 *
 * A flight counts for at most `holdMsMax`. A lost frame, a distant peer or a group without a quorum therefore delays
 * other work by no more than that.
 */
export class Pace {
  private readonly clock: Clock
  private readonly wake: () => void
  private readonly flightsMax: number
  private readonly holdMsMax: number
  private flights: { readonly flight: Flight; readonly untilMs: number }[] = []
  private cancelTimer: (() => void) | null = null

  constructor(clock: Clock, wake: () => void, flightsMax: number, holdMsMax: number) {
    this.clock = clock
    this.wake = wake
    this.flightsMax = flightsMax
    this.holdMsMax = holdMsMax
  }

  mayStart(): boolean {
    if (this.flights.length < this.flightsMax) return true
    const nowMs = this.clock.now()
    this.flights = this.flights.filter(({ flight, untilMs }) => untilMs > nowMs && !flight.isDone())
    return this.flights.length < this.flightsMax
  }

  /** After `mayStart` returned false: wakes the loop when the oldest flight stops counting. */
  wakeLater(): void {
    this.cancelTimer ??= this.clock.after(Math.ceil(this.flights[0]!.untilMs - this.clock.now()), () => {
      this.cancelTimer = null
      this.wake()
    })
  }

  started(flight: Flight): void {
    this.cancelTimer?.()
    this.cancelTimer = null
    this.flights.push({ flight, untilMs: this.clock.now() + this.holdMsMax })
  }
}
