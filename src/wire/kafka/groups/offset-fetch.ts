/** OffsetFetch. */

import { hasCode } from '../../../base/errors.ts'
import type { AgedOffsets, FetchedOffset } from '../../../core/keyspace/groups/kafka/messages.ts'
import { defineApi, type RequestContext } from '../api.ts'
import type { RequestOf, ResponseOf } from '../codec/message.ts'
import { errorCodes } from '../errors.ts'
import { topicIdOf } from '../topics/lookup.ts'
import { GroupCalls } from './group-calls.ts'
import { findStarts, type Reader, type Uncommitted } from './new-partitions.ts'
import { type Found, resolveTopics } from './offset-topics.ts'
import { ResponseBudget, respondToEach } from './response-budget.ts'
import { offsetFetchSchema } from './schemas.ts'

type FetchRequest = RequestOf<typeof offsetFetchSchema>['groups'][number]
type Fetched = ResponseOf<typeof offsetFetchSchema>['groups'][number]

/** The first version that takes a list of groups. */
const batchVersion = 8
/** Before this version, only partitions have an error code. */
const groupErrorVersion = 2

export const offsetFetch = defineApi(offsetFetchSchema, {
  resource: 'group',
  isWide: true,
  async handle(request, context) {
    if (context.version < batchVersion) {
      const topics = await fetchTopics(request, request.requireStable, context)
      context.memory.expect(spend(new ResponseBudget(), topics).bytes)
      return { topics, groups: [] }
    }
    const distinct = [...new Map(request.groups.map(each => [each.groupId, each])).values()]
    const groups = await respondToEach<FetchRequest, Fetched>(distinct, context, {
      async respond(group, budget) {
        const topics = await fetchTopics(group, request.requireStable, context)
        spend(budget, topics)
        return { groupId: group.groupId, topics }
      },
      fail: ({ groupId }, error) => ({ groupId, topics: [], errorCode: context.failureOf(error).errorCode }),
    })
    return { groups }
  },
  reject: ({ topics, groups }, { errorCode }, { version }) => ({
    errorCode,
    topics: version < groupErrorVersion ? (topics ?? []).map(topic => failed(topic, errorCode)) : [],
    groups: groups.map(({ groupId }) => ({ groupId, topics: [], errorCode })),
  }),
})

function spend(budget: ResponseBudget, topics: Fetched['topics']): ResponseBudget {
  for (const { name, partitions } of topics) {
    budget.spend(name)
    for (const { metadata } of partitions) budget.spend(metadata)
  }
  return budget
}

type RequestedTopic = NonNullable<FetchRequest['topics']>[number]

function failed(
  { partitionIndexes, ...topic }: RequestedTopic,
  errorCode: number,
): Fetched['topics'][number] {
  return { ...topic, partitions: partitionIndexes.map(partitionIndex => ({ partitionIndex, errorCode })) }
}

async function fetchTopics(
  { groupId, topics }: Pick<FetchRequest, 'groupId' | 'topics'>,
  showsPending: boolean,
  context: RequestContext,
): Promise<Fetched['topics']> {
  const calls = new GroupCalls(context, groupId)
  const read: Read = async streams => {
    const request = { streams, showsPending, showsAge: true }
    const reply = await calls.call<AgedOffsets | FetchedOffset[]>('GROUP.KAFKA.OFFSETS', request)
    return Array.isArray(reply) ? { offsets: reply, sinceMs: null, reads: [] } : reply
  }
  if (topics === null) {
    const offsets = await readAllOffsets(read, context)
    return [...offsets.keys()]
      .flatMap(id => context.service.streams.known(id) ?? [])
      .filter(({ id }) => offsets.get(id)!.partitions.size > 0)
      .sort((a, b) => (a.name < b.name ? -1 : 1))
      .map(stream => ({
        name: stream.name,
        topicId: topicIdOf(stream),
        partitions: [...offsets.get(stream.id)!.partitions.values()],
      }))
  }
  const found: Found[] = []
  for (const find of await resolveTopics(topics, context)) found.push(await find(0))
  const offsets = await readOffsets(read, [...new Set(found.flatMap(each => ('id' in each ? each.id : [])))])
  // An offset has up to 4 KiB of metadata, so repeating a partition must not multiply it.
  const returned = new Set<string>()
  const uncommitted: Uncommitted[] = []
  const fetched = topics.map((topic, i) => {
    const stream = found[i]!
    // As in Kafka, a missing topic simply has no offsets.
    if ('errorCode' in stream)
      return failed(
        topic,
        stream.errorCode === errorCodes.UNKNOWN_TOPIC_OR_PARTITION ? errorCodes.NONE : stream.errorCode,
      )
    const ofStream = offsets.get(stream.id)
    if (ofStream === undefined) return failed(topic, errorCodes.TOPIC_AUTHORIZATION_FAILED)
    const partitions = topic.partitionIndexes.flatMap(partitionIndex => {
      const key = `${stream.id}/${partitionIndex}`
      if (returned.has(key)) return []
      returned.add(key)
      const committed = ofStream.partitions.get(partitionIndex)
      if (committed !== undefined) return committed
      const response = { partitionIndex, committedOffset: -1 }
      uncommitted.push({
        name: stream.stream,
        id: stream.id,
        partition: partitionIndex,
        reader: { ...ofStream.reader, hasOffsets: ofStream.partitions.size > 0 },
        onStart: offset => {
          response.committedOffset = offset
        },
      })
      return response
    })
    return { ...topic, partitions }
  })
  await findStarts(uncommitted, context)
  return fetched
}

type FetchedPartition = Fetched['topics'][number]['partitions'][number]

type Read = (streams: readonly number[] | null) => Promise<AgedOffsets>
type ByStream = Map<
  number,
  { readonly partitions: Map<number, FetchedPartition>; readonly reader: Omit<Reader, 'hasOffsets'> }
>

/** Returns the offsets by stream and partition. A stream that the caller may not consume is absent. */
async function readOffsets(read: Read, streams: readonly number[]): Promise<ByStream> {
  if (streams.length === 0) return new Map()
  try {
    return byStream(await read(streams), streams)
  } catch (error) {
    if (!hasCode(error, 'DENIED', 'REPLY_TOO_LARGE')) throw error
    if (streams.length === 1 && error.code === 'DENIED') return new Map()
    if (streams.length === 1) throw error
    const half = streams.length >> 1
    return new Map([
      ...(await readOffsets(read, streams.slice(0, half))),
      ...(await readOffsets(read, streams.slice(half))),
    ])
  }
}

async function readAllOffsets(read: Read, context: RequestContext): Promise<ByStream> {
  const { principal, service } = context
  if (principal.allows('consume', 'stream:*'))
    try {
      return byStream(await read(null), [])
    } catch (error) {
      if (!hasCode(error, 'DENIED', 'REPLY_TOO_LARGE')) throw error
    }
  return readOffsets(
    read,
    service.streams.list().map(({ id }) => id),
  )
}

/** The result has an entry for each of `streams`, even if it has no offsets. */
function byStream(
  { offsets, sinceMs, reads, subscribed }: AgedOffsets,
  streams: readonly number[],
): ByStream {
  const [read, times] = [new Set(reads), new Map(subscribed)]
  const entryOf = (stream: number) => ({
    partitions: new Map(),
    reader: { sinceMs: times.get(stream) ?? sinceMs, isSubscribed: read.has(stream) },
  })
  const found: ByStream = new Map(streams.map(stream => [stream, entryOf(stream)]))
  for (const { stream, partition, offset, metadata, leaderEpoch, isPending } of offsets) {
    if (!found.has(stream)) found.set(stream, entryOf(stream))
    found.get(stream)!.partitions.set(partition, {
      partitionIndex: partition,
      committedOffset: offset,
      committedLeaderEpoch: leaderEpoch,
      metadata,
      errorCode: isPending ? errorCodes.UNSTABLE_OFFSET_COMMIT : errorCodes.NONE,
    })
  }
  return found
}
