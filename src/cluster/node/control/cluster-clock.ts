import type { NodeContext } from '../routing/context.ts'
import type { ClockMemory } from './ports.ts'

/**
 * The cluster time. Leaders timestamp entries with it, so it governs expiry, retention and sessions.
 *
 * It runs on the node's monotonic clock and is steered toward the median of all nodes' wall clocks. A wall clock can
 * step, on one machine or on all at once, and data that a forward step expires is lost permanently. The cluster time
 * therefore follows a step only after the step has persisted:
 *
 *   wall clocks are   the cluster time
 *   within 5 s        runs 10 % faster or slower until it matches
 *   further ahead     waits 10 min, then catches up within an hour, or at once if the step exceeds a day
 *   further behind    waits 10 min, then runs at half speed, because timestamps cannot be taken back. If the step
 *                     exceeds a day, it stays ahead: years at half speed would double every TTL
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
  /** How long it then takes to catch up with a forward step. */
  catchUpMs: 3_600_000,
  /** A larger step is followed at once, because catching up would expire sessions faster than clients can use them. */
  chaseMsMax: 86_400_000,
  /** How long a node's last reading stays valid. The clock of a silent node may have been set since. */
  freshMs: 120_000,
  /** How long the time may still jump after a cluster starts, while the clocks become known one by one. */
  settleMs: 2_000,
}

/** A node prefers its own clock, which it reads most precisely, while that clock is this close to the median. */
const ownClockToleranceMs = 500
/** How long a resumed process ignores heartbeats. The old ones in its sockets would set its time back. */
const resumeGraceMs = 3_000
const ticksBetweenReports = 60

export interface ClusterClockOptions extends Pick<NodeContext, 'nodeId' | 'clock' | 'log'> {
  /** The latest timestamp in this node's logs, in ms since 1970, or 0 if there is none. */
  readonly stampedMs: () => number
  /** Whether this node knows of other members, running or not. */
  readonly hasOthers: () => boolean
  readonly memory?: ClockMemory
  /** The largest step forward that is followed. 0 or absent: any. */
  readonly jumpMsMax?: number | undefined
}

/** Another node's clocks, each expressed as its value when this node's monotonic clock reads 0. */
interface Reading {
  readonly wall: number
  /** Null if the node does not know the cluster time. */
  readonly cluster: number | null
  readonly atMs: number
}

export class ClusterClock {
  static readonly tickMs = 1_000
  private readonly options: ClusterClockOptions
  private readonly readings = new Map<string, Reading>()
  /** The cluster time when the monotonic clock reads 0, or null if it is not known yet. */
  private origin: number | null = null
  /** Until this moment, the time rests on only a few wall clocks, and each additional one may correct it. */
  private settledAtMs = 0
  private settledCount = 0
  private firstNeededAtMs: number | null = null
  private tickedAtMs: number
  private steersFromMs = 0
  /** The current step of the wall clocks: when it started, and their value when the monotonic clock reads 0. */
  private step: { readonly sinceMs: number; walls: number; speed: number } | null = null
  private wasOff = false
  /** The jump that is being rejected, or 0. */
  private rejectedMs = 0
  private rejectedTicks = 0

  constructor(options: ClusterClockOptions) {
    this.options = options
    this.tickedAtMs = options.clock.now()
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
    if (this.origin === null) {
      const nowMs = this.options.clock.now()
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
    }
    return this.options.clock.now() + (this.origin ?? Number.NaN)
  }

  /** The cluster time in ms since 1970, or 0 if it is not known. */
  get timeMs(): number {
    return this.origin === null ? 0 : Math.floor(this.options.clock.now() + this.origin)
  }

  /** The time to send in heartbeats. It is also 0 while the time may still jump. */
  get heartbeatTimeMs(): number {
    return this.options.clock.now() < this.settledAtMs ? 0 : this.timeMs
  }

  /** How far a node's wall clock is ahead of the cluster time, or 0 if either is unknown. */
  offMs(node: string): number {
    const wall = node === this.options.nodeId ? this.ownWall : this.readings.get(node)?.wall
    return wall === undefined || this.origin === null ? 0 : wall - this.origin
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

  /** Steers the time. Call it once per `tickMs`. */
  tick(): void {
    const nowMs = this.options.clock.now()
    const passedMs = nowMs - this.tickedAtMs
    this.tickedAtMs = nowMs
    if (passedMs > clockLimits.stepMs) this.steersFromMs = nowMs + resumeGraceMs
    this.reportRejection()
    if (this.origin === null) {
      if (this.running(nowMs).length === 0) return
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
    const { stepMs, holdMs, catchUpMs, chaseMsMax } = clockLimits
    const walls = this.preferOwn(median([this.ownWall, ...this.walls(nowMs)], origin))
    // A node whose time is closer to the wall clocks has already followed their step, or this node was suspended.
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
    // A second step restarts the waiting period.
    if (this.step === null || Math.abs(walls - this.step.walls) > stepMs)
      this.step = { sinceMs: nowMs, walls, speed: 0 }
    this.step.walls = walls
    if (this.rejects(gap)) return
    if (nowMs - this.step.sinceMs < holdMs) return
    if (gap > chaseMsMax) this.origin = walls
    else if (gap > 0) {
      this.step.speed = Math.max(this.step.speed, gap / catchUpMs, 0.1)
      this.origin = origin + Math.min(gap, passedMs * this.step.speed)
    } else if (gap > -chaseMsMax) this.origin = origin - Math.min(-gap, passedMs / 2)
  }

  /**
   * Estimates the time from wall clocks alone. A clock that is behind a timestamp in the log is wrong. Given two middle
   * values, the earlier one is used, so that nothing expires too soon. Returns null if the jump would be too far.
   */
  private fromWallClocks(nowMs: number): number | null {
    const stampedMs = this.options.stampedMs()
    const stamped = stampedMs - nowMs
    const possible = [this.ownWall, ...this.walls(nowMs)].filter(wall => wall > stamped - clockLimits.stepMs)
    if (possible.length === 0) return stamped
    const origin = Math.max(stamped, this.preferOwn(median(possible, Number.NEGATIVE_INFINITY)))
    // An idle cluster writes no timestamps, and a new one has none.
    const knownMs = Math.max(stampedMs, this.options.memory?.lastMs ?? 0)
    return knownMs > 0 && this.rejects(nowMs + origin - knownMs) ? null : origin
  }

  private rejects(jumpMs: number): boolean {
    const { jumpMsMax = 0 } = this.options
    const isTooFar = jumpMsMax > 0 && jumpMs > jumpMsMax
    if (isTooFar) this.rejectedMs = jumpMs
    return isTooFar
  }

  private reportRejection(): void {
    const { rejectedMs, origin } = this
    this.rejectedMs = 0
    if (rejectedMs === 0 || this.rejectedTicks++ % ticksBetweenReports !== 0) return
    const effect = origin === null ? 'this node serves no data' : 'the cluster time does not follow them'
    this.options.log.error(
      `the clocks are further ahead of the last known time than clock_jump_max, so ${effect}; correct them, or if they are right, restart the nodes with --clock-jump-max 0`,
      { aheadDays: Math.floor(rejectedMs / 86_400_000) },
    )
  }

  private walls(nowMs: number): number[] {
    return this.fresh(nowMs).map(({ wall }) => wall)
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
 * Whether a heartbeat was held back, as by a partition. Both of its clocks then seem to have lost the same time, and `steer` would
 * take that for a step that the sender has followed. A real step is followed only after `previous` has expired.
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
