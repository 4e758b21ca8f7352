import { defineApi, type RequestContext } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import { int16, int32, int64, string, struct, structs } from '../codec/schema.ts'
import { KafkaError } from '../errors.ts'
import { policiesOf, setConfigsOf } from '../topics/configs.ts'
import { currentTopic } from '../topics/lookup.ts'
import { mapPartitions, respondToPartitions } from './partitions.ts'

export const deleteRecordsSchema = defineSchema({
  name: 'DeleteRecords',
  key: 21,
  versions: [0, 2],
  flexibleSince: 2,
  request: struct({
    topics: structs({ name: string, partitions: structs({ partition: int32, offset: int64 }) }),
    timeoutMs: int32.default(30_000),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    topics: structs({
      name: string,
      partitions: structs({ partition: int32, lowWatermark: int64.default(-1), errorCode: int16.default(0) }),
    }),
  }),
})

/** The offset that stands for the end of the partition. */
const highWatermark = -1

export const deleteRecords = defineApi(deleteRecordsSchema, {
  resource: 'topic',
  async handle({ topics }, context) {
    const checks = new Map<string, Promise<void>>()
    const responses = await respondToPartitions(topics, async (topic, { partition, offset }) => {
      try {
        if (!checks.has(topic)) checks.set(topic, checkPolicy(topic, context))
        await checks.get(topic)
        return { partition, lowWatermark: await truncate(context, topic, partition, offset) }
      } catch (error) {
        return { partition, errorCode: context.failureOf(error).errorCode }
      }
    })
    return { topics: responses }
  },
  reject: ({ topics }, { errorCode }) => ({
    topics: mapPartitions(topics, (_, { partition }) => ({ partition, errorCode })),
  }),
})

/** A topic that is only compacted holds the latest value of every key, so Kafka does not delete its records. */
async function checkPolicy(topic: string, context: RequestContext): Promise<void> {
  const policies = policiesOf(setConfigsOf(await currentTopic(topic, context)))
  if (policies.includes('compact') && !policies.includes('delete'))
    throw new KafkaError('POLICY_VIOLATION', `the cleanup.policy of ${topic} does not include delete`)
}

async function truncate(
  { service: { streams }, connection }: RequestContext,
  name: string,
  partition: number,
  offset: number,
): Promise<number> {
  if (offset < highWatermark || !Number.isSafeInteger(offset))
    throw new KafkaError('OFFSET_OUT_OF_RANGE', `offset ${offset} is not in any partition`)
  const before =
    offset === highWatermark ? (await streams.rangeOf(await streams.find(name, partition))).end : offset
  await connection.rejectIfAbandoned()
  return streams.truncate(name, partition, before)
}
