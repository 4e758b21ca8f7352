/**
 * The rows of the event log in the meta shard. They are separate from the rows of the cluster metadata and never raise its
 * epoch, so recording an event makes no node read the metadata or plan again.
 *
 *   events               the index
 *   event:<queue>:<n>    the nth event of a queue
 *   event-key:<key>      exists while the log has the event with that key
 */
import {
  type ClusterEventKind,
  clusterEventKinds,
  type EventFacts,
} from '../../../base/api/event-log/cluster-event.ts'
import { fromUtf8 } from '../../../base/lib/bytes.ts'

/** An event before it is in the log. */
export interface EventReport extends EventFacts {
  readonly atMs: number
  /** The log rejects a second event with this key, so that a report can be repeated. */
  readonly key?: string | undefined
  /** Several nodes may report this change of state, each with its own time. The log takes the first report. */
  readonly isObserved?: boolean | undefined
}

export interface EventRow extends Omit<EventReport, 'isObserved'> {
  readonly id: number
}

/** The events of one topic, at the positions from `first` to before `next`. It is never empty. */
export interface Queue {
  readonly name: string
  first: number
  next: number
  /** The ID of its newest event. */
  lastId: number
}

export interface EventIndex {
  lastId: number
  /** The queue that was written last comes last. */
  readonly queues: Queue[]
  /** The time of the latest `backup` event. It stays after that event has been dropped. */
  backupMs?: number
}

export const indexKey = fromUtf8('events')
export const eventKey = (queue: string, position: number) => fromUtf8(`event:${queue}:${position}`)
export const uniqueKey = (key: string) => fromUtf8(`event-key:${key}`)

const topicsPerNode: readonly string[] = ['liveness', 'health']

export function queueOf({ kind, nodes }: { kind: ClusterEventKind; nodes?: EventFacts['nodes'] }): string {
  const { topic } = clusterEventKinds[kind]
  return topicsPerNode.includes(topic) ? `${topic} ${nodes?.[0] ?? ''}` : topic
}

export const eventLimits = { textMax: 300, nameMax: 256, nodesMax: 16 } as const

export function clipped(text: string, max: number = eventLimits.textMax): string {
  return text.length <= max ? text : `${text.slice(0, max - 1)}…`
}

/** Returns the known fields within their limits. An event is shortened, because rejecting it would lose it. */
export function bounded(report: EventReport): EventReport {
  const { kind, atMs, message, cause, nodes, shard, shards, stream, actor, restoreMs, key, isObserved } =
    report
  const name = (text: string | undefined) => text && clipped(text, eventLimits.nameMax)
  return {
    kind,
    atMs,
    message: clipped(message),
    cause: clipped(cause),
    nodes: nodes?.slice(0, eventLimits.nodesMax).map(node => name(node)!),
    shard,
    shards,
    stream: name(stream),
    actor: name(actor),
    restoreMs,
    key: name(key),
    isObserved,
  }
}
