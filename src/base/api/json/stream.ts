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

export interface PartitionFacts {
  readonly partition: number
  readonly shard: number
  readonly leader: string | null
  readonly replicas: readonly string[]
  /** `start`, `end` and `bytes` are null if they are unknown, in which case `error` gives the reason. */
  readonly start: number | null
  readonly end: number | null
  readonly hidden?: HiddenTail
  readonly bytes: number | null
  /** Less than `end - start` after compaction. */
  readonly records: number | null
  /** The timestamp of the last record, or null if there was none. */
  readonly lastMs: number | null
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

export function partitionJson(part: PartitionFacts): Record<string, unknown> {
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
