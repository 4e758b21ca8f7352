import { streamLimits } from '../../../core/metadata/streams.ts'
import { kafkaSettings } from '../../shared/options.ts'
import { defineApi, type RequestContext } from '../api.ts'
import type { BrokerView } from '../brokers.ts'
import { defineSchema, type RequestOf, type ResponseOf } from '../codec/message.ts'
import {
  array,
  boolean,
  int8,
  int16,
  int32,
  nullableString,
  nullableStructs,
  string,
  struct,
  structs,
  uuid,
} from '../codec/schema.ts'
import { KafkaError } from '../errors.ts'
import { changeTopics, noAssignments } from './administration.ts'
import { configsOf, parseConfigs, requireReplicas, settingsOf } from './configs.ts'
import {
  checkTopicName,
  createTopic,
  findTopic,
  noTopicId,
  requireAdministration,
  topicIdOf,
} from './lookup.ts'

export const createTopicsSchema = defineSchema({
  name: 'CreateTopics',
  key: 19,
  versions: [0, 7],
  flexibleSince: 5,
  request: struct({
    topics: structs({
      name: string,
      numPartitions: int32.default(-1),
      replicationFactor: int16.default(-1),
      assignments: structs({ partitionIndex: int32, brokerIds: array(int32) }).default([]),
      configs: structs({ name: string, value: nullableString }).default([]),
    }),
    timeoutMs: int32.default(60_000),
    validateOnly: boolean.since(1).default(false),
  }),
  response: struct({
    throttleTimeMs: int32.since(2).default(0),
    topics: structs({
      name: string,
      topicId: uuid.since(7).default(noTopicId),
      errorCode: int16.default(0),
      errorMessage: nullableString.since(1).default(null),
      numPartitions: int32.since(5).default(-1),
      replicationFactor: int16.since(5).default(-1),
      configs: nullableStructs({
        name: string,
        value: nullableString,
        readOnly: boolean,
        configSource: int8,
        isSensitive: boolean.default(false),
      })
        .since(5)
        .default([]),
    }),
  }),
})

type NewTopic = RequestOf<typeof createTopicsSchema>['topics'][number]
type Result = Omit<ResponseOf<typeof createTopicsSchema>['topics'][number], 'name'>

export const createTopics = defineApi(createTopicsSchema, {
  resource: 'topic',
  async handle({ topics, validateOnly }, context) {
    if (validateOnly) await context.service.streams.catchUp()
    const brokers = context.brokers()
    const results = await changeTopics(
      topics,
      ({ name }) => name,
      context,
      topic => create(topic, validateOnly, brokers, context),
    )
    return { topics: results.map(({ topic, outcome }) => ({ name: topic.name, ...outcome })) }
  },
  reject: ({ topics }, failure) => ({ topics: topics.map(({ name }) => ({ name, ...failure })) }),
})

async function create(
  topic: NewTopic,
  isDryRun: boolean,
  brokers: BrokerView,
  context: RequestContext,
): Promise<Result> {
  const { name, numPartitions } = topic
  checkTopicName(name)
  checkPlacement(topic, brokers)
  const partitions =
    numPartitions === -1 ? (context.options.kafka ?? kafkaSettings).defaultPartitions : numPartitions
  const settings = { configs: {}, ...settingsOf(parseConfigs(topic.configs)) }
  const { voters, inSyncReplicas } = brokers
  requireReplicas(name, topic.configs, inSyncReplicas)
  const result = {
    numPartitions: partitions,
    replicationFactor: voters,
    configs: configsOf(settings, inSyncReplicas),
  }
  if (!isDryRun) {
    const stream = await createTopic({ name, partitions, ...settings, ifMissing: false }, context)
    return { ...result, topicId: topicIdOf(stream) }
  }
  requireAdministration(name, context)
  if ((await findTopic(name, context)) !== null)
    throw new KafkaError('TOPIC_ALREADY_EXISTS', `topic exists: ${name}`)
  return result
}

/** Every topic gets the cluster's replication factor. As in Kafka, a request for more replicas than nodes fails. */
function checkPlacement(
  { numPartitions, replicationFactor, assignments }: NewTopic,
  { status }: BrokerView,
): void {
  if (assignments.length > 0) throw noAssignments()
  const isWithin = (value: number, max: number) => value === -1 || (value >= 1 && value <= max)
  const { partitionsMax } = streamLimits
  if (!isWithin(numPartitions, partitionsMax))
    throw new KafkaError(
      'INVALID_PARTITIONS',
      `invalid partition count ${numPartitions}: expected 1 to ${partitionsMax}`,
    )
  const nodes = status.nodes.filter(({ state }) => state !== 'left').length
  if (!isWithin(replicationFactor, nodes))
    throw new KafkaError(
      'INVALID_REPLICATION_FACTOR',
      `invalid replication factor ${replicationFactor}: expected 1 to ${nodes}, the number of nodes`,
    )
}
