import type { CommandRequest, CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import type { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import type { RunAgainst } from './against/ports.ts'
import type { BenchCluster, Failure, Latency } from './shared/ports.ts'
import type { Kind, Outcome, Verdicts } from './verify/ledger.ts'

/** Workloads of key commands. `mixed` has nine reads per write. */
export type KeyWorkload = 'set' | 'get' | 'stale-get' | 'mixed' | 'mset'

/**
 * Workloads on a temporary stream:
 * - `produce`: each request is one batch.
 * - `consume`: consumers repeatedly read partitions from the start. Each operation is one response with many records.
 * - `end-to-end`: measures the time from a produce request until a tailing consumer receives its last record.
 */
export type StreamWorkload = 'produce' | 'consume' | 'end-to-end'

export type WorkloadName = KeyWorkload | StreamWorkload

/**
 * `unary` makes one call per request. `pipelined` shares a few StreamCommand or ProduceStream calls per client and
 * node.
 */
export type CallKind = 'unary' | 'pipelined'

/** `leader` sends each request to its shard's leader. `any` sends it to a random node, which forwards it. */
export type Route = 'leader' | 'any'

export interface BenchPlan {
  /** Each combination of workload, call kind and concurrency is one case. */
  readonly workloads: readonly WorkloadName[]
  readonly calls: readonly CallKind[]
  /** Requests in flight, across all clients. */
  readonly inFlight: readonly number[]
  /** Concurrent ConsumeStream calls. For `consume`, this replaces `calls` and `inFlight`. */
  readonly followers: readonly number[]
  /** Each client has one connection to every node. */
  readonly clients: number
  readonly route: Route
  /** Number of distinct keys, or of records to preload for `consume`. */
  readonly keys: number
  readonly keyBytes: number
  readonly valueBytes: number
  /** Keys per MSET. */
  readonly batch: number
  /** Records per produce request. */
  readonly records: number
  readonly partitions: number
  readonly warmUpMs: number
  readonly durationMs: number
  /** Fixed operations per second (open loop), or null for a closed loop. */
  readonly rate: number | null
  /** The rate for `end-to-end`, which always runs at a fixed rate. */
  readonly endToEndRate: number
  /** Writes carry sessions, so that a retry would be applied only once. */
  readonly hasSessions: boolean
  /** Skips deleting the keys and streams afterward. */
  readonly keepsKeys: boolean
  /** The keys exist from an earlier run, so read workloads do not write them first. */
  readonly hasKeys?: boolean
}

export interface BenchProgress {
  readonly phase: 'fill' | 'warm-up' | 'measure' | 'load' | 'read again' | 'check' | 'clean-up'
  /** The current case, such as `set, unary, 64 in flight`. Empty outside of a case. */
  readonly label: string
  /** Progress of this phase, from 0 to 1. */
  readonly done: number
  /** The rate since the last report, or null in a phase that sends no requests. */
  readonly operationsPerSecond: number | null
}

export interface RunBench {
  (
    plan: BenchPlan,
    cluster: BenchCluster,
    onProgress: (progress: BenchProgress) => void,
    signal: AbortSignal,
    /** Called when cleanup fails to delete something. The results are still valid. */
    onLeft: (description: string, reason: Error) => void,
  ): Promise<readonly CaseResult[]>
  /** Compares Roundhouse with another store in alternating runs. */
  readonly against: RunAgainst
}

export interface CaseResult {
  readonly workload: WorkloadName
  /** `stream` means ConsumeStream. */
  readonly calls: CallKind | 'stream'
  readonly inFlight: number
  /** Null for a closed loop. */
  readonly rate: number | null
  /** Length of the measurement window. */
  readonly durationS: number
  /** Number of operations completed in the window. */
  readonly operations: number
  readonly operationsPerSecond: number
  /** Number of records in those operations. Null for a key workload. */
  readonly records: number | null
  readonly recordsPerSecond: number | null
  /** Millions of bytes per second, counting keys and values, or record values. */
  readonly megabytesPerSecond: number
  /** Covers the operations that started in the window or, at a fixed rate, were due in it. */
  readonly latencyMs: Latency
  readonly failures: readonly Failure[]
  readonly nodes: readonly NodeCost[]
  /** The CPU cost of this process, which competes with any nodes on the same machine. */
  readonly clientCpuUsPerOperation: number
}

export interface NodeCost {
  readonly nodeId: string
  readonly cpuUsPerOperation: number
  /** Null if the node does not report fsyncs. */
  readonly fsyncsPerOperation: number | null
  /** Commands forwarded to another node, per operation. */
  readonly forwardedPerOperation: number | null
}

// --- bench --verify -------------------------------------------------------------------------------------------------

export interface VerifyPlan {
  /** Each client has one call in flight. */
  readonly clients: number
  /** Number of repeatedly modified keys in use at a time. */
  readonly keys: number
  /** Calls started per second, or null for a closed loop. */
  readonly rate: number | null
  readonly durationMs: number
  /** Where to save the history. If null, it is saved only when the verdict is not `linearizable` or the run fails. */
  readonly historyPath: string | null
  /** Skips deleting the keys afterward. */
  readonly keepsKeys: boolean
  /** The width available for the timeline of a violation. */
  readonly columns: number
}

export interface VerifyCluster {
  map(): Promise<MapResponse>
  /** Makes one attempt. Rejects with an error that has a `code` and a `kind` from errors.ts. */
  run(address: string, request: CommandRequest, timeoutMs: number): Promise<CommandResponse>
}

export type RunVerify = (
  plan: VerifyPlan,
  cluster: VerifyCluster,
  onProgress: (progress: BenchProgress) => void,
  /** Stops the load. The history recorded so far is still checked. */
  signal: AbortSignal,
) => Promise<VerifyResult>

export interface VerifyResult {
  readonly verdict: 'linearizable' | 'not-linearizable' | 'unknown'
  /** The prefix of all keys in the run. */
  readonly prefix: string
  /** How long the load ran and why it stopped. */
  readonly durationS: number
  readonly endedBy: 'time' | 'signal' | 'the number of calls'
  readonly operations: Readonly<Record<Kind, Readonly<Record<Outcome, number>>>>
  /** Number of calls that were retried, and failed attempts by error code. */
  readonly retried: number
  readonly failedAttempts: Readonly<Record<string, number>>
  /** The longest time without an acknowledged write, and the latency of the slowest successful call. */
  readonly longestGapMs: number
  readonly longestCallMs: number
  readonly found: Readonly<Verdicts>
  /** Number of keys read back at the end, each through every node in `nodesRead`. */
  readonly keysRead: number
  readonly nodesRead: readonly string[]
  readonly checkedOperations: number
  readonly checkedKeys: number
  /** `violations` are proven. `inconclusiveReasons` say why linearizability could not be proven. */
  readonly violations: readonly string[]
  readonly inconclusiveReasons: readonly string[]
  /** A minimal set of operations that cannot be ordered, as lines of text. Empty if there is none. */
  readonly window: readonly string[]
  /** Null if the history was not saved. */
  readonly historyPath: string | null
  /** Number of keys that could not be deleted. */
  readonly keysLeft: number
}
