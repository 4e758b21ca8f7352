/**
 * Kafka's classic group protocol. The members compute the assignment themselves: the group collects their metadata, elects
 * a leader, and passes the leader's assignments on. Eager and cooperative assignment differ only in what clients do.
 *
 * Kafka keeps this state in the memory of one broker. Here it is replicated in the group's shard, so any node can
 * coordinate. A request that Kafka would hold returns `waiting`, and the node then polls for its result (reads.ts).
 *
 * A group has members of one protocol at a time: this one, the consumer protocol (consumers.ts) or our own (../groups.ts). They
 * share its offsets, and the two protocols of Kafka also share the requests about offsets.
 *
 * Invariants:
 * - A generation has one leader, one protocol that all members support, and one set of assignments.
 * - While the group has members, only a member of the current generation can commit, except as `StageRequest` describes.
 * - A group with members has a deadline in the due index, so no request waits forever.
 * - The time for which requests wait for a stalled shard does not count toward any timeout (`noteRequest`).
 */
import { RoundhouseError } from '../../../../base/errors.ts'
import { featureLevels } from '../../../../base/feature-levels.ts'
import { type Bytes, quote, toLatin1 } from '../../../../base/lib/bytes.ts'
import type { Keys } from '../../keys.ts'
import { limits } from '../../limits.ts'
import { rejectEnded } from '../../producers/ended.ts'
import { Partitions } from '../../streams/partitions.ts'
import { producerLock } from '../../streams/producer-lock.ts'
import { expireOffsets } from '../offset-retention.ts'
import type { Rebalancer } from '../rebalancer.ts'
import type { GroupRow } from '../rows.ts'
import type { GroupStore } from '../store.ts'
import { ConsumerGroupReads } from './consumer-reads.ts'
import { ConsumerGroups } from './consumers.ts'
import { KafkaGroup, kafkaExpiryMs, noteTerm } from './group.ts'
import { findMember, holderOf, join } from './join.ts'
import {
  type CommitRequest,
  type DeleteOffsetsRequest,
  type DeleteOffsetsResult,
  done,
  type EndOffsetsRequest,
  type Identity,
  type InGeneration,
  type JoinRequest,
  type JoinResult,
  type NeedsRights,
  type Outcome,
  type Rejected,
  rejected,
  type StageRequest,
  type SyncRequest,
  type Waiting,
  waiting,
} from './messages.ts'
import { endOffsets, stageOffsets } from './pending-offsets.ts'
import { KafkaGroupReads } from './reads.ts'
import { type KafkaGroupRow, type KafkaMember, kafkaRows, newKafkaGroup, noAssignment } from './rows.ts'
import { Shortcuts } from './shortcuts.ts'

export class KafkaGroups {
  readonly reads: KafkaGroupReads
  readonly consumers: ConsumerGroups
  readonly consumerReads: ConsumerGroupReads
  private readonly keys: Keys
  private readonly store: GroupStore
  private readonly shortcuts: Shortcuts

  constructor(keys: Keys, store: GroupStore, rebalancer: Rebalancer) {
    this.keys = keys
    this.store = store
    this.shortcuts = new Shortcuts(keys, store)
    this.reads = new KafkaGroupReads(keys, store)
    this.consumers = new ConsumerGroups(keys, store, rebalancer)
    this.consumerReads = new ConsumerGroupReads(keys, store)
  }

  /**
   * Must precede every write of a client. `receivedMs` is the cluster time at which its coordinator received it. If that is
   * long ago, the shard was stalled, for example by a script, and the heartbeats of other members may still be waiting.
   * Timeouts are extended and not restarted, so that frequent stalls cannot keep a dead member in the group.
   */
  noteRequest(groupName: Bytes, receivedMs: number): void {
    const { level, logNowMs: nowMs } = this.keys
    const name = toLatin1(groupName)
    const row = level < featureLevels.groupStalls ? undefined : this.reads.row(name)
    if (row === undefined) return
    const isStalled = nowMs - receivedMs > limits.kafkaStallMs
    // The requests that waited together report the same stall, and opening the group may account for it as an election.
    const uncountedMs = () => (isStalled ? nowMs - Math.max(receivedMs, row.stalledUntilMs ?? 0) : 0)
    const isOutdated =
      row.savedMs === undefined ? level >= featureLevels.groupElections : row.term !== this.keys.term
    if (uncountedMs() === 0 && row.isGraced === false && !isOutdated) return
    const group = this.open(name, this.store.load(name)!, row)
    const stalledMs = uncountedMs()
    if (stalledMs > 0) group.extendTimeouts(stalledMs)
    row.stalledUntilMs = stalledMs > 0 ? nowMs : (row.stalledUntilMs ?? 0)
    row.isGraced = false
    // Saving schedules no initial delay that has already ended.
    group.completeJoinIfReady()
    group.save()
  }

  /** Throws GROUP_FULL. */
  join(groupName: Bytes, request: JoinRequest): JoinResult | NeedsRights {
    const name = toLatin1(groupName)
    const rows = kafkaRows(this.keys.rows, name)
    const shared = this.store.load(name)
    const row = rows.group.get()
    const hasOwnMembers = row === undefined && shared !== undefined && shared.members > 0
    if (request.admission === 'known' && row === undefined) return rejected('UNKNOWN_MEMBER_ID')
    if (hasOwnMembers || request.protocolType === '' || request.protocols.length === 0)
      return rejected('INCONSISTENT_GROUP_PROTOCOL')
    // Any member may become the leader and assign every stream, so a new one needs the right to all of them.
    const allowed = new Set([...request.allowed, ...request.reads.map(({ stream }) => stream)])
    const streams = (shared?.streams ?? []).map(({ stream }) => stream).filter(each => !allowed.has(each))
    if (streams.length > 0 && rows.members.get(request.member) === undefined) {
      const partitions = new Partitions(this.keys)
      if (row === undefined || !streams.some(stream => partitions.isGone(stream)))
        return { kind: 'needs-rights', streams }
      // No rule can name a deleted stream, and the members may never notice that their topic was created again. A rebalance
      // makes them resolve their subscriptions again.
      const outdated = this.open(name, shared!, row)
      outdated.rebalance()
      outdated.save()
      return { kind: 'needs-rights', streams, isOutdated: true }
    }
    const short = row === undefined ? null : this.shortcuts.join(name, shared!, row, request)
    if (short !== null) return short
    if (shared !== undefined) shared.kafka = undefined
    const group = this.open(name, shared ?? this.store.create(name, 'sticky'), row ?? newKafkaGroup())
    const result = join(group, rows, request, this.keys.logNowMs)
    group.save()
    return result
  }

  sync(groupName: Bytes, request: SyncRequest): Waiting | Rejected {
    const name = toLatin1(groupName)
    const found = this.current(name, request)
    if ('error' in found) return found
    const { row } = found
    const { protocolType = row.protocolType, protocol = row.protocol } = request
    if (
      this.keys.level >= featureLevels.kafkaFields &&
      (protocolType !== row.protocolType || protocol !== row.protocol)
    )
      return rejected('INCONSISTENT_GROUP_PROTOCOL')
    if (row.state === 'PreparingRebalance') return rejected('REBALANCE_IN_PROGRESS')
    const shared = this.store.load(name)!
    if (this.shortcuts.sync(name, shared, row, found.member)) return waiting
    const group = this.open(name, shared, row)
    const member = group.members.get(request.member)!
    member.phase = row.state === 'Stable' ? 'synced' : 'syncing'
    group.renew(member)
    if (row.state === 'CompletingRebalance' && row.leader === member.id) {
      const assignments = new Map(request.assignments.map(each => [each.member, each]))
      group.assign(id => {
        const { bytes, partitions } = assignments.get(id) ?? noAssignment
        return { bytes, partitions: partitions.map(({ stream, partitions }) => ({ stream, partitions })) }
      })
    }
    group.save()
    return waiting
  }

  /**
   * Also applies the deadlines that have passed, whoever sends it. The shard's own sweeps are seconds apart, which is too
   * slow for the members that wait.
   */
  heartbeat(groupName: Bytes, request: InGeneration): Outcome {
    const name = toLatin1(groupName)
    let found = this.current(name, request)
    if (!('error' in found)) this.renew(name, found.row, found.member)
    const shared = this.store.load(name)
    const row =
      shared !== undefined && shared.filedMs <= this.keys.logNowMs ? this.reads.row(name) : undefined
    if (row !== undefined) {
      this.sweep(name, shared!, row, false)
      found = this.current(name, request)
    }
    if ('error' in found) return found
    if (expireOffsets(this.keys, this.store, name, shared!)) this.store.save(name, shared!)
    return found.row.state === 'PreparingRebalance' ? rejected('REBALANCE_IN_PROGRESS') : done
  }

  /** Returns the outcome for each member. */
  leave(groupName: Bytes, leaving: readonly Identity[]): Outcome[] {
    const name = toLatin1(groupName)
    const rows = kafkaRows(this.keys.rows, name)
    const row = rows.group.get()
    const shared = this.store.load(name)
    if (shared?.kafka !== undefined) return this.consumers.evictNamed(name, shared, leaving)
    if (row === undefined) return leaving.map(() => rejected('UNKNOWN_MEMBER_ID'))
    const group = this.open(name, shared!, row)
    const count = group.members.size
    const outcomes = leaving.map(({ member: id, instance }): Outcome => {
      if (row.pending.some(each => each.id === id)) {
        row.pending = row.pending.filter(each => each.id !== id)
        return done
      }
      const member = instance === null ? group.members.get(id) : holderOf(group.members.values(), instance)
      if (member === undefined) return rejected('UNKNOWN_MEMBER_ID')
      if (id !== '' && id !== member.id) return rejected('FENCED_INSTANCE_ID')
      group.remove(member.id)
      return done
    })
    if (group.members.size < count) group.rebalance()
    else group.completeJoinIfReady()
    group.save()
    return outcomes
  }

  /**
   * Commits all offsets or none, forward or backward. Assignments are opaque, so any member may commit any partition. A
   * negative generation commits without membership, which only a group without members allows. Throws GROUP_FULL.
   */
  commit(groupName: Bytes, request: CommitRequest): Outcome {
    const name = toLatin1(groupName)
    let shared = this.store.load(name)
    if (request.generation < 0 && (shared === undefined || shared.members === 0)) {
      shared = this.openWithoutMembers(name, shared)
    } else if (shared?.kafka !== undefined) {
      const outcome = this.consumers.checkCommit(name, request)
      if (outcome.kind === 'rejected') return outcome
    } else {
      if (shared === undefined) return rejected('ILLEGAL_GENERATION')
      const found = this.current(name, request)
      if ('error' in found) return found
      // The member does not know its partitions yet. In PreparingRebalance it commits those that it is giving up.
      if (found.row.state === 'CompletingRebalance') return rejected('REBALANCE_IN_PROGRESS')
      this.renew(name, found.row, found.member)
    }
    for (const offset of request.offsets) this.store.putOffset(shared, offset)
    expireOffsets(this.keys, this.store, name, shared)
    this.store.save(name, shared)
    return done
  }

  /**
   * Like `commit`, but the offsets take effect when their transaction commits, even if the member has left by then. Throws
   * TRANSACTION_ENDED, GROUP_FULL, TRANSACTIONS_FULL.
   */
  stage(groupName: Bytes, request: StageRequest): Outcome {
    const name = toLatin1(groupName)
    this.keys.onAccess?.(producerLock(request.transaction.producer))
    rejectEnded(this.keys, request.transaction)
    const isAnonymous = request.generation < 0 && request.member === ''
    let shared = this.store.load(name)
    if (request.generation < 0 && (shared === undefined || shared.members === 0))
      shared = this.openWithoutMembers(name, shared)
    else if (shared === undefined) return rejected('ILLEGAL_GENERATION')
    else if (shared.kafka !== undefined) {
      const outcome = isAnonymous ? done : this.consumers.checkCommit(name, request)
      // A producer knows only the errors of the classic protocol.
      if (outcome.kind === 'rejected')
        return outcome.error === 'STALE_MEMBER_EPOCH' ? rejected('ILLEGAL_GENERATION') : outcome
    } else if (!isAnonymous || this.reads.row(name) === undefined) {
      const found = this.current(name, request)
      if ('error' in found) return found
    }
    shared.generation ||= 1
    stageOffsets(this.keys, this.store, name, shared, request)
    expireOffsets(this.keys, this.store, name, shared)
    this.store.save(name, shared)
    return done
  }

  /** Commits or drops the offsets of a transaction. */
  endTransaction(groupName: Bytes, request: EndOffsetsRequest): void {
    endOffsets(this.keys, this.store, toLatin1(groupName), request)
  }

  /** Prepares a missing or empty group for offsets. Throws GROUP_FULL. */
  private openWithoutMembers(name: string, existing: GroupRow | undefined): GroupRow {
    if (existing === undefined) kafkaRows(this.keys.rows, name).group.put(newKafkaGroup())
    const shared = existing ?? this.store.create(name, 'sticky')
    // The offsets of a consumer that never joins must not expire while it commits.
    shared.emptySinceMs = this.keys.logNowMs
    // No commit may have the generation that marks a start.
    shared.generation ||= 1
    return shared
  }

  /** Deletes offsets of a stream that no member reads. */
  deleteOffsets(groupName: Bytes, { stream, partitions }: DeleteOffsetsRequest): DeleteOffsetsResult {
    const name = toLatin1(groupName)
    const shared = this.store.load(name)
    if (shared === undefined) return rejected('GROUP_ID_NOT_FOUND')
    // What the members of another protocol type read is unknown.
    const protocolType = this.reads.row(name)?.protocolType ?? 'consumer'
    if (shared.members > 0 && protocolType !== 'consumer') return rejected('NON_EMPTY_GROUP')
    if (shared.streams.some(read => read.stream === stream)) return { kind: 'subscribed' }
    for (const partition of partitions) this.store.removeOffset(shared, { stream, partition })
    this.store.save(name, shared)
    return done
  }

  /** Removes members for an operator, and returns how many. They get UNKNOWN_MEMBER_ID and join again. */
  evict(group: Bytes, isEvicted: (member: KafkaMember) => boolean): number {
    const members = kafkaRows(this.keys.rows, toLatin1(group)).members.all().filter(isEvicted)
    if (members.length > 0)
      this.leave(
        group,
        members.map(({ id }) => ({ member: id, instance: null })),
      )
    return members.length
  }

  /** Keeps members of our own protocol out of a group of Kafka clients. Throws GROUP_STRATEGY. */
  rejectIfActive(group: Bytes, shared: GroupRow, requested: string): void {
    const hasConsumers = shared.kafka !== undefined && shared.members > 0
    if (hasConsumers || (this.reads.row(toLatin1(group))?.state ?? 'Empty') !== 'Empty')
      throw new RoundhouseError('GROUP_STRATEGY', {
        group: quote(group),
        asked: requested,
        strategy: 'Kafka',
      })
  }

  /** Hands a group without members over to our own protocol. */
  forget(name: string, shared: GroupRow): void {
    shared.kafka = undefined
    kafkaRows(this.keys.rows, name).group.delete()
  }

  /**
   * Applies the deadlines of a group that has Kafka rows. Returns the number of rows touched.
   *
   * The shard's own sweep can overtake the requests that waited during a stall, so it gives them one grace period. That
   * delays nothing while a member is alive, because its next request ends the period.
   */
  sweep(name: string, shared: GroupRow, row: KafkaGroupRow, mayOvertake = true): number {
    const { logNowMs: nowMs } = this.keys
    if ((kafkaExpiryMs(shared, row) ?? Infinity) <= nowMs) {
      if (this.store.openTransactions(name) === 0) return this.store.drop(name, shared)
      shared.emptySinceMs = nowMs
    }
    const group = this.open(name, shared, row)
    const count = group.members.size
    // An old sweep records level 1. The field exists only once the group has seen a request of `featureLevels.groupStalls`.
    if (row.isGraced !== undefined) row.isGraced = mayOvertake && !row.isGraced && group.isOverdue
    if (row.isGraced !== true) group.expire()
    group.save()
    return 1 + count
  }

  private open(name: string, shared: GroupRow, row: KafkaGroupRow): KafkaGroup {
    return new KafkaGroup(this.keys, this.store, name, shared, kafkaRows(this.keys.rows, name), row)
  }

  /** Finds a member of the current generation. This fences a member that has missed a rebalance. */
  private current(
    name: string,
    request: InGeneration,
  ): { row: KafkaGroupRow; member: KafkaMember } | Rejected {
    const rows = kafkaRows(this.keys.rows, name)
    const member = findMember(rows, request)
    if ('error' in member) return member
    const row = rows.group.get()!
    return request.generation === row.generation ? { row, member } : rejected('ILLEGAL_GENERATION')
  }

  /** Restarts a session without loading the other members. Deadlines only move later, so the sweep stays scheduled. */
  private renew(name: string, row: KafkaGroupRow, { id, sessionMs }: KafkaMember): void {
    if (noteTerm(row, this.keys)) kafkaRows(this.keys.rows, name).group.put(row)
    this.store.beat(name, id, sessionMs)
  }
}
