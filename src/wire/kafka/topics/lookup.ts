/** Finding topics by name or ID. A topic is a stream. */

import { hasCode } from '../../../base/errors.ts'
import type { StreamOptions } from '../../../cluster/node/streams/ports.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import { defaultStream, streamLimits } from '../../../core/metadata/streams.ts'
import { objectOf } from '../../auth/rules/rights.ts'
import type { RequestContext } from '../api.ts'
import { KafkaError } from '../errors.ts'

const topicLimits = {
  /** The topics in one request. */
  topicsMax: 2 * streamLimits.streamsMax,
  /** Each missing topic costs a call to the meta shard. */
  concurrentMax: 16,
} as const

/** Kafka's rule applies to new topics. A stream that was created through another protocol is served under any name. */
export function checkTopicName(name: string): void {
  if (/^[\w.-]{1,249}$/.test(name) && name !== '.' && name !== '..') return
  throw new KafkaError(
    'INVALID_TOPIC_EXCEPTION',
    `invalid topic name ${JSON.stringify(name.slice(0, 64))}: expected 1 to 249 ASCII letters, digits, dots, dashes or underscores`,
  )
}

/** Returns null if there is no such stream. A stream that another node has just created is found. Throws DENIED. */
export async function findTopic(name: string, { service }: RequestContext): Promise<StreamRecord | null> {
  const { streams } = service
  try {
    // The stream service would create the default stream, and it reads an empty name as that stream's.
    if (name !== '' && name !== defaultStream) await streams.find(name, 0)
  } catch (error) {
    if (hasCode(error, 'NO_SUCH_STREAM', 'INVALID_ARGUMENT')) return null
    throw error
  }
  return streams.known(name) ?? null
}

/** Returns the topic's latest record, for a request that is about to change the topic. Throws KafkaError, DENIED. */
export async function currentTopic(
  name: string,
  { service, connection }: RequestContext,
): Promise<StreamRecord> {
  if (name === '') throw unknownTopic(name)
  try {
    const stream = await service.streams.current(name)
    await connection.rejectIfAbandoned()
    return stream
  } catch (error) {
    throw hasCode(error, 'NO_SUCH_STREAM', 'INVALID_ARGUMENT') ? unknownTopic(name) : error
  }
}

/** Stands for an ID that is absent or unknown. */
export const noTopicId = Buffer.alloc(16)

/**
 * A topic's ID is the random nonce of its stream, followed by the stream's ID, in 8 bytes each. The cluster never reuses a
 * stream ID, and the nonce distinguishes the topics of different clusters. A rewind replaces the stream and keeps the topic's ID,
 * because some clients never adopt another.
 */
export function topicIdOf(stream: Pick<StreamRecord, 'nonce' | 'id' | 'origin'>): Buffer {
  const { nonce, id } = stream.origin ?? stream
  const bytes = Buffer.allocUnsafe(16)
  bytes.writeBigUInt64BE(BigInt(nonce))
  bytes.writeBigUInt64BE(BigInt(id), 8)
  return bytes
}

const originOf = (topicId: Buffer): number => Number(topicId.readBigUInt64BE(8))

/** Also returns an ID for a topic that this node does not know. */
export const streamIdOf = (topicId: Buffer, context: RequestContext): number =>
  knownTopicWithId(topicId, context)?.id ?? originOf(topicId)

/** Returns null if this node does not know the ID, or if the caller has no right on the topic. */
export function knownTopicWithId(topicId: Buffer, { service }: RequestContext): StreamRecord | null {
  const stream = service.streams.known({ origin: originOf(topicId) })
  return stream !== undefined && topicIdOf(stream).equals(topicId) ? stream : null
}

/** Like `knownTopicWithId` for all IDs of a request. It also finds a topic that another node has just created. */
export async function findTopicsById(
  topicIds: readonly Buffer[],
  context: RequestContext,
): Promise<(StreamRecord | null)[]> {
  const find = () => topicIds.map(topicId => knownTopicWithId(topicId, context))
  const found = find()
  if (!found.includes(null)) return found
  await context.service.streams.catchUp()
  return find()
}

export function unknownTopicId(topicId: Buffer): KafkaError {
  return new KafkaError('UNKNOWN_TOPIC_ID', `no topic has the ID ${topicId.toString('base64url')}`)
}

export async function createTopic(
  options: StreamOptions,
  { service, connection }: RequestContext,
): Promise<StreamRecord> {
  await connection.rejectIfAbandoned()
  return service.streams.create(options)
}

export function unknownTopic(name: string): KafkaError {
  return new KafkaError('UNKNOWN_TOPIC_OR_PARTITION', `no such topic: ${name}`)
}

export function mayAdminister(name: string, { principal }: RequestContext): boolean {
  return principal.allows('admin', objectOf('stream', name))
}

/** For a dry run, which makes no call that would check the right. Throws KafkaError. */
export function requireAdministration(name: string, context: RequestContext): void {
  if (!mayAdminister(name, context))
    throw new KafkaError('TOPIC_AUTHORIZATION_FAILED', `the rules do not allow admin on stream:${name}`)
}

/** Runs `serve` for the topics of a request, a few at a time. An error of one fails the whole request. */
export async function mapTopics<Topic, Result>(
  topics: readonly Topic[],
  serve: (topic: Topic) => Promise<Result>,
): Promise<Result[]> {
  const { topicsMax, concurrentMax } = topicLimits
  if (topics.length > topicsMax)
    throw new KafkaError('INVALID_REQUEST', `the request has more than ${topicsMax} topics`)
  const results: Result[] = []
  for (let from = 0; from < topics.length; from += concurrentMax)
    results.push(...(await Promise.all(topics.slice(from, from + concurrentMax).map(serve))))
  return results
}
