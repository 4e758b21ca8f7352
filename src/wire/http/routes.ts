/** What is served by HTTP, whichever version brings it. */

import type { Refusals } from '../../net/refusals.ts'
import type { Connections } from '../shared/connections.ts'
import type { ServerOptions } from '../shared/options.ts'
import { adminDataRoute } from './admin-data.ts'
import { checkRoutes } from './checks.ts'
import { clusterRoutes } from './cluster.ts'
import { commandRoute } from './command.ts'
import { consumeRoute } from './consume.ts'
import { kvRoutes } from './kv.ts'
import { metricsRoute } from './metrics/metrics.ts'
import { openapiRoute } from './openapi.ts'
import { pageRoutes } from './page/page.ts'
import { produceRoute } from './produce.ts'
import { proglogRoutes } from './proglog.ts'
import { runner } from './run.ts'
import { HttpService, type Route } from './service.ts'
import { streamRoutes } from './streams.ts'
import { watchRoute } from './watch.ts'

/** The members' names are asked for no more often: it takes a look at all shards. */
const namesMsMax = 1_000

/** `stats`: counters of the node and its connections. */
export function httpRoutes(
  options: ServerOptions,
  stats: () => Readonly<Record<string, number>>,
): readonly Route[] {
  const run = runner(options)
  const routes = [
    ...kvRoutes(run),
    commandRoute(run),
    ...streamRoutes(options),
    produceRoute(options),
    consumeRoute(options),
    watchRoute(options),
    ...clusterRoutes(options.service),
    adminDataRoute(options.service),
    ...checkRoutes(options.service),
    metricsRoute(options, stats),
  ]
  const all = [...proglogRoutes(options, routes), ...routes]
  return [...all, openapiRoute(all), ...pageRoutes(options)]
}

export function httpService(
  options: ServerOptions,
  connections: Connections,
  refusals: Refusals,
): HttpService {
  const { service, clock, allowedHosts = [] } = options
  let names: readonly string[] = []
  let lookedMs = Number.NEGATIVE_INFINITY
  const advertised = () => {
    if (clock.now() - lookedMs >= namesMsMax) {
      names = service.status().nodes.flatMap(({ address, clientAddress }) => [address, clientAddress])
      lookedMs = clock.now()
    }
    return names
  }
  const stats = () => ({ ...service.stats(), ...connections.stats() })
  return new HttpService(httpRoutes(options, stats), { allowed: allowedHosts, advertised }, options, refusals)
}
