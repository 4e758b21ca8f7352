export type Severity = 'info' | 'warning' | 'error'

export interface EventKindFacts {
  readonly topic: string
  readonly severity: Severity
  readonly since?: number
}

/**
 * All kinds of events. The log's space is shared between topics (metadata/event-log/append.ts), so adding a kind or changing its
 * topic changes how entries are applied, and needs a feature level (`since`).
 */
export const clusterEventKinds = {
  node_down: { topic: 'liveness', severity: 'error' },
  node_up: { topic: 'liveness', severity: 'info' },
  node_paused: { topic: 'pauses', severity: 'warning' },
  election: { topic: 'elections', severity: 'warning' },
  wrong_node: { topic: 'addresses', severity: 'warning' },
  node_joined: { topic: 'membership', severity: 'info' },
  node_left: { topic: 'membership', severity: 'info' },
  quorum_lost: { topic: 'health', severity: 'error' },
  quorum_restored: { topic: 'health', severity: 'info' },
  shards_unavailable: { topic: 'availability', severity: 'error' },
  shards_available: { topic: 'availability', severity: 'info' },
  disk_nearly_full: { topic: 'health', severity: 'warning' },
  disk_full: { topic: 'health', severity: 'error' },
  disk_hung: { topic: 'health', severity: 'error' },
  disk_ok: { topic: 'health', severity: 'info' },
  move: { topic: 'moves', severity: 'info' },
  move_canceled: { topic: 'moves', severity: 'warning' },
  doubling: { topic: 'moves', severity: 'info' },
  doubling_canceled: { topic: 'moves', severity: 'warning' },
  snapshot: { topic: 'snapshots', severity: 'info' },
  snapshot_failed: { topic: 'snapshots', severity: 'warning' },
  writes_slowed: { topic: 'snapshots', severity: 'warning' },
  quarantine: { topic: 'damage', severity: 'error' },
  recovery: { topic: 'damage', severity: 'warning' },
  backup: { topic: 'backups', severity: 'info' },
  backup_failed: { topic: 'backups', severity: 'error' },
  archive: { topic: 'archives', severity: 'info' },
  archive_gap: { topic: 'archives', severity: 'error' },
  restore: { topic: 'administration', severity: 'info' },
  upgrade: { topic: 'membership', severity: 'info' },
  admin: { topic: 'administration', severity: 'info' },
  stream: { topic: 'streams', severity: 'info' },
  maintenance_failed: { topic: 'maintenance', severity: 'error' },
  flush: { topic: 'flushes', severity: 'warning' },
  events_dropped: { topic: 'dropped', severity: 'warning' },
} as const satisfies Record<
  string,
  { readonly topic: string; readonly severity: Severity; readonly since?: number }
>

export type ClusterEventKind = keyof typeof clusterEventKinds

export function isClusterEventKind(value: unknown): value is ClusterEventKind {
  return typeof value === 'string' && Object.hasOwn(clusterEventKinds, value)
}

/** What happened, and why. */
export interface EventFacts {
  readonly kind: ClusterEventKind
  readonly message: string
  readonly cause: string
  /** The nodes that it concerns. The first is its subject. */
  readonly nodes?: readonly string[] | undefined
  readonly shard?: number | undefined
  /** The shards of an event that concerns several. A filter for any of these shards matches the event. */
  readonly shards?: readonly number[] | undefined
  /** The stream that it names. Only callers with a right on that stream see the event. */
  readonly stream?: string | undefined
  /** Who requested an administrative change. */
  readonly actor?: string | undefined
  /** For an event that deleted data: the latest time at which `restore --at` still finds all of that data. Absent if unknown. */
  readonly restoreMs?: number | undefined
}

export interface ClusterEvent extends EventFacts {
  /** Increases in the order of recording, which may be later than `atMs`. Null if only this node has the event so far. */
  readonly id: number | null
  /** When it happened, in cluster time. */
  readonly atMs: number
}

/** The most events that the log holds. */
export const clusterEventsMax = 10_000
