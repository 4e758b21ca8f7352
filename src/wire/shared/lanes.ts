/**
 * The shares (fair-shares.ts) of the independent calls on one connection: unary gRPC calls and HTTP requests.
 *
 * Their deadlines run while they wait, and one connection often carries all calls of an application. Therefore:
 *
 * - Each kind of call has its own *lane*, which counts like a connection. A GET does not wait behind a backlog of scripts.
 * - A call counts only until it has been running for the node's `stallMs`, because it then waits for a leader, a lock or a record.
 * - If the thread has also been idle, the lane's waiting calls all start. They may be for other shards.
 */
import { isBlockingPop } from '../../base/api/pubsub/blocking-pops.ts'
import { isBlockingRead } from '../../base/api/redis-streams/read-arguments.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import { prices, requestUs } from '../../base/lib/prices.ts'
import { CallCosts } from './call-costs.ts'
import type { FairShares, Flow } from './fair-shares.ts'

export const laneLimits = {
  /** Further kinds share one lane. */
  lanesMax: 32,
  /** Calls that start within this time age together. */
  cohortMs: 10,
} as const

/** Such a command takes no share and reserves no memory for its response, or a few of them would block the push that they wait for. */
export function mayBlock(name: string, args: () => readonly Uint8Array[]): boolean {
  return isBlockingPop(name) || (name[0] === 'X' && isBlockingRead(name, args()))
}

/** The calls that still count, among those that have started together. */
interface Cohort {
  readonly sinceMs: number
  /** The thread's idle time until then. */
  readonly idleMs: number
  count: number
  costMs: number
}

/** One call in its lane. */
export class Ticket {
  readonly lane: Lane
  readonly costMs: number
  readonly start: () => void
  /** Runs instead of `start` if the caller leaves first. */
  readonly drop: (() => void) | undefined
  /** When it had to wait, or null. */
  waitingSinceMs: number | null = null
  /** Null until it starts. */
  cohort: Cohort | null = null

  constructor(lane: Lane, bytes: number, start: () => void, drop?: () => void) {
    this.lane = lane
    this.costMs = lane.costs.expectedMs((prices.unaryCall + requestUs(bytes)) / 1_000)
    this.start = start
    this.drop = drop
  }
}

export class Lanes {
  private readonly byKind = new Map<string, Lane>()
  private readonly shares: FairShares
  private readonly openFlow: (onTurn: () => void) => Flow

  constructor(shares: FairShares, openFlow: Lanes['openFlow']) {
    this.shares = shares
    this.openFlow = openFlow
  }

  /** `kind` is the client's text. */
  of(kind: string): Lane {
    const { byKind } = this
    const known = byKind.get(kind)
    if (known !== undefined) return known
    if (kind !== '' && (byKind.size >= laneLimits.lanesMax || kind.length > 32)) return this.of('')
    const lane = new Lane(this.shares, this.openFlow)
    byKind.set(kind, lane)
    return lane
  }
}

export class Lane {
  readonly costs = new CallCosts()
  /** In order of arrival. */
  private readonly waiting = new Set<Ticket>()
  private readonly flow: Flow
  private readonly shares: FairShares
  /** Oldest first. */
  private readonly cohorts = new Fifo<Cohort>()
  private newest: Cohort | null = null
  private finishedAtMs = Number.NEGATIVE_INFINITY
  private isTimerSet = false
  private isStartDue = false

  constructor(shares: FairShares, openFlow: Lanes['openFlow']) {
    this.shares = shares
    this.flow = openFlow(() => this.startWaiting())
  }

  enter(ticket: Ticket): void {
    if (this.waiting.size === 0 && !this.flow.isFull(ticket.costMs)) this.start(ticket)
    else {
      ticket.waitingSinceMs = this.shares.clock.now()
      this.waiting.add(ticket)
      this.reviewLater()
    }
  }

  /** `isFinished` is false if the caller has left. */
  leave(ticket: Ticket, isFinished: boolean): void {
    const { cohort, costMs } = ticket
    if (this.waiting.delete(ticket)) ticket.drop?.()
    if (cohort === null) return
    if (isFinished) this.finishedAtMs = this.shares.clock.now()
    if (cohort.count > 0) {
      cohort.count--
      cohort.costMs -= costMs
      if (isFinished) this.flow.ended(costMs)
      else this.flow.forget(costMs, 1)
    } else if (isFinished) this.flow.noteQuiet()
    if (this.waiting.size === 0 || this.isStartDue) return
    this.isStartDue = true
    // Calls that are canceled together are all gone by then.
    setImmediate(() => {
      this.isStartDue = false
      this.startWaiting()
    })
  }

  private startWaiting(isStalled = false): void {
    const { waiting, flow } = this
    for (const ticket of waiting) {
      if (flow.isFull(ticket.costMs, (waiting.size - 1) * ticket.costMs) && !isStalled) return
      waiting.delete(ticket)
      this.start(ticket)
    }
  }

  private start(ticket: Ticket): void {
    const { clock } = this.shares
    const nowMs = clock.now()
    if (this.newest === null || nowMs - this.newest.sinceMs >= laneLimits.cohortMs) {
      this.forgetOld(nowMs)
      this.newest = { sinceMs: nowMs, idleMs: clock.idleMs?.() ?? nowMs, count: 0, costMs: 0 }
      this.cohorts.push(this.newest)
    }
    ticket.cohort = this.newest
    this.newest.count++
    this.newest.costMs += ticket.costMs
    this.costs.shareWaitMs = this.flow.started(ticket.costMs, nowMs - (ticket.waitingSinceMs ?? nowMs))
    ticket.start()
  }

  private reviewLater(): void {
    if (this.isTimerSet || this.waiting.size === 0) return
    this.isTimerSet = true
    const { clock } = this.shares
    clock.after(laneLimits.cohortMs, () => {
      this.isTimerSet = false
      this.startWaiting(this.forgetOld(clock.now()))
      this.reviewLater()
    })
  }

  /** Returns true if no call has finished since one of them started, although the thread was mostly idle. */
  private forgetOld(nowMs: number): boolean {
    const { cohorts, shares } = this
    let isStalled = false
    while (cohorts.first !== undefined && nowMs - cohorts.first.sinceMs >= shares.stallMs) {
      const cohort = cohorts.shift()!
      if (cohort.count === 0) continue
      this.flow.forget(cohort.costMs, cohort.count)
      cohort.count = 0
      const idleMs = (shares.clock.idleMs?.() ?? nowMs) - cohort.idleMs
      isStalled ||= this.finishedAtMs <= cohort.sinceMs && idleMs > (nowMs - cohort.sinceMs) / 2
    }
    return isStalled
  }
}
