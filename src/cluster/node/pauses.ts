/**
 * A process that has been paused (a stopped VM, swapping, a long stall) finds requests in its sockets whose callers have given
 * up, and may have repeated and undone them elsewhere. What shows this, a canceled stream or a closed connection, lies behind the
 * request. So a node that wakes first only reads, and holds the requests until it has seen what follows them.
 */
import type { Clock } from '../../base/lib/clock.ts'

export const pauseLimits = {
  /** Few callers give up sooner. */
  pauseMsMin: 1_000,
  /** The sockets are read at least once in each round. A new connection needs several until its end is seen. */
  roundMs: 5,
  rounds: 6,
  heldMsMax: 500,
} as const

export class Pauses {
  /** The number of pauses that have been noticed. */
  private noticed = 0
  private readonly clock: Clock
  /** When the next tick is due, on the monotonic clock. */
  private readonly dueMs: () => number
  private noticedDueMs = Number.NaN
  /** Null unless the node is waking. */
  private held: (() => void)[] | null = null
  private roundsLeft = 0

  constructor(clock: Clock, dueMs: () => number) {
    this.clock = clock
    this.dueMs = dueMs
  }

  get count(): number {
    this.check()
    return this.noticed
  }

  get isWaking(): boolean {
    this.check()
    return this.held !== null
  }

  /** Calls `resume` once the sockets have been read. The node must be waking. */
  hold(resume: () => void): void {
    this.held!.push(resume)
  }

  /** Called for each new connection, because more may be waiting to be accepted. */
  extend(): void {
    if (this.isWaking) this.roundsLeft = pauseLimits.rounds
  }

  /** A socket can be read before any timer runs, so this does not wait for the tick. */
  check(): void {
    const dueMs = this.dueMs()
    const nowMs = this.clock.now()
    if (nowMs - dueMs < pauseLimits.pauseMsMin || dueMs === this.noticedDueMs) return
    this.noticedDueMs = dueMs
    this.noticed++
    this.roundsLeft = pauseLimits.rounds
    if (this.held !== null) return
    this.held = []
    this.nextRound(pauseLimits.heldMsMax / pauseLimits.roundMs)
  }

  private nextRound(roundsMax: number): void {
    this.clock.after(pauseLimits.roundMs, () => {
      if (--this.roundsLeft > 0 && roundsMax > 1) return this.nextRound(roundsMax - 1)
      const held = this.held!
      this.held = null
      for (const resume of held) resume()
    })
  }
}
