/** Summarizes the many moves and snapshots of a rebalance, or flushes of a test suite, so that they do not hide other events. */
import { secondsText } from '../../lib/units.ts'
import type { ClusterEventJson } from '../json/cluster-events.ts'

export interface EventGroup {
  /** One event, or several of the same kind and cause, oldest first. */
  readonly events: readonly ClusterEventJson[]
  readonly message: string
}

const plurals: Readonly<Record<string, string>> = {
  move: 'moves',
  move_canceled: 'canceled moves',
  snapshot: 'snapshots',
  snapshot_failed: 'failed snapshots',
  flush: 'flushes',
}
/** Each flush has a time to restore to, so only a flood of them is summarized. */
const groupEventsMin = (kind: string) => (kind === 'flush' ? 20 : 3)
/** A longer pause starts a new group. */
const gapMsMax = 10 * 60_000

/** A group never spans an event of another kind than these, so the order of causes and effects is kept. */
export function foldEvents(events: readonly ClusterEventJson[]): EventGroup[] {
  const groups: ClusterEventJson[][] = []
  const open = new Map<string, ClusterEventJson[]>()
  for (const event of events) {
    const key = `${event.kind} ${event.cause}`
    const group = open.get(key)
    if (group !== undefined && Date.parse(event.time) - Date.parse(group.at(-1)!.time) <= gapMsMax) {
      group.push(event)
      continue
    }
    groups.push([event])
    if (Object.hasOwn(plurals, event.kind)) open.set(key, groups.at(-1)!)
    else open.clear()
  }
  return groups
    .flatMap(group => (group.length < groupEventsMin(group[0]!.kind) ? group.map(single) : [summary(group)]))
    .sort((a, b) => Date.parse(a.events[0]!.time) - Date.parse(b.events[0]!.time))
}

export function single(event: ClusterEventJson): EventGroup {
  return { events: [event], message: event.message }
}

function summary(events: readonly ClusterEventJson[]): EventGroup {
  const [first, last] = [events[0]!, events.at(-1)!]
  const nodes = [...new Set(events.flatMap(each => each.nodes))].sort()
  const within = secondsText(Math.max(1, (Date.parse(last.time) - Date.parse(first.time)) / 1_000))
  const involving = nodes.length === 0 ? '' : `, involving ${nodes.join(', ')}`
  const count = first.kind === 'flush' ? `at least ${events.length}` : events.length
  return { events, message: `${count} ${plurals[first.kind]} within ${within}${involving}` }
}
