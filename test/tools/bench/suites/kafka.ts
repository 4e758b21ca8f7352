/** librdkafka and our gRPC API on one cluster, with the same records and the same number of them in flight. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { BenchStream } from '../../../../src/tools/bench/bench-stream.ts'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { spaceForStreams } from './disk-space.ts'
import {
  type Context,
  defaultShardCount,
  failedOf,
  measure,
  nodesCpuOf,
  type Suite,
  withCluster,
} from './suite.ts'

export const shape = { valueBytes: 1_024, partitions: 8 }
const batchRecords = 100
const requestsInFlight = 64
export const endToEndRate = 1_000
/** These keep the suite within 90 seconds. */
const limits = { warmUpMs: 1_500, durationMs: 4_000, rounds: 3 }
/** The interpreters that `.ci/install` provides, with the newer librdkafka first. */
const pythons = ['python-kafka', '/usr/bin/python3']

const run = promisify(execFile)

type Workload = 'produce' | 'consume' | 'end-to-end'

export interface Measured {
  readonly workload: Workload
  readonly client: string
  readonly perSecond: number
  readonly nodesCpuUs: number
  readonly clientCpuUs: number
  readonly p50: number | null
  readonly p99: number | null
  /** The bytes that librdkafka has sent. */
  readonly sentBytes?: number
}

export const kafka: Suite = {
  name: 'kafka',
  summary: 'librdkafka compared with gRPC: produce, consume, end to end; 1 KiB records',
  spaceNeeded: spaceForStreams,
  async run(given) {
    const warmUpMs = Math.min(given.options.warmUpMs, limits.warmUpMs)
    const durationMs = Math.min(given.options.durationMs, limits.durationMs)
    const context = { ...given, options: { ...given.options, warmUpMs, durationMs } }
    const python = await findPython()
    const rounds = Math.min(given.options.rounds, limits.rounds)
    const data = await withCluster(context, { shardCount: defaultShardCount }, async cluster => {
      const results: Measured[] = []
      const byKafka = async (...workloads: Workload[]) => {
        const { name } = await BenchStream.create(cluster.bench, shape.partitions)
        for (const workload of workloads)
          results.push(await withKafka(context, cluster, python, workload, name))
        await cluster.bench.deleteStream(name)
      }
      const byGrpc = async (workload: Workload) =>
        void results.push(await withGrpc(context, cluster, workload))
      await byKafka('produce')
      await byGrpc('produce')
      // That was the warm-up. The sides take turns at going first.
      results.length = 0
      for (let round = 1; round <= rounds; round++) {
        if (round % 2 === 0) await byGrpc('produce')
        await (round === rounds ? byKafka('produce', 'consume') : byKafka('produce'))
        if (round % 2 === 1) await byGrpc('produce')
      }
      await byGrpc('consume')
      await byKafka('end-to-end')
      await byGrpc('end-to-end')
      return results
    })
    const rows = (['produce', 'consume', 'end-to-end'] as const).flatMap(workload =>
      [true, false].map(isGrpc =>
        median(data.filter(each => each.workload === workload && (each.client === 'gRPC') === isGrpc)),
      ),
    )
    return {
      tables: [
        {
          caption: `3 nodes, ${defaultShardCount} shards, 8 partitions, 1 KiB records; end-to-end at ${endToEndRate} records per second`,
          head: ['workload', 'client', 'records/s', 'nodes’ CPU µs/record', 'client’s', 'p50 ms', 'p99'],
          rows: rows.map(each => [
            each.workload,
            each.client,
            each.perSecond,
            each.nodesCpuUs,
            each.clientCpuUs,
            each.p50,
            each.p99,
          ]),
        },
      ],
      charts: [],
      notes: [
        `The idempotent librdkafka producer reaches ${(rows[1]!.perSecond / rows[0]!.perSecond).toFixed(2)} × the gRPC rate, as the medians of ${rounds} rounds.`,
        `Both producers keep ${batchRecords * requestsInFlight} records in flight. End to end, librdkafka has linger.ms=0.`,
      ],
      data,
    }
  },
}

export async function nodesCpuS(cluster: OwnCluster): Promise<number> {
  const stats = await Promise.all(cluster.nodes.map(({ address }) => cluster.bench.stats(address)))
  return stats.reduce((sum, each) => sum + (each?.cpuS ?? Number.NaN), 0)
}

function median(results: readonly Measured[]): Measured {
  return [...results].sort((a, b) => a.perSecond - b.perSecond)[results.length >> 1]!
}

export async function findPython(): Promise<string> {
  for (const python of pythons)
    if (
      await run(python, ['-c', 'import confluent_kafka']).then(
        () => true,
        () => false,
      )
    )
      return python
  throw new Error('confluent_kafka is not installed: run .ci/install')
}

async function withGrpc(context: Context, cluster: OwnCluster, workload: Workload): Promise<Measured> {
  const isLatency = workload === 'end-to-end'
  const [result] = await measure(context, cluster, {
    ...shape,
    workloads: [workload],
    calls: ['pipelined'],
    inFlight: [requestsInFlight],
    records: isLatency ? 1 : batchRecords,
    keys: 100_000,
    endToEndRate,
  })
  const { operations, records, recordsPerSecond, clientCpuUsPerOperation, latencyMs } = result!
  if (failedOf(result!) > 0) throw new Error(`${failedOf(result!)} gRPC requests failed`)
  return {
    workload,
    client: 'gRPC',
    perSecond: recordsPerSecond!,
    nodesCpuUs: (nodesCpuOf(result!) * operations) / records!,
    clientCpuUs: (clientCpuUsPerOperation * operations) / records!,
    p50: isLatency ? latencyMs.p50 : null,
    p99: isLatency ? latencyMs.p99 : null,
  }
}

async function withKafka(
  { options, print, signal }: Context,
  cluster: OwnCluster,
  python: string,
  workload: Workload,
  topic: string,
  compression = 'none',
): Promise<Measured> {
  print(`${workload}, librdkafka`)
  const amounts = [
    shape.partitions,
    shape.valueBytes,
    batchRecords * requestsInFlight,
    endToEndRate,
    options.warmUpMs / 1_000,
    options.durationMs / 1_000,
  ]
  const args = ['-B', join(import.meta.dirname, 'kafka_load.py'), workload, cluster.nodes[0]!.address, topic]
  const beforeS = await nodesCpuS(cluster)
  const { stdout } = await run(python, [...args, ...amounts.map(String), compression], { signal })
  const found = JSON.parse(stdout) as Record<'perSecond' | 'records' | 'cpuS' | 'sentBytes', number> & {
    version: string
    p50?: number
    p99?: number
  }
  return {
    workload,
    client: `librdkafka ${found.version}`,
    perSecond: found.perSecond,
    nodesCpuUs: (((await nodesCpuS(cluster)) - beforeS) * 1e6) / found.records,
    clientCpuUs: (found.cpuS * 1e6) / found.records,
    p50: found.p50 ?? null,
    p99: found.p99 ?? null,
    sentBytes: found.sentBytes,
  }
}
