import type { Bytes } from '../../base/lib/bytes.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import type { Staged } from '../../base/transfer/download.ts'
import type { Part } from '../../base/transfer/parts.ts'
import type { AwaitedLoad, Image, ImageKind } from '../../core/keyspace/rows/image.ts'
import type { RowStore } from '../../core/keyspace/rows/row-store.ts'
import type { Entry, HardState, Message } from '../../core/raft/types.ts'

/**
 * The ports that a node's replicas depend on. `storage/` and `peer/` implement them, and the simulator has its own
 * implementations. Replica ids are positive safe integers, assigned by the meta shard and never reused. All on-disk
 * state is keyed by them.
 */

// --- The journal: durability of Raft's logs and hard states -------------------------------------------------------

/** One replica's part of a batch. A batch has at most one record per replica. */
export interface JournalRecord {
  readonly replica: number
  /** Null if unchanged. */
  readonly hardState: HardState | null
  /** These replace any entries at and after their first index. */
  readonly entries: readonly Entry[]
  /** The group's encoded configuration, opaque to the journal. Replaces the previous one. */
  readonly configuration?: Bytes | undefined
  /** Set after a snapshot install: the log is emptied and continues after (index, term). */
  readonly reset?: { readonly index: number; readonly term: number } | undefined
}

export interface Journal {
  /**
   * Writes a batch with one write and one fdatasync. Only one batch may be in flight. Its entries are readable on
   * return, and durable at done(null).
   */
  write(batch: readonly JournalRecord[], done: (error: Error | null) => void): void
  /** After done(null), recovery no longer returns anything for the replica. */
  remove(replica: number, done: (error: Error | null) => void): void
  firstIndex(replica: number): number
  lastIndex(replica: number): number
  /** Returns undefined outside [firstIndex - 1, lastIndex]. */
  term(replica: number, index: number): number | undefined
  /** Returns the entries [from, to), up to `bytesMax` but at least one. */
  entries(replica: number, from: number, to: number, bytesMax: number): Entry[]
  /**
   * Returns the index, from `from` to `to`, before which `entries` would not wait for the disk. If that is not `to`, the
   * entries there are being loaded, and `onLoaded` follows.
   */
  loadedEnd(replica: number, from: number, to: number, bytesMax: number, onLoaded: () => void): number
  /** Evicts entries up to `index` from memory. They must be durable, and are unlikely to be read again. */
  release(replica: number, index: number): void
  /** The size of the replica's entries after `index`. */
  bytesAfter(replica: number, index: number): number
  /** Allows entries up to `index` to be deleted. A durable checkpoint covers them, and no follower needs them. */
  compact(replica: number, index: number, term: number): void
  /** From half of the budget on, the replicas that have uncompacted entries in the oldest segment. */
  oldestSegmentUsers(): readonly number[]
  /**
   * At the budget, the replicas that must be compacted so that the oldest segment can be freed, and through which index. The
   * journal moves the entries of the others to a newer segment, preferably those for which `isProtected` is true.
   */
  overflow(
    isProtected: (replica: number) => boolean,
  ): readonly { readonly replica: number; readonly index: number }[]
  readonly budgetBytes: number
}

export interface ReplicaRecovery {
  readonly replica: number
  readonly hardState: HardState
  readonly configuration: Bytes | null
  /** The log starts after this position. */
  readonly snapshotPoint: { readonly index: number; readonly term: number }
  readonly lastIndex: number
  /**
   * The lost indexes [from, to). The replica is quarantined if it still needs them. `to` is Number.MAX_SAFE_INTEGER if
   * the extent is unknown or a term or vote may be lost, which forces quarantine regardless of the applied index.
   */
  readonly damaged: { readonly from: number; readonly to: number } | null
}

// --- The state: rows, checkpoints, snapshots ----------------------------------------------------------------------

/** Metadata that a checkpoint commits in the same transaction as its rows. */
export interface CheckpointMeta {
  readonly index: number
  readonly term: number
  /** The group's configuration as of `index`, opaque. */
  readonly configuration: Bytes
}

/** The row count and two order-independent sums of the row checksums. */
export interface RowsDigest {
  readonly count: number
  readonly sum: number
  readonly mixed: number
}

export interface StateStore {
  /** Null if the store has no disk for files. */
  readonly images: ImageStore | null
  /** The replicas with a durable checkpoint here. */
  replicas(): readonly number[]
  /** The replica's rows as of its last checkpoint; empty rows for a new replica. */
  open(replica: number): ReplicaState
  /** Durable when it resolves. */
  destroy(replica: number): Promise<void>
  /** Sets the share of the time in which snapshots are made and installed (transfer/bulk-share.ts). It starts at 1. */
  setBulkShare(share: number): void
  close(): Promise<void>
}

/**
 * One replica's rows: a memtable on top of the last checkpoint. A put is visible immediately, but durable only after
 * `checkpoint`. Until then, the journal holds the entry that produced it.
 */
export interface ReplicaState extends RowStore {
  /** The metadata of the last durable checkpoint, or null. */
  readonly checkpointed: CheckpointMeta | null
  /** The digest of the last durable checkpoint, or null. It is equal on all replicas at the same index. */
  readonly checkpointDigest: RowsDigest | null
  readonly memtableBytes: number
  /** The approximate size of the rows and stream records, including those not yet checkpointed. */
  readonly storedBytes: number
  /** The part of `storedBytes` that is in files. */
  readonly flushedBytes: number
  /** The part of `storedBytes` that is stream records. */
  readonly recordBytes: number
  readonly rowCount: number
  /** Whether calls of this kind have recently needed data that was not in memory, on any replica of the node. */
  isCold(access: 'read' | 'write'): boolean
  /** Starts a probe, which must end before the next one of the node starts. Null if nothing can be loaded. */
  probe(): RowProbe | null
  /** Sets the listener that is called after every put and delete, and with null when a snapshot or image has replaced all rows. */
  observe(listener: ((row: string | null) => void) | null): void
  /**
   * Gives a child of a doubling the records of its partitions, which are durable at its next checkpoint. Its earlier checkpoints
   * must have the index 0. The files are shared, so the parent must have a checkpoint with its last entry: it would otherwise
   * write them again after a crash. A NO_SPACE rejection may be retried.
   */
  inheritRecords(parent: ReplicaState): Promise<void>
  /** Does most of the work of `inheritRecords` ahead, while the parent still appends. It pauses after each partition. Throws NO_SPACE. */
  linkRecords(parent: ReplicaState): Pausable<void>
  /** Opens the checkpoint's record logs if they are not open yet. Throws CORRUPT if records are missing. */
  openRecords(): void
  /**
   * Freezes the memtable and makes its rows durable together with `meta`, off the main thread. Later puts belong to the
   * next checkpoint. A replica runs one checkpoint at a time. A NO_SPACE rejection changes nothing and may be retried.
   * Any other rejection is fatal for the node.
   */
  checkpoint(meta: CheckpointMeta): Promise<void>
  /** Offers the last checkpoint as named parts until `release`, or until a read throws NO_SUCH_TRANSFER. */
  takeSnapshot(): Promise<Snapshot>
  /**
   * Starts receiving a snapshot, or resumes from the synced data of an earlier attempt with the same id. An attempt at another
   * snapshot ends, and its records remain available to `reuse`.
   */
  stage(manifest: SnapshotManifest): StagedSnapshot
  /** Deletes whatever unfinished attempts have left, also before a restart. */
  discardStaged(): void
  /**
   * Atomically and durably replaces the replica's rows and records with those of `load`, and `checkpointed` with `meta`. A
   * NO_SPACE rejection changes nothing and may be retried. Rejects with CORRUPT if the image is damaged or missing.
   * A `LogsLoad` only adds its logs, which are durable at the next checkpoint.
   */
  load(load: AwaitedLoad, meta: CheckpointMeta): Promise<void>
}

/**
 * A view of a replica's rows that never waits for the disk. A row that is not in memory looks missing, and a range or a read
 * of records may throw. Writes are ignored.
 */
export interface RowProbe extends RowStore {
  /** Notes what is missing of the first `rowsMax` rows of [from, to), without reading them. */
  expect(from: string, to: string, rowsMax: number): void
  /** Ends the probe. Returns false if it has missed nothing. Otherwise it loads that data, and calls `done` later. */
  load(done: () => void): boolean
}

export interface SnapshotManifest extends CheckpointMeta {
  /** A unique id chosen by the sender. A receiver resumes a transfer only for the same id. */
  readonly id: string
  readonly parts: readonly Part[]
}

export interface Snapshot {
  readonly manifest: SnapshotManifest
  /** Must precede each `read`, and resolves when that would not wait for the disk. Returns null if that is already so. */
  load?(part: string, position: number, length: number): Promise<void> | null
  read(part: string, position: number, length: number): Bytes
  release(): void
}

export interface StagedSnapshot extends Staged {
  readonly manifest: SnapshotManifest
  readonly bytesStaged: number
  /**
   * Atomically and durably replaces the replica's rows and `checkpointed` with the snapshot's. Must follow `verify`. A
   * NO_SPACE rejection may be retried.
   */
  install(): Promise<void>
  discard(): void
}

// --- Images (images.ts) -------------------------------------------------------------------------------------------

/** The files of a node's images. A disk error is NO_SPACE or NOT_READY, and the image must then be removed. */
export interface ImageStore {
  /** The IDs of all images that have files, complete or not. */
  list(): readonly string[]
  upload(id: string): ImageUpload
  /** Writes and syncs `chunks`. An image has one write at a time. */
  write(id: string, part: string, position: number, chunks: readonly Bytes[]): Promise<void>
  /** Checks and indexes the record files of an image of partitions, so that its entry need not. Rejects with CORRUPT. */
  index(image: Image): Promise<void>
  /** Makes the written parts durable. */
  seal(id: string): Promise<void>
  read(id: string, part: string, position: number, length: number): Bytes
  remove(id: string): Promise<void>
}

/** Checks and stores an image from a client. Both methods reject with CORRUPT if the image could not be loaded. */
export interface ImageUpload {
  /** Appends to a part. A chunk of rows holds whole packed rows. */
  write(part: string, chunk: Bytes, crc: number): Promise<void>
  /** Makes the image durable, and describes it. */
  finish(revision: number, kind?: ImageKind): Promise<Image>
}

// --- FreeSpace -----------------------------------------------------------------------------------------------------------

/** The free space of the local disk, as measured, and of other nodes' disks, as they report it. */
export interface FreeSpace {
  /** True if the local disk is down to its reserve (loop/full-disk.ts). */
  isFull(): boolean
  /** The free space of the local disk. */
  freeBytes(): number
  /** True if the node reports its disk as nearly full or full. */
  isNearlyFull(node: string): boolean
  /** True if the node's disk is full, and half of its reserve is used up too. */
  isExhausted(node: string): boolean
  freeBytesOf(node: string): number
  /** True if the replica cannot store entries whatever its space, as on a node that is down. */
  isAbsent(group: number, replica: number, node: string): boolean
  /** False for system groups. They keep running on a full disk: they write little, and may be needed to recover. */
  isOfUsers(group: number): boolean
  /** Makes the local disk count as full for this reason, until it is called with null. */
  noteCheckpoint?(why: string | null): void
}

// --- The peers ------------------------------------------------------------------------------------------------------

/**
 * A Raft message between two replicas of a group. `group` is the shard id, and a frame is a list of these messages. The
 * receiver drops messages for replicas that it does not have; a message never creates a replica.
 */
export interface PeerMessage {
  readonly group: number
  readonly message: Message
}

/** The frames of a read round (read-rounds.ts). */
export type RoundFrame = RoundRequest | RoundResponse

/** A query is the queried replica, the querying replica, and the term. */
export const queryCells = 3

/** What a leader adds to its response, so that a follower can serve the reads. */
export interface Confirmation {
  /** The position of the query in its request. */
  readonly position: number
  readonly commit: number
  readonly configurationIndex: number
  readonly stampMs: number
}

export interface RoundRequest {
  readonly kind: 'request'
  /** Together, these two never repeat. The response echoes them. */
  readonly epoch: number
  readonly number: number
  /** The queries, one after another. */
  readonly cells: readonly number[]
}

export interface RoundResponse {
  readonly kind: 'response'
  readonly epoch: number
  readonly number: number
  /** Bytes with one bit per query, lowest bit first: whether the replica is in that term. */
  readonly agreed: readonly number[]
  readonly confirmations: readonly Confirmation[]
}

/** Sends frames to other nodes without blocking. Frames that do not fit in the queue are dropped and counted. */
export interface Outbox {
  /**
   * The `appends` traffic class carries MsgApp and MsgSnap. The `control` traffic class carries heartbeats, votes and
   * acknowledgments, so that a vote never waits behind a megabyte of entries.
   */
  send(node: string, trafficClass: 'appends' | 'control', frame: readonly PeerMessage[]): void
  /** Uses the `control` traffic class. */
  sendRound(node: string, frame: RoundFrame): void
}
