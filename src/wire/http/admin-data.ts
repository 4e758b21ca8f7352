/**
 * `GET /admin-data`, in the format of Loggerhead's admin page. Memory is in MB. Go-specific metrics are replaced by the
 * closest Node.js ones: the heap size for total allocations, and calls in flight for goroutines.
 */

import { resultOr, systemClock } from '../../base/lib/clock.ts'
import type { NodeStatus } from '../../cluster/node/control/ports.ts'
import type { NodeService } from '../../cluster/node/node-service.ts'
import { json } from './exchange.ts'
import type { Route } from './service.ts'

const responseMsMax = 500
const states: Partial<Record<NodeStatus['state'], string>> = {
  suspect: 'Suspect',
  dead: 'Dead',
  left: 'Left',
}

export function adminDataRoute(service: NodeService): Route {
  const dataOf = async (node: NodeStatus, alive: number) => {
    const state = states[node.state] ?? 'Alive'
    const stats = state === 'Alive' ? await statsOf(service, node.nodeId) : {}
    const megabytes = (name: string) => Math.floor((stats[name] ?? 0) / 2 ** 20)
    const calls = stats.calls_in_flight ?? 0
    return {
      Name: node.nodeId,
      Address: node.clientAddress,
      State: state,
      // 0 is healthy.
      Health: state === 'Alive' ? 0 : 1,
      NodesAlive: alive,
      MemStats: {
        Alloc: megabytes('heap_used_bytes'),
        TotalAlloc: megabytes('heap_bytes'),
        Sys: megabytes('rss_bytes'),
      },
      CPUs: stats.cpus ?? 0,
      GoRoutines: calls,
      QueueCount: calls,
    }
  }
  return {
    method: 'GET',
    path: '/admin-data',
    summary: 'Lists the nodes in Loggerhead’s format',
    produces: ['application/json'],
    need: 'status',
    async serve() {
      const { nodes } = service.status()
      const alive = nodes.filter(({ state }) => states[state] === undefined).length
      const all = await Promise.all(nodes.map(node => dataOf(node, alive)))
      const own = all.find(({ Name }) => Name === service.nodeId)
      return json({ ...own, Others: all.filter(each => each !== own) })
    },
  }
}

/** Returns no metrics if the node is slow to respond, so that a dead node does not delay the others. */
async function statsOf(service: NodeService, node: string): Promise<Readonly<Record<string, number>>> {
  if (node === service.nodeId) return service.stats()
  const response = service.metrics.of(node, Number.MAX_SAFE_INTEGER)
  return (await resultOr(response, null, systemClock, responseMsMax))?.stats ?? {}
}
