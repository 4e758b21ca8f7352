/** The route table, shared by both HTTP versions. */

import type { NodeService } from '../../cluster/node/node-service.ts'
import type { Connections } from '../shared/connections.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { adminRoutes } from './admin.ts'
import { adminDataRoute } from './admin-data.ts'
import { atomicRoute } from './atomic.ts'
import { checkRoutes } from './checks.ts'
import { commandRoute } from './command.ts'
import { consumeRoute } from './consume.ts'
import { kvRoutes, listRoute } from './kv.ts'
import { metricsRoute } from './metrics/metrics.ts'
import { openapiRoute } from './openapi.ts'
import { produceRoute } from './produce.ts'
import { proglogRoutes } from './proglog.ts'
import { runner } from './run.ts'
import { HttpService, type Route } from './service.ts'
import { streamRoutes } from './streams.ts'
import { subscribeRoute } from './subscribe.ts'
import { watchRoute } from './watch.ts'
import { webUiRoutes } from './web-ui/routes.ts'

/** How long the members' addresses are cached. Reading the status visits every shard. */
const namesMsMax = 1_000

/**
 * `monitored` is the unrestricted node. It serves only the cluster-wide views, which are the same for all callers with the `status` or
 * `monitor` right. `stats` returns the counters of the node and its connections.
 */
export function httpRoutes(
  options: ProtocolOptions,
  monitored: NodeService,
  stats: () => Readonly<Record<string, number>>,
): readonly Route[] {
  const run = runner(options)
  const routes = [
    ...kvRoutes(run),
    listRoute(run, options.clock),
    commandRoute(run, options.clock),
    atomicRoute(run, options.clock),
    ...streamRoutes(),
    produceRoute(options),
    consumeRoute(options),
    watchRoute(options),
    subscribeRoute(options),
    ...adminRoutes(options.clock),
    adminDataRoute(monitored),
    ...checkRoutes(options),
    metricsRoute(options, monitored, stats),
  ]
  const all = [...proglogRoutes(options, routes), ...routes]
  return [...all, openapiRoute(all), ...webUiRoutes(options, monitored)]
}

export function httpService(
  options: ProtocolOptions,
  monitored: NodeService,
  connections: Connections,
): HttpService {
  const { node, clock, allowedHosts = [] } = options
  let names: readonly string[] = []
  let checkedMs = Number.NEGATIVE_INFINITY
  const advertised = () => {
    if (clock.now() - checkedMs >= namesMsMax) {
      names = node.status().nodes.flatMap(({ address, clientAddress }) => [address, clientAddress])
      checkedMs = clock.now()
    }
    return names
  }
  const stats = () => ({ ...monitored.stats(), ...connections.stats() })
  return new HttpService(
    httpRoutes(options, monitored, stats),
    { allowed: allowedHosts, advertised },
    options,
  )
}
