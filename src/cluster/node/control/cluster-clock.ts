import { Component, every, type Part } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'
import type { ClockMemory } from './ports.ts'

/**
 * The cluster time. Leaders timestamp entries with it, so it governs expiry, retention and sessions.
 *
 * It runs on the node's monotonic clock and is steered toward the median of all nodes' wall clocks. Its speed is always within `slewRate`
 * of real time, or every duration would be wrong while it catches up. It therefore follows a step of the wall clocks like this:
 *
 *   forward    with one jump, which shortens only the durations that are running then
 *   backward   only by slewing, because timestamps cannot be taken back
 *
 * Data that a wrong step expires is lost permanently, so a step must first persist for `holdMs`. Only with a `jumpMsMax` of 0, as
 * for a virtual machine whose host often sleeps, does the time jump at once, before any new duration starts.
 *
 * A starting node takes the time from the running nodes, whatever its own clock shows. Wall clocks decide only when no
 * node is running, and the result is never earlier than the latest timestamp in the node's logs.
 *
 * The time never jumps further than `jumpMsMax`. A node cannot tell a downtime of that length from clocks that are all wrong, and
 * either guess gives wrong results, so a starting cluster then has no time until the operator decides.
 */
export const clockLimits = {
  /** NTP keeps clocks closer than this, so a larger difference means that a clock was set. */
  stepMs: 5_000,
  /** How long a step must persist before it is followed. */
  holdMs: 600_000,
  /** How much faster or slower the time runs while it differs from the wall clocks. Quartz drifts a hundred times less. */
  slewRate: 0.01,
  /** How long a node's last reading stays valid. The clock of a silent node may have been set since. */
  freshMs: 120_000,
  /** How long the time may still jump after a cluster starts, while the clocks become known one by one. */
  settleMs: 2_000,
}

/** A node prefers its own clock, which it reads most precisely, while that clock is this close to the median. */
const ownClockToleranceMs = 500
/** How long a resumed process ignores heartbeats. The old ones in its sockets would set its time back. */
const resumeGraceMs = 3_000
/** How often calls may steer the time while the node's wall clock is ahead of it. */
const earlyTickMs = 10
const reportPauseMs = 60_000

export interface ClusterClockOptions extends Pick<NodeContext, 'nodeId' | 'clock' | 'log'> {
  /** The latest timestamp in this node's logs, in ms since 1970, or 0 if there is none. */
  readonly stampedMs: () => number
  /** Whether this node knows of other members, running or not. */
  readonly hasOthers: () => boolean
  readonly memory?: ClockMemory | undefined
  /** The largest step forward that is followed. Absent: any. 0: any, and at once. */
  readonly jumpMsMax?: number | undefined
}

/** Another node's clocks, each expressed as its value when this node's monotonic clock reads 0. */
interface Reading {
  readonly wall: number
  /** Null if the node does not know the cluster time. */
  readonly cluster: number | null
  readonly atMs: number
}

export class ClusterClock extends Component<ClusterClockOptions> implements Part {
  static readonly tickMs = 1_000
  readonly periodic = [every(ClusterClock.tickMs, () => this.tick())]
  private readonly readings = new Map<string, Reading>()
  /** The cluster time when the monotonic clock reads 0, or null if it is not known yet. */
  private origin: number | null = null
  /** Until this moment, the time rests on only a few wall clocks, and each additional one may correct it. */
  private settledAtMs = 0
  private settledCount = 0
  private firstNeededAtMs: number | null = null
  private tickedAtMs = this.options.clock.now()
  private steersFromMs = 0
  /** The current step of the wall clocks: when it started, and their value when the monotonic clock reads 0. */
  private step: { readonly sinceMs: number; walls: number } | null = null
  private wasOff = false
  /** While the wall clocks are too far ahead for the time to start: the last known time, in the form of `origin`. */
  private lastOrigin: number | null = null
  private reportedAtMs = Number.NEGATIVE_INFINITY

  constructor(options: ClusterClockOptions) {
    super(options)
    const recalledMs = options.memory?.load() ?? null
    if (recalledMs !== null) this.origin = recalledMs - this.tickedAtMs
  }

  /** Records the clocks in a heartbeat from `node`. A `clusterMs` of 0 means unknown. */
  receive(node: string, wallMs: number, clusterMs: number): void {
    const nowMs = this.options.clock.now()
    const isResuming = nowMs < this.steersFromMs || nowMs - this.tickedAtMs > clockLimits.stepMs
    if (node === this.options.nodeId || (isResuming && this.origin !== null)) return
    const reading = { wall: wallMs - nowMs, cluster: clusterMs > 0 ? clusterMs - nowMs : null, atMs: nowMs }
    if (!isDelayed(reading, this.readings.get(node))) this.readings.set(node, reading)
  }

  forget(node: string): void {
    this.readings.delete(node)
  }

  /**
   * The cluster time in ms since 1970. Returns NaN until the time, or the clocks of a majority of `voters`, are known.
   * Otherwise a node that has just started would timestamp entries by its own clock, however wrong it is.
   */
  nowMs(voters: readonly string[]): number {
    const nowMs = this.options.clock.now()
    if (this.origin === null) {
      // An old reading does not count, because `initialize` would ignore it and follow this node's clock alone.
      const known = voters.filter(
        node => node === this.options.nodeId || isFresh(this.readings.get(node), nowMs),
      )
      if (known.length * 2 <= voters.length) return Number.NaN
      // This node may be a majority on its own, but another running member may know the time better.
      this.firstNeededAtMs ??= nowMs
      const isEarly = nowMs < this.firstNeededAtMs + clockLimits.settleMs
      if (isEarly && this.readings.size === 0 && this.options.hasOthers()) return Number.NaN
      this.initialize()
    } else this.checkForStep(nowMs)
    return nowMs + (this.origin ?? Number.NaN)
  }

  /** Steers the time early if the wall clock is ahead. The jump would shorten a duration that started between a step and the next tick. */
  checkForStep(nowMs = this.options.clock.now()): void {
    const passedMs = nowMs - this.tickedAtMs
    // A process that has just resumed does not steer yet.
    if (this.origin === null || passedMs < earlyTickMs || passedMs > clockLimits.stepMs) return
    if (this.options.clock.wall() - nowMs - this.origin > clockLimits.stepMs) this.tick()
  }

  /** Whether the node has no time, and so serves no data, because the wall clocks are further ahead than `jumpMsMax`. */
  get isTooFarAhead(): boolean {
    return this.origin === null && this.lastOrigin !== null
  }

  /** The cluster time in ms since 1970, or 0 if it is not known. */
  get timeMs(): number {
    return this.origin === null ? 0 : Math.floor(this.options.clock.now() + this.origin)
  }

  /** The time to send in heartbeats. It is also 0 while the time may still jump. */
  get heartbeatTimeMs(): number {
    return this.options.clock.now() < this.settledAtMs ? 0 : this.timeMs
  }

  /** How far a node's wall clock is ahead of the cluster time, or of the last one if `isTooFarAhead`. 0 if either is unknown. */
  offMs(node: string): number {
    const wall = node === this.options.nodeId ? this.ownWall : this.readings.get(node)?.wall
    const origin = this.origin ?? this.lastOrigin
    return wall === undefined || origin === null ? 0 : wall - origin
  }

  private get ownWall(): number {
    return this.options.clock.wall() - this.options.clock.now()
  }

  private initialize(): void {
    const nowMs = this.options.clock.now()
    const running = this.running(nowMs)
    if (running.length > 0) this.origin = this.preferOwn(median(running, running[0]!))
    else {
      this.origin = this.fromWallClocks(nowMs)
      if (this.origin === null) return
      this.settledAtMs = nowMs + clockLimits.settleMs
      this.settledCount = this.readings.size
    }
  }

  /** Steers the time. Call it at least once per `tickMs`. */
  tick(): void {
    const nowMs = this.options.clock.now()
    const passedMs = nowMs - this.tickedAtMs
    this.tickedAtMs = nowMs
    if (passedMs > clockLimits.stepMs) this.steersFromMs = nowMs + resumeGraceMs
    if (this.origin === null) {
      if (this.running(nowMs).length === 0) {
        // This only updates `isTooFarAhead`, which must not depend on calls: a node that is not ready gets none.
        this.fromWallClocks(nowMs)
        return
      }
      this.initialize()
    }
    const sleptMs = (this.options.memory?.load() ?? 0) - nowMs - this.origin!
    if (sleptMs > clockLimits.stepMs) this.origin! += sleptMs
    if (nowMs < this.settledAtMs) this.settle(nowMs)
    else if (nowMs >= this.steersFromMs) this.steer(this.origin!, nowMs, passedMs)
    this.options.memory?.keep(nowMs + this.origin!)
    this.warn()
  }

  private settle(nowMs: number): void {
    const running = this.running(nowMs)
    if (running.length > 0) {
      this.origin = this.preferOwn(median(running, running[0]!))
      this.settledAtMs = nowMs
    } else if (this.readings.size > this.settledCount) {
      this.origin = this.fromWallClocks(nowMs) ?? this.origin
      this.settledCount = this.readings.size
    }
  }

  private steer(origin: number, nowMs: number, passedMs: number): void {
    const { stepMs, holdMs, slewRate } = clockLimits
    const walls = this.preferOwn(median(this.walls(nowMs), origin))
    // A node whose time is closer to the wall clocks has already followed their step, or this node was suspended.
    const ahead = this.running(nowMs).find(each => Math.abs(walls - each) < Math.abs(walls - origin) - stepMs)
    if (ahead !== undefined) {
      this.origin = ahead
      return
    }
    const gap = walls - origin
    if (Math.abs(gap) <= stepMs) this.step = null
    else {
      // A second step restarts the waiting period.
      if (this.step === null || Math.abs(walls - this.step.walls) > stepMs)
        this.step = { sinceMs: nowMs, walls }
      this.step.walls = walls
      if (this.rejects(gap, 'the cluster time does not follow them')) return
      if (this.options.jumpMsMax !== 0 && nowMs - this.step.sinceMs < holdMs) return
    }
    if (gap > stepMs) this.origin = walls
    else this.origin = origin + Math.sign(gap) * Math.min(Math.abs(gap), passedMs * slewRate)
  }

  /**
   * Estimates the time from wall clocks alone. A clock that is behind a timestamp in the log is wrong. Given two middle
   * values, the earlier one is used, so that nothing expires too soon. Returns null if the jump would be too far.
   */
  private fromWallClocks(nowMs: number): number | null {
    const stampedMs = this.options.stampedMs()
    const stamped = stampedMs - nowMs
    const possible = this.walls(nowMs).filter(wall => wall > stamped - clockLimits.stepMs)
    this.lastOrigin = null
    if (possible.length === 0) return stamped
    const origin = Math.max(stamped, this.preferOwn(median(possible, Number.NEGATIVE_INFINITY)))
    // An idle cluster writes no timestamps, and a new one has none.
    const knownMs = Math.max(stampedMs, this.options.memory?.lastMs ?? 0)
    if (knownMs === 0 || !this.rejects(nowMs + origin - knownMs, 'this node serves no data')) return origin
    this.lastOrigin = knownMs - nowMs
    return null
  }

  private rejects(jumpMs: number, effect: string): boolean {
    const { jumpMsMax = 0, clock, log } = this.options
    if (jumpMsMax === 0 || jumpMs <= jumpMsMax) return false
    if (clock.now() < this.reportedAtMs + reportPauseMs) return true
    this.reportedAtMs = clock.now()
    log.error(
      `the clocks are further ahead of the last known time than clock_jump_max, so ${effect}; correct them, or if they are right, restart the nodes with --clock-jump-max 0`,
      { aheadDays: Math.floor(jumpMs / 86_400_000) },
    )
    return true
  }

  private walls(nowMs: number): number[] {
    return [this.ownWall, ...this.fresh(nowMs).map(({ wall }) => wall)]
  }

  private fresh(nowMs: number): Reading[] {
    return [...this.readings.values()].filter(reading => isFresh(reading, nowMs))
  }

  /** The cluster time according to each node that knows it. */
  private running(nowMs: number): number[] {
    return this.fresh(nowMs).flatMap(({ cluster }) => cluster ?? [])
  }

  /** Heartbeats are delayed in transit, so the local clock is more precise when it nearly agrees. */
  private preferOwn(origin: number): number {
    return Math.abs(this.ownWall - origin) <= ownClockToleranceMs ? this.ownWall : origin
  }

  private warn(): void {
    const offMs = Math.round(this.offMs(this.options.nodeId))
    const isOff = Math.abs(offMs) > clockLimits.stepMs
    if (isOff === this.wasOff) return
    this.wasOff = isOff
    const { log } = this.options
    if (isOff) log.warn("clock is off: this machine's clock differs from the cluster time", { offMs })
    else log.info('clock matches the cluster time again')
  }
}

function isFresh(reading: Reading | undefined, nowMs: number): boolean {
  return reading !== undefined && nowMs - reading.atMs < clockLimits.freshMs
}

/**
 * Whether a heartbeat was delayed, for example by a partition. Both of its clocks then seem to have lost the same time, which `steer` would
 * mistake for a step that the sender has followed. A sender follows a real step only after `previous` has expired.
 */
function isDelayed({ wall, cluster, atMs }: Reading, previous: Reading | undefined): boolean {
  if (cluster === null || previous?.cluster == null || !isFresh(previous, atMs)) return false
  const lostMs = previous.cluster - cluster
  return lostMs > clockLimits.stepMs / 2 && Math.abs(previous.wall - wall - lostMs) <= ownClockToleranceMs
}

/** Returns the median. Given two middle values, it returns the one closer to `known`. */
function median(values: number[], known: number): number {
  values.sort((a, b) => a - b)
  const low = values[(values.length - 1) >> 1]!
  const high = values[values.length >> 1]!
  return Math.abs(high - known) < Math.abs(low - known) ? high : low
}
