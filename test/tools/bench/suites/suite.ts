/** The input and output of a suite of `npm run bench`: options, tables, plots and raw results. */

import { runBench } from '../../../../src/tools/bench/bench.ts'
import { OwnCluster, type OwnClusterOptions } from '../../../../src/tools/bench/own-cluster.ts'
import type { BenchPlan, BenchProgress, CaseResult } from '../../../../src/tools/bench/ports.ts'
import type { Chart } from './plot.ts'

export interface Suite {
  readonly name: string
  /** Shown in the list of suites and as the heading of the suite's section. */
  readonly summary: string
  /** Peak disk usage in bytes. A suite runs one cluster at a time, plus at most one etcd cluster. */
  spaceNeeded(options: SuiteOptions): number
  /** Replaces the default of `--limit`. */
  readonly limitMs?: number
  run(context: Context): Promise<SuiteResult>
}

export interface SuiteOptions {
  readonly durationMs: number
  readonly warmUpMs: number
  /** Number of rounds in the suites that compare with etcd. */
  readonly rounds: number
  readonly kills: number
  /** The `main.js` of another build, which the cpu suite also measures, or null. */
  readonly baselinePath: string | null
  readonly cpuParts: readonly string[]
  readonly cpuRounds: number
  readonly cpuWarmUpMs: number
  readonly cpuMs: number
  readonly inFlight: readonly number[]
  readonly nodes: readonly number[]
  readonly shards: readonly number[]
  readonly values: readonly number[]
  readonly idleMs: number
  readonly idleShards: readonly number[]
  readonly cacheKeys: number
  readonly listKeys: readonly number[]
  readonly cacheDatabases: readonly number[]
  /** The approximate space that each case of the disk suite fills. */
  readonly diskBytes: number
  /** Measurement time before and after the move. */
  readonly moveQuietMs: number
  /** Writes per second while data moves. */
  readonly moveRate: number
  /** Numbers of keys that the large suite loads. */
  readonly largeKeys: readonly number[]
  /** Data directories that it copies instead. */
  readonly largeFrom: readonly string[]
  readonly largeRecordBytes: number
  readonly largeRows: readonly string[]
  /** The nodes' `--memory`, or "none". */
  readonly largeMemory: string
  readonly doublingCases: readonly DoublingCase[]
  /** The number of keys that the archive suite rolls forward. */
  readonly archiveKeys: number
  readonly archiveShards: number
  readonly archiveIdleMs: number
  readonly archiveParts: readonly string[]
  /** Like `largeKeys` and `largeFrom`, for the cold suite. It measures reads on the last. */
  readonly coldKeys: readonly number[]
  readonly coldFrom: readonly string[]
  readonly coldParts: readonly string[]
  /** The container's image, which has Node.js, and its limits. */
  readonly coldImage: string
  readonly coldMemoryBytes: number
  readonly coldReadsPerSecond: number
  /** The parts of the queues suite to run. */
  readonly queueParts: readonly string[]
  /** Duration of each run that measures jobs per second. */
  readonly queueMs: number
  /** Number of jobs in each run with failovers. */
  readonly queueJobs: number
  /** Numbers of keys in the follow suite's runs under load, each with `followJobs` waiting jobs and for `followMs`. */
  readonly followKeys: readonly number[]
  readonly followNodes: number
  readonly followSources: readonly string[]
  readonly isFirstCopyLoaded: boolean
  readonly followJobs: number
  readonly followMs: number
  /** Number of keys in its first copy of each type. */
  readonly followTypeKeys: number
}

export interface DoublingCase {
  readonly keys: number
  /** The count before the doubling. */
  readonly shardCount: number
  readonly recordBytes: number
}

export interface Context {
  readonly options: SuiteOptions
  readonly program: readonly string[]
  readonly print: (line: string) => void
  readonly signal: AbortSignal
}

export interface SuiteResult {
  readonly tables: readonly Table[]
  readonly charts: readonly NamedChart[]
  /** Notes in full sentences. */
  readonly notes: readonly string[]
  /** The measurements that failed, with the reasons. */
  readonly missing?: readonly string[]
  /** The raw results. */
  readonly data: unknown
}

export interface NamedChart {
  /** File name without the extension. */
  readonly name: string
  readonly chart: Chart
}

export type Cell = string | number | null

export interface Table {
  readonly caption: string
  readonly head: readonly string[]
  readonly rows: readonly (readonly Cell[])[]
}

/** The count of a new cluster. The suites that have a published table use it, except for `large`. */
export const defaultShardCount = 8

/** Starts a cluster, runs `work`, and removes the cluster. */
export async function withCluster<T>(
  { program, signal, print }: Context,
  {
    nodes = 3,
    shardCount = 64,
    isVerbose = false,
  }: Partial<Pick<OwnClusterOptions, 'nodes' | 'shardCount' | 'isVerbose'>>,
  work: (cluster: OwnCluster) => Promise<T>,
): Promise<T> {
  print(`${nodes} node${nodes === 1 ? '' : 's'} with ${shardCount} shard${shardCount === 1 ? '' : 's'} start`)
  const cluster = await OwnCluster.start({ program, nodes, shardCount, isVerbose, signal })
  try {
    return await work(cluster)
  } finally {
    await cluster.stop()
  }
}

/**
 * Measures each case in turn. A failed case is reported and does not discard the other results. Throws if all cases
 * fail.
 */
export async function eachOf<T>(
  { signal, print }: Context,
  items: readonly T[],
  nameOf: (item: T) => string,
  work: (item: T) => Promise<void>,
): Promise<string[]> {
  const missing: string[] = []
  let first: unknown = null
  for (const item of items) {
    try {
      signal.throwIfAborted()
      await work(item)
    } catch (error) {
      first ??= error
      const text = error instanceof Error ? error.message : String(error)
      missing.push(`${nameOf(item)}: ${lineOf(text)}`)
      print(`not measured: ${nameOf(item)}: ${text}`)
    }
  }
  if (missing.length === items.length) throw first ?? new Error('nothing was asked for')
  return missing
}

/** Reduces a multi-line text to one line. */
export const lineOf = (text: string) =>
  text
    .trim()
    .replaceAll(/\s*\n\s*/g, ' | ')
    .slice(0, 400)

/** Interval between the progress reports of a long step. */
const reportEveryMs = 10_000

/** Reports a new phase immediately, and progress within a phase periodically. */
export function progressReporter(
  print: (line: string) => void,
): (text: string, done: number, perSecond: number) => void {
  let last = ''
  let [startedMs, reportedMs] = [0, 0]
  return (text, done, perSecond) => {
    const nowMs = performance.now()
    if (text !== last) {
      print(text)
      ;[last, startedMs, reportedMs] = [text, nowMs, nowMs]
    } else if (nowMs - reportedMs >= reportEveryMs && done > 0 && done < 1) {
      reportedMs = nowMs
      const leftS = ((nowMs - startedMs) * (1 - done)) / done / 1_000
      const rate = Math.round(perSecond).toLocaleString('en')
      print(`${text}: ${Math.floor(done * 100)} %, ${rate} a second, about ${Math.ceil(leftS)} s more`)
    }
  }
}

const plan: Omit<BenchPlan, 'warmUpMs' | 'durationMs'> = {
  workloads: ['set', 'get'],
  calls: ['unary'],
  inFlight: [64],
  followers: [8],
  clients: 1,
  route: 'leader',
  keys: 10_000,
  keyBytes: 16,
  valueBytes: 128,
  batch: 10,
  records: 1,
  partitions: 8,
  rate: null,
  endToEndRate: 1_000,
  hasSessions: false,
  keepsKeys: false,
}

export async function measure(
  { options, signal, print }: Context,
  cluster: OwnCluster,
  changed: Partial<BenchPlan>,
  until: AbortSignal = signal,
): Promise<readonly CaseResult[]> {
  const { warmUpMs, durationMs } = options
  const report = progressReporter(print)
  const onProgress = ({ phase, label, done, operationsPerSecond }: BenchProgress) =>
    report(label === '' ? `${phase} of keys` : label, phase === 'fill' ? done : 0, operationsPerSecond ?? 0)
  const results = await runBench(
    { ...plan, warmUpMs, durationMs, ...changed },
    cluster.bench,
    onProgress,
    until,
    (description, reason) => {
      throw new Error(`${description} not deleted`, { cause: reason })
    },
  )
  signal.throwIfAborted()
  return results
}

export const failedOf = (result: CaseResult): number =>
  result.failures.reduce((sum, each) => sum + each.count, 0)

/** Total CPU time of all nodes, in µs. */
export const nodesCpuOf = (result: CaseResult): number =>
  result.nodes.reduce((sum, each) => sum + each.cpuUsPerOperation, 0)

const syncsOf = (result: CaseResult): number =>
  result.nodes.reduce((sum, each) => sum + (each.fsyncsPerOperation ?? 0), 0)

export const caseHead = [
  'ops/s',
  'p50 ms',
  'p99',
  'p99.9',
  'max',
  'nodes’ CPU µs/op',
  'client’s',
  'fsyncs/op',
  'failed',
]

export function caseCells(result: CaseResult): Cell[] {
  const { p50, p99, p99_9, max } = result.latencyMs
  return [
    ...[result.operationsPerSecond, p50, p99, p99_9, max],
    ...[nodesCpuOf(result), result.clientCpuUsPerOperation, syncsOf(result), failedOf(result)],
  ]
}

/** Formats a size, such as 16 B, 4 KiB or 1 MiB. */
export function sizeText(bytes: number): string {
  if (bytes >= 2 ** 30) return `${formatNumber(bytes / 2 ** 30)} GiB`
  if (bytes >= 2 ** 20) return `${formatNumber(bytes / 2 ** 20)} MiB`
  return bytes >= 2 ** 10 ? `${formatNumber(bytes / 2 ** 10)} KiB` : `${bytes} B`
}

/** Formats a number with at most three significant digits and no trailing zeros. */
function formatNumber(value: number): string {
  return String(Number(value.toPrecision(3)))
}
