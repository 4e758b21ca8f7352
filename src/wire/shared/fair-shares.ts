/**
 * Limits the work that busy clients have in flight, because every other call waits behind it: for the thread, and in the log
 * of its shard. The rest of their requests wait in their sockets, where no timeout runs.
 *
 * The limit is the node's *window*, in milliseconds of thread time. Busy clients get equal parts of it, and the connections of a
 * client take turns (busy-client.ts). A connection with little to do is *quiet* and never waits, not even for its own client.
 *
 * - The window and the turns are short only while quiet connections send calls, to any node. Otherwise large batches cost less.
 * - While the thread is mostly idle, any connection may exceed its part, so that an occasional pipeline takes no more round trips
 *   than it would alone. That allowance is for the whole node.
 * - The window grows with the time that a call must wait for the disk and the network, so that a slow link keeps the thread busy too.
 *   It does not grow while the thread is saturated, because a longer wait is then caused by the window itself.
 * - Equal parts need not yield equal work, so a client that finishes less than the others gets a larger part, and they a smaller one.
 * - The cost of a request is an estimate from its size and from its predecessors (call-costs.ts). It is scaled until all estimates
 *   add up to the time that the thread was busy.
 */
import type { Clock } from '../../base/lib/clock.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { BusyClient, type Waiter, type Window } from './busy-client.ts'

export const shareLimits = {
  /** The window while there are quiet calls, and without them. */
  sharedMs: 6,
  aloneMs: 100,
  /** The window of several busy clients. With a larger one, a single connection could not fill its part (`requestsMax`). */
  contendedMs: 36,
  /** What an idle thread adds to the shared window, and how often its idle time is sampled. */
  spareMs: 14,
  sampleMs: 25,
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
  /** The thread is saturated if it was busy for this part of a period. */
  saturatedShare: 0.75,
  /** A client stays busy, and a quiet call counts, for one to two periods. */
  periodMs: 500,
} as const

/** A forwarded write waits for a round trip to its leader, and for the leader's commit. */
const waitsPerCall = 2
/** The thread also works for other nodes and in the background, so its time says only so much about the estimates. */
const scaleBounds = { min: 0.4, max: 2.5 } as const

/** Quiet calls wait behind a part that has grown, and a client that finishes little may just have little to send. */
const boostBounds = { min: 0.5, max: 4 } as const

const within = ({ min, max }: { min: number; max: number }, value: number) =>
  Math.min(max, Math.max(min, value))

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

/** Estimates a request of which only the size is known. Small requests consist of commands, and large ones of values. */
export function costOfBytes(bytes: number): number {
  return 0.03 + Math.min(bytes, 16 * 1024) * 0.000_1 + bytes * 0.000_01
}

export class FairShares implements Window {
  readonly clock: Clock
  /** When a quiet connection last finished its requests. */
  quietAtMs = Number.NEGATIVE_INFINITY
  /** The estimates of the requests that have finished in this period. */
  finishedMs = 0
  /** The estimates of all requests in flight. */
  runningMs = 0
  /** The thread time that one millisecond of the estimates really takes. */
  scale = 1
  /** A request that takes longer probably waits for a lock or a leader. */
  stallMs: number = shareLimits.stallMs
  private readonly load: NodeLoad
  private readonly clients = new Map<string, BusyClient>()
  private startMs = Number.NEGATIVE_INFINITY
  private idleMs = 0
  private sampledMs = Number.NEGATIVE_INFINITY
  private sampledIdleMs = 0
  /** The part of the recent time in which the thread was idle. */
  private idleShare = 1
  private hasQuietPeers = false
  /** The node's wait at the start of this period, and at the start of the saturation, if the thread is saturated. */
  private startWaitMs = 0
  private waitMsMax = Number.POSITIVE_INFINITY
  private windowMs = 0
  /** The window with what an idle thread adds. */
  private idleWindowMs = 0

  constructor(clock: Clock, load = noLoad) {
    this.clock = clock
    this.load = load
  }

  /** `clientOf` returns the same name for all connections of a client. `onTurn` is called when a full flow should try again. */
  open(clientOf: () => string, onTurn: () => void): Flow {
    return new Flow(this, clientOf, onTurn)
  }

  get hasQuietClients(): boolean {
    return this.clock.now() - this.quietAtMs < 2 * shareLimits.periodMs
  }

  /** Counts the client as busy, and updates the window. */
  noteBusy(name: string, nowMs: number): BusyClient {
    if (nowMs - this.startMs >= shareLimits.periodMs) this.startPeriod(nowMs)
    if (nowMs - this.sampledMs >= shareLimits.sampleMs) this.sample(nowMs)
    const isShared = this.hasQuietPeers || this.hasQuietClients
    turnBudgetOf(this.clock).relaxedUntilMs = isShared ? nowMs : nowMs + shareLimits.periodMs
    const { sharedMs, aloneMs, contendedMs, spareMs, stallMs } = shareLimits
    const waitMs = waitsPerCall * Math.min(this.waitMsMax, this.load.waitMs())
    // On several nodes, a high scale comes from the fixed costs of batches, which a smaller window would raise further.
    const ownMs = aloneMs * Math.max(1, this.scale)
    this.windowMs = waitMs + (isShared ? sharedMs : this.clients.size > 1 ? contendedMs : ownMs)
    // A busy pipeline leaves some idle time between its rounds, which must add next to nothing.
    this.idleWindowMs = waitMs + sharedMs + (isShared ? spareMs : aloneMs - sharedMs) * this.idleShare ** 4
    this.stallMs = this.windowMs + stallMs
    const client = this.clients.get(name) ?? new BusyClient(this)
    this.clients.set(name, client)
    client.isActive = true
    return client
  }

  admits({ boost }: BusyClient, runningMs: number): boolean {
    const { scale } = this
    const partMs = (boost * this.windowMs) / Math.max(1, this.clients.size)
    return runningMs * scale < partMs || this.runningMs * scale < this.idleWindowMs
  }

  stallMsOf({ runningMs }: BusyClient): number {
    const { slowdown, heavyStallMsMax } = shareLimits
    return (
      this.stallMs + Math.min(heavyStallMsMax, slowdown * Math.max(0, runningMs * this.scale - this.windowMs))
    )
  }

  private sample(nowMs: number): void {
    const idleMs = this.clock.idleMs?.() ?? nowMs
    if (Number.isFinite(this.sampledMs))
      this.idleShare = Math.min(1, (idleMs - this.sampledIdleMs) / (nowMs - this.sampledMs))
    this.hasQuietPeers = this.load.hasQuietPeers()
    this.sampledMs = nowMs
    this.sampledIdleMs = idleMs
  }

  private startPeriod(nowMs: number): void {
    // Periods start only while a connection is busy, so the last one may have begun long ago.
    const isRecent = nowMs - this.startMs < 2 * shareLimits.periodMs
    const idleMs = this.clock.idleMs?.()
    const busyMs = idleMs === undefined ? 0 : nowMs - this.startMs - (idleMs - this.idleMs)
    // A few requests say nothing about the estimates, unless the thread had no time for more.
    const isTelling = this.finishedMs > shareLimits.periodMs / 10 || busyMs > 0.9 * (nowMs - this.startMs)
    if (isRecent && idleMs !== undefined && isTelling) {
      const measured = busyMs / this.finishedMs
      this.scale = (this.scale + within(scaleBounds, measured)) / 2
    }
    // What made an earlier load cheaper than its estimates says nothing about a new one.
    if (!isRecent) this.scale = Math.max(1, this.scale)
    const isSaturated = isRecent && busyMs > shareLimits.saturatedShare * (nowMs - this.startMs)
    this.waitMsMax = isSaturated ? Math.min(this.waitMsMax, this.startWaitMs) : Number.POSITIVE_INFINITY
    this.startWaitMs = this.load.waitMs()
    this.reviewClients(isRecent)
    this.startMs = nowMs
    this.idleMs = idleMs ?? 0
    this.finishedMs = 0
  }

  private reviewClients(isRecent: boolean): void {
    const { clients } = this
    let totalMs = 0
    for (const [name, { isActive, hasWaiters, finishedMs }] of clients)
      if ((isRecent && isActive) || hasWaiters) totalMs += finishedMs
      else clients.delete(name)
    for (const client of clients.values()) {
      // The root damps the correction, because one period is a noisy measure.
      const correction = client.finishedMs === 0 ? 1 : Math.sqrt(totalMs / clients.size / client.finishedMs)
      client.boost = clients.size === 1 ? 1 : within(boostBounds, client.boost * correction)
      client.isActive = false
      client.finishedMs = 0
    }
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

  constructor(shares: FairShares, clientOf: () => string, onTurn: () => void) {
    this.shares = shares
    this.clientOf = clientOf
    this.onTurn = onTurn
  }

  /** The time in which the node works through the input before a request, such as the commands before EXEC, is no pause of the client. */
  noteInput(): void {
    this.inputAtMs = this.shares.clock.now()
  }

  /** Whether the next request must wait until a running one has ended, or for `onTurn`. `behindMs`: the requests after it. */
  isFull(costMs = 0, behindMs = 0): boolean {
    const { shares, runningMs } = this
    // The bound does not depend on the scale, or a pipeline would change sides with the load.
    const isLong =
      runningMs + behindMs >= shareLimits.longMs || (costMs >= shareLimits.heavyMs && this.isBackToBack())
    const hasLittle = runningMs * shares.scale < shareLimits.quietMs
    this.isCounted = false
    this.hasPipelined ||= runningMs + behindMs > 0
    if (hasLittle && !isLong) return false
    const client = this.busyClient()
    if (client.stalledCount > 0) return !hasLittle && !shares.admits(client, runningMs * client.stalledCount)
    this.isCounted = isLong ? client.admits(this) : client.hasCapacity
    return !this.isCounted
  }

  started(costMs: number): void {
    this.running++
    this.runningMs += costMs
    this.shares.runningMs += costMs
    if (!this.isCounted) return
    this.countedMs += costMs
    this.client!.runningMs += costMs
  }

  ended(costMs: number): void {
    this.shares.finishedMs += costMs
    if (this.client !== null) this.client.finishedMs += costMs
    this.forget(costMs, 1)
    if (this.running === 0) this.noteQuiet()
  }

  /** Stops counting requests. They may still be running. */
  forget(costMs: number, count: number): void {
    const { shares } = this
    shares.runningMs = Math.max(0, shares.runningMs - costMs)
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

  /** Called when its requests have finished. It is a quiet connection unless it has been busy lately. */
  noteQuiet(): void {
    const nowMs = this.shares.clock.now()
    if (nowMs - this.busyAtMs >= 2 * shareLimits.periodMs) this.shares.quietAtMs = nowMs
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
