import type { DatabaseLimit } from '../../base/api/databases.ts'
import type { PlacementLoads } from '../../base/api/loads.ts'
import type { PinRole } from '../../base/api/placement.ts'
import type { Partitioner } from '../../base/api/streams/partitioner.ts'
import type { FenceRequest } from '../commands/geo/fence-request.ts'
import type { Member } from '../raft/member.ts'
import type { TopicConfigs } from './topic-configs.ts'

/**
 * The group ID of the meta shard, which holds the cluster metadata: the members, the cluster's settings, each shard's
 * replicas as of its last operation, and the open operations. The metadata is stored as rows and replicated like any
 * shard. Every node has a replica, so it can read the metadata locally without a separate protocol.
 */
export const metaGroup = 4096

export interface ClusterSettings {
  readonly shardCount: number
  readonly replicationFactor: number
  readonly vNodeCount: number
}

const settingNames: Readonly<Record<keyof ClusterSettings, string>> = {
  shardCount: 'shard_count',
  replicationFactor: 'replication_factor',
  vNodeCount: 'v_node_count',
}

/**
 * Describes every explicit setting of a node that conflicts with the cluster's. Returns null if there is none. Once an operator
 * has changed the replication factor, or the shards have doubled, a node's own value does not conflict:
 * it must still restart with the settings that it had.
 */
export function differencesOf(
  expected: Partial<ClusterSettings>,
  {
    settings: actual,
    hasFactorChanged,
    doublings,
  }: Pick<ClusterRow, 'settings' | 'hasFactorChanged' | 'doublings'>,
): string | null {
  const found: string[] = []
  for (const [name, text] of Object.entries(settingNames) as [keyof ClusterSettings, string][]) {
    const value = expected[name]
    if (value === undefined || value === actual[name]) continue
    if (name === 'replicationFactor' && hasFactorChanged) continue
    if (name === 'shardCount' && doublings !== undefined) continue
    const hint = name === 'vNodeCount' ? '' : ` ("roundhouse ${text.replace('_', '-')}" changes it)`
    found.push(`${text} is ${value} here and ${actual[name]} in the cluster${hint}`)
  }
  return found.length === 0 ? null : found.join('; ')
}

/** Extracts the known numeric settings from a peer's request and ignores everything else. */
export function expectedOf(value: unknown): Partial<ClusterSettings> {
  if (typeof value !== 'object' || value === null) return {}
  const numbers = Object.entries(value).filter(
    ([name, each]) => Object.hasOwn(settingNames, name) && typeof each === 'number',
  )
  return Object.fromEntries(numbers)
}

/** A node is `joining` until its meta replica has caught up, `leaving` while it is drained, and `left` permanently. */
export type MembershipState = 'joining' | 'member' | 'leaving' | 'left'

/** The placeholder store ID of a node whose directory is lost (`replace`). Real store IDs are random. */
export const storeExpected = 'expected'

export interface NodeRecord {
  readonly nodeId: string
  /** The ID of the node's data directory. With `storeExpected`, the next directory that joins is accepted. */
  readonly storeId: string
  /** The directory that was declared lost, if any. It is rejected if it reappears. */
  readonly lostStoreId?: string
  readonly peerAddress: string
  readonly clientAddress: string
  readonly zone: string
  /** The name of its machine. Absent below feature level 14. */
  readonly machine?: string
  readonly state: MembershipState
  /** The ID of the node's meta replica. */
  readonly metaReplica: number
  /** The feature level that the node supports. The default is 1. */
  readonly level?: number
  /** How often its leave was canceled. Absent: never. */
  readonly cancels?: number
}

/**
 * The target voters and learners of one group. The group's leader moves toward the target step by step, and a new
 * leader continues from the configuration that it finds.
 */
export interface Operation {
  /** Increases across all groups. A group never takes a step of an operation older than its latest one. */
  readonly id: number
  readonly voters: readonly Member[]
  readonly learners: readonly Member[]
  /** Why and when it was opened, for the event log. Absent below feature level 6. */
  readonly cause?: string
  readonly openedMs?: number
}

export interface ShardRecord {
  /** The group's first voter. */
  readonly birth: Member
  /** The voters when the last operation closed. The group's own configuration may be newer. */
  readonly voters: readonly Member[]
  readonly learners: readonly Member[]
  /** The log index of that configuration. */
  readonly index: number
  readonly operation: Operation | null
  /** The members of replaced operations. They may be part of the configuration until the next operation closes. */
  readonly former: readonly Member[]
  /**
   * Replicas that are corrupt or whose disk is lost. Each is replaced under a new ID, and the old ID never counts
   * again.
   */
  readonly unfit: readonly number[]
  /** When an operator last forced the configuration, if ever (shard/replica/forced.ts). */
  readonly forcedAt?: number
  /**
   * The first replica ID that a forced meta shard may have forgotten. The group may depend on a replica with such an ID until the next
   * operation or report replaces this record with the group's own configuration.
   */
  readonly forgottenFrom?: number
}

/** The row `cluster` (rows.ts). */
export interface ClusterRow {
  readonly clusterId: string
  readonly settings: ClusterSettings
  /** Present once an operator has changed the replication factor. */
  readonly hasFactorChanged?: true
  /** The shard epoch. Absent: 0. */
  readonly doublings?: number
  /** Present if the cluster doubles its shards by itself. */
  readonly isShardCountAuto?: true
  readonly doubling?: DoublingRecord
  /** The number of the latest hold of a doubling, which is the time of its start by the log clock of the meta shard. */
  readonly lastHold?: number
  /** Increases with every change. */
  readonly epoch: number
  readonly isPaused: boolean
  /** Present while moves must not yield to clients. */
  readonly isFullSpeed?: true
  /** The cluster's feature level. The default is 1. */
  readonly level?: number
  readonly nextReplica: number
  readonly nextOperation: number
  /** The number of shard replicas that operations have added since the cluster was created. */
  readonly movesDone: number
  /** The ID of the next stream. Absent until the first stream is created. */
  readonly nextStream?: number
  /** The restore in progress, if any. */
  readonly restore?: RestoreRecord
  /** The number of restores that have made the latest backup outdated. Absent: 0. */
  readonly restoresEnded?: number
  /** The number of the latest rewind. */
  readonly rewinds?: number
  /** The scheduled backups, newest first. */
  readonly backups?: readonly BackupRecord[]
  readonly backupTarget?: BackupTarget
  readonly archives?: readonly ArchiveRecord[]
  /** The databases whose limit was ever changed, in order. */
  readonly databases?: readonly DatabaseLimit[]
}

export interface ClusterMetadata extends Omit<ClusterRow, 'rewinds'> {
  /** Ordered by shard. Absent if nothing was ever pinned. */
  readonly pins?: readonly PinRecord[]
  /** Absent while replicas are balanced by count alone. */
  readonly sizes?: SizesRecord
  /** The last uneven load that called for moves (node/control/next-loads.ts). */
  readonly loads?: PlacementLoads
  readonly target?: TargetRecord
  /** Present during a doubling. */
  readonly children?: ChildIds
  /** The cluster's feature level (feature-level.ts). It is at least `levelMin`, and never falls. */
  readonly level: number
  /** Present while the meta shard still records a level below `levelMin`. */
  readonly recordedLevel?: number
  readonly nodes: readonly NodeRecord[]
  /** The record of each group, including the meta shard. */
  readonly shards: ReadonlyMap<number, ShardRecord>
  /** The streams by name. */
  readonly streams: ReadonlyMap<string, StreamRecord>
  /** The streams that the restore in progress has not published yet (staged-streams.ts), by name. */
  readonly stagedStreams?: ReadonlyMap<string, StreamRecord> | undefined
  /** The next stream ID. This copy of the metadata knows nothing about this ID or higher ones. */
  readonly nextStream: number
  /** Absent if no fence was ever created. */
  readonly fences?: FenceCatalog
}

/** The doubling in progress (doubling.ts). */
export interface DoublingRecord {
  /** Further doublings follow until the cluster has this many shards. */
  readonly targetCount: number
  readonly cause: string
  /** The operator has accepted that fences send an object's later events to another partition. */
  readonly isForced?: true | undefined
  /** By the log clock of the meta shard. */
  readonly startedMs: number
  /** While it is `splitting`, the settings already have the new count. */
  readonly phase: 'preparing' | 'holding' | 'splitting'
  /** The share of the rows that the replicas have copied. */
  readonly percent: number
  /** Why the doubling makes no progress, if it makes none. The text continues the words "it waits for". */
  readonly waitsFor?: string | undefined
}

/** The ID of each replica's first child, by the replica's ID. The second child has the next ID. */
export type ChildIds = Readonly<Record<number, number>>

/** An operator's choice of a node for a replica or the leader of a shard (placement.ts). */
export interface PinRecord {
  readonly shard: number
  readonly nodeId: string
  readonly role: PinRole
}

/** Coarse measurements, which the meta leader renews only when they matter (node/control/next-sizes.ts). */
export interface SizesRecord {
  /** The size of one replica of each shard. */
  readonly shardBytes: readonly number[]
  /** The space that each node has for replicas, used or not. */
  readonly capacities: readonly { readonly nodeId: string; readonly bytes: number }[]
  /** Present while the sizes are estimates: a doubling gives each child half of its parent's size until the children have been measured. */
  readonly isAssumed?: true
}

/** The latest result of balancing by size and load (node/control/sized-target.ts). It stays after its moves are complete. */
export interface TargetRecord {
  /** A hash of the members, replication factor, pins, sizes and loads for which this target is valid. */
  readonly basis: string
  readonly moves: readonly TargetMove[]
  /** The leaders of `loads.shards`, in their order. */
  readonly leaders?: readonly string[]
}

export interface TargetMove {
  readonly shard: number
  /** All nodes that will hold the shard. */
  readonly nodes: readonly string[]
  /** The node whose bytes or load caused the move, and what it held relative to its share. */
  readonly relieves?: { readonly nodeId: string; readonly percent: number; readonly isLoad?: true }
}

/** An entry in the stream catalog (streams.ts). */
export interface StreamRecord {
  readonly name: string
  /** Never reused, even if the name is. */
  readonly id: number
  readonly partitions: number
  /** The slot of each partition (partition-slots.ts). If absent, the slots follow from the name. */
  readonly slots?: readonly number[]
  /** When the stream gained partitions, and how many it had before (partition-growth.ts). Oldest first. */
  readonly growths?: readonly { readonly atMs: number; readonly from: number }[]
  /** Null disables retention by age. */
  readonly retentionMs: number | null
  /** The size limit per partition. Null disables retention by size. */
  readonly retentionBytes: number | null
  /** The age at which a record is removed if a later one has the same key. Absent if the stream is not compacted. */
  readonly compactAfterMs?: number
  /** Absent: `xxhash64`. */
  readonly partitioner?: Partitioner
  /** Absent if no Kafka client has set any. */
  readonly configs?: TopicConfigs
  /** The number of changes to this record since feature level 6. Absent: 0. */
  readonly revision?: number
  /** The creation time by the log clock of the meta shard. */
  readonly createdMs: number
  /** The nonce of the request that created the stream. */
  readonly nonce: number
  /** The restore that has staged it, if any. */
  readonly restoreId?: string
  /** The ID of the stream that had this name at the time of staging. A resumed restore still has to evict that stream's readers. */
  readonly replacedId?: number
  /** If rewinds have replaced or brought back this stream, the first stream of that series. Kafka clients know the topic by its ID. */
  readonly origin?: { readonly id: number; readonly nonce: number }
}

/** Whether the replica has left its group permanently, so that its data may be deleted. */
export function isOut(metadata: ClusterMetadata, group: number, replica: number): boolean {
  const record = metadata.shards.get(group)
  if (record === undefined || record.voters.some(member => member.replica === replica)) return false
  // An ID that this copy has not assigned belongs to a later or a forgotten operation, so nothing is known about it.
  if (replica >= (record.forgottenFrom ?? metadata.nextReplica)) return false
  return !namedBy(record).some(member => member.replica === replica)
}

/** Finds the group of a replica that has lost its configuration. Returns null if no group names it. */
export function groupNaming(metadata: ClusterMetadata, replica: number): number | null {
  for (const [group, record] of metadata.shards)
    if (namedBy(record).some(member => member.replica === replica)) return group
  return null
}

export function memberIdsOf(nodes: readonly NodeRecord[]): string[] {
  return nodes.flatMap(({ nodeId, state }) => (state === 'member' ? [nodeId] : []))
}

export function membersOf(record: ShardRecord): readonly Member[] {
  return [...record.voters, ...record.learners]
}

/** All members that the record names: those of its open operation, its own, and those of replaced operations. */
export function namedBy({ operation, voters, learners, former }: ShardRecord): readonly Member[] {
  return [...(operation?.voters ?? []), ...(operation?.learners ?? []), ...voters, ...learners, ...former]
}

/** A scheduled backup, taken by a node. */
export interface BackupRecord {
  /** The node that took it. The directory may exist only on that node. */
  readonly nodeId: string
  readonly directory: string
  /** In ms since 1970. */
  readonly startedMs: number
  readonly finishedMs: number
  readonly keys: number
  readonly records: number
  readonly bytes: number
  /** Empty if the backup succeeded. */
  readonly error: string
  /** The cluster's `restoresEnded` when the backup started. Absent: 0. */
  readonly restoresEnded?: number
  /** Why older backups could not be deleted after this complete one. */
  readonly retentionError?: string
}

/** Where the scheduled backups go (backup-target.ts). */
export interface BackupTarget {
  readonly location: string
  /** Empty without encryption. */
  readonly keyId: string
  /** Counts the changes. */
  readonly revision: number
}

/** An archive that follows the logs (archives.ts). */
export interface ArchiveRecord {
  readonly id: string
  /** Where its files are, for operators. */
  readonly location: string
  /** The epoch at which its current writer took over, and the nonce of that request. */
  readonly writer: number
  readonly nonce: number
  /** Whether a backup exists from which its latest entries can be rolled forward. Absent before its first backup. */
  readonly coverage?: 'covered' | 'gap'
}

/** The progress of a restore, stored so that another machine can resume it. */
export interface RestoreRecord {
  /** The restoring client's own record of its progress. */
  readonly note: string
  /** Whether client requests are rejected until the restore ends, so that clients never see partial data. */
  readonly holdsClients: boolean
  /** The cluster was created with `await_restore`. The note is empty until a restore starts, and any restore holds clients. */
  readonly isAwaited?: true
  /** Absent below feature level 7, and for a client of an earlier release. */
  readonly id?: string | undefined
  readonly rewind?: RewindRecord
}

/** A restore that holds the shards (rewinds.ts). */
export interface RewindRecord {
  /** Above that of every earlier rewind. The shards store it. */
  readonly number: number
  /** In `holding`, no data has changed yet. From `releasing` on, no further data changes. */
  readonly phase: 'holding' | 'changing' | 'releasing'
  /** Identifies the data that it changes. */
  readonly selection: string
  /** The arguments of the `roundhouse` commands that `status` suggests. Without an archive, there is no command to undo the rewind. */
  readonly resumeCommand: readonly string[]
  readonly undoCommand?: readonly string[] | undefined
  /** A time after the last write of a client and before the rewind's first change. Absent if the rewind has changed nothing. */
  readonly undoMs?: number
  /** When the command that runs the rewind last reported, by the log clock of the meta shard. */
  readonly seenMs: number
}

/**
 * An entry in the fence catalog, which is one row of the meta shard. The catalog's version rises with every change. A
 * shard receives all fences of a version at once (keyspace/geo/fences.ts), either on request or when its leader notices
 * the change in the metadata.
 */
export interface FenceRecord extends FenceRequest {
  /** Never reused, even if the name is. */
  readonly id: number
  readonly streamId: number
  /** In ms since 1970, by the log clock of the meta shard. */
  readonly createdMs: number
  /** See fence-ranges.ts. If it is absent, as below feature level 16, or lower than the shard count, the ranges are the shards. */
  readonly rangeCount?: number
}

export interface FenceCatalog {
  readonly version: number
  readonly nextFence: number
  readonly fences: readonly FenceRecord[]
}
