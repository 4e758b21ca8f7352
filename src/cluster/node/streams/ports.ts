/** The requests and results of the stream service (streams.ts). */

import type { HiddenTail } from '../../../base/api/streams/hidden-tail.ts'
import type { Partitioner } from '../../../base/api/streams/partitioner.ts'
import type { Packed } from '../../../base/lib/packed.ts'
import type { Slices } from '../../../base/lib/slices.ts'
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
