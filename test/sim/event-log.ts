/**
 * Checks the event log of a cluster that has settled. Its replicas are compared like all others, so this checks the contents:
 *
 * - No event is recorded twice, whatever retries, restarts and changes of leader there were.
 * - Each event has a cause.
 * - Each operation that added a replica to a shard has left an event.
 */
import { type ClusterEvent, clusterEventsMax } from '../../src/base/api/event-log/cluster-event.ts'
import type { EventQuery } from '../../src/cluster/node/event-log/ports.ts'
import { readEvents } from '../../src/cluster/node/event-log/read-events.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

/** Returns the events in the machine's copy of the log, without its backlog. No simulated time passes. */
export async function loggedEvents(
  machine: SimMachine,
  query: Partial<EventQuery> = {},
): Promise<readonly ClusterEvent[]> {
  const { controller } = machine.node!
  const rows = (key: Uint8Array) => machine.inspect(() => controller.row(key))
  return (await readEvents(rows, [], { limit: 2 * clusterEventsMax, ...query }, async () => {})).events
}

const textOf = (event: ClusterEvent) => JSON.stringify({ ...event, id: null })

/**
 * Returns the first event that repeats an earlier one, or null. The cluster's clock can stand still, so equal events do not
 * always have the same origin.
 */
export function repeatedEvent(events: readonly ClusterEvent[]): ClusterEvent | null {
  const seen = new Set<string>()
  let lastOfArchive = ''
  for (const event of events) {
    const text = textOf(event)
    if (seen.has(text) || text === lastOfArchive) return event
    // A gap can open again after it has closed, but it cannot open or close twice in a row.
    if (event.kind === 'archive' || event.kind === 'archive_gap') lastOfArchive = text
    // Two operations of a shard can close in one millisecond, and a simulated process can start, crash and start again in one.
    else if (event.kind !== 'move' && event.kind !== 'node_up') seen.add(text)
  }
  return null
}

/** Returns what is wrong, or null. */
export async function wrongEventLog({ machines }: SimCluster): Promise<string | null> {
  const machine = machines.find(({ node }) => node?.controller.metadata != null)
  if (machine === undefined) return null
  const { shards, doublings } = machine.node!.controller.metadata!
  const events = await loggedEvents(machine)
  if (events.length > clusterEventsMax) return `the event log has ${events.length} events`
  // A node can quarantine a parent and its first child, which may have the same number, at once.
  const repeated = repeatedEvent(
    events.filter(({ kind }) => kind !== 'quarantine' || doublings === undefined),
  )
  if (repeated !== null) return `an event was recorded twice: ${textOf(repeated)}`
  const causeless = events.find(({ cause }) => cause === '')
  if (causeless !== undefined) return `an event has no cause: ${textOf(causeless)}`
  for (const [shard, { birth, voters, learners }] of events.length === 0 || doublings !== undefined
    ? []
    : shards) {
    const moves = events.filter(event => event.shard === shard && ['move', 'recovery'].includes(event.kind))
    const unexplained = [...voters, ...learners].find(
      ({ node, replica }) => replica !== birth.replica && !moves.some(({ nodes }) => nodes!.includes(node)),
    )
    if (unexplained !== undefined) return `no event explains the replica of ${shard} on ${unexplained.node}`
  }
  return null
}
