/** What the requests about records share: each names topics and their partitions, and each partition fails on its own. */
import { hasCode } from '../../../base/errors.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import type { RequestContext } from '../api.ts'
import { string, uuid } from '../codec/schema.ts'
import { errorCodes, type Failure, KafkaError } from '../errors.ts'
import { knownTopicWithId, noTopicId, unknownTopicId } from '../topics/lookup.ts'

interface Topic<Partition> {
  readonly name: string
  readonly partitions: readonly Partition[]
}

/** Calls `respond` for each partition, in the order of the request. */
export function mapPartitions<Partition, Response>(
  topics: readonly Topic<Partition>[],
  respond: (topic: string, partition: Partition) => Response,
): Topic<Response>[] {
  return topics.map(({ name, partitions }) => ({
    name,
    partitions: partitions.map(each => respond(name, each)),
  }))
}

/** A request can name 250,000 partitions, and each may need a call of its own. */
export const partitionsAtOnceMax = 1_024

/** Like `mapPartitions` for a `respond` that takes time and does not reject. */
export async function respondToPartitions<Partition, Response>(
  topics: readonly Topic<Partition>[],
  respond: (topic: string, partition: Partition) => Promise<Response>,
  atOnceMax = partitionsAtOnceMax,
): Promise<Topic<Response>[]> {
  const calls = mapPartitions(topics, (topic, partition) => () => respond(topic, partition))
  const all = calls.flatMap(({ partitions }) => partitions)
  const responses = await inParallel(all, atOnceMax, call => call())
  let next = 0
  return mapPartitions(topics, () => responses[next++]!)
}

/** Throws KafkaError for an empty topic name, which Roundhouse's own APIs would take to mean the stream `default`. */
export function streamName(topic: string): string {
  if (topic === '') throw new KafkaError('UNKNOWN_TOPIC_OR_PARTITION', 'the topic name is empty')
  return topic
}

export async function locate(
  { service }: RequestContext,
  topic: string,
  partition: number,
): Promise<PartitionLocation> {
  return service.streams.find(streamName(topic), partition)
}

/** From this version on, both Produce and Fetch name a topic by its ID (KIP-516). */
export const topicIdsVersion = 13

export const topicFields = {
  name: string.until(topicIdsVersion - 1).default(''),
  topicId: uuid.since(topicIdsVersion).default(noTopicId),
}

export interface NamedTopic {
  readonly name: string
  readonly topicId: Buffer
}

/** A stream's name, and its ID or 0 if any stream of that name will do. */
export interface ResolvedTopic {
  readonly stream: string
  readonly id: number
}

/**
 * Returns a function that finds the streams of one request. It returns a promise only for an unknown ID, which may be
 * that of a topic that another node has just created. It throws or rejects with KafkaError.
 */
export function topicResolver(
  usesTopicIds: boolean,
  context: RequestContext,
): (topic: NamedTopic) => ResolvedTopic | Promise<ResolvedTopic> {
  if (!usesTopicIds) return ({ name }) => ({ stream: streamName(name), id: 0 })
  let caughtUp: Promise<unknown> | null = null
  const known = (topicId: Buffer) => {
    const found = knownTopicWithId(topicId, context)
    return found === null ? null : { stream: found.name, id: found.id }
  }
  const later = async (topicId: Buffer) => {
    caughtUp ??= context.service.streams.catchUp()
    await caughtUp
    const found = known(topicId)
    if (found === null) throw unknownTopicId(topicId)
    return found
  }
  return ({ topicId }) => known(topicId) ?? later(topicId)
}

/** A topic that is gone has an error code of its own if the request names it by ID. */
export function partitionFailure(error: unknown, usesTopicIds: boolean, context: RequestContext): Failure {
  const failure = context.failureOf(error)
  if (!hasCode(error, 'NO_SUCH_STREAM', 'STREAM_REMADE')) return failure
  return {
    ...failure,
    errorCode: errorCodes[usesTopicIds ? 'UNKNOWN_TOPIC_ID' : 'UNKNOWN_TOPIC_OR_PARTITION'],
  }
}
