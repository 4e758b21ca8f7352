/** The inputs and results of a comparison with another store. */
import type { BenchCluster, Failure, Latency } from '../shared/ports.ts'

export type SideName = 'roundhouse' | 'etcd'

/** `list` reads the `pageKeys` keys from a random one on, with their values. */
export type CallName = 'set' | 'get' | 'list'

export const pageKeys = 100

/**
 * The load generator. `own` is the client of the other benchmarks, and sends each call to the leader of its key. `raw` needs less CPU time
 * (raw-connection.ts), and sends the calls to all nodes, as a gRPC channel with several addresses does.
 */
export type Caller = 'own' | 'raw'

export interface AgainstPlan {
  /** Each combination of call, concurrency and caller is one case. Reads are linearizable on both sides. */
  readonly calls: readonly CallName[]
  readonly callers: readonly Caller[]
  readonly inFlight: readonly number[]
  /** Number of runs per side. The sides alternate. */
  readonly rounds: number
  readonly warmUpMs: number
  readonly durationMs: number
  /** Number of distinct keys. */
  readonly keys: number
  readonly keyBytes: number
  readonly valueBytes: number
  /** Number of leader kills per side. 0 skips the failover test. */
  readonly kills: number
  /** The size of the clusters that the comparison starts. */
  readonly nodes: number
  readonly shardCount: number
}

export interface AgainstSetting {
  /** The command that starts a node, without `serve …`. */
  readonly program: readonly string[]
  /** An existing cluster, or null to start a temporary one. Leaders are killed only in a temporary cluster. */
  readonly running: BenchCluster | null
  readonly onProgress: (progress: AgainstProgress) => void
  readonly signal: AbortSignal
}

export interface AgainstProgress {
  readonly text: string
  /** Overall progress, from 0 to 1. */
  readonly done: number
}

export type RunAgainst = (plan: AgainstPlan, setting: AgainstSetting) => Promise<AgainstResult>

export interface AgainstResult {
  /** The name, version and node count of each side. */
  readonly sides: readonly { readonly name: SideName; readonly version: string; readonly nodes: number }[]
  readonly cases: readonly AgainstCase[]
  /** Null if no leader was killed. */
  readonly failover: FailoverResult | null
  /** Explains what could not be measured. */
  readonly notes: readonly string[]
}

export interface AgainstCase {
  readonly call: CallName
  readonly caller: Caller
  readonly inFlight: number
  /** In chronological order. */
  readonly runs: readonly AgainstRun[]
  /** Ratios of Roundhouse to etcd for throughput and mean latency. Null if a side has no runs. */
  readonly operationsRatio: Ratio | null
  readonly latencyRatio: Ratio | null
}

export interface AgainstRun {
  readonly side: SideName
  readonly round: number
  readonly operationsPerSecond: number
  readonly meanMs: number
  readonly latencyMs: Latency
  readonly failures: readonly Failure[]
  readonly nodes: readonly SideCost[]
  /** CPU time per operation of this process. Null if no operation succeeded. */
  readonly clientCpuUsPerOperation: number | null
  /** CPU use of the other side's idle nodes during the run, as a percentage of one core. Null if it is unknown. */
  readonly otherSideIdleCpuPercent: number | null
}

export interface SideCost {
  readonly nodeId: string
  readonly cpuUsPerOperation: number
  /** Null if the node does not report fsyncs. */
  readonly fsyncsPerOperation: number | null
}

export interface Ratio {
  /** The medians of each side's runs. */
  readonly ours: number
  readonly theirs: number
  readonly ratio: number
  /** The range of the ratio over pairs of consecutive runs. */
  readonly min: number
  readonly max: number
}

export interface FailoverResult {
  /** In chronological order. */
  readonly kills: readonly Kill[]
  /** Median recovery times in ms. `one` uses the first key of each kill, and `all` uses the slowest key. */
  readonly one: Ratio | null
  readonly all: Ratio | null
}

/** The result of one `kill -9` of a leader. */
export interface Kill {
  readonly side: SideName
  readonly nodeId: string
  /** For each probed key (one per shard), the time from the kill until a write started after it was acknowledged. */
  readonly gapsMs: readonly number[]
}
