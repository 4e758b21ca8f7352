import type { Clock } from '../../base/lib/clock.ts'
import type { Logger } from '../../base/lib/logger.ts'
import type { Random } from '../../base/lib/prng.ts'
import type { Release } from '../../core/commands/machine/release.ts'
import type { BackupSettings } from '../../core/gossip/member.ts'
import type { ClusterSettings } from '../../core/metadata/metadata.ts'
import type { Hash64 } from '../../core/ring/ring.ts'
import type { HostLimits } from '../shard/loop/host-options.ts'
import type { Journal, ReplicaRecovery, StateStore } from '../shard/ports.ts'
import type { RaftSettings } from '../shard/replica/replica-options.ts'
import type { ClockMemory, FormerPeer, NodeDisk, PasswordUse, QuarantineStore } from './control/ports.ts'
import type { BacklogStore } from './event-log/ports.ts'
import type { Peers } from './ports.ts'
import type { ScriptThreads } from './scripts/ports.ts'

/** A node's identity, settings and I/O dependencies. */
export interface NodeOptions {
  readonly nodeId: string
  readonly storeId: string
  /** Null if the data directory does not belong to a cluster yet. */
  readonly clusterId: string | null
  /** Incremented on every start from this directory. Gossip uses it as the incarnation number. */
  readonly startCount: number
  readonly peerAddress: string
  readonly clientAddress: string
  readonly zone: string
  /** If absent, only the host of `peerAddress` tells which nodes share a machine. */
  readonly machine?: string
  /** The version of the program, for the cluster status. */
  readonly version?: string
  /** The Redis Cluster port. 0 or absent if disabled. */
  readonly redisClusterPort?: number
  /** See `MemberDetails`. */
  readonly hasQuietClients?: () => boolean
  /** Digest of the current access rules. Empty or absent if there are none. */
  readonly rules?: () => string
  /** The kinds of credential files that have changed and could not be reloaded. */
  readonly failedReloads?: () => readonly string[]
  /** The lasting failures outside the node's own components (`MemberDetails`). Null stands for work that succeeds. */
  readonly failures?: () => readonly (string | null)[]
  /** Absent without scheduled backups. */
  readonly backups?: BackupSettings
  readonly passwordUse?: () => readonly PasswordUse[]
  /** When the first of the current TLS certificates expires, in ms since 1970. Absent without TLS. */
  readonly certificateExpiresMs?: () => number
  /** The node's memory limit, or else the memory of its machine. */
  readonly memoryBytes?: number
  /** Its CPU quota in percent of a core, if it has one. */
  readonly cpuLimitPercent?: number | undefined
  /** Addresses to contact to find a cluster. */
  readonly seeds: readonly string[]
  readonly isBootstrap: boolean
  /** If this node bootstraps the cluster, clients are rejected until a restore has finished. */
  readonly awaitsRestore?: boolean
  /** How long the node waits for a heartbeat of its former cluster before it bootstraps a new one. Absent: it does not wait. */
  readonly bootstrapWaitMs?: number
  /** The operator wants an empty cluster, even if heartbeats or backups show that there was an earlier one. */
  readonly startsEmpty?: boolean
  /** Resolves with the path of any backup in the node's backup directory, or null. Rejects if that cannot be read. */
  readonly findBackup?: () => Promise<string | null>
  /** If absent, a restart forgets that the node's former cluster has called. */
  readonly formerPeer?: FormerPeer
  /** Resolves the discovery name to the current node addresses. Rejects if there are none. */
  readonly discoverSeeds?: () => Promise<readonly string[]>
  /** The settings to use if this node bootstraps a cluster. A joining node adopts the cluster's. */
  readonly cluster: ClusterSettings
  /** Whether a cluster that this node bootstraps doubles its shards by itself. */
  readonly isShardCountAuto?: boolean
  /** The settings that the operator gave explicitly. The node does not start if the cluster's differ. */
  readonly expected?: Partial<ClusterSettings>
  readonly raft: RaftSettings
  readonly hostLimits?: Partial<HostLimits>
  /** Without it, each part uses its own default. */
  readonly memory?: MemoryBudgets
  readonly tickMs: number
  readonly heartbeatIntervalMs: number
  readonly gossipPeerCount: number
  readonly cleanupIntervalMs: number
  readonly messageTimeoutMs: number
  /** 0 disables the slow log. */
  readonly slowlogThresholdMs?: number
  /** The most replica moves in progress at once. */
  readonly rebalanceMovesMax: number
  /** A node that is dead for longer counts as lost, and its replicas are moved. 0 disables this. */
  readonly nodeDownAfterMs: number
  /** The largest step forward of the wall clocks that the cluster time follows. 0 or absent: any. */
  readonly clockJumpMsMax?: number
  /** Interval between consistency checks of a shard's replicas. With 0, they run only on request. */
  readonly verifyIntervalMs: number
  readonly rebalanceBytesPerSecond: number
  /** Replicas are also balanced by size once a node holds this much. Absent: by count alone. */
  readonly sizedBytesMin?: number
  /** Leaders and replicas also move to balance load once a node has this much load. Absent: never. */
  readonly busyLoadMin?: number
  /** Returns the share of its processors that the node has used since the previous call, from 0 to 1. Absent: 0. */
  readonly busyShare?: () => number
  /** The simulator surveys and measures this many times as often. */
  readonly surveySpeedup?: number
  /** The node does not let the cluster's feature level rise above this. Absent: no limit. */
  readonly featureLevelMax?: number
  /** Defaults to this release. Simulations mix releases. */
  readonly release?: Release

  readonly journal: Journal
  readonly recovered: readonly ReplicaRecovery[]
  readonly state: StateStore
  /** If absent, long scripts run on the main thread and cannot be killed. */
  readonly scriptThreads?: ScriptThreads
  readonly peers: Peers
  readonly clock: Clock
  readonly random: Random
  readonly hash64: Hash64
  readonly log: Logger
  readonly schedule: (run: () => void) => void
  /** Durably records which cluster this directory belongs to. */
  readonly setClusterId: (clusterId: string) => void
  readonly quarantine: QuarantineStore
  /** If absent, the disk is never considered full. */
  readonly disk?: NodeDisk
  /** If absent, a restarted node does not know the cluster time until another node reports it. */
  readonly clockMemory?: ClockMemory
  /** If absent, a restart loses the events that are not in the event log yet. */
  readonly eventBacklog?: BacklogStore
  /** The space into which replicas can grow. If absent, the node counts as having a disk of the median size. */
  readonly spareBytes?: () => number
  /** Process metrics for the Stats RPC, such as CPU seconds. */
  readonly processStats: () => Readonly<Record<string, number>>
}

/** Why a node stopped on its own. */
export type NodeEnd =
  /** `hadLeft` is true if the node had already been removed when it started. */
  { readonly kind: 'left'; readonly hadLeft: boolean } | { readonly kind: 'failed'; readonly error: Error }

/** Sizes that follow from the `memory` setting. server/memory-plan.ts describes them. */
export type MemoryBudgets = Readonly<
  Record<
    | 'memtablesBytes'
    | 'changesBytes'
    | 'trackingBytes'
    | 'recencyBytes'
    | 'scriptBodiesBytes'
    | 'recentWritesBytes'
    | 'callsBytes'
    | 'repliesBytes'
    | 'publishedBytes'
    | 'allConnectionsBytes'
    | 'uncommittedBytes',
    number
  >
>
