/**
 * Checks the event log of a cluster that has settled. Its replicas are compared like all others, so this checks the contents:
 *
 * - No event is recorded twice, whatever retries, restarts and changes of leader there were.
 * - Each event has a cause.
 * - Each operation that added a replica to a shard has left an event.
 */
import { type ClusterEvent, clusterEventsMax } from '../../src/api/event-log/cluster-event.ts'
import type { EventQuery } from '../../src/node/event-log/ports.ts'
import { readEvents } from '../../src/node/event-log/read-events.ts'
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

/** Returns what is wrong, or null. */
export async function wrongEventLog({ machines }: SimCluster): Promise<string | null> {
  const machine = machines.find(({ node }) => node?.controller.metadata != null)
  if (machine === undefined) return null
  const { shards } = machine.node!.controller.metadata!
  const events = await loggedEvents(machine)
  if (events.length > clusterEventsMax) return `the event log has ${events.length} events`
  const seen = new Set<string>()
  for (const event of events) {
    const text = JSON.stringify({ ...event, id: null })
    if (seen.has(text)) return `an event was recorded twice: ${text}`
    if (event.cause === '') return `an event has no cause: ${text}`
    // Two operations of a shard can close in the same millisecond of a clock that stands still, and a simulated process can
    // start, crash and start again in one.
    if (event.kind !== 'move' && event.kind !== 'node_up') seen.add(text)
  }
  for (const [shard, { birth, voters, learners }] of events.length === 0 ? [] : shards) {
    const moves = events.filter(event => event.shard === shard && ['move', 'recovery'].includes(event.kind))
    const unexplained = [...voters, ...learners].find(
      ({ node, replica }) => replica !== birth.replica && !moves.some(({ nodes }) => nodes!.includes(node)),
    )
    if (unexplained !== undefined) return `no event explains the replica of ${shard} on ${unexplained.node}`
  }
  return null
}
