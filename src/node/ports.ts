import type { Job } from '../api/byte-progress.ts'
import type { Partitioner } from '../api/streams/partitioner.ts'
import type { Reply } from '../commands/command.ts'
import type { Operation } from '../commands/machine/envelope.ts'
import type { DiskState, MemberRecord, ReplicaLag } from '../gossip/member.ts'
import type { Image } from '../keyspace/rows/image.ts'
import type { BatchSequence } from '../keyspace/streams/producers.ts'
import type { RecordBody } from '../keyspace/streams/record.ts'
import type { Bytes } from '../lib/bytes.ts'
import type { Packed } from '../lib/packed.ts'
import type { Slices } from '../lib/slices.ts'
import type { RestoreRequest } from '../metadata/backups.ts'
import type { BackupRecord, StreamRecord } from '../metadata/metadata.ts'
import type { PartitionLocation } from '../metadata/partition-slots.ts'
import type { ChangedSettings } from '../metadata/streams.ts'
import type { TopicConfigs } from '../metadata/topic-configs.ts'
import type {
  Outbox,
  PeerMessage,
  ReplicaState,
  RoundFrame,
  RowsDigest,
  SnapshotManifest,
} from '../shard/ports.ts'
import type { PinStatus } from './cluster/ports.ts'
import type { ChannelService, KeyNotificationService, PopService } from './pubsub/ports.ts'
import type { CallOrder } from './routing/call-order.ts'
import type { ScriptAccess } from './scripts/ports.ts'
import type { Trace } from './slow-log/trace.ts'
import type { TrackingService } from './tracking/ports.ts'
import type { GeoWatchService, WatchService } from './watch/ports.ts'

/** A node's interfaces: `Service` for client protocols, `PeerService` for other nodes, and `Peers` for calling them. */

// --- Commands --------------------------------------------------------------------------------------------------------

export interface Call {
  /** The name as the client wrote it. Names are case-insensitive. */
  readonly command: string
  /** All arguments. If the command has keys, args[0] is the first. */
  readonly args: readonly Bytes[]
  /** The database of the keys (api/databases.ts). Absent: 0. */
  readonly database?: number | undefined
  readonly session: Session | null
  /** The session belongs to this node, and the client cannot send the call again under it. */
  readonly isSessionOwn?: true | undefined
  readonly read: 'linearizable' | 'stale'
  /** If false, a node that is not the leader returns NOT_LEADER instead of forwarding. */
  readonly forward: boolean
  /** The number of times this call has been forwarded. */
  readonly hops: number
  /** This node built the call from validated input, so the command's `check` can be skipped. */
  readonly isChecked?: true
  /** The target shard of a forwarded call or of one part of a multi-shard call. Null in calls from clients. */
  readonly shard: number | null
  /** Limits a keyless read to these shards, as if the others were empty. */
  readonly shards?: ReadonlySet<number> | undefined
  /** Calls that share this object keep their order. Absent if order does not matter. */
  readonly order?: CallOrder
  /** How long the caller waits, capped by the node's `message_timeout`. */
  readonly timeoutMs: number
  readonly signal?: AbortSignal
  /** The access rules for the commands that a script calls. Absent if the caller may do everything. */
  readonly access?: ScriptAccess
  /** Absent: the call is not for the slow log. A node sets it when it receives a forwarded call. */
  trace?: Trace | undefined
}

/** A protocol may define `signal` as a getter, which spreading alone does not copy. */
export function changedCall(call: Call, changes: Partial<Call>): Call {
  const { signal } = call
  return signal === undefined ? { ...call, ...changes } : { ...call, signal, ...changes }
}

export interface Session {
  /** 16 bytes; the first six are the creation time in ms, big-endian. */
  readonly id: Bytes
  readonly sequence: number
  readonly ackedBelow: number
}

/** Builds an internal call with default options. */
export function plainCall(
  command: string,
  args: readonly Bytes[],
  timeoutMs: number,
  session: Session | null = null,
  trace?: Trace,
): Call {
  return {
    command,
    args,
    session,
    read: 'linearizable',
    forward: true,
    hops: 0,
    shard: null,
    timeoutMs,
    trace,
  }
}

export interface CallResult {
  readonly reply: Reply
  /** The revision, in the key's shard, that a write created or a read observed. 0 if no shard was involved. */
  readonly revision: number
  /** For a stale read, an upper bound on the age of the state. */
  readonly lagMs: number
}

/** A heartbeat request or response. The sender's own record comes first. */
export interface Heartbeat {
  readonly clusterId: string
  readonly view: readonly MemberRecord[]
  /** The sender's wall clock in ms since 1970, or 0 from a third-party client. */
  readonly wallMs: number
  /**
   * The sender's estimate of the cluster time (cluster/cluster-clock.ts) in ms since 1970, or 0 if it is unknown or the
   * sender's release does not report it.
   */
  readonly clusterMs: number
}

// --- Services for client protocols -----------------------------------------------------------------------------------

/** Takes the outcome of a call, exactly once and never before `submit` has returned. It must not throw. */
export interface CallReceiver {
  receive(outcome: CallResult | Error): void
}

export interface Service {
  readonly nodeId: string
  execute(call: Call): Promise<CallResult>
  /**
   * Like `execute` without promises, for a Redis command on one key. Returns false for any other call, which the caller must
   * pass to `execute`. Throws if the call is rejected before it starts.
   */
  submit?(call: Call, receiver: CallReceiver): boolean
  /** Merges the sender's view and returns ours. An unregistered sender gets a response but is never added. */
  heartbeat(heartbeat: Heartbeat): Heartbeat
  /** Reads a chunk of a snapshot held by this node. Throws NO_SUCH_TRANSFER. */
  readChunk(transfer: Transfer): Promise<Bytes>
  status(): ClusterStatus
  stats(): Readonly<Record<string, number>>
  /** True if the node has joined, is not stopping, and its disk responds. Other nodes do not affect this. */
  isHealthy(): boolean
  /** True if `isHealthy` and the node can reach a quorum of at least one shard. */
  isServing(): boolean
  readonly streams: StreamService
  readonly watches: WatchService
  readonly geoWatches: GeoWatchService
  readonly channels: ChannelService
  readonly keyNotifications: KeyNotificationService
  readonly tracking: TrackingService
  readonly pops: PopService
  readonly scanCursors: ScanCursorService
  readonly replication: ReplicationService
}

export type Scan = { readonly database?: number } & (
  | { readonly command: 'SCAN' }
  | { readonly command: 'HSCAN' | 'SSCAN' | 'ZSCAN'; readonly key: Bytes }
)

/** Translates between scan positions and the integers below 2^53 that Redis clients use (routing/scan-cursors.ts). */
export interface ScanCursorService {
  encode(scan: Scan, position: Bytes): number
  /** Returns the cursor's position, or an earlier one. */
  decode(scan: Scan, cursor: number, signal: AbortSignal): Promise<Bytes>
}

export interface ReplicationService {
  /**
   * Waits until, in every shard, `wanted` followers have all writes that were acknowledged before the call, or until the
   * timeout or the signal. Returns the lowest number of such followers in any shard.
   */
  wait(wanted: number, timeoutMs: number, signal: AbortSignal): Promise<number>
}

/** Node metrics and the ring layout, for display to operators. */
export interface MetricsService {
  /** Returns a node's metrics after the second `after`, or all of them for 0. Rejects if the node does not respond. */
  of(node: string, after: number): Promise<NodeMetrics>
  /** Returns null until the cluster metadata is known. */
  ring(): RingLayout | null
  /** Adds a backup or a restore to this node's metrics for a few seconds. */
  report(job: Job): Promise<void>
}

export interface NodeMetrics {
  /** The last second in `rows`, in cluster time since 1970, or 0 if there is none yet. */
  readonly second: number
  /** One row per second, oldest first: reads, writes, failures, then latency buckets (lib/durations.ts). */
  readonly rows: readonly (readonly number[])[]
  /** Operations per second for each slot (api/heat.ts). */
  readonly heat: string
  /** How far the node's wall clock is ahead of the cluster time. */
  readonly clockAheadMs: number
  /** The size of each local replica. Absent in responses from an older release. */
  readonly sizes?: readonly (readonly [shard: number, keys: number, bytes: number])[]
  /** Absent in responses from an older release. */
  readonly jobs?: readonly Job[]
  readonly stats: Readonly<Record<string, number>>
}

export interface RingLayout {
  readonly replicationFactor: number
  /** Virtual nodes in ring order: the position from 0 to 1, and the node. */
  readonly tokens: readonly (readonly [at: number, node: string])[]
  /** Each shard's position on the ring, from which its nodes are chosen. */
  readonly points: readonly number[]
}

/** A snapshot of a shard at one committed entry, held at `node` for a reader. */
export interface ShardCopy extends Omit<SnapshotManifest, 'configuration'> {
  readonly node: string
}

/** A shard's checkpoint at a backup barrier. The node retains it for a limited time. */
export interface ShardBarrier {
  readonly node: string
  readonly index: number
}

export interface ClusterBarrier {
  /** Indexed by shard. */
  readonly shards: readonly ShardBarrier[]
  readonly heldMs: number
}

export interface CopyService {
  /** Creates a copy with all writes acknowledged before the call or, given `barrier`, exactly those before that barrier. */
  create(shard: number, barrier: ShardBarrier | null): Promise<ShardCopy>
  /** Pauses writes to establish one consistent point across all shards (backup/shard-copies.ts). */
  takeBarrier(): Promise<ClusterBarrier>
  /** Throws NO_SUCH_TRANSFER if the copy was dropped. */
  read(node: string, transfer: Omit<Transfer, 'shard'>): Promise<Bytes>
  drop(node: string, id: string): Promise<void>
  /**
   * Records the progress of a restore, or only reads it if `request` is null. Returns the note, or '' if no restore is
   * in progress.
   */
  restore(request: RestoreRequest | null): Promise<string>
}

export interface ImageChunk {
  /** Chosen by the client. */
  readonly id: string
  /** The total size of the earlier chunks, of all parts. */
  readonly position: number
  readonly part: string
  readonly data: Bytes
  readonly crc: number
}

export interface InstallRequest {
  readonly id: string
  readonly shard: number
  /** The total size of the chunks. With 0, nothing is installed, and the outcome can be `vacant`. */
  readonly bytes: number
  /** See `Image.revision`. */
  readonly revision: number
}

/** `installed`: a majority has the image durably. `occupied`: the shard has other data, and is unchanged. */
export type InstallOutcome = 'pending' | 'installed' | 'occupied' | 'vacant'

/** Both calls can be repeated, but only at the same node. They throw NO_SUCH_TRANSFER if it has lost the upload. */
export interface ImageService {
  write(chunk: ImageChunk): Promise<void>
  /** `authorize` may reject the image by throwing. */
  install(request: InstallRequest, authorize?: (image: Image) => void): Promise<InstallOutcome>
}

export interface Transfer {
  readonly shard: number
  readonly snapshot: string
  readonly part: string
  readonly position: number
  readonly length: number
}

export interface ClusterStatus {
  readonly clusterId: string
  /** Increases with every change of the cluster metadata. */
  readonly epoch: number
  /** The cluster's feature level, or 0 until the metadata is known. */
  readonly level: number
  /** The cluster time in ms since 1970, or 0 until this node knows it. */
  readonly timeMs: number
  readonly shardCount: number
  readonly replicationFactor?: number
  readonly nodes: readonly NodeStatus[]
  readonly shards: readonly ShardStatus[]
  readonly meta: ShardStatus
  /** The replicas that are not in sync, by shard. */
  readonly lagging: readonly ReplicaLag[]
  readonly rebalance: RebalanceStatus
  /** Ordered by shard. Absent: none. */
  readonly pins?: readonly PinStatus[]
  /** Client calls are rejected until the restore completes. */
  readonly isRestoring: boolean
  /** Scheduled backups, latest first. */
  readonly backups: readonly BackupRecord[]
}

export interface NodeStatus {
  readonly nodeId: string
  readonly address: string
  readonly clientAddress: string
  readonly state: MemberRecord['state']
  readonly zone: string
  readonly replicas: number
  readonly leaders: number
  /** The size of its replicas, and the free space of its disk. Absent if unknown. */
  readonly bytes?: { readonly data: number; readonly free: number }
  /** Absent if the disk is healthy. */
  readonly disk?: DiskState
  /** Time since the responding node last received anything from it. Absent if unknown. */
  readonly silentMs?: number
  /** The highest feature level that it allows. */
  readonly level: number
  /** The higher level that its release supports, if `feature_level_max` holds it back. */
  readonly releaseLevel?: number
  /** The version of its program. Absent if unknown. */
  readonly version?: string
  /** Its Redis Cluster port, on the hosts of its addresses. 0 or absent if disabled. */
  readonly redisClusterPort?: number
  /** Digest of its access rules. Empty or absent if it has none. */
  readonly rules?: string
  /** Where a second process with a copy of the node's data directory was recently rejected. */
  readonly duplicateAddress?: string
  /** The number of its replicas that held committed entries which the cluster has lost. */
  readonly divergedReplicas?: number
  /** The node refuses connections. This is known before gossip suspects the node. */
  readonly isUnreachable?: boolean
  /** How far the node's wall clock is ahead of the cluster time. */
  readonly clockAheadMs?: number
  /** When the first of its TLS certificates expires, in ms since 1970. Absent without TLS. */
  readonly certificateExpiresMs?: number
}

/** Tracks the cluster time by the machine's boot clock, which survives process restarts and system sleep. */
export interface ClockMemory {
  /** Returns the saved time plus the time elapsed since, in ms since 1970, or null if unknown. */
  load(): number | null
  keep(clusterMs: number): void
}

/** The state of a node's disk. */
export interface NodeDisk {
  readonly state: Exclude<DiskState, 'hung'>
  readonly freeBytes: number
}

export interface ShardStatus {
  readonly shardId: number
  /** Half-open range of slots. */
  readonly slots: readonly [from: number, to: number]
  readonly term: number
  readonly leader: string | null
  /** How long this node has known no leader. Absent while it knows one. */
  readonly leaderlessMs?: number
  /** The keys that have been locked for over 3 s, and the shard that decides the oldest of their transactions. */
  readonly locked?: { readonly keys: number; readonly primary: number }
  readonly voters: readonly string[]
  readonly learners: readonly string[]
  readonly applied: number
}

/** A shard that needs a node to keep running. Only `only_voter` does not end by itself. */
export interface StopBlocker {
  readonly shard: number
  readonly reason: 'not_in_sync' | 'no_leader' | 'changing_voters' | 'only_voter'
  /** The other voters that are not in sync. */
  readonly lagging: readonly ReplicaLag[]
}

export interface RebalanceStatus {
  readonly state: 'idle' | 'running' | 'paused' | 'blocked'
  readonly movesDone: number
  readonly movesTotal: number
  /** The remaining moves to nodes that are down or full. Absent: 0. */
  readonly movesBlocked?: number
  readonly bytesDone: number
  readonly bytesTotal: number
  readonly bytesPerSecond: number
  readonly etaSeconds: number | null
  readonly blockedBy: string | null
}

// --- Streams --------------------------------------------------------------------------------------------------------

export interface ProducedRecord extends RecordBody {
  /** The expected checksum of the record without its extensions. Not checked if absent. */
  readonly crc?: number
}

export interface CopiedRecord extends ProducedRecord {
  /** The record's original timestamp, in ms since 1970. */
  readonly timestampMs: number
}

/** The records of one request for one partition. They are appended in one entry. */
export interface Batch {
  /** An empty name means `default`. */
  readonly stream: string
  /** If null, it is chosen by the records' key or, without a key, round-robin or by the session's sequence. */
  readonly partition: number | null
  readonly records: readonly ProducedRecord[]
  readonly session: Session | null
  readonly timeoutMs: number
  readonly signal?: AbortSignal
  /** Checked before a queued batch starts. If absent, `signal` decides. */
  readonly isCanceled?: () => boolean
  /** Batches that share this object keep their order. */
  readonly order?: CallOrder
  readonly trace?: Trace | undefined
}

/** A batch that a protocol has already validated and encoded (keyspace/streams/record.ts). */
export interface EncodedBatch extends Pick<Batch, 'stream' | 'timeoutMs' | 'signal' | 'order' | 'trace'> {
  /** Unless it is 0, the append fails with STREAM_REMADE if the stream has another ID. */
  readonly streamId: number
  readonly partition: number
  /** They may be a compressed batch if `keepsCompression` allows it. */
  readonly records: Packed
  /** Whether every record has a key. */
  readonly hasKeys: boolean
  /** Null unless the producer is idempotent. */
  readonly sequence: BatchSequence | null
}

export interface FoundTime {
  readonly offset: number
  readonly timestampMs: number
}

export interface Produced {
  readonly partition: number
  /** The offset of the first record. The others follow consecutively. */
  readonly offset: number
  readonly count: number
}

export interface ReadOptions {
  /** The first record is returned even if it is larger. */
  readonly bytesMax: number
  /** If true, the read goes to the leader and sees every write acknowledged before it. */
  readonly isLinearizable: boolean
  /** If true, an item of the result may be a compressed batch, which can start before the requested offset. */
  readonly keepsBatches?: boolean
  readonly trace?: Trace | undefined
  readonly timeoutMs: number
  readonly signal?: AbortSignal
}

export interface WatchedPartition {
  readonly location: PartitionLocation
  /** The latest known range, or -1 before the first confirmation. */
  readonly start: number
  readonly end: number
  /** Null unless the partition can no longer be followed. */
  readonly error: unknown
  /** Reports a range that a read has returned. */
  reached(range: { readonly start: number; readonly end: number }): void
}

/** Follows the ranges of many partitions, at a cost that does not grow with the number of unchanged ones. */
export interface PartitionWatch {
  /** `onChange` is called when the range or the error has changed, possibly inside a replica. Throws OVERLOADED. */
  add(location: PartitionLocation, onChange: () => void): WatchedPartition
  delete(partition: WatchedPartition): void
  /** Resolves when each partition has an error or a range that includes all records acknowledged before the call. */
  confirm(timeoutMs: number): Promise<void>
  /** Fails the partitions for which `check` throws. */
  review(check: (location: PartitionLocation) => void): void
  close(): void
}

export interface ReadRecords {
  /** Stored records (keyspace/streams/record.ts) from the requested offset. Empty at the end of the partition. */
  readonly stored: Slices
  /** The records' offsets, or null if they are consecutive from the requested offset. Compaction leaves gaps. */
  readonly offsets: readonly number[] | null
  /** The partition's offset range [start, end), as known to the responding replica. */
  readonly start: number
  readonly end: number
  /** An upper bound on the staleness of that replica. */
  readonly lagMs: number
}

/** Returns the offset of record `i` of a read that started at `from`. */
export function offsetAt({ offsets }: Pick<ReadRecords, 'offsets'>, from: number, i: number): number {
  return offsets === null ? from + i : offsets[i]!
}

export interface StreamOptions {
  readonly name: string
  readonly partitions: number
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
  /** Superseded records of a key are removed at this age. Absent: the stream is not compacted. */
  readonly compactAfterMs?: number
  /** The hash that maps keys to partitions. Absent: the default. */
  readonly partitioner?: Partitioner
  readonly configs?: TopicConfigs
  /** The minimum ID for the new stream. By default it gets the next free one. */
  readonly leastId?: number
  /** The slot of each partition. By default the partitions are spread over the shards. */
  readonly slots?: readonly number[]
  /** If true, an existing stream with this name is not an error. */
  readonly ifMissing: boolean
}

export interface ProducedEncoded {
  /** The offset of the first record. For a duplicate, it is the original one. */
  readonly offset: number
  /** The partition's start. */
  readonly start: number
  /** The time of the append. It is unknown for a duplicate that other records have followed. */
  readonly timestampMs?: number | undefined
}

export interface StreamChanges extends ChangedSettings {
  /** The new number of partitions, which cannot be less than the current one. */
  readonly partitions?: number
  /** Changes only this one of the configs. */
  readonly compression?: string
  /** The change fails with STREAM_CHANGED unless the stream has this ID. */
  readonly ifId?: number
}

export interface PartitionStatus {
  readonly partition: number
  readonly shard: number
  readonly leader: string | null
  readonly replicas: readonly string[]
  readonly start: number
  readonly end: number
  /** Timestamp of the last record in ms since 1970, or 0 if there has been none. */
  readonly timestampMs: number
  /** Approximate size on one replica's disk. */
  readonly bytes: number
  /** The number of records, which is less than `end - start` after compaction. */
  readonly records: number
  /** Why the partition's state could not be read, or null. */
  readonly error: string | null
}

export interface StreamDescription {
  readonly stream: StreamRecord
  readonly partitions: readonly PartitionStatus[]
}

export interface LogServer {
  readonly nodeId: string
  readonly address: string
  readonly clientAddress: string
  readonly isLeader: boolean
}

/**
 * Methods validate the stream name and throw NO_SUCH_STREAM for an unknown one, except `default`, which is created on
 * first use.
 */
export interface StreamService {
  create(options: StreamOptions): Promise<StreamRecord>
  /** Absent fields are left unchanged. */
  change(name: string, changes: StreamChanges): Promise<StreamRecord>
  /**
   * Resolves once the stream accepts no more records. Existing records are deleted asynchronously. With `id`, a stream
   * that has another ID counts as missing.
   */
  delete(name: string, id?: number): Promise<void>
  /** Sorted by name. */
  list(): readonly StreamRecord[]
  /** Returns the stream with this name or ID if `list` has it. */
  known(stream: string | number): StreamRecord | undefined
  /** Reads the stream's record linearizably. It does not create `default`. */
  current(name: string): Promise<StreamRecord>
  /** Waits briefly until `list` shows the changes made through other nodes. It gives up if the meta shard is unavailable. */
  catchUp(): Promise<void>
  describe(name: string): Promise<StreamDescription>
  /** Removes the records before an offset and returns the new start. Throws OFFSET_OUT_OF_RANGE. */
  truncate(name: string, partition: number, before: number): Promise<number>
  produce(batch: Batch): Promise<Produced>
  produceEncoded(batch: EncodedBatch): Promise<ProducedEncoded>
  /** Whether `produceEncoded` accepts a compressed batch for this stream. */
  keepsCompression(stream: string): boolean
  /** Returns an ID that no other idempotent producer has. */
  newProducerId(): Promise<number>
  /** Like `seek`, but a record that has a producer's timestamp is compared by that. Null if no record matches. */
  search(location: PartitionLocation, timestampMs: number): Promise<FoundTime | null>
  /**
   * Appends records at their original offsets and returns the partition's end. `offsets` lists them for a compacted
   * source, and is null if they are consecutive. Throws OFFSET_OUT_OF_RANGE, with the current range, if the partition
   * is not empty and does not end at `offset`.
   */
  copy(
    stream: string,
    partition: number,
    offset: number,
    records: readonly CopiedRecord[],
    offsets: readonly number[] | null,
  ): Promise<number>
  /** Returns the operation that appends these records, for use in an atomic entry. */
  operationOf(stream: string, partition: number, records: readonly ProducedRecord[]): Promise<Operation>
  /**
   * Throws NO_SUCH_STREAM, NO_SUCH_PARTITION, and STREAM_REMADE if `id` is nonzero and the name now refers to another
   * stream.
   */
  find(name: string, partition: number, id?: number): Promise<PartitionLocation>
  /** Reads records starting at an offset. Throws OFFSET_OUT_OF_RANGE, with the current range. */
  read(location: PartitionLocation, from: number, options: ReadOptions): Promise<ReadRecords>
  /** Returns the first offset with a timestamp at or after `timestampMs`, or the end. */
  seek(location: PartitionLocation, timestampMs: number): Promise<number>
  /** Returns the partition's start and end, as known to the leader. */
  rangeOf(
    location: PartitionLocation,
    timeoutMs?: number,
  ): Promise<{ readonly start: number; readonly end: number }>
  /** Resolves to true when there may be records from `offset` on, and to false on timeout or abort. */
  wait(location: PartitionLocation, offset: number, timeoutMs: number, signal: AbortSignal): Promise<boolean>
  /** The caller must close the watch. */
  watch(): PartitionWatch
  /** Lists the cluster's nodes and marks the partition's leader. */
  servers(name: string, partition: number): readonly LogServer[]
}

// --- Between nodes --------------------------------------------------------------------------------------------------

/** Keeps the data of diverged replicas for the operator. */
export interface QuarantineStore {
  /** Saves the rows durably and returns where they are. `streams` maps stream IDs to names. */
  save(
    group: number,
    replica: number,
    rows: ReplicaState,
    streams: ReadonlyMap<number, string>,
  ): Promise<string>
  /** The number of saved replicas that the operator has not removed. */
  count(): number
}

/** The caller's identity, checked at the start of every stream and on every request. */
export interface Identity {
  /** Empty for a node that is still joining, which may only request to join. */
  readonly clusterId: string
  readonly nodeId: string
  readonly storeId: string
}

/** The interface that the server side of `peer/` calls. */
export interface PeerService {
  /** Throws WRONG_CLUSTER, STORE_MISMATCH or NOT_MEMBER when `from` may not send Raft messages. */
  admit(from: Identity): void
  receive(from: string, messages: readonly PeerMessage[]): void
  receiveRound(from: string, frame: RoundFrame): void
  /** Handles a request from another node. `body` and the response are JSON. Throws a RoundhouseError to reject it. */
  handleRequest(from: Identity, method: string, body: string): Promise<string>
}

/** The client side of `peer/`. Addresses are host:port. Raft messages are addressed by node ID, through `addressOf`. */
export interface Peers extends Outbox {
  /** Rejects with UNREACHABLE (not delivered), DEADLINE (outcome unknown), or the callee's error as a RemoteError. */
  request(address: string, method: string, body: string, timeoutMs: number): Promise<string>
  heartbeat(address: string, heartbeat: Heartbeat, timeoutMs: number): Promise<Heartbeat>
  /**
   * Forwards a call whose `hops` is already incremented. UNREACHABLE means that it was definitely not executed. Once it has
   * been sent, its response is awaited for `graceMs` beyond its timeout.
   */
  execute(address: string, call: Call, graceMs?: number): Promise<CallResult>
  fetchChunk(address: string, transfer: Transfer, timeoutMs: number): Promise<Bytes>
  /** Called when a reconnect to a node is refused, which proves that its process is down and leads no shard. */
  onRefused(listener: (node: string) => void): void
  close(): Promise<void>
}

export interface ReplicaDigest {
  readonly node: string
  readonly replica: number
  /**
   * - equal: it matches the others.
   * - odd: it differs from the majority and was quarantined.
   * - disputed: there is no majority.
   * - waiting: it did not reach the entry in time.
   * - silent: its node did not respond.
   * - passed: it moved past the entry without computing a digest.
   * - unknown, quarantined: the node has no usable replica.
   */
  readonly state: 'equal' | 'odd' | 'disputed' | 'waiting' | 'silent' | 'passed' | 'unknown' | 'quarantined'
  readonly digest: RowsDigest | null
}

export interface VerifyResult {
  readonly shard: number
  /** The index at which the replicas were compared. */
  readonly index: number
  /** `incomplete` means that the digests received agree, but some are missing. */
  readonly verdict: 'equal' | 'differs' | 'incomplete'
  readonly replicas: readonly ReplicaDigest[]
}
