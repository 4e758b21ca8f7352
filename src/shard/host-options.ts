import type { CommandTable } from '../commands/machine/machine.ts'
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import type { Random } from '../lib/prng.ts'
import type { FreeSpace, Journal, Outbox, StateStore } from './ports.ts'
import type { RaftSettings, Replica } from './replica.ts'
import type { SnapshotFetch } from './snapshot-receiver.ts'

/** What a host (host.ts) is made with: its ports, its limits, and the callbacks of the node around it. */
export interface HostOptions {
  readonly nodeId: string
  readonly journal: Journal
  readonly state: StateStore
  readonly outbox: Outbox
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly raft: RaftSettings
  /** Proposed and not committed, all groups together; nodeUncommittedBytesMax if not given. */
  readonly uncommittedBytesMax?: number | undefined
  /** The memtables of all replicas together. No limit by default. */
  readonly memtablesBytesMax?: number | undefined
  /** In place of hostLimits: a simulation makes them small, so that it reaches them. */
  readonly limits?: Partial<HostLimits>
  /** Calls `run` soon, not within this call (setImmediate). */
  readonly schedule: (run: () => void) => void
  readonly tableOf: (group: number) => CommandTable
  readonly clusterMs: (voters: readonly string[]) => number
  readonly fetch: SnapshotFetch
  /** How fast snapshots are pulled at most, all together. */
  readonly fetchBytesPerSecond: number
  /** Tells the node that offered a snapshot that its receiver could not get it. */
  readonly reportFailure: (node: string, group: number, receiver: number) => void
  /** Absent: disks never fill up. */
  readonly room?: FreeSpace
  /** A write can't be made durable any more (failed sync, failed commit): the node must stop serving. */
  readonly onFatal: (error: Error) => void
  /** After a turn: replicas that applied entries or whose leadership or configuration changed. */
  readonly onProgress: (replicas: ReadonlySet<Replica>) => void
}

export interface HostLimits {
  /** A replica is checkpointed when its memtable holds this much. */
  readonly memtableBytesMax: number
  /** … or so many entries after its last checkpoint, or so long after it: a restart replays what came since. */
  readonly entriesBetweenCheckpointsMax: number
  readonly checkpointAgeMsMax: number
  /**
   * Those bytes, or those entries, are a replica's *share*. A busy one may have so many shares, while all together have fewer
   * than `nodeSharesMax`: what it writes again and again then reaches the disk once.
   */
  readonly busySharesMax: number
  readonly nodeSharesMax: number
  /** Checkpointed entries that stay in the journal while there is room. */
  readonly entriesKept: number
  /** Messages waiting for a turn. More are dropped; Raft repeats them. */
  readonly inboxMax: number
}

export const hostLimits: HostLimits = {
  memtableBytesMax: 1024 * 1024,
  entriesBetweenCheckpointsMax: 4_000,
  checkpointAgeMsMax: 30_000,
  busySharesMax: 8,
  nodeSharesMax: 32,
  entriesKept: 4_000,
  inboxMax: 100_000,
}

/** After a checkpoint or an install that found no room, ms until the next attempt. */
export const noSpaceRetryMs = 1_000

/** The host's loop, as its parts see it. */
export interface Loop {
  /** Schedules a turn. */
  wake(): void
  /** Runs `work` in the next turn; at once when the host has stopped. */
  complete(work: () => void): void
  /** Replicas that the next turn processes. */
  readonly dirty: Set<Replica>
  /** Adds the replica to `dirty` and schedules a turn. */
  touch(replica: Replica): void
  readonly isStopped: boolean
}
