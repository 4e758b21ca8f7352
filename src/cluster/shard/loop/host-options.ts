import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Chunk } from '../../../base/transfer/parts.ts'
import type { CommandTable } from '../../../core/commands/command.ts'
import type { LongRunner } from '../jobs/long-runner.ts'
import type { FreeSpace, Outbox, StateStore } from '../ports.ts'
import type { Replica } from '../replica/replica.ts'
import type { SharedOptions } from '../replica/replica-options.ts'
import type { Delays } from './delays.ts'
import type { DirtyReplicas } from './dirty-replicas.ts'
import type { OnNotice } from './notices.ts'

/** The ports, limits and node callbacks of a host (host.ts). */
export interface HostOptions extends SharedOptions {
  readonly nodeId: string
  readonly state: StateStore
  readonly outbox: Outbox
  /** The limit on uncommitted bytes across all groups. Defaults to nodeUncommittedBytesMax. */
  readonly uncommittedBytesMax?: number | undefined
  /** The memtables of all replicas together. No limit by default. */
  readonly memtablesBytesMax?: number | undefined
  /** Overrides hostLimits. Simulations use small limits in order to reach them. */
  readonly limits?: Partial<HostLimits>
  /** Calls `run` soon but not synchronously, like setImmediate. */
  readonly schedule: (run: () => void) => void
  /** If absent, the host gets every tick on time. */
  readonly ticker?: TickSource
  readonly tableOf: (group: number) => CommandTable
  readonly fetch: (
    node: string,
    request: Chunk & { readonly shard: number; readonly snapshot: string },
  ) => Promise<Bytes>
  /** The combined rate limit for all snapshot downloads. */
  readonly fetchBytesPerSecond: number
  readonly pace: {
    /** Whether snapshots pause in favor of clients. */
    readonly yieldsToClients: boolean
    /** The share of the time that snapshots then get (transfer/bulk-share.ts). With `sender`, the load on that node counts too. */
    shareOf(sender?: string): number
  }
  /** Whether this node's snapshot of the group must not be paced, because others wait for it. */
  readonly isHurried: (group: number) => boolean
  /** Whether the node has the cluster metadata, without which it serves no call. Defaults to true. */
  readonly hasMetadata?: () => boolean
  /** While the leaders gather on one node: the nodes in the order in which they should win an election. Otherwise empty or absent. */
  readonly successorOrder?: () => readonly string[]
  /** Notifies the node that offered a snapshot that the download failed. */
  readonly reportFailure: (node: string, group: number, receiver: number) => void
  /** If absent, long writes run on the main thread too. */
  readonly longRunner?: LongRunner | undefined
  /** If absent, disks are assumed never to fill up. */
  readonly freeSpace?: FreeSpace
  /** The index through which the archives have a group's log. It is infinite if there is no archive, and by default. */
  readonly archivedIndex?: (replica: Replica) => number
  /** Called when writes can no longer be made durable (a failed sync or commit). The node must stop serving. */
  readonly onFatal: (error: Error) => void
  readonly onNotice?: OnNotice
  /** Called during a turn when a replica's known leader has changed, or when it accepts writes again after a transfer. */
  readonly onLeader?: (replica: Replica) => void
  /** Called after a turn with the replicas that applied entries or changed leadership or configuration. */
  readonly onProgress: (replicas: ReadonlySet<Replica>) => void
}

/** The timer that calls `Host.tick`. While the host is idle, the timer may *rest*, which leaves out ticks (node/ticker.ts). */
export interface TickSource {
  /** Called after a tick if the next `quietTicks` ticks would only advance timers. */
  rest(quietTicks: number): void
  /** Called before each turn. Passes the ticks that were left out so far to `Host.skipTicks`. */
  catchUp(): void
  /** Ends a rest. */
  resume(): void
}

export interface HostLimits {
  /** A replica is checkpointed when its memtable holds this much. */
  readonly memtableBytesMax: number
  /**
   * The factor by which a memtable may exceed `memtableBytesMax` while the entries since the last checkpoint are smaller than that limit. A
   * short write changes a whole packed collection or tree node, but a restart replays only the write.
   */
  readonly amplificationMax: number
  /** A replica is also checkpointed after this many entries or `checkpointAgeMsMax`, to bound replay after a restart. */
  readonly entriesBetweenCheckpointsMax: number
  readonly checkpointAgeMsMax: number
  /**
   * A *share* is `memtableBytesMax` bytes or `entriesBetweenCheckpointsMax` entries. An active replica may accumulate this
   * many shares while the node's total is below `nodeSharesMax`, so that frequently overwritten rows are written once.
   */
  readonly activeSharesMax: number
  readonly nodeSharesMax: number
  /** The number of checkpointed entries that the journal retains while it has space. */
  readonly entriesRetained: number
  /** The most checkpointed entries that a replica retains for an absent member. Each costs 24 bytes of memory. */
  readonly neededEntriesMax: number
  /** The bytes in flight to all followers that are not in sync, together. */
  readonly catchUpWindowBytes: number
  /** The most messages that may wait for a turn. Further ones are dropped, and Raft resends them. */
  readonly inboxMax: number
  /** The most read rounds since the oldest undecided one. Beyond this, reads use Raft's heartbeats or are forwarded. */
  readonly readRoundsMax: number
}

export const hostLimits: HostLimits = {
  memtableBytesMax: 1024 * 1024,
  amplificationMax: 4,
  entriesBetweenCheckpointsMax: 4_000,
  checkpointAgeMsMax: 30_000,
  activeSharesMax: 8,
  nodeSharesMax: 32,
  entriesRetained: 4_000,
  neededEntriesMax: 16_000_000,
  catchUpWindowBytes: 4 * 1024 * 1024,
  inboxMax: 100_000,
  readRoundsMax: 4_096,
}

/** The delay before retrying a checkpoint or install that ran out of space. */
export const noSpaceRetryMs = 1_000

/** The host's loop as its components see it. */
export interface Loop {
  /** Schedules a turn. */
  wake(): void
  /** Runs `work` in the next turn, or immediately if the host has stopped. */
  complete(work: () => void): void
  /** Replicas that the next turn processes. */
  readonly dirty: DirtyReplicas
  readonly delays: Delays
  /** Called after a follower has acknowledged entries. Most acknowledgments commit nothing, and so do not make the replica dirty. */
  acknowledged(replica: Replica): void
  /** Adds the replica to `dirty` and schedules a turn. */
  touch(replica: Replica): void
  readonly isStopped: boolean
}
