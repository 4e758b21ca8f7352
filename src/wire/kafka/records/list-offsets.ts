import type { FoundTime } from '../../../node/ports.ts'
import { defineApi, type RequestContext } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import { array, int8, int16, int32, int64, string, struct } from '../codec/schema.ts'
import { errorCodes, KafkaError } from '../errors.ts'
import { locate, mapPartitions, respondToPartitions } from './partitions.ts'

export const listOffsetsSchema = defineSchema({
  name: 'ListOffsets',
  key: 2,
  versions: [1, 5],
  request: struct({
    replicaId: int32.default(-1),
    isolationLevel: int8.since(2).default(0),
    topics: array(
      struct({
        name: string,
        partitions: array(
          struct({ partition: int32, currentLeaderEpoch: int32.since(4).default(-1), timestampMs: int64 }),
        ),
      }),
    ),
  }),
  response: struct({
    throttleTimeMs: int32.since(2).default(0),
    topics: array(
      struct({
        name: string,
        partitions: array(
          struct({
            partition: int32,
            errorCode: int16.default(0),
            timestampMs: int64.default(-1),
            offset: int64.default(-1),
            leaderEpoch: int32.since(4).default(-1),
          }),
        ),
      }),
    ),
  }),
})

/** Timestamps that stand for the ends of a partition. */
export const specialTimes = { latest: -1, earliest: -2 } as const

export const listOffsets = defineApi(listOffsetsSchema, {
  resource: 'topic',
  async handle({ topics }, context) {
    // As in Kafka, a repeated partition fails. Each search can read megabytes.
    const counts = new Map<string, Map<number, number>>()
    for (const { name, partitions } of topics) {
      const ofTopic = counts.get(name) ?? new Map<number, number>()
      counts.set(name, ofTopic)
      for (const { partition } of partitions) ofTopic.set(partition, (ofTopic.get(partition) ?? 0) + 1)
    }
    const responses = await respondToPartitions(topics, async (topic, { partition, timestampMs }) => {
      if (counts.get(topic)!.get(partition)! > 1) return { partition, errorCode: errorCodes.INVALID_REQUEST }
      try {
        return { partition, ...(await find(context, topic, partition, timestampMs)) }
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

async function find(
  context: RequestContext,
  topic: string,
  partition: number,
  timestampMs: number,
): Promise<Partial<FoundTime> | null> {
  if (timestampMs < specialTimes.earliest)
    throw new KafkaError(
      'UNSUPPORTED_VERSION',
      `timestamp ${timestampMs} needs a later version of ListOffsets`,
    )
  const { streams } = context.service
  const location = await locate(context, topic, partition)
  if (timestampMs >= 0) return streams.search(location, Math.min(timestampMs, Number.MAX_SAFE_INTEGER))
  const { start, end } = await streams.rangeOf(location)
  return { offset: timestampMs === specialTimes.latest ? end : start }
}
