/** Describes the topics of a Kafka as the streams that their copies must be. */

import { createHash } from 'node:crypto'
import { Stream } from '../../../base/gen/roundhouse/v1/streams.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import { configTable } from '../../../wire/kafka/topics/config-table.ts'
import { configSources, settingsOf } from '../../../wire/kafka/topics/configs.ts'
import { describeConfigsSchema } from '../../../wire/kafka/topics/describe-configs.ts'
import type { Brokers, Metadata } from './brokers.ts'
import { errorOf } from './errors.ts'

export interface Topic {
  readonly stream: Stream
  /** By partition. */
  readonly partitions: Metadata['topics'][number]['partitions']
  /** The configs that the copy lacks, as NAME=VALUE. */
  readonly omitted: readonly string[]
  /** Why the topic cannot be read. Its `stream` is then incomplete. */
  readonly error: Error | null
}

interface Config {
  readonly name: string
  readonly value: string | null
  readonly configSource: number
}

const topicResource = 2
const topicsPerRequest = 200

/** Returns the selected topics by name, without Kafka's own. `majority` is the number of replicas that the destination writes to. */
export async function topicsOf(
  brokers: Brokers,
  isSelected: (name: string) => boolean,
  majority: number,
): Promise<Map<string, Topic>> {
  const listed = (await brokers.refresh()).topics.filter(
    ({ name, isInternal }) => !isInternal && isSelected(name!),
  )
  const topics = new Map<string, Topic>()
  for (const some of partsOf(listed, topicsPerRequest)) {
    const resources = some.map(({ name }) => ({ resourceType: topicResource, resourceName: name! }))
    const { results } = await brokers.callAny(describeConfigsSchema, { resources })
    const byName = new Map(results.map(each => [each.resourceName, each]))
    for (const { name, topicId, errorCode, partitions } of some) {
      const described = byName.get(name!)
      const { configs, omitted } = copiedConfigs(described?.configs ?? [], majority)
      const { retentionMs, retentionBytes, compactAfterMs = null } = settingsOf(configs)
      const stream = Stream.fromPartial({
        name: name!,
        // Kafka has no topic IDs before 2.8, so a recreated topic is then noticed only by its records.
        id: createHash('sha256').update(topicId).digest().readBigUInt64BE(),
        partitions: partitions.length,
        partitioner: 'murmur2',
        kafkaConfigs: configs,
        retentionMs: amountOf(retentionMs),
        retentionBytes: amountOf(retentionBytes),
        compactAfterMs: amountOf(compactAfterMs),
      })
      const error =
        errorCode !== 0
          ? errorOf(errorCode, `describe ${name}`)
          : described?.errorCode === 0
            ? null
            : errorOf(described?.errorCode ?? -1, `read the configs of ${name}`)
      const inOrder = partitions.toSorted((a, b) => a.partitionIndex - b.partitionIndex)
      topics.set(name!, { stream, partitions: inOrder, omitted, error })
    }
  }
  return topics
}

const amountOf = (value: number | null) => (value === null ? undefined : BigInt(value))

/** What a topic inherits from its broker is set on the copy if our default differs, such as the retention of seven days. */
export function copiedConfigs(all: readonly Config[], majority: number) {
  const configs: Record<string, string> = {}
  const omitted: string[] = []
  for (const { name, value, configSource } of all) {
    if (value === null) continue
    const definition = configTable.get(name)
    const isSet = configSource === configSources.topic
    const isSupported =
      definition?.accepts(value) && (name !== 'min.insync.replicas' || (isSet && Number(value) <= majority))
    // A stream that has this config is searched by its producers' timestamps, not by the time of its copy.
    const isNeeded = isSet || name === 'message.timestamp.type'
    if (isSupported && (isNeeded || value !== definition!.fallback)) configs[name] = value
    else if (isSet) omitted.push(`${name}=${value}`)
  }
  return { configs, omitted }
}
