import { type Compression, compressionField } from '../../base/api/streams/compression.ts'
import { type Partitioner, partitionerField } from '../../base/api/streams/partitioner.ts'
import { RoundhouseError } from '../../base/errors.ts'
import { supportedLevel } from '../../base/feature-levels.ts'
import { sha256Hex } from '../../base/lib/digest.ts'
import { tryJsonObject } from '../../base/lib/try-json.ts'
import type { Part } from '../../base/transfer/parts.ts'
import type { StreamRecord } from '../../core/metadata/metadata.ts'
import { compressionOf, type TopicConfigs } from '../../core/metadata/topic-configs.ts'
import type { Storage } from '../objects/storage.ts'
import { type FileEntry, writeNewFile } from './new-file.ts'

/**
 * The manifest lists the files of a backup directory and their checksums.
 *
 * ```
 *  manifest.json     written last; a backup without it is incomplete
 *  unfinished.json   the same format, for the finished shards (unfinished.ts)
 *
 *  shard-0017.blocks, records-0017-….blocks   a physical backup: the shard's snapshot (snapshot-file.ts); formats 6 and 7
 *
 *  shard-0017.jsonl.gz   a backup in JSON lines (lines.ts); formats 1 to 5
 *  records-3-0-500.jsonl.gz   records of stream 3, partition 0, from offset 500 (record-ranges.ts); since format 2
 * ```
 * A manifest starts with the checksum of its own content.
 */
export interface Manifest {
  /** Each format includes the earlier ones of its kind. Only `linesFormat` and `physicalFormat` are written. */
  readonly format: number
  /** The cluster's feature level at the end of a physical backup, which says what kinds of rows it can contain. */
  readonly feature_level?: number
  /** The version of the program that wrote the backup. Present since format 2. */
  readonly version?: string
  readonly cluster_id: string
  readonly shard_count: number
  /** An ISO 8601 time, by the clock of the machine that took the backup. */
  readonly started: string
  readonly finished: string | null
  /** When an unfinished backup last completed a shard. Absent in release 0.8.0 and earlier. */
  readonly advanced?: string
  /** How long writes were held for a barrier. Null if each shard was copied at its own moment. */
  readonly held_ms: number | null
  /** The revision of each shard before the first copy was made. Absent with a barrier, and in earlier releases. */
  readonly start_revisions?: readonly number[]
  /** An unfinished backup lists only the restored streams that were published before its first copy. */
  readonly streams: readonly StreamEntry[]
  readonly shards: readonly ShardEntry[]
  /** The databases that have a size limit. */
  readonly database_limits?: readonly LimitEntry[]
  /** Present if an archive can roll the backup forward: the run of that archive, and a copy of the meta shard. */
  readonly archive?: { readonly run: string; readonly meta: ShardEntry }
  /** Present in a scheduled backup, except in those of release 0.8.0 and earlier. */
  readonly ages?: BackupAges
}

/** The ages of a schedule's backups at the start of the last one in the list (archive/ages.ts). */
export interface BackupAges {
  /** Counts the lists, because names are out of order after a clock has stepped back. */
  readonly number: number
  /** By the wall clock. A resumed backup has the time of its last attempt. */
  readonly started_ms: number
  readonly backups: readonly BackupAge[]
}

export interface BackupAge {
  readonly name: string
  /** The part of its age that a monotonic clock has measured. Only wall clocks attest to the rest. */
  readonly measured_ms: number
  readonly unmeasured_ms: number
  /** Present for an extra backup: how long it was the newest. */
  readonly extra_ms?: number
}

export const linesFormat = 5
export const physicalFormat = 7

export const isPhysical = (format: number) => format > linesFormat

export interface StreamEntry {
  readonly name: string
  readonly id: number
  readonly partitions: number
  readonly retention_ms: number | null
  readonly retention_bytes: number | null
  readonly compact_after_ms: number | null
  /** Absent for `xxhash64`. */
  readonly partitioner?: Partitioner
  /** Absent for the default. */
  readonly compression?: Compression
  /** Absent if there are none. */
  readonly kafka_configs?: TopicConfigs
  /** The slot of each partition. Absent if they follow from the name, and in earlier releases. */
  readonly slots?: readonly number[]
  /** Present if a restore has published the stream. */
  readonly restored?: true
  /** The number of partitions that it had at first, if it has gained some. */
  readonly first_partitions?: number
  /** What its Kafka topic ID derives from. Absent in earlier releases. */
  readonly origin?: NonNullable<StreamRecord['origin']>
}

interface LimitEntry {
  readonly database: number
  readonly max_bytes: number
  readonly eviction: string
}

export interface RecordedLimit {
  readonly database: number
  readonly maxBytes: number | bigint
  readonly eviction: string
}

export function limitsField(limits: readonly RecordedLimit[] = []): Pick<Manifest, 'database_limits'> {
  const entries = limits
    .filter(({ maxBytes }) => maxBytes > 0)
    .map(({ database, maxBytes, eviction }) => ({ database, max_bytes: Number(maxBytes), eviction }))
  return entries.length === 0 ? {} : { database_limits: entries }
}

export function kafkaConfigsField(configs: TopicConfigs = {}): Pick<StreamEntry, 'kafka_configs'> {
  return Object.keys(configs).length === 0 ? {} : { kafka_configs: configs }
}

export function streamEntryOf(stream: StreamRecord): StreamEntry {
  const { name, id, partitions, slots, nonce, origin = { id, nonce } } = stream
  return {
    name,
    id,
    partitions,
    origin,
    retention_ms: stream.retentionMs,
    retention_bytes: stream.retentionBytes,
    compact_after_ms: stream.compactAfterMs ?? null,
    ...partitionerField(stream.partitioner),
    ...compressionField(compressionOf(stream)),
    ...kafkaConfigsField(stream.configs),
    ...(slots === undefined ? {} : { slots }),
    ...(stream.restoreId === undefined ? {} : { restored: true }),
    ...(stream.growths && { first_partitions: stream.growths[0]!.from }),
  }
}

export interface RangeEntry extends FileEntry {
  readonly stream_id: number
  readonly partition: number
  readonly from: number
  readonly to: number
  /** The number of its offsets whose records were aborted. Absent if there are none. */
  readonly aborted?: number
  /** A digest of its last line. */
  readonly last: string
}

/** A file with the bytes of a part from the end of the previous piece up to `end`. */
export interface PieceEntry extends FileEntry {
  readonly end: number
  /** The CRC of the part's first `end` bytes. */
  readonly crc: number
}

export interface PartEntry extends Part {
  readonly pieces?: readonly PieceEntry[]
  /** The position in the shard's file of the bytes that follow the pieces. */
  readonly at: number
}

export interface ShardEntry extends FileEntry {
  readonly shard: number
  /** Present in a physical backup. */
  readonly snapshot?: { readonly term: number; readonly parts: readonly PartEntry[] }
  /** The record files that the shard's lines refer to. */
  readonly ranges?: readonly RangeEntry[]
  /** The index, revision and time of the last committed entry in the copy. */
  readonly index: number
  readonly revision: number
  readonly time: string
  readonly keys: number
  readonly places: number
  readonly records: number
  readonly groups: number
  /** Present if a physical backup has records of aborted or open Kafka transactions. */
  readonly has_aborted?: true
  /** Identifies the rows of the copy from which JSON lines were written. Absent in earlier releases. */
  readonly rows_digest?: string
  /** The latest entry at which the shard is known to have had this data, and the process that had it. Absent in earlier releases. */
  readonly current_at?: { readonly index: number; readonly process_id: string }
  /** The databases other than 0 that have keys in the file. Absent if there are none. */
  readonly databases?: readonly number[]
}

/** Returns the databases other than 0 that have keys in these shards. */
export const databasesOf = (shards: readonly ShardEntry[]) =>
  shards.flatMap(({ databases = [] }) => databases)

export const filesOf = (shard: ShardEntry): readonly FileEntry[] => [
  ...(shard.ranges ?? shard.snapshot?.parts.flatMap(({ pieces = [] }) => pieces) ?? []),
  shard,
]

/** The shards, and then the meta shard if the backup has it. */
export const copiesOf = ({ shards, archive }: Manifest) => (archive ? [...shards, archive.meta] : shards)

/** The shard's number in file names. */
export const shardName = (shard: number) => String(shard).padStart(4, '0')

/** The size by which progress is measured: that of the snapshot, or of the files of lines. */
export const sizeOf = (shard: ShardEntry) =>
  (shard.snapshot?.parts ?? filesOf(shard)).reduce((sum, { bytes }) => sum + bytes, 0)

export const bytesOf = (shards: readonly ShardEntry[]) =>
  shards.flatMap(filesOf).reduce((sum, { bytes }) => sum + bytes, 0)

export const manifestName = 'manifest.json'

/** Resolves once the manifest is durable. Throws BACKUP if it exists. */
export async function writeManifest(storage: Storage, name: string, manifest: Manifest): Promise<void> {
  const text = JSON.stringify({ sha256: sha256Hex(JSON.stringify(manifest)), backup: manifest }, null, 1)
  await writeNewFile(storage, name, out => out.write(Buffer.from(`${text}\n`)))
}

/** Returns null if the file does not exist. Throws CORRUPT, StorageError, and BACKUP for a later format or for want of a key. */
export async function readManifest(storage: Storage, name = manifestName): Promise<Manifest | null> {
  const text = (await storage.readWhole(name))?.toString()
  if (text === undefined) return null
  const given = tryJsonObject(text)
  if (given === null) throw storage.corrupt(name, 'it is not valid JSON')
  const backup = given.backup as Manifest | null | undefined
  if (typeof backup !== 'object' || backup === null || given.sha256 !== sha256Hex(JSON.stringify(backup)))
    throw storage.corrupt(name, 'checksum mismatch')
  if (![1, 2, 3, 4, linesFormat, 6, physicalFormat].includes(backup.format))
    throw storage.rejection(
      `it has format ${String(backup.format)}, but this release reads only formats 1 to ${physicalFormat}; use a newer release`,
    )
  requireKnownLevel(storage.path, backup.feature_level ?? 0)
  return backup
}

/** Rows of a later release could be misread. Throws BACKUP. */
export function requireKnownLevel(directory: string, level: number): void {
  if (level > supportedLevel)
    throw new RoundhouseError('BACKUP', {
      directory,
      why: `the data has feature level ${level}, but this release supports only up to ${supportedLevel}; use a newer release`,
    })
}
