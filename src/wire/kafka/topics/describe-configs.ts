import { kafkaSettings } from '../../shared/options.ts'
import { defineApi, type RequestContext } from '../api.ts'
import type { BrokerView } from '../brokers.ts'
import { defineSchema } from '../codec/message.ts'
import {
  boolean,
  int8,
  int16,
  int32,
  nullableArray,
  nullableString,
  string,
  struct,
  structs,
} from '../codec/schema.ts'
import { KafkaError } from '../errors.ts'
import { itemBytes } from '../memory-lines.ts'
import { administrationFailure } from './administration.ts'
import { brokerConfigs } from './broker-configs.ts'
import { type Config, configSources, configsOf } from './configs.ts'
import { findTopic, mapTopics, unknownTopic } from './lookup.ts'

export const resourceTypes = { topic: 2, broker: 4 } as const

export const describeConfigsSchema = defineSchema({
  name: 'DescribeConfigs',
  key: 32,
  versions: [0, 4],
  flexibleSince: 4,
  request: struct({
    resources: structs({
      resourceType: int8,
      resourceName: string,
      configurationKeys: nullableArray(string).default(null),
    }),
    includeSynonyms: boolean.since(1).default(false),
    includeDocumentation: boolean.since(3).default(false),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    results: structs({
      errorCode: int16.default(0),
      errorMessage: nullableString.default(null),
      resourceType: int8,
      resourceName: string,
      configs: structs({
        name: string,
        value: nullableString,
        readOnly: boolean,
        isDefault: boolean.until(0),
        configSource: int8.since(1),
        isSensitive: boolean.default(false),
        synonyms: structs({ name: string, value: nullableString, source: int8 }).since(1),
        configType: int8.since(3),
        documentation: nullableString.since(3).default(null),
      }).default([]),
    }),
  }),
})

/** About how many configs a topic has. */
const configsPerTopic = 40

export const describeConfigs = defineApi(describeConfigsSchema, {
  resource: 'topic',
  isWide: true,
  async handle({ resources, includeSynonyms, includeDocumentation }, context) {
    await context.service.streams.catchUp()
    const brokers = context.brokers()
    context.memory.expect(resources.length * configsPerTopic * itemBytes)
    const results = await mapTopics(resources, async ({ configurationKeys: keys, ...resource }) => {
      try {
        const configs = await configsOfResource(
          resource.resourceType,
          resource.resourceName,
          brokers,
          context,
        )
        const wanted = configs.filter(({ name }) => !keys?.length || keys.includes(name))
        return {
          ...resource,
          configs: wanted.map(config => ({
            ...config,
            isDefault: config.configSource === configSources.default,
            synonyms: includeSynonyms ? config.synonyms : [],
            documentation: includeDocumentation ? config.documentation : null,
          })),
        }
      } catch (error) {
        return { ...resource, ...administrationFailure(error, context) }
      }
    })
    return { results }
  },
  reject: ({ resources }, failure) => ({ results: resources.map(resource => ({ ...resource, ...failure })) }),
})

async function configsOfResource(
  type: number,
  name: string,
  brokers: BrokerView,
  context: RequestContext,
): Promise<Config[]> {
  if (type === resourceTypes.topic) {
    const stream = await findTopic(name, context)
    if (stream === null) throw unknownTopic(name)
    return configsOf(stream, brokers.inSyncReplicas)
  }
  if (type !== resourceTypes.broker)
    throw new KafkaError('INVALID_REQUEST', `invalid resource type ${type}: expected a topic or a broker`)
  // An empty name selects the dynamic defaults of all brokers, and there are none.
  if (name === '') return []
  const { nodeId } = brokers.self
  if (name !== String(nodeId))
    throw new KafkaError('INVALID_REQUEST', `this is broker ${nodeId}: send the request to broker ${name}`)
  return brokerConfigs(brokers, context.options.kafka ?? kafkaSettings)
}
