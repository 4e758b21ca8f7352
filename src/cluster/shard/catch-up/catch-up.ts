/**
 * Brings followers that have fallen behind back in sync (follower-lag.ts), and reports on them meanwhile.
 *
 * A leader decides which entries its group must retain, and its heartbeats tell the followers, because any of them may lead
 * next. Entries that some member lacks are *needed*: compactor.ts retains them while the journal is within its budget. Those
 * that a member lacks while it is catching up are *protected*, and write-throttle.ts bounds them instead. A member that keeps
 * making progress therefore never needs a second snapshot.
 */
import type { ReplicaLag } from '../../../core/gossip/member.ts'
import type { Retention } from '../../../core/raft/types.ts'
import type { HostLimits, HostOptions } from '../loop/host-options.ts'
import type { Replicas } from '../loop/replicas.ts'
import type { Replica } from '../replica/replica.ts'
import type { UncommittedBudget } from '../writes/proposal.ts'
import { expectedForMs, FollowerLag, reviewMs, type Sync } from './follower-lag.ts'
import type { Snapshotter, TransferProgress } from './snapshotter.ts'
import {
  allowedBytesPerSecond,
  type JournalPressure,
  limitBytesOf,
  needsHurry,
  needsThrottle,
  WriteThrottle,
} from './write-throttle.ts'

/** A leader's knowledge of its followers in one term. */
interface Led {
  readonly term: number
  readonly inherited: Retention
  readonly followers: Map<number, FollowerLag>
  /** The last index at the last review. */
  reviewedIndex: number
  /** The last review found that every member had applied `reviewedIndex`. */
  wasAtRest: boolean
  isHurried: boolean
  throttle: WriteThrottle | null
}

/** Even with thousands of followers behind, an append has room for many entries. */
const windowBytesMin = 16 * 1024

export class CatchUp {
  private readonly options: HostOptions
  private readonly limits: HostLimits
  private readonly replicas: Replicas
  private readonly snapshotter: Snapshotter
  private readonly nodeBudget: UncommittedBudget
  private readonly led = new Map<Replica, Led>()
  /** When the compactor first saw the current `neededAfter` of each replica. */
  private readonly advanced = new WeakMap<Replica, { readonly index: number; readonly atMs: number }>()
  private reviewedAtMs = 0
  private throttledCount = 0
  /** As of the last review. */
  lags: readonly ReplicaLag[] = []

  constructor(
    options: HostOptions,
    limits: HostLimits,
    replicas: Replicas,
    snapshotter: Snapshotter,
    nodeBudget: UncommittedBudget,
  ) {
    this.options = options
    this.limits = limits
    this.replicas = replicas
    this.snapshotter = snapshotter
    this.nodeBudget = nodeBudget
  }

  /** The current state of a member of a group that `replica` leads. */
  syncOf(replica: Replica, member: number): Sync {
    if (!replica.isLeader) return 'unconfirmed'
    if (member === replica.id) return 'in_sync'
    return this.observe(replica).followers.get(member)?.sync ?? 'unconfirmed'
  }

  /** Whether a follower of this leader is catching up. Another leader would have to start its snapshot again. */
  isHelping(replica: Replica): boolean {
    return replica.isLeader && this.retentionOf(replica).protectedAfter > 0
  }

  retentionOf(replica: Replica): Retention {
    if (replica.isLeader) this.observe(replica)
    const { retention } = replica.raft.raft
    if (this.advanced.get(replica)?.index !== retention.neededAfter)
      this.advanced.set(replica, { index: retention.neededAfter, atMs: this.options.clock.now() })
    return retention
  }

  /**
   * The entries after this index stay even in a journal beyond its budget, or none if it is infinite. Besides the protected ones, a
   * leader keeps those that a follower lacks while its next acknowledgment is expected, which are a few seconds of writes.
   * A follower would otherwise lose them just after it has caught up, or before its first response to a new leader. Any replica may
   * lead next, so the others keep the needed entries for as long as the slowest member advances.
   */
  keptAfter(replica: Replica): number {
    const { neededAfter: needed, protectedAfter } = this.retentionOf(replica)
    let index = protectedAfter || Number.POSITIVE_INFINITY
    if (!replica.isLeader) {
      const isAdvancing = this.options.clock.now() - this.advanced.get(replica)!.atMs <= expectedForMs
      return needed > 0 && isAdvancing ? Math.min(index, needed) : index
    }
    for (const { isExpected, neededAfter } of this.ledBy(replica).followers.values())
      if (isExpected) index = Math.min(index, neededAfter)
    return index
  }

  /** The budget that the replica's proposals are subtracted from. */
  budgetOf(replica: Replica): UncommittedBudget {
    const throttle = this.throttledCount === 0 ? null : this.led.get(replica)?.throttle
    throttle?.refill(this.options.clock.now())
    return throttle ?? this.nodeBudget
  }

  /** Called once per heartbeat. Returns whether a review was due. */
  review(): boolean {
    const nowMs = this.options.clock.now()
    // Heartbeats are not exactly on time, and an early one must not postpone the review to the next.
    if (nowMs - this.reviewedAtMs < 0.9 * reviewMs) return false
    this.reviewedAtMs = nowMs
    this.led.forEach((_, replica) => {
      if (!replica.isLeader || this.replicas.get(replica.id) !== replica) this.led.delete(replica)
    })
    const reviewed: Replica[] = []
    let trailing = 0
    for (const replica of this.replicas.all()) {
      if (!replica.isLeader) continue
      const led = this.ledBy(replica)
      // Most shards of most nodes are idle, and reviewing them again would change nothing.
      if (led.wasAtRest && led.reviewedIndex === replica.raft.lastIndex && isAtRest(replica)) continue
      const trailingBefore = trailing
      for (const follower of led.followers.values()) follower.age()
      for (const { sync } of this.observe(replica).followers.values()) if (sync !== 'in_sync') trailing++
      led.wasAtRest = trailing === trailingBefore && isAtRest(replica)
      reviewed.push(replica)
    }
    const pressure = trailing === 0 ? null : this.pressure()
    const lags: ReplicaLag[] = []
    this.throttledCount = 0
    for (const replica of reviewed) {
      const led = this.ledBy(replica)
      this.measure(replica, led, nowMs, trailing)
      this.regulate(replica, led, pressure)
      if (trailing > 0) lags.push(...lagsOf(replica, led))
    }
    this.lags = lags
    return true
  }

  /** Updates a leader's followers from Raft's progress, and derives the group's retention from them. */
  private observe(replica: Replica): Led {
    const { raft } = replica.raft
    const led = this.ledBy(replica)
    const { followers, inherited } = led
    const compactedIndex = replica.raft.firstIndex - 1
    let neededAfter = replica.raft.lastIndex
    let protectedAfter = 0
    for (const id of followers.keys()) if (!raft.tracker.progress.has(id)) followers.delete(id)
    for (const [id, { match, unapplied, isRecentlyActive, wasActiveBefore }] of raft.tracker.progress) {
      if (id === replica.id) continue
      let follower = followers.get(id)
      if (follower === undefined) {
        const assumedMatch = Math.max(inherited.neededAfter, compactedIndex)
        follower = new FollowerLag(replica.appliedIndex, assumedMatch, inherited.protectedAfter > 0)
        followers.set(id, follower)
      }
      follower.observe(
        {
          isResponsive: isRecentlyActive || wasActiveBefore,
          match,
          appliedIndex: Math.max(0, match - unapplied),
          transfer: this.transferTo(replica, id),
        },
        replica.appliedIndex,
      )
      const index = follower.neededAfter
      // The log cannot help this follower until it has a snapshot.
      if (index < compactedIndex) continue
      neededAfter = Math.min(neededAfter, index)
      if (follower.isCatchingUp && (protectedAfter === 0 || index < protectedAfter)) protectedAfter = index
    }
    if (neededAfter !== raft.retention.neededAfter || protectedAfter !== raft.retention.protectedAfter)
      raft.retention = { neededAfter, protectedAfter }
    return led
  }

  /** A receiver without disk space retries its download forever. That is no reason to protect entries or to slow writers. */
  private transferTo(replica: Replica, member: number): TransferProgress | null {
    const transfer = this.snapshotter.transferTo(replica, member)
    if (transfer === null || this.options.freeSpace?.isNearlyFull(replica.nodeOf(member) ?? '') !== true)
      return transfer
    return { ...transfer, isActive: false }
  }

  private ledBy(replica: Replica): Led {
    const { term, lastIndex, raft } = replica.raft
    const known = this.led.get(replica)
    if (known?.term === term) return known
    const led: Led = {
      term,
      inherited: raft.retention,
      followers: new Map(),
      reviewedIndex: lastIndex,
      wasAtRest: false,
      isHurried: false,
      throttle: null,
    }
    this.led.set(replica, led)
    return led
  }

  private measure(replica: Replica, led: Led, nowMs: number, trailing: number): void {
    const { journal } = this.options
    const windowBytes = Math.max(windowBytesMin, Math.floor(this.limits.catchUpWindowBytes / trailing))
    for (const [id, follower] of led.followers) {
      // Old entries are read from the disk in the turn that sends them. Full windows for all shards of a returning node
      // would stop this one for seconds.
      replica.raft.raft.tracker.progress
        .get(id)!
        .inflights.narrowTo(follower.sync === 'in_sync' ? 0 : windowBytes)
      if (follower.sync !== 'behind') continue
      const bytes =
        follower.neededAfter + 1 < replica.raft.firstIndex
          ? replica.state.storedBytes
          : follower.snapshotBytesLeft + journal.bytesAfter(replica.id, follower.lacksAfter)
      follower.measure(nowMs, bytes, journal.bytesAfter(replica.id, led.reviewedIndex))
    }
    led.reviewedIndex = replica.raft.lastIndex
  }

  /** Includes the shards that this node only follows, because they share its journal. */
  private pressure(): JournalPressure {
    const { journal, freeSpace } = this.options
    let protectedBytes = 0
    let shards = 0
    for (const replica of this.replicas.all()) {
      if (replica.raft.raft.retention.protectedAfter === 0) continue
      protectedBytes += this.protectedBytesOf(replica)
      shards++
    }
    const { budgetBytes } = journal
    const freeBytes = freeSpace?.freeBytes() ?? Number.POSITIVE_INFINITY
    return {
      protectedBytes,
      budgetBytes,
      limitBytes: limitBytesOf(protectedBytes, budgetBytes, freeBytes),
      shards,
    }
  }

  private protectedBytesOf({ id, raft }: Replica): number {
    return this.options.journal.bytesAfter(id, raft.raft.retention.protectedAfter)
  }

  private regulate(replica: Replica, led: Led, pressure: JournalPressure | null): void {
    const { clock, log, freeSpace } = this.options
    const { group } = replica
    const helped = pressure === null ? [] : [...led.followers.values()].filter(isHelped)
    // The cluster metadata is small, and the way out of many failures needs it.
    if (pressure === null || helped.length === 0 || freeSpace?.isOfUsers(group) === false) {
      if (led.throttle !== null) log.info('writes are no longer slowed', { group })
      led.isHurried = false
      led.throttle = null
      return
    }
    // Both last until the followers are in sync. Otherwise a slow one would stay just below the threshold forever.
    led.isHurried ||= needsHurry(pressure)
    const protectedBytes = this.protectedBytesOf(replica)
    if (led.throttle === null) {
      if (!needsThrottle(pressure)) return
      led.throttle = new WriteThrottle(this.nodeBudget, clock.now())
      log.warn('writes are slowed so that a replica can catch up', { group, bytes: protectedBytes })
      const nodes = [...led.followers].flatMap(([id, each]) =>
        isHelped(each) ? (replica.nodeOf(id) ?? []) : [],
      )
      this.options.onNotice?.({ kind: 'writes_slowed', group, nodes })
    }
    const rates = helped.map(follower => allowedBytesPerSecond(pressure, protectedBytes, follower))
    led.throttle.bytesPerSecond = Math.min(...rates)
    this.throttledCount++
  }
}

/** Whether every member responds and has applied the leader's whole log. */
function isAtRest({ id, appliedIndex, raft: { lastIndex, raft } }: Replica): boolean {
  let isEqual = appliedIndex === lastIndex
  raft.tracker.progress.forEach(({ match, unapplied, isRecentlyActive, wasActiveBefore }, member) => {
    if (member !== id)
      isEqual &&= match === lastIndex && unapplied === 0 && (isRecentlyActive || wasActiveBefore)
  })
  return isEqual
}

function isHelped({ sync, isCatchingUp }: FollowerLag): boolean {
  return sync === 'behind' && isCatchingUp
}

function lagsOf(replica: Replica, { followers, isHurried, throttle }: Led): ReplicaLag[] {
  return [...followers].flatMap(([id, follower]): ReplicaLag[] => {
    const node = replica.nodeOf(id)
    if (follower.sync !== 'behind' || node === null) return []
    const { state, bytes, secondsLeft, isCatchingUp } = follower
    return [
      {
        shard: replica.group,
        node,
        isVoter: replica.raft.raft.tracker.isVoter(id),
        state,
        bytes,
        secondsLeft: secondsLeft === null ? null : Math.min(2 ** 32 - 1, Math.ceil(secondsLeft)),
        isHurried: isCatchingUp && isHurried,
        isThrottled: isCatchingUp && throttle !== null,
      },
    ]
  })
}
