/** OffsetCommit. */

import { hasCode } from '../../../base/errors.ts'
import { deferred } from '../../../base/lib/deferred.ts'
import type { KafkaOffset, Outcome } from '../../../core/keyspace/groups/kafka/messages.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import { objectOf } from '../../auth/rules/rights.ts'
import { type ClientConnection, defineApi, type RequestContext } from '../api.ts'
import type { RequestOf, ResponseOf } from '../codec/message.ts'
import { errorCodes } from '../errors.ts'
import type { txnOffsetCommitSchema } from '../producers/schemas.ts'
import { accepted, GroupCalls, identityOf, memberClass } from './group-calls.ts'
import { type FindPartition, resolveTopics } from './offset-topics.ts'
import { offsetCommitSchema } from './schemas.ts'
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
