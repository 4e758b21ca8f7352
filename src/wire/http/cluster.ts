/** Cluster administration routes. Responses match the CLI's JSON output. */

import { nodeJson, rebalanceJson, shardJson, statusJson } from '../../api/json/status.ts'
import type { StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { statusMessage } from '../grpc/admin.ts'
import { json } from './exchange.ts'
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
