import type { Release } from '../commands/machine/release.ts'
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import type { Random } from '../lib/prng.ts'
import type { ClusterSettings } from '../metadata/metadata.ts'
import type { Hash64 } from '../ring/ring.ts'
import type { HostLimits } from '../shard/host-options.ts'
import type { Journal, ReplicaRecovery, StateStore } from '../shard/ports.ts'
import type { RaftSettings } from '../shard/replica.ts'
import type { ClockMemory, NodeDisk, Peers, QuarantineStore } from './ports.ts'

/** What a node is made with: who it is, its settings, and its ports to the world. */
export interface NodeOptions {
  readonly nodeId: string
  readonly storeId: string
  /** null in a directory that belongs to no cluster yet. */
  readonly clusterId: string | null
  /** Rises with every start of this directory: gossip's incarnation. */
  readonly startCount: number
  readonly peerAddress: string
  readonly clientAddress: string
  readonly zone: string
  /** Where it speaks Redis Cluster; 0 or absent: nowhere. */
  readonly redisClusterPort?: number
  /** Digest of the rules for users as they are now; empty, or absent: there are none. */
  readonly rules?: () => string
  /** When the first of the current TLS certificates expires, in ms since 1970. Absent without TLS. */
  readonly certificateExpiresMs?: () => number
  /** Addresses of nodes to ask for a cluster. */
  readonly seeds: readonly string[]
  readonly isBootstrap: boolean
  /** The addresses behind a name that stands for the cluster's nodes, at this moment. Rejects when there is none. */
  readonly discoverSeeds?: () => Promise<readonly string[]>
  /** Of a cluster that this node would found; a joiner takes the cluster's. */
  readonly cluster: ClusterSettings
  /** Those of them that a person gave: in a cluster that has others the node does not start. */
  readonly expected?: Partial<ClusterSettings>
  readonly raft: RaftSettings
  readonly hostLimits?: Partial<HostLimits>
  readonly tickMs: number
  readonly heartbeatIntervalMs: number
  readonly gossipPeerCount: number
  readonly cleanupIntervalMs: number
  readonly messageTimeoutMs: number
  /** Operations open at a time. */
  readonly rebalanceMovesMax: number
  /** A node dead for longer counts as lost: its replicas move to others. 0: never. */
  readonly nodeDownAfterMs: number
  /** Between two comparisons of a shard's replicas. 0: only when asked. */
  readonly verifyIntervalMs: number
  readonly rebalanceBytesPerSecond: number
  /** The node does not let the cluster's feature level rise above this. Absent: no limit. */
  readonly featureLevelMax?: number
  /** Absent: this one. A simulation mixes releases. */
  readonly release?: Release

  readonly journal: Journal
  readonly recovered: readonly ReplicaRecovery[]
  readonly state: StateStore
  readonly peers: Peers
  readonly clock: Clock
  readonly random: Random
  readonly hash64: Hash64
  readonly log: Logger
  readonly schedule: (run: () => void) => void
  /** Durably notes which cluster this directory belongs to. */
  readonly setClusterId: (clusterId: string) => void
  readonly quarantine: QuarantineStore
  /** Absent: there is always room. */
  readonly disk?: NodeDisk
  /** Absent: the cluster's time is not known after a restart before another node has told it. */
  readonly clockMemory?: ClockMemory
  /** Bytes that the state of all replicas takes on disk, about. */
  readonly storedBytes: () => number
  /** Figures of this process for Stats, e.g. CPU seconds. */
  readonly processStats: () => Readonly<Record<string, number>>
}

/** How a node's life ends by itself. */
export type NodeEnd =
  /** `hadLeft`: it was removed before it was started, and has not been a member since. */
  { readonly kind: 'left'; readonly hadLeft: boolean } | { readonly kind: 'failed'; readonly error: Error }
