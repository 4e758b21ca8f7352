/**
 * The Kafka configs of a stream. They are stored as the client set them, so that they read back unchanged. Those that a stream
 * has as settings of its own, such as the retention, take effect through these (wire/kafka/topics/configs.ts).
 */
import { type Compression, compressions, isCompression } from '../../base/api/streams/compression.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import { fromUtf8 } from '../../base/lib/bytes.ts'

export type TopicConfigs = Readonly<Record<string, string>>

interface Configured {
  readonly configs?: TopicConfigs
}

/** The size of a stream's configs in JSON. All of Kafka's configs together take less than half of it. */
export const configsBytesMax = 4_096

export function isTopicConfigs(value: unknown): value is TopicConfigs {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return false
  return Object.values(value).every(each => typeof each === 'string')
}

/** Throws TOO_LARGE. */
export function checkConfigs(configs: TopicConfigs = {}): void {
  const bytes = fromUtf8(JSON.stringify(configs)).length
  if (bytes > configsBytesMax)
    throw new RoundhouseError('TOO_LARGE', { what: 'Kafka configs', bytes, max: configsBytesMax })
}

export const inSyncConfig = 'min.insync.replicas'

/** The replicas that have every acknowledged record. While a replica moves its shard has one more voter, so the least count decides. */
export function inSyncReplicasOf(shards: Iterable<{ readonly voters: readonly unknown[] }>): number {
  const counts = Array.from(shards, ({ voters }) => voters.length)
  return counts.length === 0 ? 1 : Math.floor(Math.min(...counts) / 2) + 1
}

/** Throws INVALID_ARGUMENT if a value of `min.insync.replicas` promises more replicas than the cluster provides. */
export function checkInSyncReplicas(
  stream: string,
  value: string | null | undefined,
  provided: number,
): void {
  if (Number(value) > provided)
    throw invalid(
      `${inSyncConfig} ${Number(value)} of ${stream}`,
      `at most ${provided}, because a majority of the replicas acknowledges a write; lower it, or raise the replication factor`,
    )
}

/** The field to store. It is absent if there are no configs. */
export function configsField(configs: TopicConfigs = {}): Configured {
  return Object.keys(configs).length === 0 ? {} : { configs }
}

/** Whether the time of the append replaces the timestamps of Kafka producers. */
export function usesAppendTime({ configs }: Configured): boolean {
  return configs?.['message.timestamp.type'] === 'LogAppendTime'
}

/** Whether a position in time refers to the producers' timestamps. The default of Kafka's config does not count. */
export function usesCreateTime({ configs }: Configured): boolean {
  return configs?.['message.timestamp.type'] === 'CreateTime'
}

/** The limit of a Kafka producer's batch as it is sent. Null if the stream has none of its own. */
export function messageBytesMaxOf({ configs }: Configured): number | null {
  const bytes = Number(configs?.['max.message.bytes'])
  return Number.isSafeInteger(bytes) ? bytes : null
}

/** How long tombstones stay at least. It is 0 unless the stream has a time of its own. */
export function tombstoneMsMinOf({ configs }: Configured): number {
  return Number(configs?.['delete.retention.ms']) || 0
}

const compressionConfig = 'compression.type'

/** Nodes cannot compress with Kafka's lz4 and zstd. They use gzip instead, which every client reads. */
export function compressionOf({ configs }: Configured): Compression {
  const name = configs?.[compressionConfig] ?? 'producer'
  return isCompression(name) ? name : 'gzip'
}

/** Returns the configs with this compression, which is the stream's setting of that name. Throws INVALID_ARGUMENT. */
export function withCompression({ configs = {} }: Configured, name: string): TopicConfigs {
  if (!isCompression(name))
    throw invalid(`compression ${JSON.stringify(name.slice(0, 64))}`, compressions.join(', '))
  const { [compressionConfig]: _, ...others } = configs
  return name === 'producer' ? others : { ...others, [compressionConfig]: name }
}
