/** Cluster administration routes. Responses match the CLI's JSON output. */

import { slowLogJson } from '../../api/json/slow-calls.ts'
import { nodeJson, rebalanceJson, shardJson, statusJson } from '../../api/json/status.ts'
import { slowCallsLimit } from '../../api/slow-calls.ts'
import type { StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { statusMessage } from '../grpc/admin.ts'
import { slowLogMessage } from '../grpc/slow-log.ts'
import { json } from './exchange.ts'
import { integerOf } from './query.ts'
import type { Route } from './service.ts'

export function clusterRoutes(): readonly Route[] {
  const view = (path: string, summary: string, show: (status: StatusResponse) => unknown): Route => ({
    method: 'GET',
    path,
    summary,
    produces: ['application/json'],
    need: 'status',
    serve: ({ principal }) => json(show(statusMessage(principal.service.status()))),
  })
  return [
    view('/status', 'Returns nodes, shards, leaders and rebalancing, as `status -o json` does', statusJson),
    view('/nodes', 'Returns the nodes of `/status`', ({ nodes }) => nodes.map(nodeJson)),
    view('/shards', 'Returns the shards of `/status`', ({ shards }) => shards.map(shardJson)),
    {
      method: 'GET',
      path: '/slowlog',
      summary: 'Returns the latest slow calls and where their time went, as `slowlog -o json` does',
      query: {
        limit: `The number of calls, from 1 to ${slowCallsLimit.max} (default ${slowCallsLimit.fallback})`,
        node: 'Only the calls that clients sent to the node with this ID',
      },
      produces: ['application/json'],
      need: 'status',
      async serve({ principal, query }) {
        const limit = integerOf(query, 'limit', 0, 1, slowCallsLimit.max)
        return json(
          slowLogJson(await slowLogMessage(principal.service, { nodeId: query.get('node') ?? '', limit })),
        )
      },
    },
    view('/rebalance', 'Returns the rebalancing part of `/status`', ({ rebalance }) =>
      rebalanceJson(rebalance!),
    ),
    ...(['pause', 'resume'] as const).map(
      (action): Route => ({
        method: 'POST',
        path: `/rebalance/${action}`,
        summary: action === 'pause' ? 'Pauses rebalancing' : 'Resumes rebalancing',
        produces: ['application/json'],
        need: 'admin',
        async serve({ principal: { service } }) {
          await service.rebalance(action)
          return json(rebalanceJson(statusMessage(service.status()).rebalance!))
        },
      }),
    ),
  ]
}
