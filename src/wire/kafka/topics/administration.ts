/** What the requests that change topics share. */
import { hasCode, isTransient } from '../../../base/errors.ts'
import type { RequestContext } from '../api.ts'
import { type Failure, KafkaError } from '../errors.ts'
import { mapTopics } from './lookup.ts'

/** Admin clients do not know the codes that make a producer retry. */
export function administrationFailure(error: unknown, { failureOf }: RequestContext): Failure {
  if (!hasCode(error) || !isTransient(error)) return failureOf(error)
  return failureOf(new KafkaError('REQUEST_TIMED_OUT', error.message))
}

/**
 * Runs `change` for each topic of a request, and returns the topic with the result or the failure. As in Kafka, a topic that
 * the request repeats is not changed, and has one result.
 */
export function changeTopics<Topic, Result>(
  topics: readonly Topic[],
  keyOf: (topic: Topic) => string,
  context: RequestContext,
  change: (topic: Topic) => Promise<Result>,
): Promise<{ readonly topic: Topic; readonly outcome: Result | Failure }[]> {
  const byKey = new Map<string, { readonly topic: Topic; readonly isRepeated: boolean }>()
  for (const topic of topics) byKey.set(keyOf(topic), { topic, isRepeated: byKey.has(keyOf(topic)) })
  return mapTopics([...byKey.values()], async ({ topic, isRepeated }) => {
    try {
      if (isRepeated) throw new KafkaError('INVALID_REQUEST', 'the request repeats this topic')
      return { topic, outcome: await change(topic) }
    } catch (error) {
      return { topic, outcome: administrationFailure(error, context) }
    }
  })
}

export function noAssignments(): KafkaError {
  return new KafkaError(
    'INVALID_REPLICA_ASSIGNMENT',
    'replica assignments are not supported, because the cluster places replicas itself: give only a partition count',
  )
}
