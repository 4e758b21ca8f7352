/**
 * The messages of `/page/events`, one per second. A reader first receives all parts, then only those that have changed.
 * `src/wire/http/web-ui` writes them and `src/tools/web` reads them.
 */

import type { Job } from '../byte-progress.ts'
import type { ShardState } from '../health/availability.ts'
import type { NodeLag } from '../health/lag.ts'
import type { Verdict } from '../health/verdict.ts'
import type { DoublingStatus } from '../placement.ts'

export interface Overview {
  readonly cluster: ClusterPart
  /** Indexed by shard. Nodes are given as indexes into `cluster.nodes`; a leader of -1 means none. */
  readonly shards: readonly ShardRow[]
  /** The latest seconds, oldest first. The first message covers five minutes. */
  readonly seconds: readonly SecondRow[]
  /** Operations per second for each slot, packed by api/heat.ts. */
  readonly heat: string
  /** Null until the cluster metadata is known. */
  readonly ring: RingPart | null
  /** Indexed by shard: the size of one replica, or null if no voter has reported it. */
  readonly sizes: readonly (Size | null)[]
  readonly lags: {
    /** For each stream that has a lag, the consumer group with the largest one. Sorted by lag, largest first. */
    readonly largest: readonly { readonly stream: string; readonly group: string; readonly records: number }[]
    /** If false, the lag of any other stream is unknown. */
    readonly isComplete: boolean
  }
}

/** `bytes` is approximate and includes stream records and storage overhead. */
export type Size = readonly [keys: number, bytes: number]

export interface ClusterPart {
  readonly verdict: Verdict
  readonly clusterId: string
  /** The node that sent the message. */
  readonly nodeId: string
  /** The cluster time in ms since 1970, or 0 if it is not known yet. */
  readonly timeMs: number
  readonly level: number
  /** How often the shards have doubled. */
  readonly shardEpoch: number
  readonly nodes: readonly PageNode[]
  readonly metaLeader: string | null
  readonly rebalance: {
    readonly state: 'idle' | 'running' | 'paused' | 'blocked'
    readonly movesDone: number
    readonly movesTotal: number
    readonly bytesDone: number
    readonly bytesTotal: number
    readonly bytesPerSecond: number
    readonly etaSeconds: number | null
    readonly blockedBy: string | null
    readonly limitedBy?: string
    readonly gatheredOn?: string
    readonly isFullSpeed?: boolean
    readonly doubling?: DoublingStatus
  }
  /** The nodes with replicas that are not in sync. */
  readonly lagging: readonly NodeLag[]
  /** When the latest complete backup finished, or null if there has been none. */
  readonly backupMs: number | null
  /** The continuous backups. */
  readonly archives: readonly { readonly id: string; readonly location: string; readonly text: string }[]
  /** The backups and restores in progress. */
  readonly jobs: readonly Job[]
}

export interface PageNode {
  readonly nodeId: string
  readonly clientAddress: string
  readonly address: string
  readonly zone: string
  readonly state: 'joining' | 'alive' | 'leaving' | 'suspect' | 'dead' | 'left'
  readonly disk: 'ok' | 'nearly_full' | 'full' | 'hung'
  readonly level: number
  /** Absent if unknown. */
  readonly version?: string
  readonly replicas: number
  readonly leaders: number
  /** The estimate that balancing uses. Absent if unknown. */
  readonly loadPercent?: number
  readonly silentMs: number
  readonly isDown: boolean
  /** The node's own report, or null if it has not responded recently. */
  readonly own: {
    readonly operations: number
    /** CPU use, where 1 is one full core. */
    readonly cpu: number
    /** The sum over all its replicas. Null if it is unknown. */
    readonly size: Size | null
    readonly memoryBytes: number
    readonly uptimeSeconds: number
    readonly diskFreeBytes: number
    readonly diskTotalBytes: number
    readonly clockAheadMs: number
  } | null
}

export type ShardRow = readonly [
  leader: number,
  voters: readonly number[],
  learners: readonly number[],
  term: number,
  state: ShardState,
  /** Present if a replica is not in sync. */
  lagging?: readonly NodeLag[],
]

/** Latencies are in ms, and null for a second without requests. */
export type SecondRow = readonly [
  second: number,
  reads: number,
  writes: number,
  failures: number,
  p50: number | null,
  p99: number | null,
]

export interface RingPart {
  readonly replicationFactor: number
  readonly tokens: readonly (readonly [at: number, node: string])[]
  readonly points: readonly number[]
}
