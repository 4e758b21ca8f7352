/** Translates between Kafka's topic configs and the settings of a stream. */

import { hasCode } from '../../../base/errors.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import { streamLimits } from '../../../core/metadata/streams.ts'
import {
  checkInSyncReplicas,
  configsBytesMax,
  inSyncConfig,
  type TopicConfigs,
} from '../../../core/metadata/topic-configs.ts'
import { KafkaError } from '../errors.ts'
import {
  brokerNameOf,
  type ConfigDefinition,
  configTable,
  defaultCompactAfterMs,
  documentationOf,
  itemsOf,
} from './config-table.ts'

export type TopicSettings = Pick<
  StreamRecord,
  'retentionMs' | 'retentionBytes' | 'compactAfterMs' | 'configs'
>

export interface Config {
  readonly name: string
  readonly value: string
  readonly readOnly: boolean
  readonly configSource: number
  readonly configType: number
  readonly documentation: string
  /** Where its value can come from, in order of precedence. */
  readonly synonyms: readonly { readonly name: string; readonly value: string; readonly source: number }[]
}

export const configSources = { topic: 1, staticBroker: 4, default: 5 } as const

/** Throws INVALID_CONFIG. */
export function definitionOf(name: string): ConfigDefinition {
  const definition = configTable.get(name)
  if (definition === undefined) throw new KafkaError('INVALID_CONFIG', `unknown topic config ${name}`)
  return definition
}

/** Validates the configs that a client sets. A null value stands for the default. Throws INVALID_CONFIG. */
export function parseConfigs(
  given: Iterable<{ readonly name: string; readonly value: string | null }>,
): TopicConfigs {
  const configs: Record<string, string> = {}
  for (const { name, value } of given) {
    const { accepts, expected } = definitionOf(name)
    if (value === null) continue
    configs[name] = value.trim()
    if (!accepts(configs[name]))
      throw new KafkaError('INVALID_CONFIG', `invalid ${name} ${value.slice(0, 64)}: expected ${expected}`)
  }
  if (JSON.stringify(configs).length > configsBytesMax)
    throw new KafkaError('INVALID_CONFIG', `the configs of a topic have at most ${configsBytesMax} bytes`)
  return configs
}

/** Checks the `min.insync.replicas` among the configs that a request sets. Throws INVALID_CONFIG. */
export function requireReplicas(
  topic: string,
  given: readonly { readonly name: string; readonly value: string | null }[],
  provided: number,
): void {
  try {
    for (const { name, value } of given)
      if (name === inSyncConfig) checkInSyncReplicas(topic, value, provided)
  } catch (error) {
    throw hasCode(error) ? new KafkaError('INVALID_CONFIG', error.message) : error
  }
}

export function policiesOf(configs: TopicConfigs): string[] {
  return itemsOf(configs['cleanup.policy'] ?? 'delete')
}

/**
 * Kafka's retention and compaction configs promise only that records stay at least that long, so a value below a stream's
 * minimum is raised to it.
 */
export function settingsOf(configs: TopicConfigs): TopicSettings {
  /** Returns null for "no limit", which Kafka's tools also write as the largest int64. */
  const amount = (name: string, fallback: number, min: number): number | null => {
    const value = Number(configs[name] ?? fallback)
    return value < 0 || !Number.isSafeInteger(value) ? null : Math.max(min, value)
  }
  const policies = policiesOf(configs)
  // Without the policy `delete`, Kafka ignores retention. Applying it would delete the latest values of keys.
  const isDeleting = policies.includes('delete')
  const lagMs = amount('min.compaction.lag.ms', defaultCompactAfterMs, streamLimits.compactAfterMsMin)
  return {
    retentionMs: isDeleting ? amount('retention.ms', -1, streamLimits.retentionMsMin) : null,
    retentionBytes: isDeleting ? amount('retention.bytes', -1, streamLimits.retentionBytesMin) : null,
    ...(policies.includes('compact') ? { compactAfterMs: lagMs ?? Number.MAX_SAFE_INTEGER } : {}),
    configs,
  }
}

/**
 * Returns the configs that are set. A stored one reads back unchanged, unless another protocol has since changed the setting
 * that it stands for. `settingsOf` of the result always equals the stream's settings, so altering one config changes no other.
 */
export function setConfigsOf(stream: TopicSettings): TopicConfigs {
  const { retentionMs, retentionBytes, compactAfterMs } = stream
  // Backups and gRPC clients can store anything.
  const configs = Object.fromEntries(
    Object.entries(stream.configs ?? {}).filter(([name, value]) => configTable.get(name)?.accepts(value)),
  )
  const policies = policiesOf(configs)
  const isCompacted = compactAfterMs !== undefined
  const isLimited = retentionMs !== null || retentionBytes !== null
  if (policies.includes('compact') !== isCompacted || (isLimited && !policies.includes('delete')))
    configs['cleanup.policy'] = !isCompacted ? 'delete' : isLimited ? 'compact,delete' : 'compact'
  const implied = settingsOf(configs)
  if (implied.retentionMs !== retentionMs) configs['retention.ms'] = String(retentionMs ?? -1)
  if (implied.retentionBytes !== retentionBytes) configs['retention.bytes'] = String(retentionBytes ?? -1)
  if (implied.compactAfterMs !== compactAfterMs) configs['min.compaction.lag.ms'] = String(compactAfterMs)
  return configs
}

/** Returns every config of a topic, set or not. */
export function configsOf(stream: TopicSettings, inSyncReplicas: number): Config[] {
  const configs = { ...setConfigsOf(stream) }
  // An earlier release, a restore or a lower replication factor can leave a value that is not in force.
  if (Number(configs[inSyncConfig]) > inSyncReplicas) delete configs[inSyncConfig]
  return Array.from(configTable, ([name, definition]) => {
    const fallback = name === inSyncConfig ? String(inSyncReplicas) : definition.fallback
    const [value, brokerName] = [configs[name], brokerNameOf(name)]
    return {
      name,
      value: value ?? fallback,
      readOnly: false,
      configSource: value === undefined ? configSources.default : configSources.topic,
      configType: definition.type,
      documentation: documentationOf(name),
      synonyms: [
        ...(value === undefined ? [] : [{ name, value, source: configSources.topic }]),
        ...(brokerName === null
          ? []
          : [{ name: brokerName, value: fallback, source: configSources.default }]),
      ],
    }
  })
}
