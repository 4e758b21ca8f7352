/** The cluster as operators see and change it: its status, metrics and placement. */

import type { Job } from '../../../base/api/byte-progress.ts'
import type { DoublingStatus, NewNode, PinRole, PinState } from '../../../base/api/placement.ts'
import type { DiskState, MemberRecord, ReplicaLag } from '../../../core/gossip/member.ts'
import type { BackupRecord, PinRecord, RestoreRecord } from '../../../core/metadata/metadata.ts'
import type { ReplicaState, RowsDigest } from '../../shard/ports.ts'

export interface NodeMetrics {
  /** The last second in `rows`, in cluster time since 1970, or 0 if there is none yet. */
  readonly second: number
  /** One row per second, oldest first: reads, writes, failures, then latency buckets (lib/durations.ts). */
  readonly rows: readonly (readonly number[])[]
  /** Operations per second for each slot (api/heat.ts). */
  readonly heat: string
  /** How far the node's wall clock is ahead of the cluster time. */
  readonly clockAheadMs: number
  /** The size of each local replica. */
  readonly sizes?: readonly (readonly [shard: number, keys: number, bytes: number])[]
  readonly jobs?: readonly Job[]
  readonly stats: Readonly<Record<string, number>>
}

/** What one node does for a shard, per second. The rates of all nodes add up to those of the shard. */
export interface ShardRates {
  readonly shard: number
  readonly reads: number
  readonly writes: number
  readonly readBytes: number
  readonly writtenBytes: number
  /** The estimated microseconds of the main thread (load-meter.ts). */
  readonly load: number
}

export interface LoadReport {
  /** What each shard has cost its leader and one follower while this node led it. */
  readonly shards: readonly (readonly [shard: number, leader: number, follower: number])[]
  /** The load that no move takes away, such as the reads of clients that stay at this node. */
  readonly fixed: number
  /** What it costs this node to forward its own clients' calls to a shard, whenever another node leads it. */
  readonly forwarding?: readonly (readonly [shard: number, load: number])[]
  /** False while the node has not run for a whole measurement. */
  readonly isComplete: boolean
}

export interface RingLayout {
  readonly replicationFactor: number
  /** Virtual nodes in ring order: the position from 0 to 1, and the node. */
  readonly tokens: readonly (readonly [at: number, node: string])[]
  /** Each shard's position on the ring, from which its nodes are chosen. */
  readonly points: readonly number[]
}

export interface ClusterStatus {
  readonly clusterId: string
  /** Increases with every change of the cluster metadata. */
  readonly epoch: number
  /** The cluster's feature level, or 0 until the metadata is known. */
  readonly level: number
  /** The cluster time in ms since 1970, or 0 until this node knows it. */
  readonly timeMs: number
  readonly shardCount: number
  /** The shard epoch. Absent: 0. */
  readonly doublings?: number | undefined
  readonly isShardCountAuto?: true | undefined
  /** Present if the count changes only on request, and should be raised. */
  readonly shardCountAdvice?: { readonly shardCount: number; readonly cause: string } | undefined
  readonly replicationFactor?: number
  readonly nodes: readonly NodeStatus[]
  readonly shards: readonly ShardStatus[]
  readonly meta: ShardStatus
  /** The replicas that are not in sync, by shard. */
  readonly lagging: readonly ReplicaLag[]
  readonly rebalance: RebalanceStatus
  /** Ordered by shard. Absent: none. */
  readonly pins?: readonly PinStatus[]
  /** Client calls are rejected until the restore completes. */
  readonly isRestoring: boolean
  /** Clients are rejected, and the restore has not started yet. */
  readonly awaitsRestore?: boolean
  readonly restore?: RestoreRecord | undefined
  /** Scheduled backups, latest first. */
  readonly backups: readonly BackupRecord[]
  readonly archives: readonly ArchiveStatus[]
  /** The numbers of the databases that are full or shrunk (eviction/ports.ts). Absent if there are none. */
  readonly databasePressure?: { readonly full: number[]; readonly shrunk: number[] } | undefined
}

export interface NodeStatus {
  readonly nodeId: string
  readonly address: string
  readonly clientAddress: string
  readonly state: MemberRecord['state']
  readonly zone: string
  /** Absent until the node has registered it. */
  readonly machine?: string
  readonly replicas: number
  readonly leaders: number
  /** Set while the node is being removed, whatever its state. */
  readonly leaving?: true
  /** The size of its replicas, and the free space of its disk. Absent if unknown. `data` is null until it has been measured. */
  readonly bytes?: { readonly data: number | null; readonly free: number }
  /** Its estimated load in percent of a core. Absent if unknown. */
  readonly loadPercent?: number
  /** The shard that causes the largest part of that load. Absent on an idle node. */
  readonly busiestShard?: {
    readonly shardId: number
    readonly loadPercent: number
    readonly limitPercent: number
  }
  /** Absent if the disk is healthy. */
  readonly disk?: DiskState
  /** Time since the responding node last received anything from it. Absent if unknown. */
  readonly silentMs?: number
  /** The highest feature level that it allows. */
  readonly level: number
  /** The higher level that its release supports, if `feature_level_max` holds it back. */
  readonly releaseLevel?: number
  /** The version of its program. Absent if unknown. */
  readonly version?: string
  /** Its Redis Cluster port, on the hosts of its addresses. 0 or absent if disabled. */
  readonly redisClusterPort?: number
  /** Digest of its access rules. Empty or absent if it has none. */
  readonly rules?: string
  /** The kinds of credential files that have changed and that the node could not reload. */
  readonly failedReloads?: string
  /** See `MemberDetails`. */
  readonly failures?: { readonly messages: string[] }
  /** How its backup settings differ from the cluster's. */
  readonly backupMismatch?: string
  /** Where a second process with a copy of the node's data directory was recently rejected. */
  readonly duplicateAddress?: string
  /** The number of its replicas that held committed entries which the cluster has lost. */
  readonly divergedReplicas?: number
  /** Its replicas that have committed entries and apply none. */
  readonly stuck?: { readonly shardIds: number[] }
  /** The node refuses connections. This is known before gossip suspects the node. */
  readonly isUnreachable?: boolean
  /** How far the node's wall clock is ahead of the cluster time. */
  readonly clockAheadMs?: number
  /** When the first of its TLS certificates expires, in ms since 1970. Absent without TLS. */
  readonly certificateExpiresMs?: number
}

/** Tracks the cluster time by the machine's boot clock, which survives process restarts and system sleep. */
export interface ClockMemory {
  /** Returns the saved time plus the time elapsed since, in ms since 1970, or null if unknown. */
  load(): number | null
  keep(clusterMs: number): void
  /** The last time that an earlier process saved, which is at most an hour before that process ended. It also survives a reboot. */
  readonly lastMs?: number | undefined
}

/** Durably stores the address of a member of the node's former cluster (former-cluster.ts). */
export interface FormerPeer {
  load(): string | null
  keep(address: string | null): void
}

/** The state of a node's disk. */
export interface NodeDisk {
  readonly state: Exclude<DiskState, 'hung'>
  /** Below this much free space, only deletions may use the rest. */
  readonly lastBytes?: number
  readonly freeBytes: number
  cacheSpace?(): CacheSpace
  /** See `FreeSpace`. */
  noteCheckpoint?(why: string | null): void
  /** See `MemberDetails.failures`. */
  readonly failure?: string | null
}

export interface CacheSpace {
  /** What can be written before the disk is nearly full. It is negative beyond that point. */
  readonly spareBytes: number
  /** The space that databases with eviction must leave spare. */
  readonly marginBytes: number
}

export interface ShardStatus {
  readonly shardId: number
  /** Half-open range of slots. */
  readonly slots: readonly [from: number, to: number]
  readonly term: number
  readonly leader: string | null
  /** How long this node has known no leader. Absent while it knows one. */
  readonly leaderlessMs?: number
  /** The keys that have been locked for over 3 s, and the shard that decides the oldest of their transactions. */
  readonly locked?: { readonly keys: number; readonly primary: number }
  /** The node failures that it survives if all its voters are up. */
  readonly failuresTolerated?: number
  readonly voters: readonly string[]
  readonly learners: readonly string[]
  readonly applied: number
}

/** A shard that needs a node to keep running. Every reason except `only_voter` ends by itself. */
export interface StopBlocker {
  readonly shard: number
  readonly reason: 'not_in_sync' | 'no_leader' | 'changing_voters' | 'out_of_reach' | 'only_voter'
  /** The other voters that are not in sync. */
  readonly lagging: readonly ReplicaLag[]
}

export interface RebalanceStatus {
  /** The leaders that are about to move. They are counted once no replica moves. */
  readonly leadersToMove?: number
  /** The node on which the leaders have gathered. */
  readonly gatheredOn?: string
  readonly state: 'idle' | 'running' | 'paused' | 'blocked'
  readonly movesDone: number
  readonly movesTotal: number
  /** The remaining moves to nodes that are down or full. Absent: 0. */
  readonly movesBlocked?: number
  readonly bytesDone: number
  readonly bytesTotal: number
  readonly bytesPerSecond: number
  readonly etaSeconds: number | null
  readonly blockedBy: string | null
  /** What the moves in progress mostly wait for. Absent if that is not known. */
  readonly limitedBy?: string
  /** Whether an operator has stopped moves from yielding to clients. */
  readonly isFullSpeed?: boolean
  /** Present while a doubling of the shards is due or in progress. */
  readonly doubling?: DoublingStatus
}

/** Keeps the data of diverged replicas for the operator. */
export interface QuarantineStore {
  /** Saves the rows durably and returns where they are. `streams` maps stream IDs to names. */
  save(
    group: number,
    replica: number,
    rows: ReplicaState,
    streams: ReadonlyMap<number, string>,
  ): Promise<string>
  /** The number of saved replicas that the operator has not removed. */
  count(): number
}

export interface ReplicaDigest {
  readonly node: string
  readonly replica: number
  /**
   * - equal: it matches the others.
   * - odd: it differs from the majority and was quarantined.
   * - disputed: there is no majority.
   * - waiting: it did not reach the entry in time.
   * - silent: its node did not respond.
   * - passed: it moved past the entry without computing a digest.
   * - unknown, quarantined: the node has no usable replica.
   */
  readonly state: 'equal' | 'odd' | 'disputed' | 'waiting' | 'silent' | 'passed' | 'unknown' | 'quarantined'
  readonly digest: RowsDigest | null
}

export interface VerifyResult {
  readonly shard: number
  /** The index at which the replicas were compared. */
  readonly index: number
  /** `incomplete` means that the digests received agree, but some are missing. */
  readonly verdict: 'equal' | 'differs' | 'incomplete'
  readonly replicas: readonly ReplicaDigest[]
}

export interface MoveRequest {
  readonly shard: number
  readonly role: PinRole
  readonly to: string
  /** The node that gives up its replica. If null, the placement chooses it. */
  readonly from: string | null
}

export interface PinStatus extends PinRecord {
  readonly state: PinState
}

export interface ClusterChange {
  readonly add: readonly NewNode[]
  readonly remove: readonly string[]
  /** Null keeps the current one. */
  readonly replicationFactor: number | null
  readonly shardCount?: number | undefined
}

/** One password of a user, and its use at a node. */
export interface PasswordUse {
  readonly user: string
  /** The start of its salt. */
  readonly id: string
  /** Whether the user has a newer one. */
  readonly isOld: boolean
  /** The open connections that its removal would close. */
  readonly connections: number
  /** When a caller last presented it, in ms since 1970; 0 if none has since the node started. */
  readonly usedMs: number
}

export interface ArchiveStatus {
  readonly id: string
  readonly location: string
  /** The time through which the archive is complete. Null if its writer has not reported one to this process. */
  readonly throughMs: number | null
  /** The age of `throughMs`. If that is null, the time for which this process has waited for a report. */
  readonly lagMs: number
  /** `starting`: there is no backup to roll forward from yet. `gap`: entries were lost, and there is no later backup yet. */
  readonly state: 'starting' | 'covered' | 'gap'
  /** Empty unless the writer reports a failure. */
  readonly error: string
}

/** What an administrative call has decided to do (meta-requests.ts): send one command, or only respond. */
export type MetaPlan<Response> =
  | {
      readonly command: string
      readonly request: object
      /** Whether the command has changed nothing because of a concurrent change, so that the call must plan again. */
      readonly isOutdated?: (response: Response) => boolean
    }
  | { readonly response: Response }

export interface Decision<Response> {
  readonly response: Response
  /** Whether the call was a retry, whose response comes from the session. */
  readonly isRepeated: boolean
}

/** The session of a request to the meta shard, as JSON. */
export interface Once {
  /** The ID in hexadecimal. */
  readonly session: string
  readonly sequence: number
  readonly ackedBelow: number
  /** The cluster time after which a leader rejects this attempt. Absent if the sender does not know the time. */
  readonly untilMs?: number | undefined
}
