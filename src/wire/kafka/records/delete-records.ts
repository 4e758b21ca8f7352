import { defineApi, type RequestContext } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import { array, int16, int32, int64, string, struct } from '../codec/schema.ts'
import { KafkaError } from '../errors.ts'
import { mapPartitions, respondToPartitions, streamName } from './partitions.ts'

export const deleteRecordsSchema = defineSchema({
  name: 'DeleteRecords',
  key: 21,
  versions: [0, 2],
  flexibleSince: 2,
  request: struct({
    topics: array(struct({ name: string, partitions: array(struct({ partition: int32, offset: int64 })) })),
    timeoutMs: int32.default(30_000),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    topics: array(
      struct({
        name: string,
        partitions: array(
          struct({ partition: int32, lowWatermark: int64.default(-1), errorCode: int16.default(0) }),
        ),
      }),
    ),
  }),
})

/** The offset that stands for the end of the partition. */
const highWatermark = -1

export const deleteRecords = defineApi(deleteRecordsSchema, {
  resource: 'topic',
  handle: async ({ topics }, context) => ({
    topics: await respondToPartitions(topics, (topic, { partition, offset }) =>
      truncate(context, topic, partition, offset).then(
        lowWatermark => ({ partition, lowWatermark }),
        error => ({ partition, errorCode: context.failureOf(error).errorCode }),
      ),
    ),
  }),
  reject: ({ topics }, { errorCode }) => ({
    topics: mapPartitions(topics, (_, { partition }) => ({ partition, errorCode })),
  }),
})

async function truncate(
  { service: { streams } }: RequestContext,
  topic: string,
  partition: number,
  offset: number,
): Promise<number> {
  const name = streamName(topic)
  if (offset < highWatermark || !Number.isSafeInteger(offset))
    throw new KafkaError('OFFSET_OUT_OF_RANGE', `offset ${offset} is not in any partition`)
  const before =
    offset === highWatermark ? (await streams.rangeOf(await streams.find(name, partition))).end : offset
  return streams.truncate(name, partition, before)
}
