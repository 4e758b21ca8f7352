/**
 * Limits the work that pipelining clients have in flight, because every other call waits behind it: for the thread, and in the log
 * of its shard. The rest of their requests wait in their sockets, where no timeout runs.
 *
 * The limit is the node's *window*, in milliseconds of thread time. Busy clients get equal parts of it, and each client's part is
 * divided among its busy connections. A connection with little in flight is *quiet* and never waits, not even for its own client.
 *
 * - The window is short only while quiet connections send calls, to any node. Otherwise it is long, because large batches cost less.
 * - While the thread is mostly idle, any connection may exceed its part, so that an occasional pipeline takes no more round trips
 *   than it would alone. That allowance is for the whole node.
 * - It grows with the time that a call must wait for the disk and the network, so that a slow link keeps the thread busy too.
 * - Equal parts need not yield equal work, so a client that finishes less than the others gets a larger part, and they a smaller one.
 * - The cost of a request is an estimate, which is scaled until all estimates add up to the time that the thread was busy.
 */
import type { Clock } from '../../base/lib/clock.ts'

export const shareLimits = {
  /** The window while there are quiet calls, and without them. */
  sharedMs: 6,
  aloneMs: 100,
  /** What an idle thread adds to the shared window, and how often its idle time is sampled. */
  spareMs: 30,
  sampleMs: 25,
  /** A connection with less than this in flight may always start a request. Less would cost more in small batches than it saves. */
  quietMs: 0.4,
  /** A connection stays busy, and a quiet call counts, for one to two periods. */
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

/** A client with a connection that was busy in this period or the one before. */
interface BusyClient {
  /** The IDs of those connections in this period, and their number in the one before. */
  readonly connections: Set<number>
  connectionsBefore: number
  /** The estimates of its requests that have finished in this period. */
  finishedMs: number
  /** The factor of its part. */
  boost: number
}

/** What the node knows about its calls. */
export interface NodeLoad {
  /** The shortest recent wait for the disk and the other replicas. */
  waitMs(): number
  /** When the latest call of a client started that belongs to no pipeline. */
  singleCallAtMs(): number
  /** Whether another node has quiet clients. Their calls meet this node's pipelines at the leaders and followers of every shard. */
  hasQuietPeers(): boolean
}

const noLoad: NodeLoad = {
  waitMs: () => 0,
  singleCallAtMs: () => Number.NEGATIVE_INFINITY,
  hasQuietPeers: () => false,
}

/** Estimates a request of which only the size is known. Small requests consist of commands, and large ones of values. */
export function costOfBytes(bytes: number): number {
  return 0.03 + Math.min(bytes, 16 * 1024) * 0.000_1 + bytes * 0.000_01
}

export class FairShares {
  readonly clock: Clock
  /** When a quiet connection last finished its requests. */
  quietAtMs = Number.NEGATIVE_INFINITY
  /** The estimates of the requests that have finished in this period. */
  finishedMs = 0
  /** The estimates of all requests in flight. */
  runningMs = 0
  /** The thread time that one millisecond of the estimates really takes. */
  scale = 1
  private readonly load: NodeLoad
  private readonly clients = new Map<string, BusyClient>()
  /** The most busy connections of one client. */
  private widest = 0
  private startMs = Number.NEGATIVE_INFINITY
  private idleMs = 0
  private sampledMs = Number.NEGATIVE_INFINITY
  private sampledIdleMs = 0
  /** The part of the recent time in which the thread was idle. */
  private idleShare = 1
  private hasQuietPeers = false
  /** The window with what an idle thread adds. */
  private idleWindowMs = 0
  private lastId = 0

  constructor(clock: Clock, load = noLoad) {
    this.clock = clock
    this.load = load
  }

  /** `clientOf` returns the same name for all connections of a client. */
  open(clientOf: () => string): Flow {
    return new Flow(this, ++this.lastId, clientOf)
  }

  get hasQuietClients(): boolean {
    return this.clock.now() - Math.max(this.quietAtMs, this.load.singleCallAtMs()) < 2 * shareLimits.periodMs
  }

  /** Counts the connection as busy, and returns its client. */
  noteBusy(id: number, name: string, nowMs: number): BusyClient {
    if (nowMs - this.startMs >= shareLimits.periodMs) this.startPeriod(nowMs)
    if (nowMs - this.sampledMs >= shareLimits.sampleMs) this.sample(nowMs)
    const client = this.clients.get(name) ?? {
      connections: new Set(),
      connectionsBefore: 0,
      finishedMs: 0,
      boost: 1,
    }
    this.clients.set(name, client)
    this.widest = Math.max(this.widest, client.connections.add(id).size)
    return client
  }

  /** Returns the sum of the estimates that each busy connection of the client may have in flight. */
  shareOf({ connections, connectionsBefore, boost }: BusyClient): number {
    const clients = this.clients.size
    const isShared = this.hasQuietPeers || this.hasQuietClients
    const { sharedMs, aloneMs, spareMs } = shareLimits
    const waitMs = waitsPerCall * this.load.waitMs()
    // A busy pipeline leaves some idle time between its rounds, which must add next to nothing.
    this.idleWindowMs = waitMs + sharedMs + (isShared ? spareMs : aloneMs - sharedMs) * this.idleShare ** 4
    // The connections of a pool that starts would get all of the window, then half of it, then a third, and so on.
    const isGrowingPool = connections.size > 1 && connectionsBefore === 0
    const windowMs = waitMs + (isShared || isGrowingPool ? sharedMs : aloneMs)
    // Each connection of a pool may have `quietMs` in flight. If that exceeds the pool's part, the other clients get as much.
    const poolMs = this.widest * shareLimits.quietMs
    const partMs = Math.max(windowMs / clients, Math.min(poolMs, aloneMs / clients))
    return (boost * partMs) / this.scale / Math.max(connections.size, connectionsBefore)
  }

  /** Whether a connection may exceed its share. Valid after `shareOf`. */
  get hasSpareTime(): boolean {
    return this.runningMs * this.scale < this.idleWindowMs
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
    this.reviewClients(isRecent)
    this.startMs = nowMs
    this.idleMs = idleMs ?? 0
    this.finishedMs = 0
  }

  private reviewClients(isRecent: boolean): void {
    const { clients } = this
    let totalMs = 0
    for (const [name, { connections, finishedMs }] of clients)
      if (isRecent && connections.size > 0) totalMs += finishedMs
      else clients.delete(name)
    this.widest = 0
    for (const client of clients.values()) {
      // The root damps the correction, because one period is a noisy measure.
      const correction = client.finishedMs === 0 ? 1 : Math.sqrt(totalMs / clients.size / client.finishedMs)
      client.boost = clients.size === 1 ? 1 : within(boostBounds, client.boost * correction)
      client.connectionsBefore = client.connections.size
      client.connections.clear()
      client.finishedMs = 0
      this.widest = Math.max(this.widest, client.connectionsBefore)
    }
  }
}

/** The requests that one connection or stream has in flight. Costs are estimates in milliseconds. */
export class Flow {
  private readonly shares: FairShares
  private readonly id: number
  private readonly clientOf: () => string
  private running = 0
  private runningMs = 0
  private shareMs = 0
  private client: BusyClient | null = null
  /** When it last had more than `quietMs` in flight, and computed its share. */
  private busyAtMs = Number.NEGATIVE_INFINITY

  constructor(shares: FairShares, id: number, clientOf: () => string) {
    this.shares = shares
    this.id = id
    this.clientOf = clientOf
  }

  /** Whether another request must wait until a running one has ended. */
  get isFull(): boolean {
    if (this.runningMs * this.shares.scale < shareLimits.quietMs) return false
    const nowMs = this.shares.clock.now()
    if (nowMs - this.busyAtMs >= 1) {
      this.busyAtMs = nowMs
      this.client = this.shares.noteBusy(this.id, this.clientOf(), nowMs)
      this.shareMs = this.shares.shareOf(this.client)
    }
    return this.runningMs >= this.shareMs && !this.shares.hasSpareTime
  }

  started(costMs: number): void {
    this.running++
    this.runningMs += costMs
    this.shares.runningMs += costMs
  }

  ended(costMs: number): void {
    const { shares } = this
    shares.finishedMs += costMs
    if (this.client !== null) this.client.finishedMs += costMs
    shares.runningMs = Math.max(0, shares.runningMs - costMs)
    this.runningMs -= costMs
    if (--this.running > 0) return
    // Rounding errors must not add up.
    this.runningMs = 0
    const nowMs = shares.clock.now()
    if (nowMs - this.busyAtMs >= 2 * shareLimits.periodMs) shares.quietAtMs = nowMs
  }
}
