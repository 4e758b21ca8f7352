/** Queries the local copy of the event log. */
import type { ClusterEvent } from '../../../base/api/event-log/cluster-event.ts'
import { type Bytes, toUtf8 } from '../../../base/lib/bytes.ts'
import {
  type EventIndex,
  type EventReport,
  type EventRow,
  eventKey,
  indexKey,
  uniqueKey,
} from '../../../core/metadata/event-log/rows.ts'
import type { EventPage, EventQuery } from './ports.ts'

/** Returns a row of the local meta replica, undefined if it is missing, or null if the replica cannot be read now. */
export type MetaRows = (key: Bytes) => Bytes | undefined | null

/** A read of the whole log pauses after this many rows, so that it does not delay clients. */
const rowsPerIncrement = 200

export function readIndex(rows: MetaRows): EventIndex | undefined | null {
  return parsed<EventIndex>(rows(indexKey))
}

function parsed<Row>(bytes: Bytes | undefined | null): Row | undefined | null {
  return bytes == null ? bytes : (JSON.parse(toUtf8(bytes)) as Row)
}

/** The result includes the node's `backlog`, which is the only record of an outage while that lasts. */
export async function readEvents(
  rows: MetaRows,
  backlog: readonly EventReport[],
  query: EventQuery,
  pause: () => Promise<void>,
): Promise<EventPage> {
  const { after, limit } = query
  const index = readIndex(rows)
  const lastId = index?.lastId ?? 0
  // This is decided together with the index, so that an event is never both in the backlog and in the log.
  const waiting = backlog.filter(report => matches(report, query) && rows(uniqueKey(report.key!)) == null)
  const found: (ClusterEvent & { readonly id: number })[] = []
  let isComplete = index !== null
  let readCount = 0
  for (const { name, first, next } of index?.queues.filter(queue => queue.lastId > (after ?? 0)) ?? []) {
    for (let position = next - 1; position >= first; position--) {
      if (++readCount % rowsPerIncrement === 0) await pause()
      // A missing row was evicted during a pause, as were those before it.
      const row = parsed<EventRow>(rows(eventKey(name, position)))
      if (row === null) isComplete = false
      if (row == null || row.id <= (after ?? 0)) break
      if (row.id <= lastId && matches(row, query)) found.push(eventOf(row, row.id))
    }
  }
  // The cursor must not pass a row that was unreadable.
  if (!isComplete) found.length = 0
  const all = [...found.sort((a, b) => a.id - b.id), ...waiting.map(report => eventOf(report, null))]
  const byTime = (a: ClusterEvent, b: ClusterEvent) => a.atMs - b.atMs
  const events = after === undefined ? all.sort(byTime).slice(-limit) : all.slice(0, limit).sort(byTime)
  const reached = after !== undefined && found.length > limit ? found[limit - 1]!.id : lastId
  // Another node may have returned `after` from a newer copy.
  const cursor = Math.max(after ?? 0, isComplete ? reached : 0)
  return { events, cursor, omitted: all.length - events.length, isCurrent: isComplete }
}

function eventOf<Id>(
  { kind, atMs, message, cause, nodes, shard, stream, actor, restoreMs }: EventReport,
  id: Id,
) {
  return { id, kind, atMs, message, cause, nodes, shard, stream, actor, restoreMs }
}

function matches(
  event: EventReport,
  { sinceMs, untilMs, kinds, node, shard, isVisible }: EventQuery,
): boolean {
  return (
    (sinceMs === undefined || event.atMs >= sinceMs) &&
    (untilMs === undefined || event.atMs <= untilMs) &&
    (kinds === undefined || kinds.includes(event.kind)) &&
    (node === undefined || event.nodes?.includes(node) === true) &&
    (shard === undefined || event.shard === shard || event.shards?.includes(shard) === true) &&
    (isVisible === undefined || isVisible(event))
  )
}
