/** OffsetCommit and OffsetFetch. */
import { hasCode } from '../../../errors.ts'
import type { KafkaOffset, Outcome } from '../../../keyspace/groups/kafka/messages.ts'
import { limits } from '../../../keyspace/limits.ts'
import { defineApi, type RequestContext } from '../api.ts'
import type { RequestOf, ResponseOf } from '../codec/message.ts'
import { errorCodes } from '../errors.ts'
import { accepted, GroupCalls, identityOf } from './group-calls.ts'
import { ResponseBudget } from './response-budget.ts'
import { offsetCommitSchema, offsetFetchSchema } from './schemas.ts'

/** A partition of a request, and the error code that it has so far. */
interface Committed {
  readonly partitionIndex: number
  errorCode: number
  readonly offset?: KafkaOffset
}

export const offsetCommit = defineApi(offsetCommitSchema, {
  resource: 'group',
  async handle(request, context) {
    const calls = new GroupCalls(context, request.groupId)
    const member = { ...identityOf(request), generation: request.generationId }
    const topics: { name: string; partitions: Committed[] }[] = []
    for (const topic of request.topics)
      topics.push({ name: topic.name, partitions: await check(topic, context) })
    const commit = async (partitions: readonly Committed[]): Promise<void> => {
      const offsets = partitions.flatMap(({ offset }) => offset ?? [])
      if (offsets.length === 0) return
      const errorCode = await calls
        .write<Outcome>('GROUP.KAFKA.COMMIT', { ...member, offsets })
        .then(accepted)
        .then(
          () => errorCodes.NONE,
          error => commitErrorOf(error, context),
        )
      for (const each of partitions) if (each.offset !== undefined) each.errorCode = errorCode
    }
    const all = topics.flatMap(({ partitions }) => partitions)
    await commit(all)
    // The other topics must not fail because the caller may not consume one.
    const isDenied = all.some(each => each.offset && each.errorCode === errorCodes.TOPIC_AUTHORIZATION_FAILED)
    if (isDenied && topics.length > 1) for (const { partitions } of topics) await commit(partitions)
    return { topics }
  },
  reject: ({ topics }, { errorCode }) => ({
    topics: topics.map(({ name, partitions }) => ({
      name,
      partitions: partitions.map(({ partitionIndex }) => ({ partitionIndex, errorCode })),
    })),
  }),
})

function commitErrorOf(error: unknown, context: RequestContext): number {
  if (hasCode(error, 'DENIED')) return errorCodes.TOPIC_AUTHORIZATION_FAILED
  if (hasCode(error, 'GROUP_FULL', 'TOO_LARGE', 'INVALID_ARGUMENT'))
    return errorCodes.INVALID_COMMIT_OFFSET_SIZE
  return context.failureOf(error).errorCode
}

async function check(
  { name, partitions }: RequestOf<typeof offsetCommitSchema>['topics'][number],
  context: RequestContext,
): Promise<Committed[]> {
  const topic = await findTopic(name, context)
  const checked: Committed[] = []
  for (const { partitionIndex, committedOffset, committedMetadata } of partitions) {
    const metadata = committedMetadata ?? ''
    const found = 'errorCode' in topic ? topic : await findTopic(name, context, partitionIndex)
    if ('errorCode' in found) checked.push({ partitionIndex, errorCode: found.errorCode })
    else if (Buffer.byteLength(metadata) > limits.offsetMetadataBytesMax)
      checked.push({ partitionIndex, errorCode: errorCodes.OFFSET_METADATA_TOO_LARGE })
    else if (!Number.isSafeInteger(committedOffset))
      checked.push({ partitionIndex, errorCode: errorCodes.OFFSET_OUT_OF_RANGE })
    else {
      const offset = { stream: found.id, partition: partitionIndex, offset: committedOffset, metadata }
      checked.push({ partitionIndex, errorCode: errorCodes.NONE, offset })
    }
  }
  return checked
}

/**
 * Confirms a missing topic with the cluster. If a stale catalog made OffsetFetch report no offset, the consumer would reset its
 * position and could skip records.
 */
async function findTopic(
  name: string,
  { service }: RequestContext,
  partition = 0,
): Promise<{ readonly id: number } | { readonly errorCode: number }> {
  const unknown = { errorCode: errorCodes.UNKNOWN_TOPIC_OR_PARTITION }
  // Other protocols take an empty name for `default`.
  if (name === '') return unknown
  try {
    return await service.streams.find(name, partition)
  } catch (error) {
    if (hasCode(error, 'DENIED')) return { errorCode: errorCodes.TOPIC_AUTHORIZATION_FAILED }
    if (hasCode(error, 'NO_SUCH_STREAM', 'NO_SUCH_PARTITION') || (hasCode(error) && error.kind === 'invalid'))
      return unknown
    throw error
  }
}

type FetchRequest = RequestOf<typeof offsetFetchSchema>['groups'][number]
type Fetched = ResponseOf<typeof offsetFetchSchema>['groups'][number]

/** The first version that takes a list of groups. */
const batchVersion = 8
/** Before this version, only partitions have an error code. */
const groupErrorVersion = 2

export const offsetFetch = defineApi(offsetFetchSchema, {
  resource: 'group',
  async handle(request, context) {
    if (context.version < batchVersion) return { topics: await fetchTopics(request, context), groups: [] }
    const groups: Fetched[] = []
    const budget = new ResponseBudget()
    for (const [groupId, group] of new Map(request.groups.map(each => [each.groupId, each]))) {
      try {
        budget.check()
        const topics = await fetchTopics(group, context)
        for (const { name, partitions } of topics) {
          budget.spend(name)
          for (const { metadata } of partitions) budget.spend(metadata)
        }
        groups.push({ groupId, topics })
      } catch (error) {
        groups.push({ groupId, topics: [], errorCode: context.failureOf(error).errorCode })
      }
    }
    return { groups }
  },
  reject: ({ topics, groups }, { errorCode }, { version }) => ({
    errorCode,
    topics: version < groupErrorVersion ? (topics ?? []).map(topic => failed(topic, errorCode)) : [],
    groups: groups.map(({ groupId }) => ({ groupId, topics: [], errorCode })),
  }),
})

type RequestedTopic = NonNullable<FetchRequest['topics']>[number]

function failed({ name, partitionIndexes }: RequestedTopic, errorCode: number): Fetched['topics'][number] {
  return { name, partitions: partitionIndexes.map(partitionIndex => ({ partitionIndex, errorCode })) }
}

async function fetchTopics(
  { groupId, topics }: FetchRequest,
  context: RequestContext,
): Promise<Fetched['topics']> {
  const calls = new GroupCalls(context, groupId)
  if (topics === null) {
    const streams = context.service.streams.list()
    const offsets = await readOffsets(
      calls,
      streams.map(({ id }) => id),
    )
    return streams
      .map(({ id, name }) => ({ name, partitions: [...(offsets.get(id)?.values() ?? [])] }))
      .filter(({ partitions }) => partitions.length > 0)
  }
  const found: Awaited<ReturnType<typeof findTopic>>[] = []
  for (const { name } of topics) found.push(await findTopic(name, context))
  const offsets = await readOffsets(calls, [...new Set(found.flatMap(each => ('id' in each ? each.id : [])))])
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
    return { name: topic.name, partitions }
  })
}

type FetchedPartition = Fetched['topics'][number]['partitions'][number]

/** Returns the offsets by stream and partition. A stream that the caller may not consume is absent. */
async function readOffsets(
  calls: GroupCalls,
  streams: readonly number[],
): Promise<Map<number, Map<number, FetchedPartition>>> {
  const byStream = new Map<number, Map<number, FetchedPartition>>()
  if (streams.length === 0) return byStream
  try {
    const offsets = await calls.call<KafkaOffset[]>('GROUP.KAFKA.OFFSETS', { streams })
    for (const stream of streams) byStream.set(stream, new Map())
    for (const { stream, partition, offset, metadata } of offsets)
      byStream.get(stream)!.set(partition, { partitionIndex: partition, committedOffset: offset, metadata })
  } catch (error) {
    if (!hasCode(error, 'DENIED', 'REPLY_TOO_LARGE')) throw error
    if (streams.length > 1)
      for (const stream of streams)
        for (const entry of await readOffsets(calls, [stream])) byStream.set(...entry)
    else if (error.code !== 'DENIED') throw error
  }
  return byStream
}
