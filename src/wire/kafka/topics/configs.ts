/** Translates between Kafka's topic configs and the settings of a stream. */

import type { StreamRecord } from '../../../metadata/metadata.ts'
import { streamLimits } from '../../../metadata/streams.ts'
import { produceLimits } from '../../../node/streams/batch.ts'
import { maintenanceLimits } from '../../../node/streams/maintenance.ts'
import { KafkaError } from '../errors.ts'

export type TopicSettings = Pick<StreamRecord, 'retentionMs' | 'retentionBytes' | 'compactAfterMs'>

export interface Config {
  readonly name: string
  readonly value: string
  readonly readOnly: boolean
  readonly configSource: number
}

export const configSources = { topic: 1, staticBroker: 4, default: 5 } as const

const defaultCompactAfterMs = 60_000

const applied = [
  'cleanup.policy',
  'retention.ms',
  'retention.bytes',
  'min.compaction.lag.ms',
  'message.timestamp.type',
]

/** These tune Kafka's storage and replication. Applications often set them, so they are accepted without effect. */
const ignored = [
  'compression.gzip.level',
  'compression.lz4.level',
  'compression.type',
  'compression.zstd.level',
  'delete.retention.ms',
  'file.delete.delay.ms',
  'flush.messages',
  'flush.ms',
  'index.interval.bytes',
  'max.compaction.lag.ms',
  'max.message.bytes',
  'message.downconversion.enable',
  'message.format.version',
  'min.cleanable.dirty.ratio',
  'min.insync.replicas',
  'preallocate',
  'segment.bytes',
  'segment.index.bytes',
  'segment.jitter.ms',
  'segment.ms',
  'unclean.leader.election.enable',
]

/**
 * Throws INVALID_CONFIG. Kafka's retention and compaction settings promise only that records stay at least that long, so a
 * value below a stream's minimum is raised to it.
 */
export function settingsOf(
  configs: readonly { readonly name: string; readonly value: string | null }[],
): TopicSettings {
  const given = new Map<string, string>()
  for (const { name, value } of configs) {
    if (!applied.includes(name) && !ignored.includes(name))
      throw new KafkaError(
        'INVALID_CONFIG',
        `unsupported topic config ${name}: expected one of ${applied.join(', ')}`,
      )
    if (value !== null) given.set(name, value.trim())
  }
  const invalid = (name: string, expected: string) =>
    new KafkaError('INVALID_CONFIG', `invalid ${name} ${given.get(name)}: expected ${expected}`)
  /** Returns null for "no limit", which Kafka's tools also write as the largest int64. */
  const amount = (name: string, min: number): number | null => {
    const text = given.get(name) ?? '-1'
    if (!/^(-1|\d{1,19})$/.test(text)) throw invalid(name, 'an integer, or -1 for no limit')
    return text === '-1' || !Number.isSafeInteger(Number(text)) ? null : Math.max(min, Number(text))
  }
  if ((given.get('message.timestamp.type') ?? 'CreateTime') !== 'CreateTime')
    throw invalid('message.timestamp.type', 'CreateTime')
  const policies = (given.get('cleanup.policy') ?? 'delete').split(',').map(each => each.trim())
  if (policies.some(each => each !== 'delete' && each !== 'compact'))
    throw invalid('cleanup.policy', 'delete, compact or both')
  const retentionMs = amount('retention.ms', streamLimits.retentionMsMin)
  const retentionBytes = amount('retention.bytes', streamLimits.retentionBytesMin)
  const lagMs = amount('min.compaction.lag.ms', streamLimits.compactAfterMsMin)
  const compactAfterMs = given.has('min.compaction.lag.ms')
    ? (lagMs ?? Number.MAX_SAFE_INTEGER)
    : defaultCompactAfterMs
  return {
    // Without the policy `delete`, Kafka ignores retention. Applying it would delete the latest values of keys.
    ...(policies.includes('delete')
      ? { retentionMs, retentionBytes }
      : { retentionMs: null, retentionBytes: null }),
    ...(policies.includes('compact') ? { compactAfterMs } : {}),
  }
}

export function configsOf(
  { retentionMs, retentionBytes, compactAfterMs }: TopicSettings,
  voters: number,
): Config[] {
  const settable = (
    name: string,
    value: string | number | null | undefined,
    fallback: string | number,
  ): Config => ({
    name,
    value: String(value ?? fallback),
    readOnly: false,
    configSource: value == null ? configSources.default : configSources.topic,
  })
  const fixed = (name: string, value: string | number): Config => ({
    ...settable(name, null, value),
    readOnly: true,
  })
  const compacting = retentionMs === null && retentionBytes === null ? 'compact' : 'compact,delete'
  return [
    settable('cleanup.policy', compactAfterMs === undefined ? null : compacting, 'delete'),
    fixed('compression.type', 'uncompressed'),
    fixed('delete.retention.ms', maintenanceLimits.deletionMs),
    fixed('max.message.bytes', produceLimits.recordBytesMax),
    fixed('message.timestamp.type', 'CreateTime'),
    settable('min.compaction.lag.ms', compactAfterMs, defaultCompactAfterMs),
    fixed('min.insync.replicas', Math.floor(voters / 2) + 1),
    settable('retention.bytes', retentionBytes, -1),
    settable('retention.ms', retentionMs, -1),
    fixed('unclean.leader.election.enable', 'false'),
  ]
}
