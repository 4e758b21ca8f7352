/** The reads of Kafka groups: the results that waiting members poll for, and descriptions. */
import { type Bytes, toLatin1 } from '../../../../base/lib/bytes.ts'
import type { Keys } from '../../keys.ts'
import { partitionKey } from '../rows.ts'
import type { GroupStore } from '../store.ts'
import { kafkaExpiryMs } from './group.ts'
import { findMember, joinedOf } from './join.ts'
import {
  type FetchedOffset,
  type GroupAge,
  type Identity,
  type InGeneration,
  type JoinResult,
  type KafkaDescription,
  type KafkaOffset,
  rejected,
  type SyncResult,
  type Waiting,
} from './messages.ts'
import {
  type Assignment,
  type KafkaGroupRow,
  type KafkaMember,
  type KafkaRows,
  kafkaRows,
  noAssignment,
  pendingRows,
  subscriptionTimeRows,
} from './rows.ts'

export class KafkaGroupReads {
  private readonly keys: Keys
  private readonly store: GroupStore

  constructor(keys: Keys, store: GroupStore) {
    this.keys = keys
    this.store = store
  }

  /** Returns undefined unless Kafka clients were the last to join the group, or have created it. */
  row(name: string): KafkaGroupRow | undefined {
    return kafkaRows(this.keys.rows, name).group.get()
  }

  /**
   * The response to JoinGroup. The next rebalance may have begun since the generation started. The member then learns that
   * from SyncGroup, as it would if the response had been delayed in the network.
   */
  joined(group: Bytes, identity: Identity): JoinResult {
    const rows = kafkaRows(this.keys.rows, toLatin1(group))
    const member = findMember(rows, identity)
    if ('error' in member) return member
    if (member.phase === 'joining') return this.waiting(group)
    const row = rows.group.get()!
    if (row.leader !== member.id) return joinedOf(row)
    const members = rows.members
      .all()
      .filter(({ protocols }) => protocols.includes(row.protocol))
      .map(each => ({ member: each.id, instance: each.instance, metadata: metadataOf(rows, each, row) }))
    return { ...joinedOf(row), members }
  }

  /** The response to SyncGroup. An assignment stays valid until the next generation, even if a rebalance has begun. */
  assignment(group: Bytes, request: InGeneration): SyncResult {
    const rows = kafkaRows(this.keys.rows, toLatin1(group))
    const member = findMember(rows, request)
    if ('error' in member) return member
    const { generation, isAssigned, state, protocolType, protocol } = rows.group.get()!
    if (generation !== request.generation) return rejected('REBALANCE_IN_PROGRESS')
    if (isAssigned)
      return {
        kind: 'assigned',
        bytes: (rows.assignments.get(member.id) ?? noAssignment).bytes,
        protocolType,
        protocol,
      }
    return state === 'CompletingRebalance' ? this.waiting(group) : rejected('REBALANCE_IN_PROGRESS')
  }

  private waiting(group: Bytes): Waiting {
    const name = toLatin1(group)
    // A grace period postpones the sweep, but not the deadline that a waiting member asks to apply.
    const dueMs = this.row(name)!.isGraced === true ? 0 : this.store.load(name)!.filedMs
    return { kind: 'waiting', dueMs }
  }

  /** A missing group has no offsets. */
  offsets(group: Bytes, streams: readonly number[] | null): KafkaOffset[] {
    const shared = this.store.load(toLatin1(group))
    if (shared === undefined) return []
    return (streams === null ? [null] : [...new Set(streams)])
      .flatMap(stream => this.store.offsets(shared, stream))
      .map(({ stream, partition, offset, metadata = '', leaderEpoch }) => ({
        stream,
        partition,
        offset,
        metadata,
        ...(leaderEpoch === undefined ? {} : { leaderEpoch }),
      }))
  }

  /** Like `offsets`, for a consumer that must not start at an offset that a transaction is about to replace (KIP-447). */
  stableOffsets(group: Bytes, streams: readonly number[] | null): FetchedOffset[] {
    const found = new Map<string, FetchedOffset>(
      this.offsets(group, streams).map(each => [partitionKey(each), each]),
    )
    const wanted = streams && new Set(streams)
    const pending = pendingRows(this.keys.rows, toLatin1(group)).all()
    for (const { stream, partition } of pending.flatMap(each => each.offsets))
      if (wanted?.has(stream) !== false)
        found.set(partitionKey({ stream, partition }), {
          stream,
          partition,
          offset: -1,
          metadata: '',
          isPending: true,
        })
    return [...found.values()]
  }

  age(group: Bytes, streams: readonly number[] | null): GroupAge {
    const shared = this.store.load(toLatin1(group))
    const wanted = streams && new Set(streams)
    const isWanted = (stream: number) => wanted?.has(stream) !== false
    const times = subscriptionTimeRows(this.keys.rows, toLatin1(group)).get() ?? []
    return {
      sinceMs: shared?.sinceMs ?? null,
      reads: (shared?.streams ?? []).map(({ stream }) => stream).filter(isWanted),
      subscribed: times.filter(([stream]) => isWanted(stream)),
    }
  }

  /** Like Kafka, it shows the protocol, metadata and assignments only of a stable group. */
  describe(group: Bytes): KafkaDescription | null {
    const rows = kafkaRows(this.keys.rows, toLatin1(group))
    const row = rows.group.get()
    if (row === undefined) return null
    const isStable = row.state === 'Stable'
    return {
      state: row.state,
      protocolType: row.protocolType,
      protocol: isStable ? row.protocol : '',
      members: rows.members.all().map(member => ({
        member: member.id,
        instance: member.instance,
        clientId: member.clientId,
        host: member.host,
        metadata: isStable ? metadataOf(rows, member, row) : '',
        assignment: isStable ? (rows.assignments.get(member.id) ?? noAssignment).bytes : '',
      })),
    }
  }

  /** Returns the group with the partitions of each member in the current generation, or undefined as `row` does. */
  overview(group: Bytes): KafkaOverview | undefined {
    const name = toLatin1(group)
    const rows = kafkaRows(this.keys.rows, name)
    const row = rows.group.get()
    if (row === undefined) return undefined
    const members = rows.members.all().map(member => ({
      ...member,
      lastMs: this.store.beatOf(name, member.id).lastMs,
      partitions: (row.isAssigned ? rows.assignments.get(member.id)?.partitions : undefined) ?? [],
    }))
    return { ...row, members, expiresAtMs: kafkaExpiryMs(this.store.load(name)!, row) }
  }
}

export interface KafkaOverview extends KafkaGroupRow {
  readonly expiresAtMs: number | null
  readonly members: readonly (KafkaMember & Pick<Assignment, 'partitions'> & { readonly lastMs: number })[]
}

function metadataOf(rows: KafkaRows, { id, protocols }: KafkaMember, { protocol }: KafkaGroupRow): string {
  return rows.metadata.get(id)![protocols.indexOf(protocol)]!
}
