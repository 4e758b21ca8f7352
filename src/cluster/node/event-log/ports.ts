import type { ClusterEvent, ClusterEventKind, EventFacts } from '../../../base/api/event-log/cluster-event.ts'
import type { EventReport } from '../../../core/metadata/event-log/rows.ts'

/** Without `atMs`, it happens now. Without `key`, it differs from every other event. */
export type NewEvent = EventFacts & Partial<EventReport>

/** An absent filter matches every event. */
export interface EventQuery {
  /** The times are inclusive. */
  readonly sinceMs?: number | undefined
  readonly untilMs?: number | undefined
  readonly kinds?: readonly ClusterEventKind[] | undefined
  readonly node?: string | undefined
  readonly shard?: number | undefined
  readonly isVisible?: ((event: EventFacts) => boolean) | undefined
  /** The cursor of an earlier page. Events that were recorded before it are left out. */
  readonly after?: number | undefined
  /** Without `after`, the limit keeps the latest events. With it, the limit keeps those that were recorded first. */
  readonly limit: number
}

export interface EventPage {
  /** In the order of their times. */
  readonly events: readonly ClusterEvent[]
  readonly cursor: number
  /** The number of matching events beyond the limit. */
  readonly omitted: number
  /** False if the node has no leader of the meta shard, and may therefore lack events. */
  readonly isCurrent: boolean
}

/** What a node's next process needs to know. */
export interface EventBacklog {
  /** The version of the program. */
  readonly version: string
  /** The events that may not be in the log yet. */
  readonly reports: readonly EventReport[]
  /** How the process ended, as a cause for the next start. Absent if it had no chance to say. */
  readonly ending?: string | undefined
}

/** Keeps the backlog across restarts, as far as the disk allows. */
export interface BacklogStore {
  /** What the previous process has saved, or null. */
  readonly previous: EventBacklog | null
  /** Returns at once. The store calls `current` when it writes. */
  save(current: () => EventBacklog): void
}
