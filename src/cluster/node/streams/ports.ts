/** What the client protocols need of streams. */

import type { HiddenTail } from '../../../base/api/streams/hidden-tail.ts'
import type { Partitioner } from '../../../base/api/streams/partitioner.ts'
import type { Packed } from '../../../base/lib/packed.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { Slices } from '../../../base/lib/slices.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import type { RunsCopy } from '../../../core/commands/streams/stream-fill.ts'
import type { OpenTransaction } from '../../../core/keyspace/streams/partition-transactions.ts'
import type { BatchSequence } from '../../../core/keyspace/streams/producers.ts'
import type { RecordBody } from '../../../core/keyspace/streams/record.ts'
import type { BatchTransaction } from '../../../core/keyspace/streams/transactional-producers.ts'
import type { PartitionRange } from '../../../core/keyspace/streams/visible-records.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import type { PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import type { ChangedSettings } from '../../../core/metadata/streams.ts'
import type { TopicConfigs } from '../../../core/metadata/topic-configs.ts'
import type { Session } from '../ports.ts'
import type { CallOrder } from '../routing/call-order.ts'
import type { Trace } from '../slow-log/trace.ts'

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
  /** The records are the result of `compressing`. */
  readonly isFinal?: boolean
  /** Whether every record has a key. */
  readonly hasKeys: boolean
  /** Null unless the producer is idempotent. */
  readonly sequence: BatchSequence | null
  /** With `sequence`: the transaction, which must have registered the partition. */
  readonly transaction?: BatchTransaction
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
  /** If true, the read includes the records of open transactions. */
  readonly isUncommitted?: boolean
  readonly trace?: Trace | undefined
  readonly timeoutMs: number
  readonly signal?: AbortSignal
}

export interface WatchedPartition {
  readonly location: PartitionLocation
  /** The latest known range, or -1 before the first confirmation. */
  readonly start: number
  readonly stable: number
  readonly end: number
  /** Null unless the partition can no longer be followed. */
  readonly error: unknown
  /** Reports a range that a read has returned. */
  reached(range: PartitionRange): void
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

/** The range is that of the responding replica. */
export interface ReadRecords extends PartitionRange {
  /** Stored records (keyspace/streams/record.ts) from the requested offset. Never empty in [start, visibleEnd). */
  readonly stored: Slices
  /** The records' offsets, or null if they are consecutive from the requested offset. Compaction and aborts leave gaps. */
  readonly offsets: readonly number[] | null
  /** If `stored` is empty, the offset after the aborted records that the read has skipped. */
  readonly next: number
  /** An upper bound on the staleness of the replica. */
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
  /** The number of partitions that the original of a copy had at first, if it has gained some. */
  readonly firstPartitions?: number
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

export interface HeldPartition {
  readonly stream: string
  readonly partition: number
  /** The age of its first record in an open transaction. */
  readonly ageMs: number
}

export interface PartitionStatus {
  readonly partition: number
  readonly shard: number
  readonly leader: string | null
  readonly replicas: readonly string[]
  readonly start: number
  /** The visible end (keyspace/streams/visible-records.ts). */
  readonly end: number
  /** Present if open or aborted records follow `end`. */
  readonly hidden?: HiddenTail
  /** Timestamp of the last record in ms since 1970, or 0 if there has been none. */
  readonly timestampMs: number
  /** Approximate size on one replica's disk. */
  readonly bytes: number
  /** The records that a consumer gets, and those that are stored besides: aborted ones, and all after `end`. */
  readonly records: number
  readonly hiddenRecords: number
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

/** Receives the log time of a deletion, as in `CallResult.stampMs`. */
export type OnApplied = (stampMs: number | undefined) => void

/**
 * Methods validate the stream name and throw NO_SUCH_STREAM for an unknown one, except `default`, which is created on
 * first use.
 */
export interface StreamService {
  /** With the client's session, each of the four changes of a stream acts once. */
  create(options: StreamOptions, session?: Session | null): Promise<StreamRecord>
  /** Absent fields are left unchanged. */
  change(name: string, changes: StreamChanges, session?: Session | null): Promise<StreamRecord>
  /**
   * Resolves once the stream accepts no more records. Existing records are deleted asynchronously. With `id`, a stream
   * that has another ID counts as missing.
   */
  delete(name: string, id?: number, onApplied?: OnApplied, session?: Session | null): Promise<void>
  /** Sorted by name. */
  list(): readonly StreamRecord[]
  /** Returns the stream with this name, ID or `origin` if `list` has it. A stream that no rewind has replaced is its own origin. */
  known(stream: string | number | { readonly origin: number }): StreamRecord | undefined
  /** Returns the stream with this ID if a restore has staged it. Only access checks need it. */
  staged?(id: number): StreamRecord | undefined
  /** Reads the stream's record linearizably. It does not create `default`. */
  current(name: string): Promise<StreamRecord>
  /** Waits briefly until `list` shows the changes made through other nodes. Returns false if it has timed out. */
  catchUp(): Promise<boolean>
  /** The name of the audit stream, if there is one. */
  readonly auditStream?: string | undefined
  describe(name: string): Promise<StreamDescription>
  /** Removes the records before an offset and returns the new start. Throws OFFSET_OUT_OF_RANGE. */
  truncate(
    name: string,
    partition: number,
    before: number,
    onApplied?: OnApplied,
    session?: Session | null,
  ): Promise<number>
  produce(batch: Batch): Promise<Produced>
  produceEncoded(batch: EncodedBatch): Promise<ProducedEncoded>
  /** Whether `produceEncoded` accepts a compressed batch for this stream. */
  keepsCompression(stream: string): boolean
  /** The compression that `produceEncoded` would do in one piece, or null if the stream needs none. */
  compressing(stream: string, records: Packed): Pausable<Packed> | null
  /** Returns an ID that no other idempotent producer has. */
  newProducerId(): Promise<number>
  /** Like `seek`, but a record that has a producer's timestamp is compared by that. Null if no record matches. */
  search(location: PartitionLocation, timestampMs: number): Promise<FoundTime | null>
  /**
   * Appends records at their original offsets and returns the partition's end. `offsets` lists them for a compacted
   * source, and is null if they are consecutive. Throws OFFSET_OUT_OF_RANGE, with the current range, if the partition
   * is not empty and does not end at `offset`. With `end`, the missing offsets below it are those of aborted records.
   */
  copy(
    stream: string,
    partition: number,
    offset: number,
    records: readonly CopiedRecord[],
    offsets: readonly number[] | null,
    end?: number,
  ): Promise<number>
  /** Like `copy` with `end`, for encoded records. `decode` runs once the caller is authorized and the stream is known. */
  copyRuns(stream: string, partition: number, decode: () => Promise<RunsCopy>): Promise<number>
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
  /** Returns the partition's offsets, as known to the leader. */
  rangeOf(location: PartitionLocation, timeoutMs?: number): Promise<PartitionRange>
  /** The partitions that this node leads and that have an open transaction, oldest first. Only the metrics need it. */
  held?(): readonly HeldPartition[]
  /** Oldest first. */
  openTransactions(location: PartitionLocation): Promise<readonly OpenTransaction[]>
  /** Resolves to true when there may be committed records from `offset` on, and to false on timeout or abort. */
  wait(location: PartitionLocation, offset: number, timeoutMs: number, signal: AbortSignal): Promise<boolean>
  /** The caller must close the watch. */
  watch(): PartitionWatch
  /** Lists the cluster's nodes and marks the partition's leader. */
  servers(name: string, partition: number): readonly LogServer[]
}
