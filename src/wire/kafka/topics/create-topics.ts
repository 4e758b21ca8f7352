import { hasCode, isTransient } from '../../../errors.ts'
import { streamLimits } from '../../../metadata/streams.ts'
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
  nullableArray,
  nullableString,
  string,
  struct,
  uuid,
} from '../codec/schema.ts'
import { type Failure, KafkaError } from '../errors.ts'
import { configsOf, settingsOf } from './configs.ts'
import { checkTopicName, createTopic, findTopic, mapTopics, mayAdminister } from './lookup.ts'

export const createTopicsSchema = defineSchema({
  name: 'CreateTopics',
  key: 19,
  versions: [2, 7],
  flexibleSince: 5,
  request: struct({
    topics: array(
      struct({
        name: string,
        numPartitions: int32.default(-1),
        replicationFactor: int16.default(-1),
        assignments: array(struct({ partitionIndex: int32, brokerIds: array(int32) })).default([]),
        configs: array(struct({ name: string, value: nullableString })).default([]),
      }),
    ),
    timeoutMs: int32.default(60_000),
    validateOnly: boolean.default(false),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    topics: array(
      struct({
        name: string,
        topicId: uuid.since(7).default(Buffer.alloc(16)),
        errorCode: int16.default(0),
        errorMessage: nullableString.default(null),
        numPartitions: int32.since(5).default(-1),
        replicationFactor: int16.since(5).default(-1),
        configs: nullableArray(
          struct({
            name: string,
            value: nullableString,
            readOnly: boolean,
            configSource: int8,
            isSensitive: boolean.default(false),
          }),
        )
          .since(5)
          .default([]),
      }),
    ),
  }),
})

type NewTopic = RequestOf<typeof createTopicsSchema>['topics'][number]
type Result = ResponseOf<typeof createTopicsSchema>['topics'][number]

export const createTopics = defineApi(createTopicsSchema, {
  resource: 'topic',
  async handle({ topics, validateOnly }, context) {
    if (validateOnly) await context.service.streams.catchUp()
    const brokers = context.brokers()
    const byName = new Map(topics.map(topic => [topic.name, topic]))
    const repeated = new Set(topics.filter(topic => byName.get(topic.name) !== topic).map(({ name }) => name))
    const results = await mapTopics([...byName.values()], context, async (topic): Promise<Result> => {
      try {
        if (repeated.has(topic.name))
          throw new KafkaError('INVALID_REQUEST', 'the request repeats this topic')
        return await create(topic, validateOnly, brokers, context)
      } catch (error) {
        return { name: topic.name, ...administrationFailure(error, context) }
      }
    })
    return { topics: results }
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
  const settings = settingsOf(topic.configs)
  if (!isDryRun) await createTopic({ name, partitions, ...settings, ifMissing: false }, context)
  else if (!mayAdminister(name, context))
    throw new KafkaError('TOPIC_AUTHORIZATION_FAILED', `the rules do not allow admin on stream:${name}`)
  else if ((await findTopic(name, context)) !== null)
    throw new KafkaError('TOPIC_ALREADY_EXISTS', `topic exists: ${name}`)
  const { voters } = brokers
  return { name, numPartitions: partitions, replicationFactor: voters, configs: configsOf(settings, voters) }
}

/** Every topic gets the cluster's replication factor. As in Kafka, a request for more replicas than nodes fails. */
function checkPlacement(
  { numPartitions, replicationFactor, assignments }: NewTopic,
  { status }: BrokerView,
): void {
  if (assignments.length > 0)
    throw new KafkaError(
      'INVALID_REPLICA_ASSIGNMENT',
      'replica assignments are not supported, because the cluster places replicas itself: give a partition count',
    )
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

/** Admin clients do not know the codes that make a producer retry. */
export function administrationFailure(error: unknown, { failureOf }: RequestContext): Failure {
  if (!hasCode(error) || !isTransient(error)) return failureOf(error)
  return failureOf(
    new KafkaError(error.code === 'OVERLOADED' ? 'POLICY_VIOLATION' : 'REQUEST_TIMED_OUT', error.message),
  )
}
