/** How cost scales with the number of nodes and shards, and with the value size. */
import type { CaseResult } from '../../../../src/tools/bench/ports.ts'
import { spaceNeeded } from './disk-space.ts'
import { kneeText } from './markdown.ts'
import {
  caseCells,
  caseHead,
  eachOf,
  measure,
  nodesCpuOf,
  type Suite,
  type SuiteResult,
  sizeText,
  withCluster,
} from './suite.ts'

interface Grown {
  readonly size: number
  readonly results: readonly CaseResult[]
}

interface About {
  readonly name: string
  readonly title: string
  readonly label: string
  readonly caption: string
  readonly format: (size: number) => string
}

function resultOf(about: About, grown: readonly Grown[], missing: readonly string[]): SuiteResult {
  const workloads = [...new Set(grown.flatMap(({ results }) => results.map(each => each.workload)))]
  const series = (value: (result: CaseResult) => number) =>
    workloads.map(workload => ({
      name: workload.toUpperCase(),
      points: grown.flatMap(({ size, results }) =>
        results.filter(each => each.workload === workload).map(each => ({ x: size, y: value(each) })),
      ),
    }))
  const rates = series(each => each.operationsPerSecond)
  const x = { label: about.label, isLog: true, format: about.format }
  return {
    tables: [
      {
        caption: about.caption,
        head: [about.label, 'workload', 'MB/s', ...caseHead],
        rows: grown.flatMap(({ size, results }) =>
          results.map(each => [
            ...[about.format(size), each.workload, each.megabytesPerSecond],
            ...caseCells(each),
          ]),
        ),
      },
    ],
    charts: [
      {
        name: about.name,
        chart: { title: about.title, x, y: { label: 'operations/s', isLog: true }, series: rates },
      },
      {
        name: `${about.name}-cpu`,
        chart: {
          title: `Processor time of all nodes: ${about.title.toLowerCase()}`,
          x,
          y: { label: 'µs an operation', isLog: true },
          series: series(nodesCpuOf),
        },
      },
    ],
    notes: rates.map(({ name, points }) => kneeText(`${name}/s`, points, about.format)),
    missing,
    data: grown,
  }
}

const countOf = (count: number) => count.toLocaleString('en')
const load = { inFlight: [64] }

export const nodes: Suite = {
  name: 'nodes',
  summary: 'Throughput by number of nodes',
  spaceNeeded: ({ nodes }) => spaceNeeded(Math.max(...nodes)),
  async run(context) {
    const grown: Grown[] = []
    const missing = await eachOf(
      context,
      context.options.nodes,
      size => `${size} nodes`,
      async size => {
        const results = await withCluster(context, { nodes: size }, cluster =>
          measure(context, cluster, load),
        )
        grown.push({ size, results })
      },
    )
    return resultOf(
      {
        name: 'nodes',
        title: 'Operations per second by nodes',
        label: 'nodes',
        format: String,
        caption: 'All nodes on this machine, 64 shards, up to three replicas each, unary, 64 in flight',
      },
      grown,
      missing,
    )
  },
}

export const shards: Suite = {
  name: 'shards',
  summary: 'Throughput by number of shards',
  spaceNeeded: () => spaceNeeded(3),
  async run(context) {
    const grown: Grown[] = []
    const missing = await eachOf(
      context,
      context.options.shards,
      size => `${countOf(size)} shards`,
      async shardCount => {
        const results = await withCluster(context, { shardCount }, cluster => measure(context, cluster, load))
        grown.push({ size: shardCount, results })
      },
    )
    return resultOf(
      {
        name: 'shards',
        title: 'Operations per second by shards',
        label: 'shards',
        format: countOf,
        caption: '3 nodes, unary, 64 in flight',
      },
      grown,
      missing,
    )
  },
}

/** Limit on the total size of all values in one case. */
const valueBytesMax = 64 * 2 ** 20

export const values: Suite = {
  name: 'values',
  summary: 'Throughput by value size',
  // Overwritten values leave free pages behind until later writes reuse them.
  spaceNeeded: () => spaceNeeded(3) + 3 * 8 * valueBytesMax,
  run: context =>
    withCluster(context, {}, async cluster => {
      const grown: Grown[] = []
      const missing = await eachOf(context, context.options.values, sizeText, async size => {
        const keys = Math.max(16, Math.min(10_000, Math.floor(valueBytesMax / size)))
        const results = await measure(context, cluster, { valueBytes: size, keys, inFlight: [16] })
        grown.push({ size, results })
      })
      return resultOf(
        {
          name: 'values',
          title: 'Operations per second by the size of values',
          label: 'value',
          format: sizeText,
          caption: '3 nodes, 64 shards, unary, 16 in flight',
        },
        grown,
        missing,
      )
    }),
}
