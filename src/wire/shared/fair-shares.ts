/**
 * Limits the work that busy clients have in flight, because every other call waits behind it: for the thread, and in the log
 * of its shard. The rest of their requests wait in their sockets, where no timeout runs.
 *
 * The limit is the node's *window*, in milliseconds of estimated thread time (base/lib/prices.ts). Busy clients get equal
 * parts of it, and the connections of a client take turns (busy-client.ts). A connection with little to do is *quiet* and never waits,
 * not even for its own client.
 *
 * A window of w delays each quiet call by about w, and costs the busy clients a part of their rate that is proportional to 1 / w.
 * The sum of both is smallest if w falls with the square root of the rate of quiet calls. The window also covers the time that a call must
 * wait for the disk and the network, or a slow link would leave the thread idle.
 */
import type { Clock } from '../../base/lib/clock.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { BusyClient, type Waiter, type Window } from './busy-client.ts'

export const shareLimits = {
  /** The window beside one quiet call per second or fewer, and the smallest one, which 200 calls per second reach. */
  windowMsMax: 85,
  windowMsMin: 6,
  /** From this many quiet calls per second, a node asks all others for their smallest window. */
  gossipedRate: 20,
  /** A delayed call counts as at most this many. */
  quietCallsMax: 20,
  /** A connection with less than this in flight may start a request, unless its pipeline is long. */
  quietMs: 0.4,
  /** A pipeline is long if this much is in flight or queued. A shorter one probably serves a user, and waits for no other connection. */
  longMs: 2.5,
  /** Single requests of this cost are *heavy*. They take turns too, unless their connection pauses between them. */
  heavyMs: 0.5,
  /** What `stallMs` adds to the window. */
  stallMs: 80,
  /** A request that exceeds the window may take this many times the excess without being stalled, and at most this much longer. */
  slowdown: 20,
  heavyStallMsMax: 1_000,
  /** A client stays busy for one to two periods. */
  periodMs: 500,
} as const

/** A forwarded write waits for a round trip to its leader, and for the leader's commit. */
const waitsPerCall = 2

/** What the node knows about its calls. */
export interface NodeLoad {
  /** The shortest recent wait for the disk and the other replicas. */
  waitMs(): number
  /** Whether another node has quiet clients. Their calls meet this node's pipelines at the leaders and followers of every shard. */
  hasQuietPeers(): boolean
}

const noLoad: NodeLoad = {
  waitMs: () => 0,
  hasQuietPeers: () => false,
}

export class FairShares implements Window {
  readonly clock: Clock
  /** The total time that requests have waited for their share. */
  waitedMs = 0
  /** A request that takes longer probably waits for a lock or a leader. */
  stallMs: number = shareLimits.stallMs
  private readonly load: NodeLoad
  private readonly clients = new Map<string, BusyClient>()
  private periodStartMs = Number.NEGATIVE_INFINITY
  /** The quiet calls per second when the last one ended, and that time. */
  private quietRate = 0
  private quietAtMs = Number.NEGATIVE_INFINITY
  private hasQuietPeers = false
  private windowMs = 0

  constructor(clock: Clock, load = noLoad) {
    this.clock = clock
    this.load = load
  }

  /** `clientOf` returns the same name for all connections of a client. `onTurn` is called when a full flow should try again. */
  open(clientOf: () => string, onTurn: () => void): Flow {
    return new Flow(this, clientOf, onTurn)
  }

  get hasQuietClients(): boolean {
    return this.quietRateAt(this.clock.now()) >= shareLimits.gossipedRate
  }

  noteQuietCalls(count: number, nowMs: number): void {
    this.quietRate = this.quietRateAt(nowMs) + count
    this.quietAtMs = nowMs
  }

  /** Counts the client as busy, and updates the window. */
  noteBusy(name: string, nowMs: number): BusyClient {
    const { windowMsMin, windowMsMax, stallMs, periodMs } = shareLimits
    if (nowMs - this.periodStartMs >= periodMs) this.startPeriod(nowMs)
    const rate = this.hasQuietPeers ? Number.POSITIVE_INFINITY : Math.max(1, this.quietRateAt(nowMs))
    const workMs = Math.max(windowMsMin, windowMsMax / Math.sqrt(rate))
    turnBudgetOf(this.clock).relaxedUntilMs = rate < shareLimits.gossipedRate ? nowMs + periodMs : nowMs
    this.windowMs = workMs + waitsPerCall * this.load.waitMs()
    this.stallMs = this.windowMs + stallMs
    const client = this.clients.get(name) ?? new BusyClient(this)
    this.clients.set(name, client)
    client.isActive = true
    return client
  }

  get partMs(): number {
    return this.windowMs / Math.max(1, this.clients.size)
  }

  stallMsOf({ runningMs }: BusyClient): number {
    const { slowdown, heavyStallMsMax } = shareLimits
    return this.stallMs + Math.min(heavyStallMsMax, slowdown * Math.max(0, runningMs - this.windowMs))
  }

  /** Each call fades exponentially, and counts for one second in total. */
  private quietRateAt(nowMs: number): number {
    return this.quietRate * Math.exp((this.quietAtMs - nowMs) / 1_000)
  }

  private startPeriod(nowMs: number): void {
    for (const [name, client] of this.clients) {
      if (!client.isActive && !client.hasWaiters) this.clients.delete(name)
      client.isActive = false
    }
    this.hasQuietPeers = this.load.hasQuietPeers()
    this.periodStartMs = nowMs
  }
}

/** The requests that one connection or stream has in flight. Costs are estimates in milliseconds. */
export class Flow implements Waiter {
  readonly onTurn: () => void
  private readonly shares: FairShares
  private readonly clientOf: () => string
  private running = 0
  private runningMs = 0
  /** Null until it is first busy. */
  private client: BusyClient | null = null
  /** How much of `runningMs` counts toward its client's part, and whether the next request will. */
  private countedMs = 0
  private isCounted = false
  /** When it was last found to be busy. */
  private busyAtMs = Number.NEGATIVE_INFINITY
  /** When it last reported that to the node. */
  private notedAtMs = Number.NEGATIVE_INFINITY
  /** Whether it was found to be busy since it last had nothing in flight. */
  private isRoundBusy = false
  /** When its latest input arrived, if its caller reports that. */
  private inputAtMs: number | null = null
  /** When its current heavy request arrived, or null. */
  private heavySinceMs: number | null = null
  /** A heavy request before this time follows back to back: the pause since the last one, if any, is shorter than that one took. */
  private restedAtMs = Number.POSITIVE_INFINITY
  private hasPipelined = false
  /** When it last went from idle to running, and back. */
  private roundStartMs = 0
  private roundEndMs = 0
  /** Since when it has been full, and for how long it was full before the next request. */
  private fullSinceMs: number | null = null
  private waitedMs = 0

  constructor(shares: FairShares, clientOf: () => string, onTurn: () => void) {
    this.shares = shares
    this.clientOf = clientOf
    this.onTurn = onTurn
  }

  /** The work that it may have in flight if its client has no other. */
  get shareMs(): number {
    if (this.client === null) return Number.POSITIVE_INFINITY
    return this.shares.partMs / Math.max(1, this.client.stalledCount)
  }

  /** The time in which the node works through the input before a request, such as the commands before EXEC, is no pause of the client. */
  noteInput(): void {
    this.inputAtMs = this.shares.clock.now()
  }

  /** Whether the next request must wait until a running one has ended, or for `onTurn`. `behindMs`: the requests after it. */
  isFull(costMs = 0, behindMs = 0): boolean {
    const isFull = !this.admits(costMs, behindMs)
    if (isFull) this.fullSinceMs ??= this.shares.clock.now()
    else if (this.fullSinceMs !== null) {
      this.waitedMs = this.shares.clock.now() - this.fullSinceMs
      this.fullSinceMs = null
    }
    return isFull
  }

  /** Returns how long the request has waited for its share, in whole milliseconds. By default, that is the time at the head of the line. */
  started(costMs: number, waitedMs = this.waitedMs): number {
    if (this.running++ === 0) this.roundStartMs = this.shares.clock.now()
    this.runningMs += costMs
    if (this.isCounted) {
      this.countedMs += costMs
      this.client!.runningMs += costMs
    }
    this.waitedMs = 0
    this.shares.waitedMs += waitedMs
    return Math.round(waitedMs)
  }

  ended(costMs: number): void {
    this.forget(costMs, 1)
    if (this.running === 0) this.noteQuiet()
  }

  /** Stops counting requests. They may still be running. */
  forget(costMs: number, count: number): void {
    const { shares } = this
    this.runningMs -= costMs
    this.running -= count
    // Rounding errors must not add up.
    if (this.running === 0) this.runningMs = 0
    this.uncount(this.running === 0 ? this.countedMs : Math.min(costMs, this.countedMs))
    if (this.running > 0) return
    // A round can take seconds on an overloaded cluster, and its connection has been busy all that time.
    if (this.isRoundBusy) this.busyAtMs = shares.clock.now()
    this.isRoundBusy = false
    if (this.heavySinceMs === null) return
    // One heavy call does not make a connection busy. Many connections make only one call.
    if (this.restedAtMs === Number.POSITIVE_INFINITY && !this.hasPipelined)
      this.busyAtMs = Number.NEGATIVE_INFINITY
    this.restedAtMs = 2 * shares.clock.now() - this.heavySinceMs
    this.heavySinceMs = null
  }

  /**
   * Called when its requests have finished. It is a quiet connection unless it has been busy lately. A client that waits for each reply
   * makes fewer calls when it is delayed, which must not widen the window. So it counts with the calls that the smallest window would allow.
   */
  noteQuiet(): void {
    const { periodMs, windowMsMin, quietCallsMax } = shareLimits
    const nowMs = this.shares.clock.now()
    const pauseMs = Math.max(0, this.roundStartMs - this.roundEndMs)
    const count = Math.min(quietCallsMax, (nowMs - this.roundEndMs) / (pauseMs + windowMsMin))
    this.roundEndMs = nowMs
    if (nowMs - this.busyAtMs >= 2 * periodMs) this.shares.noteQuietCalls(Math.max(1, count), nowMs)
  }

  private admits(costMs: number, behindMs: number): boolean {
    const { runningMs } = this
    const isLong =
      runningMs + behindMs >= shareLimits.longMs || (costMs >= shareLimits.heavyMs && this.isBackToBack())
    const hasLittle = runningMs < shareLimits.quietMs
    this.isCounted = false
    this.hasPipelined ||= runningMs + behindMs > 0
    if (hasLittle && !isLong) return true
    const client = this.busyClient()
    if (client.stalledCount > 0) return hasLittle || runningMs < this.shareMs
    this.isCounted = isLong ? client.admits(this) : client.hasCapacity
    return this.isCounted
  }

  private isBackToBack(): boolean {
    this.heavySinceMs ??= this.inputAtMs ?? this.shares.clock.now()
    return this.heavySinceMs < this.restedAtMs
  }

  private busyClient(): BusyClient {
    const { shares } = this
    const nowMs = shares.clock.now()
    this.isRoundBusy = true
    this.busyAtMs = nowMs
    if (nowMs - this.notedAtMs < 1) return this.client!
    this.notedAtMs = nowMs
    // A heavy call can take seconds, and a round of pipelines too, so neither kind waits for the other.
    const client = shares.noteBusy(this.hasPipelined ? this.clientOf() : `${this.clientOf()} heavy`, nowMs)
    if (client !== this.client) this.uncount(this.countedMs)
    this.client = client
    return client
  }

  private uncount(ms: number): void {
    this.countedMs -= ms
    this.client?.ended(ms)
  }
}
