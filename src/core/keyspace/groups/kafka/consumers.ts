/**
 * Kafka's consumer protocol (KIP-848). Its members are members of a native group (../groups.ts) that have a further row, so
 * assignment, revocation and expiry are the same for both. This file translates between the two protocols.
 *
 * A member's `generation` is its epoch: the last generation that was *sent* to it. Its assignment in an epoch is the holdings
 * whose range contains that epoch. Every grant and revocation starts a generation, so one epoch has one assignment, and a
 * heartbeat's epoch proves which assignment its sender had received.
 *
 * ```
 *   member                                              group
 *   heartbeat(epoch 4)               ──────▶            generation 5 revokes p
 *                                    ◀──────            epoch 5, without p
 *   commit(epoch 5, p)               ──────▶
 *   heartbeat(epoch 5, owns no p)    ──────▶            generation 6 grants p to the member that awaits it
 * ```
 *
 * Invariants:
 * - A partition that was sent to a member goes to no other until that member has released it, has left or is removed.
 * - A repeated or delayed heartbeat or join releases nothing that its sender has received since.
 * - An epoch advances only after the member has shown that it knows the previous one, so a lost response fences no member.
 * - As in Kafka, an epoch that takes partitions from a member gives it none, and is its last until it has released them all. Clients
 *   depend on this order: one skips the committed offsets of a partition that arrives together with a revocation.
 */
import { featureLevels } from '../../../../base/feature-levels.ts'
import { type Bytes, toLatin1 } from '../../../../base/lib/bytes.ts'
import type { Keys } from '../../keys.ts'
import { consumerTimes, limits } from '../../limits.ts'
import { Partitions } from '../../streams/partitions.ts'
import { expireOffsets } from '../offset-retention.ts'
import { hasRevocation, release } from '../rebalance.ts'
import type { Rebalancer } from '../rebalancer.ts'
import { type GroupRow, type MemberRow, type Members, partitionKey } from '../rows.ts'
import type { GroupStore } from '../store.ts'
import {
  epochs,
  type ReconcileRequest,
  type ReconcileResult,
  type RenewRequest,
  type ResolvedSubscription,
  type StreamPartitions,
} from './consumer-messages.ts'
import { awayEpoch, findConsumer } from './consumer-reads.ts'
import { unionOf } from './group.ts'
import { holderOf, isEqual } from './join.ts'
import {
  type CommitRequest,
  done,
  type Identity,
  type NeedsRights,
  type Outcome,
  rejected,
} from './messages.ts'
import { checkSize, PostponedRebalances } from './postponed.ts'
import { type Consumer, consumerRows, kafkaRows } from './rows.ts'
import { noteSubscription } from './subscription-times.ts'

export class ConsumerGroups {
  private readonly keys: Keys
  private readonly store: GroupStore
  private readonly rebalancer: Rebalancer
  private readonly postponed: PostponedRebalances

  constructor(keys: Keys, store: GroupStore, rebalancer: Rebalancer) {
    this.keys = keys
    this.store = store
    this.rebalancer = rebalancer
    this.postponed = new PostponedRebalances(keys, store, rebalancer)
  }

  /** Applies a heartbeat that changes something. Throws GROUP_FULL, GROUPS_FULL. */
  reconcile(group: Bytes, request: ReconcileRequest): ReconcileResult | NeedsRights {
    const name = toLatin1(group)
    const isJoin = request.epoch === epochs.join
    const row = this.store.load(name) ?? (isJoin ? this.store.create(name, 'sticky') : undefined)
    if (row === undefined || (row.kafka === undefined && !isJoin)) return rejected('UNKNOWN_MEMBER_ID')
    if (row.kafka === undefined) {
      if (row.members > 0) return rejected('INCONSISTENT_GROUP_PROTOCOL')
      kafkaRows(this.keys.rows, name).group.delete()
      row.kafka = { resumesMs: 0 }
    }
    // Only a member or a caller with the rights of one may have any effect.
    const sender = isJoin ? null : findConsumer(this.keys, name, request)
    if (sender !== null && 'error' in sender) return sender
    const streams = isJoin ? this.unproven(row, request) : []
    if (streams.length > 0) return { kind: 'needs-rights', streams }
    // A join may leave no live member behind, so repeating it must not extend the grace period of those that have crashed.
    if (!isJoin || !row.isGraced) this.rebalancer.noteContact(name, row)
    this.evictReplaced(name, row, request.subscription?.replaced ?? [])
    this.postponed.runIfDue(name, row)
    const result = isJoin
      ? this.join(name, row, request, request.subscription!)
      : request.epoch < 0
        ? this.leave(name, row, request)
        : this.heartbeat(name, row, request)
    this.store.save(name, row)
    return result
  }

  /** Records the heartbeats that changed nothing, and applies the deadlines that have passed. */
  renew(group: Bytes, { members }: RenewRequest): Outcome {
    const { store } = this
    const name = toLatin1(group)
    const row = store.load(name)
    if (row?.kafka === undefined || row.members === 0) return done
    this.rebalancer.noteContact(name, row)
    for (const { member, agoMs } of members) {
      if (!store.hasMember(name, member)) continue
      const { lastMs, timeoutMs } = store.beatOf(name, member)
      store.beat(name, member, timeoutMs, Math.max(lastMs, store.nowMs - agoMs))
    }
    // This also postpones the sweep, which therefore costs a running group no entry.
    if (!row.isGraced || row.filedMs <= store.nowMs) this.rebalancer.expire(name, row)
    expireOffsets(this.keys, store, name, row)
    store.save(name, row)
    return done
  }

  /**
   * As in Kafka, the current epoch may commit any partition. An earlier one may commit those that the member has held ever since
   * (KIP-1251), so a rebalance does not fail the commits and transactions of partitions that stay.
   */
  checkCommit(name: string, { generation: epoch, offsets, replaced, ...identity }: CommitRequest): Outcome {
    const consumer = findConsumer(this.keys, name, identity)
    if ('error' in consumer) return consumer
    const member = this.store.member(name, consumer.id)!
    // Its positions are those of the old stream, and it is about to be evicted.
    if (Array.isArray(replaced) && usesAny(member, new Set(replaced))) return rejected('UNKNOWN_MEMBER_ID')
    if (epoch <= awayEpoch || epoch > member.generation) return rejected('STALE_MEMBER_EPOCH')
    const wasHeld = offsets.every(each => (member.holds.get(partitionKey(each))?.from ?? Infinity) <= epoch)
    return epoch === member.generation || wasHeld ? done : rejected('STALE_MEMBER_EPOCH')
  }

  /**
   * Removes members for an operator or a restore, and returns how many. They read on until their next heartbeat, so no epoch
   * advances before then. The caller saves the row.
   */
  evict(name: string, row: GroupRow, isEvicted: (consumer: Consumer, member: MemberRow) => boolean): number {
    if (row.kafka === undefined) return 0
    const { store } = this
    const evicted = consumerRows(this.keys.rows, name)
      .all()
      .filter(consumer => isEvicted(consumer, store.member(name, consumer.id)!))
    for (const { sessionMs } of evicted)
      row.kafka.resumesMs = Math.max(
        row.kafka.resumesMs,
        store.nowMs + 2 * consumerTimes(sessionMs).intervalMs,
      )
    const ids = evicted.map(({ id }) => id)
    if (ids.length > 0) this.rebalancer.remove(name, row, ids)
    return ids.length
  }

  /** Removes members as an administrator's LeaveGroup names them, and returns the outcome for each. */
  evictNamed(name: string, row: GroupRow, leaving: readonly Identity[]): Outcome[] {
    const consumers = consumerRows(this.keys.rows, name).all()
    const found = leaving.map(identity =>
      identity.member === ''
        ? (holderOf(consumers, identity.instance) ?? rejected('UNKNOWN_MEMBER_ID'))
        : findConsumer(this.keys, name, identity),
    )
    this.evict(name, row, ({ id }) => found.some(each => 'id' in each && each.id === id))
    this.store.save(name, row)
    return found.map(each => ('error' in each ? each : done))
  }

  /** A member can choose the assignor and take an instance ID, so it needs the right to all streams of the group that still exist. */
  private unproven(row: GroupRow, { subscription, allowed }: ReconcileRequest): number[] {
    const proven = new Set([...allowed, ...subscription!.reads.map(({ stream }) => stream)])
    const partitions = new Partitions(this.keys)
    return row.streams
      .map(({ stream }) => stream)
      .filter(each => !proven.has(each) && !partitions.isGone(each))
  }

  /** Clients know a partition by its topic's name. They would keep their positions in a restored stream unless they must rejoin. */
  private evictReplaced(name: string, row: GroupRow, replaced: readonly number[]): void {
    const streams = new Set(replaced)
    if (row.streams.some(({ stream }) => streams.has(stream)))
      this.evict(name, row, (_, member) => usesAny(member, streams))
  }

  private join(
    name: string,
    row: GroupRow,
    { member: id, instance }: Identity,
    subscription: ResolvedSubscription,
  ): ReconcileResult {
    const { store } = this
    const rows = consumerRows(this.keys.rows, name)
    const old = rows.get(id) ?? (instance === null ? undefined : holderOf(rows.all(), instance))
    const member = old === undefined ? newMember(store.nowMs) : store.member(name, old.id)!
    const previousEpoch = member.generation
    const isRejoin = previousEpoch !== awayEpoch
    if (old === undefined && row.members >= limits.kafkaMembersMax) return rejected('GROUP_MAX_SIZE_REACHED')
    if (old !== undefined && old.instance !== instance) return rejected('FENCED_INSTANCE_ID')
    const isSuccessor = old !== undefined && old.id !== id
    if (isSuccessor && isRejoin) return rejected('UNRELEASED_INSTANCE_ID')
    const consumer = { ...subscription.settings, id, instance, previousEpoch }
    const reads = unionOf(subscription.reads)
    // A member with other topics must lose the partitions of the former ones before it responds.
    const isPostponed =
      (old === undefined || isEqual(member.reads, reads)) &&
      this.postponed.postponeJoin(name, row, consumer, reads)
    const members: Members = isPostponed ? new Map() : store.loadMembers(name)
    if (isSuccessor) {
      members.delete(old.id)
      store.removeMember(name, old.id)
    }
    members.set(id, member)
    member.generation = ++row.generation
    member.revokedMs = null
    for (const holding of member.holds.values()) {
      // A rejoin may be the late copy of a request, so it releases nothing. The member gets all its partitions again, and the
      // next epoch repeats the revocations. A restarted static member, however, has received nothing yet.
      holding.to = null
      if (!isRejoin) holding.from = row.generation + 1
    }
    if (isPostponed) {
      rows.put(consumer, id)
      member.reads = reads
      row.generation++
      if (old === undefined) row.members++
    } else this.subscribe(name, row, members, consumer, subscription)
    const { timeoutMs } = consumerTimes(consumer.sessionMs)
    store.beat(name, id, timeoutMs)
    store.file(name, row, Math.min(row.filedMs, store.nowMs + timeoutMs))
    if (!isRejoin) this.advance(name, row, consumer, member)
    store.saveMembers(name, members)
    return { kind: 'done', epoch: member.generation }
  }

  private heartbeat(name: string, row: GroupRow, request: ReconcileRequest): ReconcileResult {
    const { store } = this
    const { epoch, subscription, owned } = request
    const found = findConsumer(this.keys, name, request)
    if ('error' in found) return found
    const member = store.member(name, found.id)!
    if (epoch !== member.generation && epoch !== found.previousEpoch) return rejected('FENCED_MEMBER_EPOCH')
    const consumer = { ...found, ...subscription?.settings }
    const released = owned === null ? [] : releasedBy(member, epoch, owned)
    // Most of these heartbeats only advance the epoch, and need no other member.
    const needsOthers = subscription !== null || (released.length > 0 && !this.postponed.postpone(name, row))
    const members: Members = needsOthers ? store.loadMembers(name) : new Map()
    members.set(found.id, member)
    if (released.length > 0) this.release(row, members, member, released)
    if (subscription !== null) this.subscribe(name, row, members, consumer, subscription)
    if (epoch === member.generation) this.advance(name, row, consumer, member)
    store.beat(name, found.id, consumerTimes(consumer.sessionMs).timeoutMs)
    store.saveMembers(name, members)
    return { kind: 'done', epoch: member.generation }
  }

  /** A static member that leaves temporarily keeps its assignment for its successor, until its session ends (KIP-345). */
  private leave(name: string, row: GroupRow, request: ReconcileRequest): ReconcileResult {
    const { store } = this
    const consumer = findConsumer(this.keys, name, request)
    if ('error' in consumer) return consumer
    if (request.epoch === epochs.leave || consumer.instance === null) {
      if (this.postponed.postpone(name, row)) {
        store.removeMember(name, consumer.id)
        row.members--
      } else this.rebalancer.remove(name, row, [consumer.id])
      return { kind: 'done', epoch: request.epoch }
    }
    const member = store.member(name, consumer.id)!
    const revoked = [...member.holds].flatMap(([key, { to }]) => (to === null ? [] : key))
    const needsOthers = revoked.length > 0 && !this.postponed.postpone(name, row)
    const members: Members = needsOthers ? store.loadMembers(name) : new Map()
    members.set(consumer.id, member)
    if (revoked.length > 0) this.release(row, members, member, revoked)
    member.generation = awayEpoch
    consumerRows(this.keys.rows, name).put({ ...consumer, previousEpoch: awayEpoch }, consumer.id)
    store.beat(name, consumer.id, consumer.sessionMs)
    store.file(name, row, Math.min(row.filedMs, store.nowMs + consumer.sessionMs))
    store.saveMembers(name, members)
    return { kind: 'done', epoch: request.epoch }
  }

  /** Stores the member's subscription, and rebalances. */
  private subscribe(
    name: string,
    row: GroupRow,
    members: Members,
    consumer: Consumer,
    subscription: ResolvedSubscription,
  ): void {
    const rows = consumerRows(this.keys.rows, name)
    const old = rows.get(consumer.id)
    rows.put(consumer, consumer.id)
    const consumers = rows.all()
    const member = members.get(consumer.id)!
    const [before, reads] = [member.reads, unionOf(subscription.reads)]
    member.reads = reads
    const isUnchanged = old !== undefined && isSameSubscription(old, consumer)
    noteSubscription(
      this.keys,
      this.store,
      name,
      row,
      reads,
      isUnchanged ? member.joinedMs : this.store.nowMs,
    )
    // The catalog has changed, so it has for all members with this subscription. One rebalance then does for all of them.
    if (isUnchanged && !isEqual(before, reads))
      for (const each of consumers)
        if (isSameSubscription(each, consumer) && isEqual(members.get(each.id)!.reads, before))
          members.get(each.id)!.reads = reads
    checkSize(consumers, members)
    this.rebalancer.rebalance(name, row, members, consumers)
  }

  private release(row: GroupRow, members: Members, member: MemberRow, keys: readonly string[]): void {
    // The grants need a generation that no member has received.
    row.generation++
    release(row, members, member, keys)
    if (hasRevocation(member, row.generation)) member.revokedMs = this.store.nowMs
  }

  /** Moves the member to the group's generation. Its rebalance timeout starts with the first revocation that it is sent. */
  private advance(name: string, row: GroupRow, consumer: Consumer, member: MemberRow): void {
    const { store } = this
    if (member.generation === row.generation || store.nowMs < row.kafka!.resumesMs) return
    const revokesFirst = this.keys.level >= featureLevels.revocationsFirst
    const wasRevoking = hasRevocation(member, member.generation)
    if (revokesFirst && wasRevoking) return
    consumerRows(this.keys.rows, name).put({ ...consumer, previousEpoch: member.generation }, consumer.id)
    // The release starts a generation, so the response to the confirmation has these grants.
    if (revokesFirst && hasRevocation(member, row.generation))
      for (const holding of member.holds.values())
        if (holding.from > member.generation) holding.from = row.generation + 1
    member.generation = row.generation
    if (wasRevoking || !hasRevocation(member, member.generation)) return
    member.revokedMs = store.nowMs
    store.file(name, row, Math.min(row.filedMs, store.nowMs + consumer.rebalanceMs))
  }
}

function newMember(joinedMs: number): MemberRow {
  return { generation: awayEpoch, joinedMs, revokedMs: null, reads: [], holds: new Map(), awaits: new Map() }
}

/** A list of an earlier epoch proves nothing: its sender may have received the partition afterward. */
function releasedBy({ holds }: MemberRow, epoch: number, owned: StreamPartitions): string[] {
  const kept = new Set(
    owned.flatMap(({ stream, partitions }) =>
      partitions.map(partition => partitionKey({ stream, partition })),
    ),
  )
  return [...holds].flatMap(([key, { to }]) => (to !== null && to <= epoch && !kept.has(key) ? key : []))
}

/** Whether the member reads one of the streams, or still owns a partition of it. */
export function usesAny({ reads, holds }: MemberRow, streams: ReadonlySet<number>): boolean {
  return [...reads, ...holds.values()].some(({ stream }) => streams.has(stream))
}

function isSameSubscription(one: Consumer, other: Consumer): boolean {
  return one.user === other.user && one.pattern === other.pattern && isEqual(one.topics, other.topics)
}
