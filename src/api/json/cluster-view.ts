/**
 * What the page gets of the cluster, by `/page/events`: a message a second, of which a reader gets all parts at first and
 * then those that have changed. `src/web` reads it, `src/wire/http/page` writes it.
 */
import type { ShardState } from '../health/availability.ts'
import type { Verdict } from '../health/verdict.ts'

export interface Picture {
  readonly cluster: ClusterPart
  /** By shard. Nodes are named by their place in `cluster.nodes`; a leader of -1: there is none. */
  readonly shards: readonly ShardRow[]
  /** The last ones, oldest first; at first all of five minutes. */
  readonly seconds: readonly SecondRow[]
  /** Operations a second of each slot: lib/heat.ts. */
  readonly heat: string
  /** null: not known yet. */
  readonly ring: RingPart | null
}

export interface ClusterPart {
  readonly verdict: Verdict
  readonly clusterId: string
  /** Of the node that tells it. */
  readonly nodeId: string
  /** The cluster's time, ms since 1970; 0: not known yet. */
  readonly timeMs: number
  readonly level: number
  readonly nodes: readonly PageNode[]
  readonly metaLeader: string | null
  readonly rebalance: {
    readonly state: 'idle' | 'running' | 'paused' | 'blocked'
    readonly movesDone: number
    readonly movesTotal: number
    readonly bytesPerSecond: number
    readonly etaSeconds: number | null
    readonly blockedBy: string | null
  }
  /** Of consumer groups, the furthest behind first. */
  readonly lags: readonly { readonly stream: string; readonly group: string; readonly records: number }[]
  /** Of those that nodes make by themselves: when the latest complete one ended, and why the latest failed. null: there is none. */
  readonly backup: { readonly completeMs: number | null; readonly error: string } | null
}

export interface PageNode {
  readonly nodeId: string
  readonly clientAddress: string
  readonly address: string
  readonly zone: string
  readonly state: 'joining' | 'alive' | 'leaving' | 'suspect' | 'dead' | 'left'
  readonly disk: 'ok' | 'nearly_full' | 'full' | 'hung'
  readonly level: number
  readonly replicas: number
  readonly leaders: number
  readonly silentMs: number
  readonly isDown: boolean
  /** What it says of itself; null: it has not answered for a while. */
  readonly own: {
    readonly operations: number
    /** Share of one core, 0 to 1 and more. */
    readonly cpu: number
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
]

/** Latencies in ms; null: nothing was asked in that second. */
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
