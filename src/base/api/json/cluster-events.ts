/** The JSON form of the event log, for `events -o json` and `GET /events`. */
import type { ClusterEvent, ListEventsResponse } from '../../gen/roundhouse/v1/admin.ts'

export type EventPageJson = ReturnType<typeof eventPageJson>
export type ClusterEventJson = ReturnType<typeof eventJson>

export function eventPageJson({ events, cursor, omitted, current }: ListEventsResponse) {
  return { events: events.map(eventJson), cursor: Number(cursor), omitted, current }
}

function eventJson(event: ClusterEvent) {
  const { id, timeMs, kind, severity, message, cause, nodeIds, shardId, actor, restoreAtMs } = event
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
    restore_at: restoreAtMs === undefined ? null : new Date(Number(restoreAtMs)).toISOString(),
  }
}
