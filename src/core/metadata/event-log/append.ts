/**
 * Appends to the event log. A metadata command records its own effect with `appendEvent`, in the same entry. Everything else
 * is reported by nodes (node/event-log/event-log.ts) with `META.EVENTS`.
 *
 * Each topic has a queue, and each node has queues of its own for its liveness and its health. A full log drops the oldest event of the
 * longest queue. Once a flapping node or a large rebalance has its share of the log, it therefore displaces only its own events.
 */
import {
  clusterEventsMax,
  type EventFacts,
  isClusterEventKind,
} from '../../../base/api/event-log/cluster-event.ts'
import { shardCountMax } from '../../../base/api/slot.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import type { Command } from '../../commands/command.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { define, fits, flag, id, json, list, load, optional, store, text } from '../rows.ts'
import {
  bounded,
  type EventIndex,
  type EventReport,
  type EventRow,
  eventKey,
  eventLimits,
  indexKey,
  type Queue,
  queueOf,
  uniqueKey,
} from './rows.ts'

export const reportsPerEntryMax = 100
/** Bounds the index in a cluster that keeps replacing its nodes. Beyond it, the queue that has been silent longest is dropped. */
export const queuesMax = 512
/** How far back a queue is searched for another node's report of the same change. */
const neighborsMax = 32
/** Reports that a node fell silent describe the same silence if their times are this close. */
const sameSilenceMsMax = 1_000

/** Records an event at the time of the current entry. Below feature level 6, it does nothing. */
export function appendEvent(keyspace: Keyspace, event: (EventFacts & Pick<EventReport, 'key'>) | null): void {
  if (event !== null && keyspace.level >= featureLevels.eventLog)
    appendAll(keyspace, [{ ...event, atMs: keyspace.nowMs }])
}

function appendAll(keyspace: Keyspace, reports: readonly EventReport[]): void {
  const index = load<EventIndex>(keyspace, indexKey) ?? { lastId: 0, queues: [] }
  const { lastId } = index
  for (const report of reports) append(keyspace, index, bounded(report))
  if (index.lastId === lastId) return
  evict(keyspace, index)
  store(keyspace, indexKey, index)
}

function append(keyspace: Keyspace, index: EventIndex, { isObserved, ...event }: EventReport): void {
  const { queues } = index
  const name = queueOf(event)
  const queue = queues.find(each => each.name === name) ?? { name, first: 0, next: 0, lastId: 0 }
  if (event.key !== undefined && keyspace.has(uniqueKey(event.key))) return
  if (isObserved === true && isKnownChange(keyspace, queue, event)) return
  if (event.kind === 'election' && isKnownSilence(keyspace, queue, event)) return
  queue.lastId = ++index.lastId
  store(keyspace, eventKey(name, queue.next++), { id: queue.lastId, ...event } satisfies EventRow)
  if (event.key !== undefined) store(keyspace, uniqueKey(event.key), queue.lastId)
  if (queues.includes(queue)) queues.splice(queues.indexOf(queue), 1)
  queues.push(queue)
  if (event.kind === 'backup') index.backupMs = Math.max(index.backupMs ?? 0, event.atMs)
}

/**
 * A queue of observations has two kinds, such as down and up, which alternate in time. A report is therefore a duplicate if the
 * event before or after it has the same kind. Reports can arrive in any order, so their times decide what is before.
 */
function isKnownChange(keyspace: Keyspace, queue: Queue, report: EventReport): boolean {
  const recent = recentEvents(keyspace, queue).sort((a, b) => a.atMs - b.atMs)
  const before = recent.findLast(({ atMs }) => atMs <= report.atMs)
  const after = recent.find(({ atMs }) => atMs > report.atMs)
  const isTooOld = before === undefined && recent.length === neighborsMax
  return isTooOld || before?.kind === report.kind || after?.kind === report.kind
}

/**
 * Every winner of an election reports the silence that caused it. The winners take the silent node's shards and terms from gossip, so the
 * keys of their reports can differ. Duplicates are therefore detected by the time at which each winner saw the node fall silent.
 */
function isKnownSilence(keyspace: Keyspace, queue: Queue, report: EventReport): boolean {
  if (keyspace.level < featureLevels.oneEventPerSilence) return false
  return recentEvents(keyspace, queue).some(
    ({ kind, nodes, atMs }) =>
      kind === 'election' &&
      nodes?.[0] === report.nodes?.[0] &&
      Math.abs(atMs - report.atMs) <= sameSilenceMsMax,
  )
}

function recentEvents(keyspace: Keyspace, { name, first, next }: Queue): EventRow[] {
  const recent: EventRow[] = []
  for (let position = Math.max(first, next - neighborsMax); position < next; position++)
    recent.push(load<EventRow>(keyspace, eventKey(name, position))!)
  return recent
}

function evict(keyspace: Keyspace, { queues }: EventIndex): void {
  const lengthOf = ({ first, next }: Queue) => next - first
  let count = queues.reduce((sum, queue) => sum + lengthOf(queue), 0)
  for (; count > clusterEventsMax || queues.length > queuesMax; count--) {
    const queue =
      queues.length > queuesMax ? queues[0]! : queues.reduce((a, b) => (lengthOf(b) > lengthOf(a) ? b : a))
    const row = eventKey(queue.name, queue.first++)
    const { key } = load<EventRow>(keyspace, row)!
    keyspace.deleteKey(row)
    if (key !== undefined) keyspace.deleteKey(uniqueKey(key))
    if (lengthOf(queue) === 0) queues.splice(queues.indexOf(queue), 1)
  }
}

export const isEventReport = fits<EventReport>({
  kind: isClusterEventKind,
  atMs: id,
  message: text,
  cause: text,
  nodes: optional(list(text, eventLimits.nodesMax)),
  shard: optional(id),
  shards: optional(list(id, shardCountMax + 1)),
  stream: optional(text),
  actor: optional(text),
  restoreMs: optional(id),
  key: optional(text),
  isObserved: optional(flag),
})

export const reportEvents: Command = define<{ reports: readonly EventReport[] }>(
  'META.EVENTS',
  { reports: list(isEventReport, reportsPerEntryMax) },
  (keyspace, { reports }) => {
    appendAll(keyspace, reports)
    return json({})
  },
)
