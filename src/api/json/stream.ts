/** Streams and their partitions in JSON: what `stream list` and `stream describe -o json` print and HTTP answers. */

export interface StreamFacts {
  readonly name: string
  readonly id: number
  readonly partitions: number
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
  /** null or absent: all records of a key stay. */
  readonly compactAfterMs?: number | null
  readonly createdMs: number
}

export interface PartitionFacts {
  readonly partition: number
  readonly shard: number
  readonly leader: string | null
  readonly replicas: readonly string[]
  /** null, as `end` and `bytes`: `error` says why that is not known. */
  readonly start: number | null
  readonly end: number | null
  readonly bytes: number | null
  /** Fewer than there are offsets where the partition was compacted. */
  readonly records: number | null
  /** Of the last record; null: there was none. */
  readonly lastMs: number | null
  readonly error: string | null
}

export function streamJson(stream: StreamFacts): Record<string, unknown> {
  return {
    name: stream.name,
    id: stream.id,
    partitions: stream.partitions,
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
  }
}

const timeJson = (ms: number) => new Date(ms).toISOString()
