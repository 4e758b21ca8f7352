/** Fetch. fetch-session.ts keeps the partitions of a connection, and fetcher.ts reads them. */
import { defineApi } from '../api.ts'
import { defineSchema, type ResponseOf } from '../codec/message.ts'
import {
  array,
  int8,
  int16,
  int32,
  int64,
  nullableBytes,
  nullableStructs,
  string,
  struct,
  structs,
} from '../codec/schema.ts'
import { errorCodes, KafkaError } from '../errors.ts'
import { type FetchCursor, FetchSession, type SessionTopic } from './fetch-session.ts'
import { Fetcher, readCommitted } from './fetcher.ts'
import { topicFields, topicIdsVersion } from './partitions.ts'

export const fetchSchema = defineSchema({
  name: 'Fetch',
  key: 1,
  versions: [0, 18],
  flexibleSince: 12,
  request: struct({
    replicaId: int32.until(14).default(-1),
    maxWaitMs: int32.default(0),
    minBytes: int32.default(1),
    maxBytes: int32.since(3).default(0x7fff_ffff),
    isolationLevel: int8.since(4).default(0),
    sessionId: int32.since(7).default(0),
    sessionEpoch: int32.since(7).default(-1),
    topics: structs({
      ...topicFields,
      partitions: structs({
        partition: int32,
        currentLeaderEpoch: int32.since(9).default(-1),
        fetchOffset: int64,
        lastFetchedEpoch: int32.since(12).default(-1),
        logStartOffset: int64.since(5).default(-1),
        partitionMaxBytes: int32.default(1024 * 1024),
      }),
    }),
    forgottenTopics: structs({ ...topicFields, partitions: array(int32) })
      .since(7)
      .default([]),
    rackId: string.since(11).default(''),
  }),
  response: struct({
    throttleTimeMs: int32.since(1).default(0),
    errorCode: int16.since(7).default(0),
    sessionId: int32.since(7).default(0),
    topics: structs({
      ...topicFields,
      partitions: structs({
        partition: int32,
        errorCode: int16.default(0),
        highWatermark: int64.default(-1),
        lastStableOffset: int64.since(4).default(-1),
        logStartOffset: int64.since(5).default(-1),
        abortedTransactions: nullableStructs({ producerId: int64, firstOffset: int64 }).since(4).default([]),
        preferredReadReplica: int32.since(11).default(-1),
        records: nullableBytes.default(Buffer.alloc(0)),
      }),
    }),
  }),
})

/** The first version whose responses have the current message format. */
const versionMin = 4
/** The epochs of a full request: it either starts a session or wants none. */
const epochs = { initial: 0, final: -1 } as const

export const fetch = defineApi(fetchSchema, {
  mayWait: true,
  resource: 'topic',
  async handle(request, context) {
    const { version } = context
    if (version < versionMin)
      throw new KafkaError(
        'UNSUPPORTED_VERSION',
        `Fetch version ${version} has an old message format: expected ${versionMin} or later`,
      )
    const { sessionId, sessionEpoch } = request
    const usesTopicIds = version >= topicIdsVersion
    const isFull = sessionEpoch === epochs.initial || sessionEpoch === epochs.final
    const session = FetchSession.of(context)
    if (isFull) session.restart(sessionEpoch === epochs.initial, usesTopicIds)
    else {
      const error = session.advance(sessionId, sessionEpoch, usesTopicIds)
      if (error !== null) return { errorCode: errorCodes[error], topics: [] }
    }
    try {
      const listed = await session.update(request.topics, isFull, context)
      if (!isFull) session.forget(request.forgottenTopics)
      await new Fetcher(session, request, context).run()
      const cursors = isFull ? listed : [...session.active].filter(hasNews).sort((a, b) => a.turn - b.turn)
      return { sessionId: session.id, topics: topicsOf(cursors, request.isolationLevel === readCommitted) }
    } finally {
      session.responded()
    }
  },
  reject: ({ topics, sessionEpoch }, { errorCode }) => ({
    // An incremental request may list no partition that could carry the error. The client then sends a full one.
    errorCode: sessionEpoch > epochs.initial ? errorCodes.FETCH_SESSION_ID_NOT_FOUND : 0,
    topics: topics.map(topic => ({
      ...topic,
      partitions: topic.partitions.map(({ partition }) => ({ partition, errorCode })),
    })),
  }),
})

function hasNews({ errorCode, batches, watched, sentStart, sentStable, sentEnd }: FetchCursor): boolean {
  if (errorCode !== 0 || batches !== null) return true
  return watched!.start !== sentStart || watched!.stable !== sentStable || watched!.end !== sentEnd
}

type PartitionResponse = ResponseOf<typeof fetchSchema>['topics'][number]['partitions'][number]

function topicsOf(cursors: readonly FetchCursor[], isReadCommitted: boolean) {
  const topics = new Map<SessionTopic, PartitionResponse[]>()
  let topic: SessionTopic | null = null
  let partitions: PartitionResponse[] = []
  for (const cursor of cursors) {
    if (cursor.topic !== topic) {
      topic = cursor.topic
      partitions = topics.get(topic) ?? []
      topics.set(topic, partitions)
    }
    partitions.push(responseOf(cursor, isReadCommitted))
  }
  return Array.from(topics, ([{ name, topicId }, partitions]) => ({ name, topicId, partitions }))
}

function responseOf(
  { partition, errorCode, watched, batches }: FetchCursor,
  isReadCommitted: boolean,
): PartitionResponse {
  if (errorCode !== 0) return { partition, errorCode }
  const { start, stable, end } = watched!
  const records = batches === null || batches.length === 1 ? batches?.[0] : Buffer.concat(batches)
  return {
    partition,
    highWatermark: end,
    lastStableOffset: stable,
    logStartOffset: start,
    // The records are already filtered.
    abortedTransactions: isReadCommitted ? [] : null,
    records,
  }
}
