/** Finding topics by name. A topic is a stream. */

import { objectOf } from '../../../auth/rules/rights.ts'
import { hasCode } from '../../../errors.ts'
import type { StreamRecord } from '../../../metadata/metadata.ts'
import { defaultStream } from '../../../metadata/streams.ts'
import type { StreamOptions } from '../../../node/ports.ts'
import type { RequestContext } from '../api.ts'
import { KafkaError } from '../errors.ts'

const topicLimits = {
  /** The topics in one request: ten times as many as a cluster can have. */
  topicsMax: 10_000,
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
  return streams.list().find(stream => stream.name === name) ?? null
}

/** Uses the partitioner of Kafka's Java client, so that our own producers send a key to the same partition. */
export function createTopic(options: StreamOptions, { service }: RequestContext): Promise<StreamRecord> {
  return service.streams.create({ ...options, partitioner: 'murmur2' })
}

export function unknownTopic(name: string): KafkaError {
  return new KafkaError('UNKNOWN_TOPIC_OR_PARTITION', `no such topic: ${name}`)
}

export function mayAdminister(name: string, { principal }: RequestContext): boolean {
  return principal.allows('admin', objectOf('stream', name))
}

/** Runs `serve`, which must not throw, for the topics of a request, a few at a time. Stops if the client leaves. */
export async function mapTopics<Topic, Result>(
  topics: readonly Topic[],
  { connection }: RequestContext,
  serve: (topic: Topic) => Promise<Result>,
): Promise<Result[]> {
  const { topicsMax, concurrentMax } = topicLimits
  if (topics.length > topicsMax)
    throw new KafkaError('INVALID_REQUEST', `the request has more than ${topicsMax} topics`)
  const results: Result[] = []
  for (let from = 0; from < topics.length && !connection.closedSignal.aborted; from += concurrentMax)
    results.push(...(await Promise.all(topics.slice(from, from + concurrentMax).map(serve))))
  return results
}
