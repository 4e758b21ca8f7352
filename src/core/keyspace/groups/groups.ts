import { type FactsOf, RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, quote, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keys } from '../keys.ts'
import { limits } from '../limits.ts'
import type { Strategy } from './assignment.ts'
import { usesAny } from './kafka/consumers.ts'
import { KafkaGroups } from './kafka/groups.ts'
import { expireOffsets } from './offset-retention.ts'
import { hasRevocation, release } from './rebalance.ts'
import { Rebalancer } from './rebalancer.ts'
import {
  type Beat,
  type GroupRow,
  type Holding,
  inOrder,
  isStart,
  type MemberRow,
  type OffsetRow,
  type Partition,
  partitionKey,
  type Subscription,
  startGeneration,
  throwFull,
} from './rows.ts'
import { GroupStore, retentionMsOf } from './store.ts'

/**
 * Consumer groups: partition assignments and committed offsets. A group is a set of rows in the shard that owns its
 * name (rows.ts), and all decisions are made on apply, so replicas agree. Rebalancing is cooperative (KIP-429) and
 * computed by the server (KIP-848): a member that keeps a partition never stops reading it.
 *
 * ```
 *               rebalance: target is m            rebalance: target is n            m acknowledges a generation ≥ g,
 *   free ────────────────────────▶ m owns it ────────────────▶ m is revoked, n waits ───────────────▶ n owns it
 *                                  [from, ∞)    (generation g)      [from, g)     m leaves, m is silent   [now, ∞)
 *                                      ▲                                │
 *                                      └── a later rebalance: target is m
 * ```
 * 1. Each join, leave and expiry starts a new generation, with a target assignment and a revocation for each partition
 * that moves.
 * 2. A member learns of it from its next heartbeat response. It stops reading the revoked partitions, commits them one
 * last time *under its old generation*, and then sends the new generation as its acknowledgment. It reads the
 * partitions that it keeps throughout, and starts on new ones afterward.
 * 3. The sweep removes a member that is silent for its timeout or does not acknowledge a revocation within five
 * minutes, by the log clock. Its partitions become free.
 *
 * Kafka clients use the same groups and offsets: through this mechanism (kafka/consumers.ts), or in their classic protocol
 * (kafka/groups.ts).
 *
 * Invariants:
 * - A partition has at most one owner per generation (the ranges above do not overlap), and a commit is accepted only
 *   with a generation in the owner's range.
 * - A committed offset decreases only through RESET, MOVE or a Kafka client. A start (`start`) is not a commit: the first
 *   commit replaces it.
 * - A group name never reuses a generation, even after deletion, because the shard remembers the highest one.
 */
export interface Joining {
  readonly member: Bytes
  readonly timeoutMs: number
  readonly strategy: Strategy
  /** Sorted by stream, without duplicates. */
  readonly reads: readonly Subscription[]
}

/** Instructions for a member: read `assigned`, stop reading `revoked`, then acknowledge `generation`. */
export interface Membership {
  readonly generation: number
  readonly assigned: readonly Partition[]
  readonly revoked: readonly Partition[]
}

/** `offset` is the next record to read. Null deletes the committed offset. */
export interface NewOffset extends Partition {
  readonly offset: number | null
}

export type CommittedOffset = Partition & OffsetRow

export interface GroupDescription {
  /** Whether the members use Kafka's consumer protocol. */
  readonly isKafka: boolean
  readonly generation: number
  readonly strategy: Strategy
  /** Null while the group has members. */
  readonly expiresAtMs: number | null
  readonly members: readonly (Beat & {
    readonly member: Bytes
    readonly generation: number
    readonly joinedMs: number
    readonly reads: readonly Subscription[]
    readonly assigned: readonly Partition[]
    readonly revoked: readonly Partition[]
    readonly awaited: readonly Partition[]
  })[]
  readonly offsets: readonly CommittedOffset[]
}

export interface GroupSummary {
  readonly name: Bytes
  readonly generation: number
  readonly members: number
}

export class Groups {
  readonly kafka: KafkaGroups
  private readonly keys: Keys
  private readonly store: GroupStore
  private readonly rebalancer: Rebalancer

  constructor(keys: Keys) {
    this.keys = keys
    this.store = new GroupStore(keys)
    this.rebalancer = new Rebalancer(keys, this.store)
    this.kafka = new KafkaGroups(keys, this.store, this.rebalancer)
  }

  /** Groups in this shard. */
  get count(): number {
    return this.store.count
  }

  // --- Membership -----------------------------------------------------------------------------------------------------

  /**
   * Adds a member, creating the group if necessary. An existing member starts over: it owns only what the response
   * lists, and its earlier requests become stale. Throws GROUP_STRATEGY, GROUP_FULL.
   */
  join(group: Bytes, { member, timeoutMs, strategy, reads }: Joining): Membership {
    const [name, id] = [toLatin1(group), toLatin1(member)]
    const row = this.store.load(name) ?? this.store.create(name, strategy)
    this.kafka.rejectIfActive(group, row, strategy)
    this.kafka.forget(name, row)
    if (row.members === 0) row.strategy = strategy
    else if (row.strategy !== strategy)
      throw new RoundhouseError('GROUP_STRATEGY', {
        group: quote(group),
        asked: strategy,
        strategy: row.strategy,
      })
    const members = this.store.loadMembers(name)
    const old = members.get(id)
    if (old === undefined && row.members >= limits.groupMembersMax)
      throwFull('members of this group', limits.groupMembersMax)
    members.set(id, {
      generation: row.generation + 1,
      joinedMs: old?.joinedMs ?? this.store.nowMs,
      revokedMs: null,
      reads,
      holds: old?.holds ?? new Map(),
      awaits: new Map(),
    })
    this.rebalancer.rebalance(name, row, members)
    const joined = members.get(id)!
    release(row, members, joined)
    this.store.beat(name, id, timeoutMs)
    this.store.file(name, row, Math.min(row.filedMs, this.store.nowMs + timeoutMs))
    this.store.save(name, row)
    this.store.saveMembers(name, members)
    return membershipOf(row, joined)
  }

  /**
   * Records that the member is alive and has released everything revoked up to `generation`. Throws NO_SUCH_GROUP,
   * NO_SUCH_MEMBER, STALE_GENERATION.
   */
  heartbeat(group: Bytes, member: Bytes, generation: number): Membership {
    const [name, id] = [toLatin1(group), toLatin1(member)]
    const { row, found } = this.find(group, member, generation)
    this.store.beat(name, id, this.store.beatOf(name, id).timeoutMs)
    if (expireOffsets(this.keys, this.store, name, row)) this.store.save(name, row)
    if (generation === found.generation) return membershipOf(row, found)
    found.generation = generation
    if (hasRevocation(found, generation)) {
      const members = this.store.loadMembers(name)
      members.set(id, found)
      release(row, members, found)
      this.store.saveMembers(name, members)
    } else this.store.saveMember(name, id, found)
    return membershipOf(row, found)
  }

  /**
   * Assigns the partitions that a stream has gained. It raises the count of every member that reads the stream, so that they
   * stay assigned whichever member leaves. Throws GROUP_FULL.
   */
  extend(group: Bytes, grown: Subscription): void {
    const name = toLatin1(group)
    const row = this.store.load(name)
    const members = this.store.loadMembers(name)
    const isOutdated = ({ stream, partitions }: Subscription) =>
      stream === grown.stream && partitions < grown.partitions
    if (row === undefined || members.size === 0 || row.kafka !== undefined) return
    for (const member of members.values())
      member.reads = member.reads.map(read => (isOutdated(read) ? grown : read))
    if (row.streams.some(isOutdated)) {
      this.rebalancer.rebalance(name, row, members)
      this.store.save(name, row)
    }
    this.store.saveMembers(name, members)
  }

  /**
   * Removes a member and frees its partitions immediately. A null `generation` evicts it unconditionally. Returns false
   * if there is no such member. Throws STALE_GENERATION.
   */
  leave(group: Bytes, member: Bytes, generation: number | null): boolean {
    const [name, id] = [toLatin1(group), toLatin1(member)]
    const row = this.store.load(name)
    if (generation === null && this.kafka.evict(group, each => each.id === id) > 0) return true
    if (row === undefined || this.store.member(name, id) === undefined) return false
    if (generation !== null) this.find(group, member, generation)
    if (this.kafka.consumers.evict(name, row, each => each.id === id) === 0)
      this.rebalancer.remove(name, row, [id])
    return true
  }

  // --- Offsets --------------------------------------------------------------------------------------------------------

  /**
   * Commits offsets atomically. An offset below the committed one arrived late and is ignored. Throws NO_SUCH_GROUP,
   * NO_SUCH_MEMBER, STALE_GENERATION, GROUP_FULL.
   */
  commit(
    group: Bytes,
    member: Bytes,
    generation: number,
    offsets: readonly (Partition & { readonly offset: number })[],
  ): void {
    const row = this.requireOwner(group, member, generation, offsets)
    const before = row.offsets
    for (const { stream, partition, offset } of offsets) {
      const committed = this.store.offsetOf(row, { stream, partition })
      // The owner may have begun before another member recorded a later start.
      if (committed === undefined || committed.offset < offset || isStart(committed))
        this.store.putOffset(row, { stream, partition, offset })
    }
    const name = toLatin1(group)
    if (expireOffsets(this.keys, this.store, name, row) || row.offsets !== before) this.store.save(name, row)
  }

  /**
   * Sets all of the offsets, or returns false and sets none if a committed one is above its limit. The result depends only on the
   * group's rows, as the piece of a transaction requires. Throws as `commit` does.
   */
  move(
    group: Bytes,
    member: Bytes,
    generation: number,
    moves: readonly (Partition & { readonly limit: number; readonly offset: number })[],
  ): boolean {
    const row = this.requireOwner(group, member, generation, moves)
    for (const { stream, partition, limit } of moves) {
      const committed = this.store.offsetOf(row, { stream, partition })
      if (committed !== undefined && committed.offset > limit && !isStart(committed)) return false
    }
    const before = row.offsets
    for (const { stream, partition, offset } of moves)
      this.store.putOffset(row, { stream, partition, offset })
    if (row.offsets !== before) this.store.save(toLatin1(group), row)
    return true
  }

  /**
   * Records where the group starts in the partitions that have no offset, creating the group if necessary. It needs no
   * membership, because it never changes an offset that a member may have read. Throws GROUP_STRATEGY,
   * GROUP_FULL.
   */
  start(group: Bytes, offsets: readonly (Partition & { readonly offset: number })[]): void {
    const name = toLatin1(group)
    const row = this.store.load(name) ?? this.store.create(name, 'sticky')
    this.kafka.rejectIfActive(group, row, row.strategy)
    // The caller has not joined yet, and the group must not expire before it does.
    if (row.emptySinceMs !== null && this.keys.level >= featureLevels.renewingStarts)
      row.emptySinceMs = this.store.nowMs
    for (const each of offsets)
      if ((this.store.offsetOf(row, each)?.offset ?? -1) < 0) this.store.putOffset(row, each, startGeneration)
    this.store.save(name, row)
  }

  /**
   * Moves offsets forward or backward. It is rejected while a member owns one of the partitions, because that member
   * would commit its own position again. With `isForced`, such members are evicted first and resume at the new offsets
   * when they rejoin. Throws GROUP_ACTIVE, GROUP_FULL.
   */
  reset(group: Bytes, offsets: readonly NewOffset[], isForced: boolean): void {
    const name = toLatin1(group)
    // A rebalance can give a Kafka member any partition of its streams. The error discards the eviction.
    const streams = new Set(offsets.map(({ stream }) => stream))
    const evicted = this.kafka.evict(group, ({ reads }) => reads.some(({ stream }) => streams.has(stream)))
    if (evicted > 0 && !isForced) throwActive(group, evicted)
    const row = this.store.load(name) ?? this.store.create(name, 'sticky')
    const consumers = this.kafka.consumers.evict(name, row, (_, member) => usesAny(member, streams))
    if (consumers > 0 && !isForced) throwActive(group, consumers)
    const wanted = new Set(offsets.map(partitionKey))
    const holders: string[] = []
    for (const [id, { holds }] of this.store.loadMembers(name))
      if ([...holds.keys()].some(key => wanted.has(key))) holders.push(id)
    if (holders.length > 0 && !isForced) throwActive(group, holders.length)
    if (holders.length > 0) this.rebalancer.remove(name, row, holders)
    // Offsets never decrease within a generation, so start a new one.
    row.generation++
    for (const { stream, partition, offset } of offsets) {
      if (offset !== null) this.store.putOffset(row, { stream, partition, offset })
      else this.store.removeOffset(row, { stream, partition })
    }
    if (row.members === 0) this.store.setEmpty(name, row)
    this.store.save(name, row)
  }

  /**
   * Restores offsets of staged streams, creating the group if necessary. No member can own their partitions yet. It keeps
   * existing offsets, so a late request cannot undo a commit. Throws GROUP_FULL.
   */
  load(
    group: Bytes,
    offsets: readonly (Partition & Pick<OffsetRow, 'offset' | 'metadata' | 'leaderEpoch'>)[],
  ): void {
    const name = toLatin1(group)
    const row = this.store.load(name) ?? this.store.create(name, 'sticky')
    if (row.members === 0) {
      // No commit may have the generation that marks a start.
      row.generation ||= 1
      row.emptySinceMs = this.store.nowMs
    }
    for (const each of offsets)
      if (this.store.offsetOf(row, each) === undefined) this.store.putOffset(row, each, row.generation || 1)
    this.store.save(name, row)
  }

  /** Lists committed offsets by stream and partition, optionally for one stream. A missing group has none. */
  offsets(group: Bytes, stream: number | null): CommittedOffset[] {
    const row = this.store.load(toLatin1(group))
    return row === undefined ? [] : this.store.offsets(row, stream).filter(({ offset }) => offset >= 0)
  }

  // --- Groups ---------------------------------------------------------------------------------------------------------

  /** Returns undefined if the group does not exist. */
  describe(group: Bytes): GroupDescription | undefined {
    const name = toLatin1(group)
    const row = this.store.load(name)
    if (row === undefined) return undefined
    const { generation, strategy, emptySinceMs } = row
    return {
      generation,
      strategy,
      isKafka: row.kafka !== undefined,
      expiresAtMs: emptySinceMs === null ? null : emptySinceMs + retentionMsOf(row),
      members: Array.from(this.store.loadMembers(name), ([id, member]) => ({
        member: fromLatin1(id),
        ...this.store.beatOf(name, id),
        generation: member.generation,
        joinedMs: member.joinedMs,
        reads: member.reads,
        assigned: membershipOf(row, member).assigned,
        revoked: membershipOf(row, member).revoked,
        awaited: inOrder(member.awaits),
      })),
      offsets: this.offsets(group, null),
    }
  }

  /** Lists groups by name. With `stream`, lists only those that read it or have offsets for it. */
  list(stream: number | null): GroupSummary[] {
    const found: GroupSummary[] = []
    for (const [name, row] of this.store.all()) {
      const isAbout = row.streams.some(read => read.stream === stream)
      if (stream === null || isAbout || this.store.hasOffsets(row, stream))
        found.push({
          name: fromLatin1(name),
          generation: (this.kafka.reads.row(name) ?? row).generation,
          members: row.members,
        })
    }
    return found
  }

  /** Returns false if the group does not exist. Throws GROUP_ACTIVE if it has members, unless forced. */
  delete(group: Bytes, isForced: boolean): boolean {
    const name = toLatin1(group)
    const row = this.store.load(name)
    if (row === undefined) return false
    // A producer whose transaction has offsets for the group counts as a member.
    const members = row.members || this.store.openTransactions(name)
    if (members > 0 && !isForced) throwActive(group, members)
    this.store.drop(name, row)
    return true
  }

  /**
   * Evicts members that timed out, or deletes a group that has been empty for too long. Returns the number of rows
   * touched.
   */
  sweep(name: string, dueMs: number): number {
    const row = this.store.load(name)
    assert(row?.filedMs === dueMs, `due row at ${dueMs} does not match the schedule of its group`)
    const kafkaRow = this.kafka.reads.row(name)
    if (kafkaRow !== undefined) return this.kafka.sweep(name, row, kafkaRow)
    const { nowMs } = this.store
    if (row.emptySinceMs !== null) {
      if (row.kafka !== undefined && this.store.openTransactions(name) > 0) row.emptySinceMs = nowMs
      const endsMs = row.emptySinceMs + retentionMsOf(row)
      if (endsMs <= nowMs) return this.store.drop(name, row)
      this.store.file(name, row, endsMs)
      this.store.save(name, row)
      return 1
    }
    const late = this.rebalancer.expire(name, row)
    this.store.save(name, row)
    return 1 + late
  }

  /** Throws as `find` does, also if the member does not own one of the partitions in this generation. */
  private requireOwner(
    group: Bytes,
    member: Bytes,
    generation: number,
    partitions: readonly Partition[],
  ): GroupRow {
    const { row, found } = this.find(group, member, generation)
    for (const { stream, partition } of partitions) {
      const holding = found.holds.get(partitionKey({ stream, partition }))
      if (holding === undefined || generation < holding.from || generation >= (holding.to ?? Infinity))
        throwStale(group, member, generation, row.generation, whose(holding, { stream, partition }))
    }
    return row
  }

  /** Throws NO_SUCH_GROUP, NO_SUCH_MEMBER, STALE_GENERATION. */
  private find(group: Bytes, member: Bytes, generation: number): { row: GroupRow; found: MemberRow } {
    const name = toLatin1(group)
    const row = this.store.load(name)
    if (row === undefined) throw new RoundhouseError('NO_SUCH_GROUP', { group: quote(group) })
    const found = row.kafka === undefined ? this.store.member(name, toLatin1(member)) : undefined
    if (found === undefined)
      throw new RoundhouseError('NO_SUCH_MEMBER', { group: quote(group), member: quote(member) })
    if (generation < found.generation)
      throwStale(group, member, generation, found.generation, 'it was over for this member')
    if (generation > row.generation) throwStale(group, member, generation, row.generation, 'it never was')
    return { row, found }
  }
}

function membershipOf({ generation }: GroupRow, { holds }: MemberRow): Membership {
  const held = inOrder(holds)
  const plain = ({ stream, partition }: Partition) => ({ stream, partition })
  return {
    generation,
    assigned: held.filter(({ to }) => to === null).map(plain),
    revoked: held.filter(({ to }) => to !== null).map(plain),
  }
}

function whose(holding: Holding | undefined, { stream, partition }: Partition): string {
  const description = `partition ${partition} of stream ${stream}`
  if (holding === undefined) return `${description} is not this member's`
  const { from, to } = holding
  return `${description} is this member's from generation ${from}${to === null ? '' : ` to ${to - 1}`}`
}

function throwStale(group: Bytes, member: Bytes, generation: number, current: number, why: string): never {
  const facts: FactsOf<'STALE_GENERATION'> = {
    group: quote(group),
    member: quote(member),
    generation,
    current,
    why,
  }
  throw new RoundhouseError('STALE_GENERATION', facts)
}

function throwActive(group: Bytes, members: number): never {
  throw new RoundhouseError('GROUP_ACTIVE', { group: quote(group), members })
}
