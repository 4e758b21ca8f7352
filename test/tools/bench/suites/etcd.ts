/** Compares unary calls with etcd, in alternating runs. */
import { runAgainst } from '../../../../src/tools/bench/against/against.ts'
import type {
  AgainstPlan,
  AgainstResult,
  AgainstRun,
  Ratio,
} from '../../../../src/tools/bench/against/ports.ts'
import { spaceNeeded } from './disk-space.ts'
import { cellText } from './markdown.ts'
import { type Cell, type Context, defaultShardCount, type Suite } from './suite.ts'

function planOf({ options }: Context, changed: Partial<AgainstPlan>): AgainstPlan {
  const { durationMs, rounds, inFlight } = options
  // etcd is compiled ahead of time, but Roundhouse needs time for JIT compilation.
  const warmUpMs = 2 * options.warmUpMs
  return {
    calls: [],
    inFlight,
    rounds,
    warmUpMs,
    durationMs,
    keys: 10_000,
    keyBytes: 16,
    valueBytes: 128,
    kills: 0,
    callers: ['raw', 'own'],
    nodes: 3,
    shardCount: defaultShardCount,
    ...changed,
  }
}

function run({ program, signal, print }: Context, plan: AgainstPlan) {
  return runAgainst(plan, { program, running: null, signal, onProgress: ({ text }) => print(text) })
}

const ratioCells = (ratio: Ratio | null): Cell[] =>
  ratio === null
    ? [null, null, null]
    : [
        ratio.ours,
        ratio.theirs,
        `${ratio.ratio.toFixed(2)} (${ratio.min.toFixed(2)}–${ratio.max.toFixed(2)})`,
      ]

const sum = (values: readonly number[]) => values.reduce((all, each) => all + each, 0)
const mean = (values: readonly number[]) => (values.length === 0 ? null : sum(values) / values.length)

const cpu = (runs: readonly AgainstRun[], side: string) =>
  mean(
    runs
      .filter(each => each.side === side)
      .map(({ nodes }) => sum(nodes.map(each => each.cpuUsPerOperation))),
  )
const failed = (runs: readonly AgainstRun[]) =>
  sum(runs.flatMap(({ failures }) => failures.map(each => each.count)))

export const lists: Suite = {
  name: 'lists',
  summary: "Pages of 100 keys in order, compared with etcd's Range in alternating runs",
  spaceNeeded: () => 2 * spaceNeeded(3) + 3 * 2 ** 30,
  async run(context) {
    const rows: Cell[][] = []
    const data: AgainstResult[] = []
    for (const keys of context.options.listKeys) {
      const result = await run(
        context,
        planOf(context, { calls: ['list'], keys, inFlight: [1, 16], callers: ['own'] }),
      )
      data.push(result)
      for (const { inFlight, operationsRatio, runs } of result.cases)
        rows.push([
          keys,
          inFlight,
          ...ratioCells(operationsRatio),
          cpu(runs, 'roundhouse'),
          cpu(runs, 'etcd'),
          failed(runs),
        ])
    }
    const caption = `Medians of ${context.options.rounds} runs of each side; etcd ${data[0]!.sides[1]!.version}`
    const head = [
      'Keys',
      'In flight',
      'Pages/s',
      'etcd pages/s',
      'Ratio',
      'CPU µs per page',
      'etcd CPU µs',
      'Failed',
    ]
    return { tables: [{ caption, head, rows }], charts: [], notes: [], data }
  },
}

export const etcd: Suite = {
  name: 'etcd',
  summary: 'Writes and reads, compared with etcd in alternating runs',
  spaceNeeded: () => 2 * spaceNeeded(3),
  async run(context) {
    const result = await run(context, planOf(context, { calls: ['set', 'get'] }))
    const byName = (caller: string) => (caller === 'own' ? 'the leader' : 'all nodes')
    const syncs = (runs: readonly AgainstRun[], side: string) =>
      mean(
        runs
          .filter(each => each.side === side)
          .map(({ nodes }) => sum(nodes.map(each => each.fsyncsPerOperation ?? 0))),
      )
    const nodeCpu = ({ nodes }: AgainstRun) => nodes.map(each => cellText(each.cpuUsPerOperation)).join(' + ')
    const groups = result.cases.filter(each => each.caller === 'raw')
    return {
      tables: [
        {
          caption: `Medians of ${context.options.rounds} runs of each side, A B A B; ratio of the medians, and of neighbouring runs in brackets; etcd ${result.sides[1]!.version}`,
          head: [
            ...['call', 'to', 'in flight', 'ours/s', 'etcd/s', 'ratio', 'our mean ms', 'etcd', 'ratio'],
            ...['our nodes’ CPU µs/op', 'etcd’s', 'our fsyncs/op', 'etcd’s', 'failed'],
          ],
          rows: result.cases.map(each => [
            ...[each.call, byName(each.caller), each.inFlight],
            ...ratioCells(each.operationsRatio),
            ...ratioCells(each.latencyRatio),
            ...[cpu(each.runs, 'roundhouse'), cpu(each.runs, 'etcd')],
            ...[syncs(each.runs, 'roundhouse'), syncs(each.runs, 'etcd'), failed(each.runs)],
          ]),
        },
        {
          caption: 'Each run, in the order in which they were made',
          head: [
            'call',
            'to',
            'in flight',
            'side',
            'ops/s',
            'mean ms',
            'p50',
            'p99',
            'p99.9',
            'CPU µs/op of each node',
            'client’s',
            'other side idle, % of a core',
          ],
          rows: result.cases.flatMap(each =>
            each.runs.map(created => [
              ...[each.call, byName(each.caller), each.inFlight, `${created.side} ${created.round + 1}`],
              ...[created.operationsPerSecond, created.meanMs],
              ...[created.latencyMs.p50, created.latencyMs.p99, created.latencyMs.p99_9],
              ...[nodeCpu(created), created.clientCpuUsPerOperation, created.otherSideIdleCpuPercent],
            ]),
          ),
        },
      ],
      charts: [
        {
          name: 'etcd',
          chart: {
            title: 'Unary calls per second to all nodes, compared with etcd',
            x: { label: 'call, requests in flight' },
            y: { label: 'operations/s' },
            isBars: true,
            series: (['ours', 'theirs'] as const).map(side => ({
              name: side === 'ours' ? 'Roundhouse' : 'etcd',
              points: groups.map((each, x) => ({
                x,
                y: each.operationsRatio?.[side] ?? 0,
                name: `${each.call} ${each.inFlight}`,
              })),
            })),
          },
        },
      ],
      notes: result.notes,
      data: result,
    }
  },
}
