import type { FoundTime } from '../../../cluster/node/streams/ports.ts'
import { defineApi, type RequestContext } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import { array, int8, int16, int32, int64, string, struct, structs } from '../codec/schema.ts'
import { errorCodes, KafkaError } from '../errors.ts'
import { readCommitted } from './fetcher.ts'
import { locate, mapPartitions, respondToPartitions } from './partitions.ts'

export const listOffsetsSchema = defineSchema({
  name: 'ListOffsets',
  key: 2,
  versions: [0, 11],
  flexibleSince: 6,
  request: struct({
    replicaId: int32.default(-1),
    isolationLevel: int8.since(2).default(0),
    topics: structs({
      name: string,
      partitions: structs({
        partition: int32,
        currentLeaderEpoch: int32.since(4).default(-1),
        timestampMs: int64,
        maxNumOffsets: int32.until(0).default(1),
      }),
    }),
    timeoutMs: int32.since(10).default(30_000),
  }),
  response: struct({
    throttleTimeMs: int32.since(2).default(0),
    topics: structs({
      name: string,
      partitions: structs({
        partition: int32,
        errorCode: int16.default(0),
        oldStyleOffsets: array(int64).until(0).default([]),
        timestampMs: int64.since(1).default(-1),
        offset: int64.since(1).default(-1),
        leaderEpoch: int32.since(4).default(-1),
      }),
    }),
  }),
})

/** Timestamps that stand for a position. The last three concern tiered storage, and every record here is local. */
export const specialTimes = {
  latest: -1,
  earliest: -2,
  maxTimestamp: -3,
  earliestLocal: -4,
  latestTiered: -5,
  earliestPendingUpload: -6,
} as const

/** The first version that knows each special time after `earliest`, in their order. */
const specialVersions = [7, 8, 9, 11]

export const listOffsets = defineApi(listOffsetsSchema, {
  resource: 'topic',
  async handle({ topics, isolationLevel }, context) {
    // As in Kafka, a repeated partition fails. Each search can read megabytes.
    const counts = new Map<string, Map<number, number>>()
    for (const { name, partitions } of topics) {
      const ofTopic = counts.get(name) ?? new Map<number, number>()
      counts.set(name, ofTopic)
      for (const { partition } of partitions) ofTopic.set(partition, (ofTopic.get(partition) ?? 0) + 1)
    }
    const responses = await respondToPartitions(
      topics,
      async (topic, { partition, timestampMs, maxNumOffsets }) => {
        if (counts.get(topic)!.get(partition)! > 1)
          return { partition, errorCode: errorCodes.INVALID_REQUEST }
        try {
          const found = await find(context, topic, partition, timestampMs, isolationLevel === readCommitted)
          const oldStyleOffsets = found?.offset === undefined || maxNumOffsets < 1 ? [] : [found.offset]
          return { partition, ...found, oldStyleOffsets }
        } catch (error) {
          return { partition, errorCode: context.failureOf(error).errorCode }
        }
      },
    )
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
  isReadCommitted: boolean,
): Promise<Partial<FoundTime> | null> {
  if (
    timestampMs < specialTimes.earliest &&
    context.version < (specialVersions[specialTimes.maxTimestamp - timestampMs] ?? Infinity)
  )
    throw new KafkaError(
      'UNSUPPORTED_VERSION',
      `timestamp ${timestampMs} needs a later version of ListOffsets`,
    )
  const { streams } = context.service
  const location = await locate(context, topic, partition)
  // This precedes the search, which could otherwise find an open record that is aborted before the stable offset is read.
  const committed = isReadCommitted ? await streams.rangeOf(location) : null
  const search = async (leastMs: number) => {
    const found = await streams.search(location, leastMs)
    return found !== null && found.offset < (committed?.stable ?? Infinity) ? found : null
  }
  if (timestampMs === specialTimes.maxTimestamp) return findMaxTimestamp(search)
  if (timestampMs >= 0) {
    const found = await search(Math.min(timestampMs, Number.MAX_SAFE_INTEGER))
    // Version 0 asks for an offset from which no later record is missed, so it gets the end instead of none.
    if (found !== null || context.version > 0) return found
  }
  const { start, end } = committed ?? (await streams.rangeOf(location))
  if (timestampMs <= specialTimes.latestTiered) return null
  return { offset: timestampMs >= specialTimes.latest ? (committed?.stable ?? end) : start }
}

/** Finds the first record with the highest timestamp, in about twice as many searches as that time's lead has bits. */
async function findMaxTimestamp(
  search: (leastMs: number) => Promise<FoundTime | null>,
): Promise<FoundTime | null> {
  let best = await search(0)
  // No record has this time or a later one.
  let beyondMs = Infinity
  for (let stepMs = 1; best !== null && best.timestampMs + 1 < beyondMs; stepMs *= 2) {
    const triedMs = Math.min(
      best.timestampMs + stepMs,
      Math.floor((best.timestampMs + beyondMs) / 2),
      Number.MAX_SAFE_INTEGER,
    )
    const found = await search(triedMs)
    if (found === null) beyondMs = triedMs
    else best = found
  }
  return best
}
