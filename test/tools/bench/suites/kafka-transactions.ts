/** What Kafka transactions cost one producer, and how the commits of many producers on the same partitions add up. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { BenchStream } from '../../../../src/tools/bench/bench-stream.ts'
import { spaceForStreams } from './disk-space.ts'
import { findPython, nodesCpuS, shape } from './kafka.ts'
import { type Suite, withCluster } from './suite.ts'

const cases = [
  { name: 'idempotent, 1 KiB records', mode: 'idempotent', producers: 1, valueBytes: shape.valueBytes },
  { name: 'a commit every 100 ms', mode: 'periodic', producers: 1, valueBytes: shape.valueBytes },
  { name: '100 bytes per partition and commit', mode: 'small', producers: 1, valueBytes: 100 },
  { name: '100 bytes per partition and commit', mode: 'small', producers: 16, valueBytes: 100 },
] as const

/** These keep the suite within two minutes. */
const limits = { warmUpMs: 1_500, durationMs: 4_000, rounds: 3 }

type Measured = Readonly<Record<'recordsPerSecond' | 'commitsPerSecond' | 'records' | 'nodesCpuUs', number>>

export const kafkaTransactions: Suite = {
  name: 'kafka-transactions',
  summary: 'librdkafka with and without transactions, and the commits of 1 and 16 producers',
  spaceNeeded: spaceForStreams,
  async run(context) {
    const { options, print, signal } = context
    const python = await findPython()
    const seconds = (['warmUpMs', 'durationMs'] as const).map(
      each => Math.min(options[each], limits[each]) / 1_000,
    )
    const data = cases.map((): Measured[] => [])
    await withCluster(context, {}, async cluster => {
      for (let round = 0; round < Math.min(options.rounds, limits.rounds); round++)
        for (const [i, { name, mode, producers, valueBytes }] of cases.entries()) {
          print(`${name}, producers: ${producers}`)
          const { name: topic } = await BenchStream.create(cluster.bench, shape.partitions)
          const script = join(import.meta.dirname, 'kafka_transactions.py')
          const args = [
            mode,
            cluster.nodes[0]!.address,
            topic,
            producers,
            shape.partitions,
            valueBytes,
            ...seconds,
          ]
          const beforeS = await nodesCpuS(cluster)
          const { stdout } = await promisify(execFile)(python, ['-B', script, ...args.map(String)], {
            signal,
          })
          const found: Omit<Measured, 'nodesCpuUs'> = JSON.parse(stdout)
          data[i]!.push({
            ...found,
            nodesCpuUs: (((await nodesCpuS(cluster)) - beforeS) * 1e6) / found.records,
          })
          await cluster.bench.deleteStream(topic)
        }
    })
    const medians = data.map(
      all => all.toSorted((a, b) => a.recordsPerSecond - b.recordsPerSecond)[all.length >> 1]!,
    )
    const ratio = (i: number) => (medians[i]!.recordsPerSecond / medians[i - 1]!.recordsPerSecond).toFixed(2)
    return {
      tables: [
        {
          caption: `3 nodes, 64 shards, ${shape.partitions} partitions`,
          head: ['workload', 'producers', 'records/s', 'commits/s', 'nodes’ CPU µs/record'],
          rows: medians.map((each, i) => [
            cases[i]!.name,
            cases[i]!.producers,
            each.recordsPerSecond,
            each.commitsPerSecond || null,
            each.nodesCpuUs,
          ]),
        },
      ],
      charts: [],
      notes: [
        `With a commit every 100 ms, a producer reaches ${ratio(1)} × the idempotent rate.`,
        `16 producers reach ${ratio(3)} × the commits of one.`,
      ],
      data,
    }
  },
}
