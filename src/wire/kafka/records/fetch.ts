/** Fetch, without fetch sessions: every request names all its partitions. fetcher.ts reads them. */
import { defineApi } from '../api.ts'
import { defineSchema, type RequestOf } from '../codec/message.ts'
import {
  array,
  int8,
  int16,
  int32,
  int64,
  nullableArray,
  nullableBytes,
  string,
  struct,
  uuid,
} from '../codec/schema.ts'
import { errorCodes } from '../errors.ts'
import { findTopicsById, noTopicId } from '../topics/lookup.ts'
import { Fetcher } from './fetcher.ts'
import { mapPartitions } from './partitions.ts'

const topic = { name: string.until(12).default(''), topicId: uuid.since(13).default(noTopicId) }

export const fetchSchema = defineSchema({
  name: 'Fetch',
  key: 1,
  versions: [4, 13],
  flexibleSince: 12,
  request: struct({
    replicaId: int32.default(-1),
    maxWaitMs: int32.default(0),
    minBytes: int32.default(1),
    maxBytes: int32.default(0x7fff_ffff),
    isolationLevel: int8.default(0),
    sessionId: int32.since(7).default(0),
    sessionEpoch: int32.since(7).default(-1),
    topics: array(
      struct({
        ...topic,
        partitions: array(
          struct({
            partition: int32,
            currentLeaderEpoch: int32.since(9).default(-1),
            fetchOffset: int64,
            lastFetchedEpoch: int32.since(12).default(-1),
            logStartOffset: int64.since(5).default(-1),
            partitionMaxBytes: int32.default(1024 * 1024),
          }),
        ),
      }),
    ),
    forgottenTopics: array(struct({ ...topic, partitions: array(int32) }))
      .since(7)
      .default([]),
    rackId: string.since(11).default(''),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    errorCode: int16.since(7).default(0),
    sessionId: int32.since(7).default(0),
    topics: array(
      struct({
        ...topic,
        partitions: array(
          struct({
            partition: int32,
            errorCode: int16.default(0),
            highWatermark: int64.default(-1),
            lastStableOffset: int64.default(-1),
            logStartOffset: int64.since(5).default(-1),
            abortedTransactions: nullableArray(struct({ producerId: int64, firstOffset: int64 })).default([]),
            preferredReadReplica: int32.since(11).default(-1),
            records: nullableBytes.default(Buffer.alloc(0)),
          }),
        ),
      }),
    ),
  }),
})

export const fetch = defineApi(fetchSchema, {
  resource: 'topic',
  async handle(request, context) {
    // A positive epoch continues a session, and lists only the partitions that have changed.
    if (request.sessionEpoch > 0) return { errorCode: errorCodes.FETCH_SESSION_ID_NOT_FOUND, topics: [] }
    const fetcher = new Fetcher(request, context)
    const ids = context.version < 13 ? [] : request.topics.map(({ topicId }) => topicId)
    const byId = await findTopicsById(ids, context)
    if (byId.includes(null)) return failed(request, errorCodes.UNKNOWN_TOPIC_ID)
    const named = request.topics.map((each, i) => ({ ...each, name: byId[i]?.name ?? each.name }))
    const cursors = mapPartitions(named, (topic, partition) => fetcher.add(topic, partition))
    await fetcher.run()
    const topics = mapPartitions(cursors, (_, { partition, errorCode, start, end, batches }) => ({
      partition,
      errorCode,
      highWatermark: end,
      lastStableOffset: end,
      logStartOffset: start,
      records: batches.length === 1 ? batches[0]! : Buffer.concat(batches),
    }))
    return { topics: topics.map((each, i) => ({ ...each, topicId: ids[i] })) }
  },
  reject: (request, { errorCode }) => failed(request, errorCode),
})

function failed({ topics }: RequestOf<typeof fetchSchema>, errorCode: number) {
  return {
    topics: topics.map(each => ({
      ...each,
      partitions: each.partitions.map(({ partition }) => ({ partition, errorCode })),
    })),
  }
}
