/**
 * Postpones the rebalances of a large group of Kafka's consumer protocol. A rebalance reads every member, so one for each join, leave
 * and release would make the start of a group cost the square of its size. These requests therefore change only their own member,
 * and the first heartbeat after `delayMs` rebalances once for all of them.
 *
 * Until then, a new member has no partitions, and a released partition has no owner. Only a rebalance or a release grants a partition,
 * and both see all members, so postponing cannot give a partition two owners.
 */
import { featureLevels } from '../../../../base/feature-levels.ts'
import type { Keys } from '../../keys.ts'
import { largeGroupLimits, limits } from '../../limits.ts'
import type { Rebalancer } from '../rebalancer.ts'
import {
  type GroupRow,
  includesAll,
  type Members,
  type Subscription,
  type SubscriptionSize,
  throwFull,
} from '../rows.ts'
import type { GroupStore } from '../store.ts'
import { type Consumer, consumerRows } from './rows.ts'

/** They decide how an entry is applied, so a change needs a feature level. */
export const postponementLimits = {
  /** A group with at most this many members rebalances at once. */
  promptMembersMax: 32,
  delayMs: 500,
} as const

export class PostponedRebalances {
  private readonly keys: Keys
  private readonly store: GroupStore
  private readonly rebalancer: Rebalancer

  constructor(keys: Keys, store: GroupStore, rebalancer: Rebalancer) {
    this.keys = keys
    this.store = store
    this.rebalancer = rebalancer
  }

  /** Returns false if the caller must rebalance now. The caller saves the row. */
  postpone(name: string, row: GroupRow): boolean {
    const { level, logNowMs, rows } = this.keys
    if (level < featureLevels.postponedRebalances || row.members <= postponementLimits.promptMembersMax)
      return false
    if (row.kafka!.postponed !== undefined) return true
    let reads = 0
    for (const summary of this.store.memberSummaries(name)) reads += summary.reads.length
    const bytes = bytesOf(consumerRows(rows, name).all())
    row.kafka!.postponed = { dueMs: logNowMs + postponementLimits.delayMs, bytes, reads }
    return true
  }

  /** Like `postpone`. A postponed rebalance must not fail, so a join that might exceed a limit is not postponed. */
  postponeJoin(name: string, row: GroupRow, consumer: Consumer, reads: readonly Subscription[]): boolean {
    // `row.streams` also decides which rights the next member needs, so it must include the streams of this one.
    if (!includesAll(row.streams, reads) || !this.postpone(name, row)) return false
    const postponed = row.kafka!.postponed!
    postponed.bytes += bytesOf([consumer])
    postponed.reads += reads.length
    return exceededLimit(postponed) === null
  }

  /** The caller saves the row. */
  runIfDue(name: string, row: GroupRow): void {
    const { store } = this
    if (store.nowMs < (row.kafka!.postponed?.dueMs ?? Infinity)) return
    const members = store.loadMembers(name)
    this.rebalancer.rebalance(name, row, members)
    store.saveMembers(name, members)
  }
}

/** Every rebalance reads all subscriptions. Throws GROUP_FULL. */
export function checkSize(consumers: readonly Consumer[], members: Members): void {
  const reads = consumers.reduce((sum, { id }) => sum + members.get(id)!.reads.length, 0)
  const exceeded = exceededLimit({ bytes: bytesOf(consumers), reads })
  if (exceeded !== null) throwFull(...exceeded)
}

function exceededLimit({ bytes, reads }: SubscriptionSize): [what: string, max: number] | null {
  if (bytes > limits.kafkaGroupBytesMax)
    return ['bytes of subscriptions in this group', limits.kafkaGroupBytesMax]
  if (reads > largeGroupLimits.consumerReadsMax)
    return ['pairs of member and topic in this group', largeGroupLimits.consumerReadsMax]
  return null
}

function bytesOf(consumers: readonly Consumer[]): number {
  let bytes = 0
  for (const { topics, pattern } of consumers)
    bytes += topics.reduce((sum, topic) => sum + topic.length + 2, pattern.length)
  return bytes
}
