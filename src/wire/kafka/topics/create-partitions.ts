import { checkKeysStay, streamLimits } from '../../../core/metadata/streams.ts'
import { defineApi, type RequestContext } from '../api.ts'
import { defineSchema, type RequestOf } from '../codec/message.ts'
import {
  array,
  boolean,
  int16,
  int32,
  nullableString,
  nullableStructs,
  string,
  struct,
  structs,
} from '../codec/schema.ts'
import { KafkaError } from '../errors.ts'
import { changeTopics, noAssignments } from './administration.ts'
import { currentTopic, requireAdministration } from './lookup.ts'

export const createPartitionsSchema = defineSchema({
  name: 'CreatePartitions',
  key: 37,
  versions: [0, 3],
  flexibleSince: 2,
  request: struct({
    topics: structs({
      name: string,
      count: int32,
      assignments: nullableStructs({ brokerIds: array(int32) }).default(null),
    }),
    timeoutMs: int32.default(60_000),
    validateOnly: boolean.default(false),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    results: structs({
      name: string,
      errorCode: int16.default(0),
      errorMessage: nullableString.default(null),
    }),
  }),
})

export const createPartitions = defineApi(createPartitionsSchema, {
  resource: 'topic',
  async handle({ topics, validateOnly }, context) {
    const results = await changeTopics(
      topics,
      ({ name }) => name,
      context,
      topic => extend(topic, validateOnly, context),
    )
    return { results: results.map(({ topic, outcome }) => ({ name: topic.name, ...outcome })) }
  },
  reject: ({ topics }, failure) => ({ results: topics.map(({ name }) => ({ name, ...failure })) }),
})

async function extend(
  { name, count, assignments }: RequestOf<typeof createPartitionsSchema>['topics'][number],
  isDryRun: boolean,
  context: RequestContext,
): Promise<object> {
  const topic = await currentTopic(name, context)
  const { id, partitions } = topic
  const { partitionsMax } = streamLimits
  if (count <= partitions || count > partitionsMax)
    throw new KafkaError(
      'INVALID_PARTITIONS',
      `invalid partition count ${count}: expected more than the ${partitions} that ${name} has, and at most ${partitionsMax}`,
    )
  if (assignments !== null && assignments.length > 0) throw noAssignments()
  if (isDryRun) {
    requireAdministration(name, context)
    checkKeysStay(topic, { partitions: count })
  } else await context.service.streams.change(name, { partitions: count, ifId: id })
  return {}
}
