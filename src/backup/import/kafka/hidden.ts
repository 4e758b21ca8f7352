/** Kafka omits from its lists, without an error, the topics and groups that the user may not describe. */
import { RemoteError } from '../../../base/errors.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { describeLogDirsSchema } from '../../../wire/kafka/cluster/describe-log-dirs.ts'
import { errorCodes } from '../../../wire/kafka/errors.ts'
import { internalTopics, metadataSchema } from '../../../wire/kafka/topics/metadata.ts'
import { callsMax } from '../streams/reads.ts'
import type { Brokers } from './brokers.ts'
import { checked } from './errors.ts'

/** Returns the topics that the user may not describe. Kafka does not say whether they exist. */
export async function hiddenAmong(brokers: Brokers, names: readonly string[]): Promise<string[]> {
  if (names.length === 0) return []
  const request = { topics: names.map(name => ({ name })), allowAutoTopicCreation: false }
  const { topics } = await brokers.callAny(metadataSchema, request)
  return topics.flatMap(({ name, errorCode }) =>
    errorCode === errorCodes.TOPIC_AUTHORIZATION_FAILED ? name! : [],
  )
}

/**
 * Throws DENIED unless the lists are complete. A broker describes its log directories only to a user who may describe the cluster.
 * Such a user is shown all groups, and the directories name all topics.
 */
export async function requireVisible(
  brokers: Brokers,
  isSelected: (topic: string) => boolean,
): Promise<void> {
  const stored = await inParallel(brokers.metadata.brokers, callsMax.wide, async ({ nodeId }) => {
    const response = await brokers.call(nodeId, describeLogDirsSchema, { topics: null })
    // Before Kafka 3.2, a denial has no error code, and no directories.
    if (
      response.results.length === 0 &&
      [0, errorCodes.CLUSTER_AUTHORIZATION_FAILED].includes(response.errorCode)
    )
      throw new RemoteError(
        'DENIED',
        'Kafka may hide some from this user; allow the user to describe the cluster',
      )
    return checked(response, 'list the logs').results.flatMap(({ topics }) => topics.map(({ name }) => name))
  })
  const listed = new Set(brokers.metadata.topics.map(({ name }) => name))
  const unlisted = [...new Set(stored.flat())].filter(name => !listed.has(name) && !internalTopics.has(name))
  const hidden = await hiddenAmong(brokers, unlisted.filter(isSelected))
  if (hidden.length > 0)
    throw new RemoteError(
      'DENIED',
      `the user may not describe ${hidden.sort().join(', ')}; allow that, or leave such topics out with --exclude`,
    )
}
