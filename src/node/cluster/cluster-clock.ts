import type { Clock } from '../../lib/clock.ts'
import type { Logger } from '../../lib/logger.ts'
import type { ClockMemory } from '../ports.ts'

/**
 * The cluster's time: leaders stamp entries with it, so expiries, retention and sessions go by it.
 *
 * It is no machine's wall clock. It runs on the node's monotonic clock and is steered towards the median of all nodes' wall
 * clocks, because a wall clock may step, on one machine or on all at once, and what a step ahead has expired is gone for
 * good. So a step is followed only when it has lasted:
 *
 *   off by            the cluster's time
 *   up to 5 s         runs a tenth faster or slower until it fits
 *   more, ahead       ignores it for 10 min, then catches up within an hour; with more than a day, at once
 *   more, behind      ignores it for 10 min, then runs at half speed: time that was stamped can't be taken back. By more
 *                     than a day it stays ahead: at half speed for years, every TTL would last twice as long
 *
 * Nodes hand the time on: one that starts takes it from those that run, whatever its own clock shows. Only when nobody runs
 * do wall clocks decide, and then it is never earlier than what the node's logs were stamped with.
 */
export const clockLimits = {
  /** NTP keeps clocks closer than this: a larger difference means that a clock was set. */
  stepMs: 5_000,
  /** How long a step must last before it is followed. */
  holdMs: 600_000,
  /** A step ahead is caught up with in so long after that. */
  catchUpMs: 3_600_000,
  /** A larger step is followed at once: catching up would expire sessions faster than clients can use them. */
  chaseMsMax: 86_400_000,
  /** What a node showed or said last counts for so long: once it is silent, its clock may have been set since. */
  freshMs: 120_000,
  /** While a cluster starts, clocks become known one by one: for so long the time may still be corrected at once. */
  settleMs: 2_000,
}

/** A node's own clock counts, as the most exact that it has, while it is so near to the median. */
const nearMs = 500
/** A process that was suspended finds old heartbeats in its sockets, which would set it back: it ignores them for so long. */
const awakeMs = 3_000

export interface ClusterClockOptions {
  readonly nodeId: string
  readonly clock: Clock
  readonly log: Logger
  /** The latest stamp in this node's logs, ms since 1970; 0: none. */
  readonly stampedMs: () => number
  /** Whether this node knows of other members, running or not. */
  readonly hasOthers: () => boolean
  readonly memory?: ClockMemory
}

/** Clocks of another node, each as what it shows when this node's monotonic clock shows 0. */
interface Heard {
  readonly wall: number
  /** null: it does not know the cluster's time, or its release does not report it. */
  readonly cluster: number | null
  readonly atMs: number
}

export class ClusterClock {
  static readonly lookMs = 1_000
  private readonly options: ClusterClockOptions
  private readonly heard = new Map<string, Heard>()
  /** The cluster's time when the monotonic clock shows 0; null: not known yet. */
  private origin: number | null = null
  /** Until then it rests on a few wall clocks, and each further one may correct it. */
  private settledAtMs = 0
  private settledOf = 0
  private askedAtMs: number | null = null
  private lookedAtMs: number
  private steersFromMs = 0
  /** Since when all clocks together have been off, and what they show when the monotonic clock shows 0. */
  private step: { readonly sinceMs: number; walls: number; speed: number } | null = null
  private wasOff = false

  constructor(options: ClusterClockOptions) {
    this.options = options
    this.lookedAtMs = options.clock.now()
    const recalledMs = options.memory?.recall() ?? null
    if (recalledMs !== null) this.origin = recalledMs - this.lookedAtMs
  }

  /** What a heartbeat of `node` showed; `clusterMs` 0: nothing. */
  receive(node: string, wallMs: number, clusterMs: number): void {
    const nowMs = this.options.clock.now()
    const isResuming = nowMs < this.steersFromMs || nowMs - this.lookedAtMs > clockLimits.stepMs
    if (node === this.options.nodeId || (isResuming && this.origin !== null)) return
    const cluster = clusterMs > 0 ? clusterMs - nowMs : null
    this.heard.set(node, { wall: wallMs - nowMs, cluster, atMs: nowMs })
  }

  forget(node: string): void {
    this.heard.delete(node)
  }

  /**
   * Ms since 1970. NaN while it is not known and the clocks of less than a majority of `voters` are: by its own clock alone
   * a node that has just started would stamp whatever that one shows.
   */
  nowMs(voters: readonly string[]): number {
    if (this.origin === null) {
      const known = voters.filter(node => node === this.options.nodeId || this.heard.has(node)).length
      if (known * 2 <= voters.length) return Number.NaN
      // A majority by itself: another member may know better, if it runs.
      const nowMs = this.options.clock.now()
      this.askedAtMs ??= nowMs
      const isEarly = nowMs < this.askedAtMs + clockLimits.settleMs
      if (isEarly && this.heard.size === 0 && this.options.hasOthers()) return Number.NaN
      this.begin()
    }
    return this.options.clock.now() + this.origin!
  }

  /** Ms since 1970; 0 while it is not known. */
  get timeMs(): number {
    return this.origin === null ? 0 : Math.floor(this.options.clock.now() + this.origin)
  }

  /** `timeMs` for heartbeats: 0 also while it may still be corrected. */
  get greetingMs(): number {
    return this.options.clock.now() < this.settledAtMs ? 0 : this.timeMs
  }

  /** How far a node's wall clock is off the cluster's time, ms; 0 while either is unknown. */
  offMs(node: string): number {
    const its = node === this.options.nodeId ? this.ownWall : this.heard.get(node)?.wall
    return its === undefined || this.origin === null ? 0 : its - this.origin
  }

  private get ownWall(): number {
    return this.options.clock.wall() - this.options.clock.now()
  }

  private begin(): void {
    const nowMs = this.options.clock.now()
    const running = this.running(nowMs)
    if (running.length > 0) this.origin = this.exact(middle(running, running[0]!))
    else {
      this.origin = this.ofWalls(nowMs)
      this.settledAtMs = nowMs + clockLimits.settleMs
      this.settledOf = this.heard.size
    }
  }

  /** To be called each `lookMs`. */
  look(): void {
    const nowMs = this.options.clock.now()
    const passedMs = nowMs - this.lookedAtMs
    this.lookedAtMs = nowMs
    if (passedMs > clockLimits.stepMs) this.steersFromMs = nowMs + awakeMs
    if (this.origin === null) {
      if (this.running(nowMs).length === 0) return
      this.begin()
    }
    const sleptMs = (this.options.memory?.recall() ?? 0) - nowMs - this.origin!
    if (sleptMs > clockLimits.stepMs) this.origin! += sleptMs
    if (nowMs < this.settledAtMs) this.settle(nowMs)
    else if (nowMs >= this.steersFromMs) this.steer(this.origin!, nowMs, passedMs)
    this.options.memory?.keep(nowMs + this.origin!)
    this.warn()
  }

  private settle(nowMs: number): void {
    const running = this.running(nowMs)
    if (running.length > 0) {
      this.origin = this.exact(middle(running, running[0]!))
      this.settledAtMs = nowMs
    } else if (this.heard.size > this.settledOf) {
      this.origin = this.ofWalls(nowMs)
      this.settledOf = this.heard.size
    }
  }

  private steer(origin: number, nowMs: number, passedMs: number): void {
    const { stepMs, holdMs, catchUpMs, chaseMsMax } = clockLimits
    const walls = this.exact(middle([this.ownWall, ...this.walls(nowMs)], origin))
    // A node whose time is nearer to the wall clocks has already followed their step, or this node was suspended meanwhile.
    const ahead = this.running(nowMs).find(each => Math.abs(walls - each) < Math.abs(walls - origin) - stepMs)
    if (ahead !== undefined) {
      this.origin = ahead
      return
    }
    const gap = walls - origin
    if (Math.abs(gap) <= stepMs) {
      this.step = null
      this.origin = origin + Math.sign(gap) * Math.min(Math.abs(gap), passedMs / 10)
      return
    }
    // Another step after one that is not followed yet: it must last by itself.
    if (this.step === null || Math.abs(walls - this.step.walls) > stepMs)
      this.step = { sinceMs: nowMs, walls, speed: 0 }
    this.step.walls = walls
    if (nowMs - this.step.sinceMs < holdMs) return
    if (gap > chaseMsMax) this.origin = walls
    else if (gap > 0) {
      this.step.speed = Math.max(this.step.speed, gap / catchUpMs, 0.1)
      this.origin = origin + Math.min(gap, passedMs * this.step.speed)
    } else if (gap > -chaseMsMax) this.origin = origin - Math.min(-gap, passedMs / 2)
  }

  /** By wall clocks alone. What is earlier than a stamp in the log is wrong; of two others the earlier counts: nothing is over too soon. */
  private ofWalls(nowMs: number): number {
    const stamped = this.options.stampedMs() - nowMs
    const possible = [this.ownWall, ...this.walls(nowMs)].filter(wall => wall > stamped - clockLimits.stepMs)
    if (possible.length === 0) return stamped
    return Math.max(stamped, this.exact(middle(possible, Number.NEGATIVE_INFINITY)))
  }

  private walls(nowMs: number): number[] {
    return this.fresh(nowMs).map(({ wall }) => wall)
  }

  private fresh(nowMs: number): Heard[] {
    return [...this.heard.values()].filter(({ atMs }) => nowMs - atMs < clockLimits.freshMs)
  }

  /** The cluster's time by those nodes that know it. */
  private running(nowMs: number): number[] {
    return this.fresh(nowMs).flatMap(({ cluster }) => cluster ?? [])
  }

  /** A heartbeat takes its time; where this node's own clock says nearly the same, it is the better one. */
  private exact(origin: number): number {
    return Math.abs(this.ownWall - origin) <= nearMs ? this.ownWall : origin
  }

  private warn(): void {
    const offMs = Math.round(this.offMs(this.options.nodeId))
    const isOff = Math.abs(offMs) > clockLimits.stepMs
    if (isOff === this.wasOff) return
    this.wasOff = isOff
    const { log } = this.options
    if (isOff) log.warn("clock is off: this machine's is not the cluster's time", { offMs })
    else log.info('clock is right again')
  }
}

/** The median; where two are in the middle, the one nearer to `known`. */
function middle(values: number[], known: number): number {
  values.sort((a, b) => a - b)
  const low = values[(values.length - 1) >> 1]!
  const high = values[values.length >> 1]!
  return Math.abs(high - known) < Math.abs(low - known) ? high : low
}
