import { hasCode } from '../../../base/errors.ts'
import type { DeleteOffsetsResult } from '../../../core/keyspace/groups/kafka/messages.ts'
import { defineApi } from '../api.ts'
import { errorCodes } from '../errors.ts'
import { accepted, GroupCalls } from './group-calls.ts'
import { resolveTopics } from './offset-topics.ts'
import { offsetDeleteSchema } from './schemas.ts'

export const offsetDelete = defineApi(offsetDeleteSchema, {
  resource: 'group',
  async handle(request, context) {
    const calls = new GroupCalls(context, request.groupId)
    const finders = await resolveTopics(request.topics, context)
    const topics = []
    for (const [i, { name, partitions: wanted }] of request.topics.entries()) {
      const found = []
      for (const { partitionIndex } of wanted)
        found.push({ partitionIndex, ...(await finders[i]!(partitionIndex)) })
      const valid = found.filter(each => 'id' in each)
      const partitions = [...new Set(valid.map(({ partitionIndex }) => partitionIndex))]
      await context.connection.rejectIfAbandoned()
      const errorCode = valid.length === 0 ? errorCodes.NONE : await remove(calls, valid[0]!.id, partitions)
      topics.push({ name, partitions: found.map(each => ({ errorCode, ...each })) })
    }
    return { topics }
  },
  reject: (_, { errorCode }) => ({ errorCode }),
})

/** Returns the error code for the partitions, and throws an error that concerns the whole group. */
async function remove(calls: GroupCalls, stream: number, partitions: readonly number[]): Promise<number> {
  try {
    const result = accepted(
      await calls.write<DeleteOffsetsResult>('GROUP.KAFKA.UNCOMMIT', { stream, partitions }),
    )
    return result.kind === 'subscribed' ? errorCodes.GROUP_SUBSCRIBED_TO_TOPIC : errorCodes.NONE
  } catch (error) {
    if (hasCode(error, 'DENIED')) return errorCodes.TOPIC_AUTHORIZATION_FAILED
    throw error
  }
}
