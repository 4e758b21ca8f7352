/** Fetch, without fetch sessions: every request names all its partitions. fetcher.ts reads them. */
import { defineApi } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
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
} from '../codec/schema.ts'
import { errorCodes } from '../errors.ts'
import { Fetcher } from './fetcher.ts'
import { mapPartitions } from './partitions.ts'

export const fetchSchema = defineSchema({
  name: 'Fetch',
  key: 1,
  versions: [4, 12],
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
        name: string,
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
    forgottenTopics: array(struct({ name: string, partitions: array(int32) }))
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
        name: string,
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
    const cursors = mapPartitions(request.topics, (topic, partition) => fetcher.add(topic, partition))
    await fetcher.run()
    return {
      topics: mapPartitions(cursors, (_, { partition, errorCode, start, end, batches }) => ({
        partition,
        errorCode,
        highWatermark: end,
        lastStableOffset: end,
        logStartOffset: start,
        records: batches.length === 1 ? batches[0]! : Buffer.concat(batches),
      })),
    }
  },
  reject: ({ topics }, { errorCode }) => ({
    topics: mapPartitions(topics, (_, { partition }) => ({ partition, errorCode })),
  }),
})
