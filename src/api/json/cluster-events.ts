/** The JSON form of the event log, for `events -o json` and `GET /events`. */
import type { ClusterEvent, ListEventsResponse } from '../../gen/roundhouse/v1/admin.ts'

export interface ClusterEventJson {
  readonly id: number | null
  readonly time: string
  readonly kind: string
  readonly severity: string
  readonly message: string
  readonly cause: string
  readonly nodes: readonly string[]
  readonly shard: number | null
  readonly actor: string | null
}

export interface EventPageJson {
  readonly events: readonly ClusterEventJson[]
  readonly cursor: number
  readonly omitted: number
  readonly current: boolean
}

export function eventPageJson({ events, cursor, omitted, current }: ListEventsResponse): EventPageJson {
  return { events: events.map(eventJson), cursor: Number(cursor), omitted, current }
}

function eventJson(event: ClusterEvent): ClusterEventJson {
  const { id, timeMs, kind, severity, message, cause, nodeIds, shardId, actor } = event
  return {
    id: id === undefined ? null : Number(id),
    time: new Date(Number(timeMs)).toISOString(),
    kind,
    severity,
    message,
    cause,
    nodes: nodeIds,
    shard: shardId ?? null,
    actor: actor || null,
  }
}
