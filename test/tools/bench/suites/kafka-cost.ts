/** What wide consumers, single records and compressed batches cost the nodes, against targets and optionally another build. */
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../../src/client/entry.ts'
import { BenchStream } from '../../../../src/tools/bench/bench-stream.ts'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { diskBytes, spaceForStreams } from './disk-space.ts'
import { endToEndRate, findPython, nodesCpuS, shape, withGrpc, withKafka } from './kafka.ts'
import { type Context, measure, nodesCpuOf, type Suite, withCluster } from './suite.ts'

const narrow = { topics: 1, partitions: 4 }
const wide = { topics: 3, partitions: 1_000 }
const trickleRate = 20
const consumers = ['librdkafka', 'kafka-python', 'native'] as const
const windowMsMin = 5_000
const arrivalMsMax = 120_000

type Consumer = (typeof consumers)[number]
/** A value and its target, by the name of the measure. */
type Figures = Map<string, readonly [value: number, target: string]>
type Part = (context: Context, cluster: OwnCluster, python: string, figures: Figures) => Promise<void>

const parts = { compressed, records: singleRecords, partitions: manyPartitions } satisfies Record<
  string,
  Part
>
export const kafkaParts = Object.keys(parts)

export const kafkaCost: Suite = {
  name: 'kafka-cost',
  summary: 'The cost of many partitions, of single records and of compressed batches',
  spaceNeeded: spaceForStreams,
  async run(given) {
    const { options, program } = given
    const python = await findPython()
    const context = {
      ...given,
      options: { ...options, durationMs: Math.max(options.durationMs, windowMsMin) },
    }
    const [current, baseline]: [Figures, Figures] = [new Map(), new Map()]
    const builds = [{ program, figures: current }]
    if (options.baselinePath !== null)
      builds.push({ program: [...program.slice(0, -1), options.baselinePath], figures: baseline })
    for (const [, part] of Object.entries(parts).filter(([name]) => options.kafkaParts.includes(name)))
      for (const { program, figures } of builds)
        await withCluster({ ...context, program }, {}, cluster => part(context, cluster, python, figures))
    const rows = [...current].map(([name, [value, target]]) => [
      name,
      value,
      baseline.get(name)?.[0] ?? null,
      target,
    ])
    return {
      tables: [{ caption: '3 nodes, 64 shards', head: ['measure', 'result', 'baseline', 'target'], rows }],
      charts: [],
      notes: ['CPU time is that of all three nodes together.'],
      data: rows,
    }
  },
}

async function compressed(
  context: Context,
  cluster: OwnCluster,
  python: string,
  figures: Figures,
): Promise<void> {
  const streamBytes = () => diskBytes(join(cluster.dataDirectory(cluster.nodes[0]!.id), 'streams'))
  const produce = async () => {
    const { name } = await BenchStream.create(cluster.bench, shape.partitions)
    return { name, ...(await withKafka(context, cluster, python, 'produce', name, 'zstd')) }
  }
  // The first round is the warm-up.
  const first = await produce()
  // The nodes count the records that they have not written yet, and the file system counts the indexes.
  const db = await connect(cluster.nodes[0]!.address)
  const { parts } = await db.streams.describe(first.name)
  await db.close()
  const storedBytes = Math.max(
    streamBytes(),
    parts.reduce((sum, { bytes }) => sum + bytes!, 0),
  )
  figures.set('zstd JSON: bytes on a disk per byte produced', [storedBytes / first.sentBytes!, '≤ 1.2'])
  await cluster.bench.deleteStream(first.name)
  const produced = await produce()
  const consumed = await withKafka(context, cluster, python, 'consume', produced.name, 'zstd')
  for (const { workload, perSecond, nodesCpuUs } of [produced, consumed]) {
    figures.set(`zstd JSON, ${workload}: records/s`, [perSecond, '≥ 3 × 0.5.0'])
    figures.set(`zstd JSON, ${workload}: CPU µs/record`, [nodesCpuUs, ''])
  }
}

async function byKafka(context: Context, cluster: OwnCluster, python: string) {
  const { name } = await BenchStream.create(cluster.bench, shape.partitions)
  const measured = await withKafka(context, cluster, python, 'end-to-end', name)
  await cluster.bench.deleteStream(name)
  return measured
}

const byGrpc = (context: Context, cluster: OwnCluster) => withGrpc(context, cluster, 'end-to-end')

async function singleRecords(
  context: Context,
  cluster: OwnCluster,
  python: string,
  figures: Figures,
): Promise<void> {
  const bySet = async () =>
    (
      await measure(context, cluster, {
        workloads: ['set'],
        calls: ['pipelined'],
        rate: endToEndRate,
        valueBytes: shape.valueBytes,
      })
    )[0]!
  for (const warmUp of [byKafka, byGrpc, bySet, byKafka]) await warmUp(context, cluster, python)
  const set = await bySet()
  const rate = `${endToEndRate.toLocaleString('en')}/s`
  figures.set(`SET at ${rate}: CPU µs`, [nodesCpuOf(set), ''])
  figures.set(`SET at ${rate}: p50 ms`, [set.latencyMs.p50, ''])
  for (const { client, nodesCpuUs, p50 } of [
    await byKafka(context, cluster, python),
    await byGrpc(context, cluster),
  ]) {
    const name = `${client.split(' ')[0]} at ${rate}`
    figures.set(`${name}: CPU µs/record`, [nodesCpuUs, '≤ 0.5 × 0.5.0'])
    figures.set(`${name}: p50 ms, end to end`, [p50!, '≤ 3 × SET'])
  }
}

async function manyPartitions(
  context: Context,
  cluster: OwnCluster,
  python: string,
  figures: Figures,
): Promise<void> {
  const { options, print, signal } = context
  const db = await connect(cluster.nodes.map(({ address }) => address).join(','))
  /** The share of a core in percent while `work` runs. It is the median second, so that one full garbage collection does not decide. */
  const load = async (work: () => Promise<unknown>) => {
    const shares: number[] = []
    const isDone = work().then(() => true)
    let before = { cpuS: await nodesCpuS(cluster), atMs: performance.now() }
    while (!(await Promise.race([isDone, sleep(1_000, false)]))) {
      const now = { cpuS: await nodesCpuS(cluster), atMs: performance.now() }
      shares.push(((now.cpuS - before.cpuS) * 100_000) / (now.atMs - before.atMs))
      before = now
    }
    return shares.sort((a, b) => a - b)[shares.length >> 1]!
  }
  const rest = () => sleep(1.6 * options.durationMs, null, { signal })
  try {
    // The compiler's work would otherwise count toward the first consumer.
    for (let round = 0; round < 2; round++) await byKafka(context, cluster, python)
    await byGrpc(context, cluster)
    for (const consumer of consumers)
      for (const { topics, partitions } of [narrow, wide]) {
        const width = `${(topics * partitions).toLocaleString('en')} partitions`
        print(`${consumer}, ${width}`)
        const names: string[] = []
        while (names.length < topics) names.push((await BenchStream.create(cluster.bench, partitions)).name)
        const follower = follow(consumer, { db, cluster, python, names, partitions })
        let sent = 0
        const send = () => db.produce(names[0]!, 'record', { partition: sent++ % narrow.partitions })
        const trickle = async (count: number) => {
          const startedMs = performance.now()
          for (let i = 0; i < count; i++) {
            await sleep(startedMs + (i * 1_000) / trickleRate - performance.now(), null, { signal })
            await send()
          }
          for (
            const untilMs = performance.now() + arrivalMsMax;
            follower.received() < sent;
            await sleep(10, null, { signal })
          )
            if (performance.now() > untilMs) throw new Error(`${consumer} has not received all records`)
        }
        let idle: number
        try {
          for (const warmUp of [trickleRate, 2 * trickleRate]) await trickle(warmUp)
          const busy = await load(() => trickle((trickleRate * options.durationMs) / 1_000))
          const target = topics === 1 ? '' : `as with ${narrow.partitions}`
          figures.set(`${consumer}, ${width}, ${trickleRate} records/s: % of a core`, [busy, target])
          idle = topics === 1 ? 0 : await load(rest)
        } finally {
          await follower.stop()
        }
        if (topics > 1) {
          figures.set(`${consumer}, ${width}, idle: % of a core more than without it`, [
            idle - (await load(rest)),
            '< 3',
          ])
        }
        for (const name of names) await cluster.bench.deleteStream(name)
      }
  } finally {
    await db.close()
  }
}

interface Followed {
  readonly db: Awaited<ReturnType<typeof connect>>
  readonly cluster: OwnCluster
  readonly python: string
  readonly names: readonly string[]
  readonly partitions: number
}

function follow(consumer: Consumer, { db, cluster, python, names, partitions }: Followed) {
  let received = 0
  if (consumer === 'native') {
    const stopping = new AbortController()
    const read = async (name: string) => {
      for await (const _ of db.consume(name, { follow: true, signal: stopping.signal })) received++
    }
    const done = Promise.allSettled(names.map(read))
    const stop = () => {
      stopping.abort()
      return done
    }
    return { received: () => received, stop }
  }
  const script = join(import.meta.dirname, 'kafka_follow.py')
  const args = ['-B', script, consumer, cluster.nodes[0]!.address, String(partitions), ...names]
  const child = spawn(python, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  const exited = new Promise(resolve => child.on('close', resolve))
  child.stdout.on('data', (lines: Buffer) => {
    received += lines.length
  })
  const stop = () => {
    child.kill()
    return exited
  }
  return { received: () => received, stop }
}
