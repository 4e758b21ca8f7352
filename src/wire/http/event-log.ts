import { clusterEventsMax } from '../../api/event-log/cluster-event.ts'
import { defaultEventLimit, parseEventTime } from '../../api/event-log/filters.ts'
import { eventPageJson } from '../../api/json/cluster-events.ts'
import { RoundhouseError } from '../../errors.ts'
import type { Clock } from '../../lib/clock.ts'
import { metaGroup } from '../../metadata/metadata.ts'
import { listEvents } from '../grpc/event-log.ts'
import { json } from './exchange.ts'
import { integerOf } from './query.ts'
import type { Route } from './service.ts'

const timeForms = 'a time with a zone, such as 2026-11-20T02:00Z, or an age, such as 12h'

export function eventLogRoute(clock: Clock): Route {
  return {
    method: 'GET',
    path: '/events',
    summary: 'Returns the cluster’s event log, oldest first, as `events -o json` does',
    query: {
      since: `Only events from then on: ${timeForms}`,
      until: 'Only events up to this time or age',
      kind: 'Only these kinds, separated by commas. `node` stands for all that start with `node_`',
      node: 'Only events that concern the node with this ID',
      shard: `Only events of this shard. The meta shard is ${metaGroup}`,
      after: 'The `cursor` of an earlier response, to get the events that were recorded since',
      limit: `The number of events, from 1 to ${clusterEventsMax} (default ${defaultEventLimit})`,
    },
    produces: ['application/json'],
    need: 'status',
    async serve({ principal, query }) {
      const timeOf = (name: string) => {
        const text = query.get(name)
        if (text === null) return undefined
        const ms = parseEventTime(text, clock.wall(), false)
        if (ms === null) throw new RoundhouseError('INVALID_ARGUMENT', { what: name, accepted: timeForms })
        return BigInt(Math.floor(ms))
      }
      const after = integerOf(query, 'after', undefined, 0, Number.MAX_SAFE_INTEGER)
      const page = await listEvents(principal.service, {
        sinceMs: timeOf('since'),
        untilMs: timeOf('until'),
        kinds: query.getAll('kind').flatMap(words => words.split(',')),
        nodeId: query.get('node') ?? '',
        shardId: integerOf(query, 'shard', undefined, 0, metaGroup),
        after: after === undefined ? undefined : BigInt(after),
        limit: integerOf(query, 'limit', 0, 1, clusterEventsMax),
      })
      return json(eventPageJson(page))
    },
  }
}
