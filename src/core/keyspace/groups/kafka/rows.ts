import { type Bytes, equalBytes, fromLatin1, fromUtf8, toLatin1, toUtf8 } from '../../../../base/lib/bytes.ts'
import type { TransactionRef } from '../../producers/rows.ts'
import type { RowStore } from '../../rows/row-store.ts'
import { endOf } from '../../rows/rows.ts'
import type { Strategy } from '../assignment.ts'
import { groupKeys, type OffsetRow, type Partition, type Subscription } from '../rows.ts'

/**
 * The rows that a group has in addition to those of ../rows.ts while Kafka clients use it. They require feature level 5.
 *
 * ```
 *  'o' 'k' name              KafkaGroupRow
 *  'o' 'n' name 0 member     KafkaMember
 *  'o' 'p' name 0 member     the metadata of each of its protocols
 *  'o' 'a' name 0 member     its Assignment
 *  'o' 't' name 0 producer   its PendingOffsets, from feature level 11
 *  'o' 'c' name 0 member     Consumer, from feature level 12
 *  'o' 'l' name 0            when the group stopped reading each stream, from feature level 12 and in any protocol
 *  'o' 's' name 0            when the group subscribed to each stream, from feature level 15
 * ```
 * The values are JSON, with the clients' opaque bytes in base64. Metadata and assignments can be large, so they have rows
 * of their own, which heartbeats and commits do not read.
 */
export type KafkaState = 'Empty' | 'PreparingRebalance' | 'CompletingRebalance' | 'Stable'

export interface KafkaGroupRow {
  state: KafkaState
  generation: number
  /** Such as `consumer` or `connect`. Empty if the group has never had a member. */
  protocolType: string
  /** The protocol and the leader of the generation. */
  protocol: string
  leader: string
  /** The leader has sent the assignments of the generation. */
  isAssigned: boolean
  /** When the rebalance began or, once it has a generation, when that began. */
  sinceMs: number
  /** The first rebalance of an empty group waits for more members until this time. It is 0 afterward. */
  delayedUntilMs: number
  /** The Raft term of the last write. */
  term: number
  /** When the shard last became available again. Members could not reach it before, so no timeout starts earlier. */
  resumedMs: number
  /** The timeouts have been extended for all stalls up to this time. Like `isGraced`, it requires feature level 6. */
  stalledUntilMs?: number
  /** A sweep has found a deadline that had passed, and no request has arrived since. */
  isGraced?: boolean
  /** When the group was last saved. It requires feature level 9, and replaces `resumedMs`. */
  savedMs?: number
  /** IDs that MEMBER_ID_REQUIRED has handed out, and that have not joined yet. */
  pending: readonly { readonly id: string; readonly sinceMs: number; readonly sessionMs: number }[]
  /** Only a large group has it, from feature level 13 (shortcuts.ts). */
  tally?: Tally
}

export interface Tally {
  /** The number of members in that phase. */
  readonly joining: number
  /** The sum over all members. */
  readonly metadataLength: number
  /** Protocols that every member supports. There is at least one. */
  readonly protocols: readonly string[]
}

/**
 * - joining: it waits for the response to JoinGroup.
 * - joined: it is in the generation and has not sent SyncGroup.
 * - syncing: it waits for the response to SyncGroup.
 * - synced: nothing is pending.
 */
export type Phase = 'joining' | 'joined' | 'syncing' | 'synced'

export interface KafkaMember {
  readonly id: string
  /** The `group.instance.id` of a static member. */
  readonly instance: string | null
  readonly clientId: string
  readonly host: string
  readonly joinedMs: number
  readonly sessionMs: number
  readonly rebalanceMs: number
  /** In order of preference. */
  readonly protocols: readonly string[]
  /** The length of its longest metadata, in base64. */
  readonly metadataLength: number
  readonly reads: readonly Subscription[]
  phase: Phase
}

export const assignors = ['uniform', 'range'] as const
export type Assignor = (typeof assignors)[number]

export const assignorOf = (strategy: Strategy): Assignor => (strategy === 'range' ? 'range' : 'uniform')

/** What a member of the consumer protocol has besides its rows in ../rows.ts. */
export interface Consumer
  extends Pick<KafkaMember, 'id' | 'instance' | 'clientId' | 'host' | 'sessionMs' | 'rebalanceMs'> {
  readonly rack: string | null
  /** The user whose rights decide what `pattern` matches. */
  readonly user: string | null
  /** Sorted, without duplicates. */
  readonly topics: readonly string[]
  /** A regular expression for further topics, or empty. */
  readonly pattern: string
  /** The group uses the assignor that most members name. */
  readonly assignor: Assignor | null
  /** The member still has this epoch if the response with the current one was lost. */
  readonly previousEpoch: number
}

export interface Assignment {
  readonly bytes: string
  /** What the bytes mean, if the protocol type is `consumer`. */
  readonly partitions: readonly { readonly stream: number; readonly partitions: readonly number[] }[]
}

export const noAssignment: Assignment = { bytes: '', partitions: [] }

export function newKafkaGroup(): KafkaGroupRow {
  return {
    state: 'Empty',
    generation: 0,
    protocolType: '',
    protocol: '',
    leader: '',
    isAssigned: false,
    sinceMs: 0,
    delayedUntilMs: 0,
    term: 0,
    resumedMs: 0,
    pending: [],
  }
}

/** The rows under one prefix, by member ID. */
export class JsonRows<Value> {
  private readonly rows: RowStore
  private readonly prefix: string

  constructor(rows: RowStore, prefix: string) {
    this.rows = rows
    this.prefix = prefix
  }

  get(id = ''): Value | undefined {
    const bytes = this.rows.get(this.keyOf(id))
    return bytes && JSON.parse(toUtf8(bytes))
  }

  /** Returns the values in ID order. */
  all(): Value[] {
    return Array.from(this.rows.range(this.prefix, endOf(this.prefix)), ([, row]) => JSON.parse(toUtf8(row)))
  }

  put(value: Value, id = ''): void {
    const bytes = fromUtf8(JSON.stringify(value))
    const old = this.rows.get(this.keyOf(id))
    if (old === undefined || !equalBytes(old, bytes)) this.rows.put(this.keyOf(id), bytes)
  }

  delete(id = ''): void {
    if (this.rows.get(this.keyOf(id)) !== undefined) this.rows.delete(this.keyOf(id))
  }

  private keyOf(id: string): string {
    return this.prefix + toLatin1(fromUtf8(id))
  }
}

export interface PendingOffset extends Partition, Pick<OffsetRow, 'offset' | 'metadata' | 'leaderEpoch'> {
  /** See `StageRequest`. */
  readonly order: number
  readonly stagedMs: number
}

export interface PendingOffsets {
  /** The transactional ID. */
  readonly id: string
  readonly transaction: TransactionRef
  readonly offsets: readonly PendingOffset[]
}

/** Yields the pending offsets of all groups in a shard. */
export function* allPending(rows: Pick<RowStore, 'range'>): Generator<[group: Bytes, PendingOffsets]> {
  const prefix = groupKeys.allPendingOffsets
  for (const [key, row] of rows.range(prefix, endOf(prefix)))
    yield [fromLatin1(key.slice(prefix.length, key.lastIndexOf('\0'))), JSON.parse(toUtf8(row))]
}

export function pendingRows(rows: RowStore, name: string): JsonRows<PendingOffsets> {
  return new JsonRows(rows, groupKeys.pendingOffsets(name))
}

export function consumerRows(rows: RowStore, name: string): JsonRows<Consumer> {
  return new JsonRows(rows, groupKeys.consumers(name))
}

export function leftStreamRows(
  rows: RowStore,
  name: string,
): JsonRows<(readonly [stream: number, ms: number])[]> {
  return new JsonRows(rows, groupKeys.leftStreams(name))
}

export function subscriptionTimeRows(
  rows: RowStore,
  name: string,
): JsonRows<(readonly [stream: number, ms: number])[]> {
  return new JsonRows(rows, groupKeys.subscriptionTimes(name))
}

export type KafkaRows = ReturnType<typeof kafkaRows>

export function kafkaRows(rows: RowStore, name: string) {
  return {
    group: new JsonRows<KafkaGroupRow>(rows, groupKeys.kafkaGroup(name)),
    members: new JsonRows<KafkaMember>(rows, groupKeys.kafkaMembers(name)),
    metadata: new JsonRows<readonly string[]>(rows, groupKeys.kafkaMetadata(name)),
    assignments: new JsonRows<Assignment>(rows, groupKeys.kafkaAssignments(name)),
  }
}
