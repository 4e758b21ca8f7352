/** OffsetCommit and OffsetFetch. */

import { hasCode } from '../../../base/errors.ts'
import { deferred } from '../../../base/lib/deferred.ts'
import type { FetchedOffset, KafkaOffset, Outcome } from '../../../core/keyspace/groups/kafka/messages.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import { objectOf } from '../../auth/rules/rights.ts'
import { type ClientConnection, defineApi, type RequestContext } from '../api.ts'
import type { RequestOf, ResponseOf } from '../codec/message.ts'
import { errorCodes } from '../errors.ts'
import type { txnOffsetCommitSchema } from '../producers/schemas.ts'
import { topicIdOf } from '../topics/lookup.ts'
import { accepted, GroupCalls, identityOf, memberClass } from './group-calls.ts'
import { type FindPartition, type Found, resolveTopics } from './offset-topics.ts'
import { ResponseBudget, respondToEach } from './response-budget.ts'
import { offsetCommitSchema, offsetFetchSchema } from './schemas.ts'
import { replacedBy } from './subscriptions.ts'

/** A partition of a request, and the error code that it has so far. */
export interface Committed {
  readonly partitionIndex: number
  errorCode: number
  readonly offset?: KafkaOffset
}

/** Resolves when the connection's earlier commits can no longer be overtaken. */
const started = new WeakMap<ClientConnection, Promise<void>>()

export const offsetCommit = defineApi(offsetCommitSchema, {
  resource: 'group',
  concurrency: memberClass,
  async handle(request, context) {
    const earlier = started.get(context.connection)
    const own = deferred<void>()
    started.set(context.connection, own.promise)
    await earlier
    return commitAll(request, context, own.resolve).finally(own.resolve)
  },
  reject: ({ topics }, { errorCode }) => ({
    topics: topics.map(({ partitions, ...topic }) => ({
      ...topic,
      partitions: partitions.map(({ partitionIndex }) => ({ partitionIndex, errorCode })),
    })),
  }),
})

async function commitAll(
  request: RequestOf<typeof offsetCommitSchema>,
  context: RequestContext,
  onStarted: () => void,
): Promise<ResponseOf<typeof offsetCommitSchema>> {
  const calls = new GroupCalls(context, request.groupId)
  const member = { generation: request.generationId, ...identityOf(request) }
  const finders = await resolveTopics(request.topics, context)
  const topics: { name: string; topicId: Buffer; partitions: Committed[] }[] = []
  for (const [i, topic] of request.topics.entries())
    topics.push({ ...topic, partitions: await checkOffsets(topic.partitions, finders[i]!) })
  const commit = async (partitions: readonly Committed[]): Promise<void> => {
    const offsets = partitions.flatMap(({ offset }) => offset ?? [])
    if (offsets.length === 0) return
    const streams = new Set(offsets.map(({ stream }) => stream))
    const replaced = replacedBy(Array.from(streams, id => context.service.streams.known(id)))
    const errorCode = await calls
      .write<Outcome>('GROUP.KAFKA.COMMIT', { offsets, ...member, ...(replaced.length > 0 && { replaced }) })
      .then(accepted)
      .then(
        () => errorCodes.NONE,
        error => commitErrorOf(error, context),
      )
    for (const each of partitions) if (each.offset !== undefined) each.errorCode = errorCode
  }
  const all = topics.flatMap(({ partitions }) => partitions)
  await context.connection.rejectIfAbandoned()
  const committed = commit(all)
  // A caller that is denied a topic sends the other topics again below, and later commits must wait for that.
  const mayConsume = ({ offset }: Committed) =>
    offset === undefined ||
    context.principal.allows(
      'consume',
      objectOf('stream', context.service.streams.known(offset.stream)?.name ?? ''),
    )
  if (topics.length === 1 || all.every(mayConsume)) onStarted()
  await committed
  // The other topics must not fail because the caller may not consume one.
  const isDenied = all.some(each => each.offset && each.errorCode === errorCodes.TOPIC_AUTHORIZATION_FAILED)
  if (isDenied && topics.length > 1) for (const { partitions } of topics) await commit(partitions)
  return { topics }
}

export function commitErrorOf(error: unknown, context: RequestContext): number {
  if (hasCode(error, 'DENIED')) return errorCodes.TOPIC_AUTHORIZATION_FAILED
  if (hasCode(error, 'GROUP_FULL', 'GROUPS_FULL', 'TRANSACTIONS_FULL'))
    context.connection.report('OffsetCommit', error.message)
  if (hasCode(error, 'GROUP_FULL', 'TRANSACTIONS_FULL', 'TOO_LARGE', 'INVALID_ARGUMENT'))
    return errorCodes.INVALID_COMMIT_OFFSET_SIZE
  return context.failureOf(error).errorCode
}

export async function checkOffsets(
  partitions: RequestOf<typeof txnOffsetCommitSchema>['topics'][number]['partitions'],
  find: FindPartition,
): Promise<Committed[]> {
  const checked: Committed[] = []
  for (const { partitionIndex, committedOffset, committedMetadata, committedLeaderEpoch } of partitions) {
    const metadata = committedMetadata ?? ''
    const found = await find(partitionIndex)
    if ('errorCode' in found) checked.push({ partitionIndex, errorCode: found.errorCode })
    else if (Buffer.byteLength(metadata) > limits.offsetMetadataBytesMax)
      checked.push({ partitionIndex, errorCode: errorCodes.OFFSET_METADATA_TOO_LARGE })
    else if (!Number.isSafeInteger(committedOffset))
      checked.push({ partitionIndex, errorCode: errorCodes.OFFSET_OUT_OF_RANGE })
    else {
      const leaderEpoch = committedLeaderEpoch < 0 ? undefined : committedLeaderEpoch
      const offset = {
        stream: found.id,
        partition: partitionIndex,
        offset: committedOffset,
        metadata,
        leaderEpoch,
      }
      checked.push({ partitionIndex, errorCode: errorCodes.NONE, offset })
    }
  }
  return checked
}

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
  const read: Read = streams => calls.call('GROUP.KAFKA.OFFSETS', { streams, showsPending })
  if (topics === null) {
    const offsets = await readAllOffsets(read, context)
    return [...offsets.keys()]
      .flatMap(id => context.service.streams.known(id) ?? [])
      .filter(({ id }) => offsets.get(id)!.size > 0)
      .sort((a, b) => (a.name < b.name ? -1 : 1))
      .map(stream => ({
        name: stream.name,
        topicId: topicIdOf(stream),
        partitions: [...offsets.get(stream.id)!.values()],
      }))
  }
  const found: Found[] = []
  for (const find of await resolveTopics(topics, context)) found.push(await find(0))
  const offsets = await readOffsets(read, [...new Set(found.flatMap(each => ('id' in each ? each.id : [])))])
  // An offset has up to 4 KiB of metadata, so repeating a partition must not multiply it.
  const returned = new Set<string>()
  return topics.map((topic, i) => {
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
      return ofStream.get(partitionIndex) ?? { partitionIndex }
    })
    return { ...topic, partitions }
  })
}

type FetchedPartition = Fetched['topics'][number]['partitions'][number]

type Read = (streams: readonly number[] | null) => Promise<FetchedOffset[]>
type ByStream = Map<number, Map<number, FetchedPartition>>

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
function byStream(offsets: readonly FetchedOffset[], streams: readonly number[]): ByStream {
  const found: ByStream = new Map(streams.map(stream => [stream, new Map()]))
  for (const { stream, partition, offset, metadata, leaderEpoch, isPending } of offsets) {
    if (!found.has(stream)) found.set(stream, new Map())
    found.get(stream)!.set(partition, {
      partitionIndex: partition,
      committedOffset: offset,
      committedLeaderEpoch: leaderEpoch,
      metadata,
      errorCode: isPending ? errorCodes.UNSTABLE_OFFSET_COMMIT : errorCodes.NONE,
    })
  }
  return found
}
