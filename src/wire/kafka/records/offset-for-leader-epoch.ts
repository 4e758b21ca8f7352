import { defineApi } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import { int16, int32, int64, string, struct, structs } from '../codec/schema.ts'
import { locate, mapPartitions, respondToPartitions } from './partitions.ts'

export const offsetForLeaderEpochSchema = defineSchema({
  name: 'OffsetForLeaderEpoch',
  key: 23,
  versions: [0, 4],
  flexibleSince: 4,
  request: struct({
    replicaId: int32.since(3).default(-2),
    topics: structs({
      name: string,
      partitions: structs({
        partition: int32,
        currentLeaderEpoch: int32.since(2).default(-1),
        leaderEpoch: int32,
      }),
    }),
  }),
  response: struct({
    throttleTimeMs: int32.since(2).default(0),
    topics: structs({
      name: string,
      partitions: structs({
        errorCode: int16.default(0),
        partition: int32,
        leaderEpoch: int32.since(1).default(-1),
        endOffset: int64.default(-1),
      }),
    }),
  }),
})

/** A consumer asks where an epoch ended, to detect truncation. No record that was served is ever lost, so none has ended. */
export const offsetForLeaderEpoch = defineApi(offsetForLeaderEpochSchema, {
  resource: 'topic',
  handle: async ({ topics }, context) => ({
    topics: await respondToPartitions(topics, async (topic, { partition, leaderEpoch }) => {
      try {
        const { end } = await context.service.streams.rangeOf(await locate(context, topic, partition))
        return { partition, leaderEpoch, endOffset: end }
      } catch (error) {
        return { partition, errorCode: context.failureOf(error).errorCode }
      }
    }),
  }),
  reject: ({ topics }, { errorCode }) => ({
    topics: mapPartitions(topics, (_, { partition }) => ({ partition, errorCode })),
  }),
})
