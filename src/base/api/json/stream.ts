/** The JSON form of streams and partitions, shared by `stream list`, `stream describe` and HTTP. */

import { type Compression, compressionField } from '../streams/compression.ts'
import type { HiddenTail } from '../streams/hidden-tail.ts'
import { type Partitioner, parsePartitioner } from '../streams/partitioner.ts'

export interface StreamFacts {
  readonly name: string
  readonly id: number
  readonly partitions: number
  readonly partitioner?: Partitioner
  readonly compression?: Compression
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
  /** Null or absent if the stream is not compacted. */
  readonly compactAfterMs?: number | null
  readonly createdMs: number
}

export interface PartitionInfo {
  readonly partition: number
  readonly shard: number
  /** The leader's node ID, or null if it is unknown. */
  readonly leader: string | null
  readonly replicas: readonly string[]
  /** The first offset, and the one after the last readable record. They are null if unknown, and `error` then says why. */
  readonly start: number | null
  readonly end: number | null
  /** Present if records of open or aborted Kafka transactions follow `end`. */
  readonly hidden?: HiddenTail
  /** The timestamp of the last record, or null if there has been none. */
  readonly lastMs: number | null
  /** The approximate size on one replica's disk. */
  readonly bytes: number | null
  /** In a compacted partition, this is less than the number of offsets. */
  readonly records: number | null
  readonly error: string | null
}

export function streamJson(stream: StreamFacts): Record<string, unknown> {
  return {
    name: stream.name,
    id: stream.id,
    partitions: stream.partitions,
    partitioner: parsePartitioner(stream.partitioner),
    ...compressionField(stream.compression),
    retention_ms: stream.retentionMs,
    retention_bytes: stream.retentionBytes,
    compact_after_ms: stream.compactAfterMs ?? null,
    created: timeJson(stream.createdMs),
  }
}

export function partitionJson(part: PartitionInfo): Record<string, unknown> {
  return {
    partition: part.partition,
    shard_id: part.shard,
    leader: part.leader,
    replicas: part.replicas,
    start: part.start,
    end: part.end,
    bytes: part.bytes,
    records: part.records,
    last: part.lastMs === null ? null : timeJson(part.lastMs),
    error: part.error,
    ...(part.hidden && hiddenJson(part.hidden)),
  }
}

function hiddenJson({ stable, logEnd, oldest }: HiddenTail): Record<string, unknown> {
  return {
    stable,
    log_end: logEnd,
    oldest_transaction: oldest && {
      transactional_id: oldest.id,
      first: oldest.first,
      started: timeJson(oldest.startedMs),
      deadline: timeJson(oldest.deadlineMs),
    },
  }
}

const timeJson = (ms: number) => new Date(ms).toISOString()
