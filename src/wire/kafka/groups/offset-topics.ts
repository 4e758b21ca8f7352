/** Resolves the topics in the requests about offsets and transactions. */
import { hasCode } from '../../../base/errors.ts'
import type { PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import type { RequestContext } from '../api.ts'
import { errorCodes } from '../errors.ts'
import { findTopicsById } from '../topics/lookup.ts'
import { topicIdVersion } from './schemas.ts'

export type Found = PartitionLocation | { readonly errorCode: number }

/** Returns the partition's location, or the error code for it. */
export type FindPartition = (partition: number) => Promise<Found>

/**
 * Returns a function for each topic. A missing topic is confirmed with the cluster. If a stale catalog made OffsetFetch report
 * no offset, the consumer would reset its position and could skip records.
 */
export async function resolveTopics(
  topics: readonly { readonly name: string; readonly topicId?: Buffer }[],
  context: RequestContext,
): Promise<FindPartition[]> {
  if (context.version < topicIdVersion) return topics.map(({ name }) => finderOf(name, 0, context))
  const streams = await findTopicsById(
    topics.map(({ topicId }) => topicId!),
    context,
  )
  return streams.map(stream =>
    stream === null
      ? async () => ({ errorCode: errorCodes.UNKNOWN_TOPIC_ID })
      : finderOf(stream.name, stream.id, context),
  )
}

/** An `id` of 0 stands for whichever stream has the name. */
function finderOf(name: string, id: number, { service }: RequestContext): FindPartition {
  // Other protocols take an empty name for `default`.
  let failure: Found | null = name === '' ? { errorCode: errorCodes.UNKNOWN_TOPIC_OR_PARTITION } : null
  // A missing partition or topic costs a call to the meta shard, so each result is remembered.
  let missingFrom = Infinity
  const unknown = { errorCode: errorCodes.UNKNOWN_TOPIC_OR_PARTITION }
  return async partition => {
    if (failure !== null || partition >= missingFrom) return failure ?? unknown
    try {
      return await service.streams.find(name, partition, id)
    } catch (error) {
      if (hasCode(error, 'NO_SUCH_PARTITION')) missingFrom = partition < 0 ? missingFrom : partition
      else if (hasCode(error, 'DENIED')) failure = { errorCode: errorCodes.TOPIC_AUTHORIZATION_FAILED }
      else if (hasCode(error, 'NO_SUCH_STREAM', 'STREAM_REMADE', 'INVALID_ARGUMENT'))
        failure = id === 0 ? unknown : { errorCode: errorCodes.UNKNOWN_TOPIC_ID }
      else throw error
      return failure ?? unknown
    }
  }
}
