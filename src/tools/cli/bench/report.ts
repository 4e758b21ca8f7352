/** Formats the benchmark results as text and JSON. */

import { snakeJson } from '../../../base/api/json/snake.ts'
import { bytesText } from '../../../base/lib/units.ts'
import type { BenchPlan, CaseResult } from '../../bench/ports.ts'
import type { Colors } from '../core/colors.ts'
import { table } from '../core/table.ts'
import { isOfStreams } from './plan.ts'

export function reportText(colors: Colors, plan: BenchPlan, results: readonly CaseResult[]): string {
  if (results.length === 0) return 'nothing was measured\n'
  const parts = [`${planText(plan)}\n`, resultTable(colors, results), '', costTable(colors, results)]
  const failed = results.flatMap(result =>
    result.failures.map(
      ({ what, count }) =>
        `${colors.red('failed')} ${count} × ${what} (${result.workload}, ${result.inFlight} in flight)`,
    ),
  )
  return `${[...parts, ...(failed.length > 0 ? ['', ...failed] : [])].join('\n')}\n`
}

function planText(plan: BenchPlan): string {
  const rate = plan.rate === null ? 'closed loop' : `${plan.rate}/s, open loop`
  const values = bytesText(plan.valueBytes)
  const description = [
    ...(plan.workloads.every(isOfStreams)
      ? []
      : [`${plan.keys} keys of ${bytesText(plan.keyBytes)}, values of ${values}`]),
    ...(plan.workloads.some(isOfStreams) ? [`records of ${values}, ${recordsText(plan)}`] : []),
  ]
  return (
    `${description.join('; ')}; ` +
    `${plan.clients} client${plan.clients === 1 ? '' : 's'}, to ${plan.route === 'leader' ? 'the leader' : 'any node'}, ` +
    `${plan.hasSessions ? 'with' : 'no'} sessions; ${rate}; ${plan.durationMs / 1_000} s per case`
  )
}

function recordsText({ workloads, records, partitions, keys, rate, endToEndRate }: BenchPlan): string {
  return [
    `${records} per request`,
    `${partitions} partition${partitions === 1 ? '' : 's'}`,
    ...(workloads.includes('consume') ? [`${keys} to consume`] : []),
    ...(workloads.includes('end-to-end') && rate === null
      ? [`end-to-end ${formatNumber(endToEndRate)} requests/s, open loop`]
      : []),
  ].join(', ')
}

function resultTable(colors: Colors, results: readonly CaseResult[]): string {
  const hasRecords = results.some(each => each.recordsPerSecond !== null)
  const head = [
    'WORKLOAD',
    'CALLS',
    'IN FLIGHT',
    'OPS/S',
    ...(hasRecords ? ['RECORDS/S'] : []),
    'MB/S',
    'P50 MS',
    'P90',
    'P99',
    'P99.9',
    'MAX',
    'FAILED',
  ]
  return table(
    colors,
    head,
    results.map(result => {
      const { p50, p90, p99, p99_9, max } = result.latencyMs
      const failed = result.failures.reduce((sum, each) => sum + each.count, 0)
      return [
        ...[result.workload, result.calls, result.inFlight],
        whole(result.operationsPerSecond),
        ...(hasRecords ? [result.recordsPerSecond === null ? '-' : whole(result.recordsPerSecond)] : []),
        formatNumber(result.megabytesPerSecond),
        ...[p50, p90, p99, p99_9, max].map(formatNumber),
        failed === 0 ? '-' : colors.red(String(failed)),
      ]
    }),
  )
}

/** The cost per operation: CPU time and fsyncs on each node, and commands forwarded by all nodes. */
function costTable(colors: Colors, results: readonly CaseResult[]): string {
  const ids = [...new Set(results.flatMap(result => result.nodes.map(node => node.nodeId)))]
  const head = [
    ...['PER OPERATION', 'CALLS', 'IN FLIGHT'],
    ...ids.map(id => `${id} µs`),
    'client µs',
    ...ids.map(id => `${id} fsyncs`),
    'FORWARDED',
  ]
  const rows = results.map(({ workload, calls, inFlight, nodes, clientCpuUsPerOperation }) => {
    const byId = new Map(nodes.map(node => [node.nodeId, node]))
    const forwarded = nodes.reduce((sum, node) => sum + (node.forwardedPerOperation ?? 0), 0)
    return [
      ...[workload, calls, inFlight],
      ...ids.map(id => optional(byId.get(id)?.cpuUsPerOperation ?? null)),
      formatNumber(clientCpuUsPerOperation),
      ...ids.map(id => optional(byId.get(id)?.fsyncsPerOperation ?? null)),
      formatNumber(forwarded),
    ]
  })
  return table(colors, head, rows)
}

export function optional(value: number | null): string {
  return value === null ? '-' : formatNumber(value)
}

export function whole(value: number): string {
  return Math.round(value).toLocaleString('en')
}

/** Formats a number with about three significant digits. */
export function formatNumber(value: number): string {
  return value === 0 ? '0' : value >= 100 ? String(Math.round(value)) : value.toFixed(value >= 10 ? 1 : 2)
}

export function reportJson(plan: BenchPlan, results: readonly CaseResult[]): Record<string, unknown> {
  return {
    plan: {
      keys: plan.keys,
      key_bytes: plan.keyBytes,
      value_bytes: plan.valueBytes,
      batch: plan.batch,
      records_per_request: plan.records,
      partitions: plan.partitions,
      clients: plan.clients,
      route: plan.route,
      rate: plan.rate,
      sessions: plan.hasSessions,
      warm_up_s: plan.warmUpMs / 1_000,
      duration_s: plan.durationMs / 1_000,
    },
    cases: snakeJson(results),
  }
}
