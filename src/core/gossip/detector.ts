/**
 * The failure detector: a state machine over the view, with time and randomness passed in. In each interval, the node
 * increments its heartbeat and picks a few random members to exchange views with. It also picks one suspect or dead
 * member, to notice a healed partition. Heartbeats travel with the views, and a member's state depends on the age of
 * its newest heartbeat, whichever node relayed it. A failed call alone proves nothing, so one lost message never makes
 * a member suspect. (The other nodes' views play the role of the indirect probes in SWIM §3.1.)
 *
 * Silence is measured on a clock that advances only while this node runs. After a pause (SIGSTOP, swapping, suspend),
 * every member gets a new grace period. Otherwise the node would wake up and declare the whole cluster dead.
 */
import { assert } from '../../base/lib/assert.ts'
import type { Random } from '../../base/lib/prng.ts'
import { compareVersions, isMissing, isSuspected, type MemberDetails, type MemberRecord } from './member.ts'
import { type Change, membersMax, type Registration, View } from './view.ts'

export interface DetectorSettings {
  /** `heartbeat_interval`, in ms. */
  readonly heartbeatIntervalMs: number
  /** `gossip_peer_count`: the number of random members contacted per heartbeat. */
  readonly gossipPeerCount: number
  /** Silence after which a member is suspect, and after which it is dead. */
  readonly suspectAfterMs: number
  readonly deadAfterMs: number
}

/** Seven and fifteen missed heartbeats. */
export function defaultSettings(heartbeatIntervalMs = 1000, gossipPeerCount = 2): DetectorSettings {
  return {
    heartbeatIntervalMs,
    gossipPeerCount,
    suspectAfterMs: 7 * heartbeatIntervalMs,
    deadAfterMs: 15 * heartbeatIntervalMs,
  }
}

/** A gap between ticks of more than this many intervals means that this node was paused. */
export const pauseIntervals = 3
/** A shorter gap counts as at most this many intervals, so that a slow node does not blame its peers. */
const countedIntervalsMax = 1.5
/** A timer that fires early by up to this fraction of an interval counts as on time. */
const earlyIntervals = 0.25

export interface TickResult {
  /** The nodes to exchange views with now. Send `payload()` and pass the response to `receive`. */
  readonly probe: readonly string[]
  readonly changes: readonly Change[]
}

export class Detector {
  readonly view: View
  private readonly settings: DetectorSettings
  private readonly random: Random
  /** The time that this node has been running, in milliseconds. Silence is measured on this clock. */
  private awake = 0
  private lastTick: number
  private nextBeat: number
  /** The value of `awake` at each member's last sign of life. */
  private readonly lastContact = new Map<string, number>()
  /** The value of `now` when this node first saw each dead member as dead. */
  private readonly down = new Map<string, number>()
  private readonly failedCalls = new Map<string, number>()

  constructor(
    self: Registration &
      Pick<
        MemberRecord,
        'incarnation' | 'redisClusterPort' | 'releaseLevel' | 'version' | 'backups' | 'memoryBytes'
      >,
    settings: DetectorSettings,
    random: Random,
    now: number,
  ) {
    assert(settings.heartbeatIntervalMs > 0, 'heartbeat interval must be positive')
    assert(Number.isInteger(settings.gossipPeerCount) && settings.gossipPeerCount >= 1, 'gossip peer count')
    assert(
      settings.deadAfterMs >= settings.suspectAfterMs &&
        settings.suspectAfterMs > settings.heartbeatIntervalMs,
      'heartbeat interval < suspect after ≤ dead after',
    )
    this.view = new View(self)
    this.settings = settings
    this.random = random
    this.lastTick = now
    this.nextBeat = now
  }

  /** Adds a member from the cluster metadata. Its silence is measured from now. */
  register(member: Registration): Change[] {
    const changes = this.view.register(member)
    if (changes.some(change => change.kind === 'added')) {
      this.forget(member.nodeId)
      this.lastContact.set(member.nodeId, this.awake)
    }
    return changes
  }

  unregister(nodeId: string): Change[] {
    this.forget(nodeId)
    return this.view.unregister(nodeId)
  }

  /** Updates this node's own state, addresses, load or led shards. The next payload carries the change. */
  update(changed: Partial<MemberDetails> & { readonly state?: 'alive' | 'leaving' | 'left' }): Change[] {
    return this.view.update(changed)
  }

  /** Must be called at least once per interval, with a monotonic `now`. */
  tick(now: number): TickResult {
    assert(now >= this.lastTick, `time went back from ${this.lastTick} to ${now}`)
    const interval = this.settings.heartbeatIntervalMs
    const gap = now - this.lastTick
    this.lastTick = now
    this.awake += Math.min(gap, countedIntervalsMax * interval)
    if (gap > pauseIntervals * interval) this.grace()
    const isBeat = now >= this.nextBeat - earlyIntervals * interval
    if (isBeat) {
      this.view.beat()
      this.nextBeat = Math.max(this.nextBeat + interval, now + interval / 2)
    }
    const changes = this.checkSilence(now)
    return { probe: isBeat && this.view.self.state !== 'left' ? this.choose() : [], changes }
  }

  /**
   * Merges a gossip request or response, whose first record is the sender's own. Records of unregistered nodes,
   * including the sender's, are reported as `ignored`. The caller should still respond.
   */
  receive(records: readonly MemberRecord[], now: number): Change[] {
    const changes: Change[] = []
    records.slice(0, membersMax).forEach((record, i) => {
      const before = this.view.member(record.nodeId)
      const merged = this.view.merge(record)
      changes.push(...merged)
      const after = this.view.member(record.nodeId)
      if (before === undefined || after === undefined || after === this.view.self) return
      if (merged.some(change => change.kind === 'ignored')) return
      // A message that is not stale shows that the sender is alive, even if its heartbeat was already relayed.
      const isUpdate = compareVersions(after, before) > 0 || (i === 0 && compareVersions(record, before) >= 0)
      if (isUpdate) this.lastContact.set(record.nodeId, this.awake)
    })
    const extra = records[membersMax]
    if (extra !== undefined) changes.push({ kind: 'ignored', nodeId: extra.nodeId, reason: 'too-many' })
    this.noteDeaths(changes, now)
    return changes
  }

  /** The records to send: this node's first, at most `membersMax` in all. */
  payload(): MemberRecord[] {
    return this.view.records()
  }

  get isMemberMissing(): boolean {
    for (const member of this.view.otherMembers()) if (isMissing(member)) return true
    return false
  }

  /** Whether the member showed a sign of life within `heartbeats` intervals and is neither suspect nor dead. */
  isResponsive(nodeId: string, heartbeats = Number.POSITIVE_INFINITY): boolean {
    const member = this.view.member(nodeId)
    if (member === undefined || isSuspected(member.state)) return false
    if (member === this.view.self) return true
    return this.awake - this.lastContact.get(nodeId)! <= heartbeats * this.settings.heartbeatIntervalMs
  }

  /** How long a member has been silent while this node was running. 0 for this node. */
  silenceMs(nodeId: string): number {
    const lastContact = this.lastContact.get(nodeId)
    return lastContact === undefined ? 0 : this.awake - lastContact
  }

  /** Records the outcome of a call to a member. A success is a sign of life; failures are only counted. */
  noteCall(nodeId: string, succeeded: boolean): void {
    if (!this.lastContact.has(nodeId)) return
    if (!succeeded) {
      this.failedCalls.set(nodeId, this.failedCallsOf(nodeId) + 1)
      return
    }
    this.failedCalls.delete(nodeId)
    this.lastContact.set(nodeId, this.awake)
  }

  /** Calls to the member that failed since the last one that succeeded. */
  failedCallsOf(nodeId: string): number {
    return this.failedCalls.get(nodeId) ?? 0
  }

  /** The time at which the member was found dead, or null if it is not dead. */
  downSince(nodeId: string): number | null {
    return this.down.get(nodeId) ?? null
  }

  private grace(): void {
    for (const nodeId of this.lastContact.keys()) this.lastContact.set(nodeId, this.awake)
  }

  private checkSilence(now: number): Change[] {
    const changes: Change[] = []
    for (const { nodeId, state } of [...this.view.otherMembers()]) {
      if (state === 'left' || state === 'dead') continue
      const silence = this.awake - this.lastContact.get(nodeId)!
      if (silence >= this.settings.deadAfterMs) changes.push(...this.view.accuse(nodeId, 'dead'))
      else if (silence >= this.settings.suspectAfterMs && state !== 'suspect') {
        changes.push(...this.view.accuse(nodeId, 'suspect'))
      }
    }
    this.noteDeaths(changes, now)
    return changes
  }

  private noteDeaths(changes: readonly Change[], now: number): void {
    for (const change of changes) {
      if (change.kind !== 'state' || change.nodeId === this.view.self.nodeId) continue
      if (change.to === 'dead') this.down.set(change.nodeId, now)
      else this.down.delete(change.nodeId)
    }
  }

  /** Picks `gossipPeerCount` random live members and one suspect or dead one, or more of those if few are live. */
  private choose(): string[] {
    const up: string[] = []
    const downs: string[] = []
    for (const { nodeId, state } of this.view.otherMembers()) {
      if (state !== 'left') (isSuspected(state) ? downs : up).push(nodeId)
    }
    const chosen = this.draw(up, this.settings.gossipPeerCount)
    return [...chosen, ...this.draw(downs, this.settings.gossipPeerCount + 1 - chosen.length)]
  }

  /** Picks up to `count` of `ids` uniformly at random (Fisher-Yates). */
  private draw(ids: string[], count: number): string[] {
    const drawn = Math.min(count, ids.length)
    for (let i = 0; i < drawn; i++) {
      const j = i + this.random.below(ids.length - i)
      const swapped = ids[i]!
      ids[i] = ids[j]!
      ids[j] = swapped
    }
    return ids.slice(0, drawn)
  }

  private forget(nodeId: string): void {
    this.lastContact.delete(nodeId)
    this.down.delete(nodeId)
    this.failedCalls.delete(nodeId)
  }
}
