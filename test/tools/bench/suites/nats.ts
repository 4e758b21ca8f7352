/** Durable appends of single records beside NATS JetStream, in alternating runs. A JetStream stream stands for a partition. */
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { spaceForStreams } from './disk-space.ts'
import { cellText } from './markdown.ts'
import { NatsCluster, type NatsConnection } from './nats-cluster.ts'
import { pause } from './pause.ts'
import { type Cell, type Context, failedOf, measure, nodesCpuOf, type Suite, withCluster } from './suite.ts'

const valueBytes = 1_024
const cases = [
  { partitions: 1, inFlight: 1 },
  { partitions: 1, inFlight: 64 },
  { partitions: 8, inFlight: 256 },
] as const
/** In multiples of `--warm-up`. A new node is slow until its code is compiled. */
const firstWarmUpFactor = 8

type Case = (typeof cases)[number]

interface Run {
  readonly perSecond: number
  /** Of all three servers, per record. */
  readonly cpuUs: number
}

export const nats: Suite = {
  name: 'nats',
  summary: 'Appends, compared with NATS JetStream with sync_interval: always',
  spaceNeeded: options => 2 * spaceForStreams(options),
  async run(context) {
    const theirs = await NatsCluster.start(context.signal)
    const rows = await withCluster(context, {}, ours => compare(context, ours, theirs)).finally(() =>
      theirs.stop(),
    )
    const caption = `NATS ${theirs.version}; medians of ${context.options.rounds} alternating runs`
    const head = [
      ...['Partitions', 'In flight', 'Roundhouse records/s', 'NATS records/s', 'Ratio'],
      ...['Roundhouse CPU µs/record', 'NATS CPU µs/record'],
    ]
    return { tables: [{ caption, head, rows }], charts: [], notes: [], data: rows }
  },
}

async function compare(context: Context, ours: OwnCluster, theirs: NatsCluster): Promise<Cell[][]> {
  const { options, print } = context
  const largest = cases.at(-1)!
  const leaders: NatsConnection[] = []
  while (leaders.length < largest.partitions) leaders.push(await theirs.createStream(`s${leaders.length}`))
  await onRoundhouse(
    { ...context, options: { ...options, warmUpMs: firstWarmUpFactor * options.warmUpMs } },
    ours,
    largest,
  )
  const rows: Cell[][] = []
  for (const each of cases) {
    const [own, other]: [Run[], Run[]] = [[], []]
    for (let round = 0; round < options.rounds; round++) {
      own.push(await onRoundhouse(context, ours, each))
      print(`NATS, ${each.inFlight} in flight`)
      other.push(await onNats(context, theirs, leaders, each))
    }
    const of = (field: keyof Run) => [own, other].map(runs => median(runs.map(run => run[field]))!)
    const [ourRate, theirRate] = of('perSecond') as [number, number]
    const ratios = own.map((run, i) => run.perSecond / other[i]!.perSecond)
    const ratio = `${cellText(ourRate / theirRate)} (${cellText(Math.min(...ratios))}–${cellText(Math.max(...ratios))})`
    rows.push([each.partitions, each.inFlight, ourRate, theirRate, ratio, ...of('cpuUs')])
  }
  return rows
}

async function onRoundhouse(
  context: Context,
  cluster: OwnCluster,
  { partitions, inFlight }: Case,
): Promise<Run> {
  const [result] = await measure(context, cluster, {
    workloads: ['produce'],
    calls: ['pipelined'],
    inFlight: [inFlight],
    records: 1,
    valueBytes,
    partitions,
  })
  if (failedOf(result!) > 0) throw new Error(`${failedOf(result!)} appends failed`)
  return { perSecond: result!.operationsPerSecond, cpuUs: nodesCpuOf(result!) }
}

/** A closed loop. Each publish goes to its stream's leader and waits for the acknowledgment. */
async function onNats(
  { options: { warmUpMs, durationMs }, signal }: Context,
  cluster: NatsCluster,
  leaders: readonly NatsConnection[],
  { partitions, inFlight }: Case,
): Promise<Run> {
  const value = 'v'.repeat(valueBytes)
  let [acknowledged, isOver] = [0, false]
  const publish = async (_: unknown, slot: number) => {
    const stream = slot % partitions
    for (; !isOver; acknowledged++) await leaders[stream]!.request(`s${stream}`, value)
  }
  const readingAfter = async (ms: number) => {
    await pause(ms, signal)
    return { atMs: performance.now(), acknowledged, cpuS: cluster.cpuS() }
  }
  const window = async (): Promise<Run> => {
    const [first, last] = [await readingAfter(warmUpMs), await readingAfter(durationMs)]
    const records = last.acknowledged - first.acknowledged
    return {
      perSecond: (1_000 * records) / (last.atMs - first.atMs),
      cpuUs: (1e6 * (last.cpuS - first.cpuS)) / records,
    }
  }
  const [run] = await Promise.all([
    window().finally(() => {
      isOver = true
    }),
    ...Array.from({ length: inFlight }, publish),
  ])
  return run
}
