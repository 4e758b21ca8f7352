import { nodeJson } from '../../../base/api/json/status.ts'
import type { NodeStatus, StatsResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { bytesText, secondsText } from '../../../base/lib/units.ts'
import { fetchStats, fetchStatus } from '../core/calls.ts'
import { colorsFor } from '../core/colors.ts'
import { clusterSubcommand, Nodes } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import type { Input, Shell } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { nodeCells, nodeHeads, sortedByName } from './status-view.ts'

/** A node that does not respond within this time is listed without its metrics. */
const statsMsMax = 2_000

export const nodesSubcommand = clusterSubcommand({
  path: ['nodes'],
  summary: 'List the nodes: state, zone, replicas, leaders, memory, CPU time',
  examples: [
    ['nodes', 'UP, CPU and MEMORY show - for a node that is unreachable from here'],
    [
      'nodes -o json | jq -r \'.[] | select(.state == "alive") | .client_address\'',
      'the addresses of the live nodes',
    ],
  ],
  async run(nodes, input, shell) {
    const status = await fetchStatus(nodes)
    const all = await Promise.all(
      sortedByName(status.nodes).map(async node => ({ node, stats: await statsOf(node, input, shell) })),
    )
    const colors = colorsFor(shell.stdout, shell.env)
    const head = [...nodeHeads, 'LEVEL', 'UP', 'CPU', 'MEMORY', 'VERSION']
    const lines = all.map(({ node, stats }) => [
      ...nodeCells(colors, node),
      node.featureLevel,
      ...(stats === null
        ? ['-', '-', '-']
        : [
            secondsText(Math.floor(stats.uptimeS)),
            secondsText(stats.cpuS),
            bytesText(Number(stats.rssBytes)),
          ]),
      node.version ?? '-',
    ])
    const json = all.map(({ node, stats }) => ({ ...nodeJson(node), ...statsJson(stats) }))
    printResult(input, shell, json, table(colors, head, lines))
  },
})

/** Returns null if the node does not respond. */
async function statsOf(node: NodeStatus, input: Input, shell: Shell): Promise<StatsResponse | null> {
  if (node.clientAddress === '' || node.state === 'left') return null
  const timeout = `${statsMsMax}ms`
  const only = Nodes.from(
    { ...input, options: { ...input.options, node: node.clientAddress, timeout } },
    shell,
  )
  try {
    const stats = await fetchStats(only)
    // A different node may respond if several share one address, for example behind a load balancer.
    return stats.nodeId === node.nodeId ? stats : null
  } catch {
    return null
  } finally {
    only.close()
  }
}

function statsJson(stats: StatsResponse | null): Record<string, unknown> {
  if (stats === null) return { uptime_s: null, cpu_s: null, rss_bytes: null }
  return { uptime_s: stats.uptimeS, cpu_s: stats.cpuS, rss_bytes: Number(stats.rssBytes) }
}
