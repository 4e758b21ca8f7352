import { defineApi } from '../api.ts'
import { defineSchema, type RequestOf } from '../codec/message.ts'
import { array, int16, int32, nullableString, string, struct, uuid } from '../codec/schema.ts'
import { KafkaError } from '../errors.ts'
import { administrationFailure } from './create-topics.ts'
import { findTopic, mapTopics, unknownTopic } from './lookup.ts'

const noId = Buffer.alloc(16)

export const deleteTopicsSchema = defineSchema({
  name: 'DeleteTopics',
  key: 20,
  versions: [1, 6],
  flexibleSince: 4,
  request: struct({
    topics: array(struct({ name: nullableString, topicId: uuid.default(noId) }))
      .since(6)
      .default([]),
    topicNames: array(string).until(5).default([]),
    timeoutMs: int32.default(60_000),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    responses: array(
      struct({
        name: nullableString,
        topicId: uuid.since(6),
        errorCode: int16.default(0),
        errorMessage: nullableString.since(5).default(null),
      }),
    ),
  }),
})

export const deleteTopics = defineApi(deleteTopicsSchema, {
  resource: 'topic',
  async handle(request, context) {
    // A stale catalog could name an earlier topic of the same name, and the current one would survive.
    await context.service.streams.catchUp()
    const responses = await mapTopics(topicsOf(request), context, async topic => {
      const { name } = topic
      try {
        if (name === null)
          throw new KafkaError('UNKNOWN_TOPIC_ID', 'topics have no IDs: delete the topic by name')
        if ((await findTopic(name, context)) === null) throw unknownTopic(name)
        await context.service.streams.delete(name)
        return topic
      } catch (error) {
        return { ...topic, ...administrationFailure(error, context) }
      }
    })
    return { responses }
  },
  reject: (request, failure) => ({ responses: topicsOf(request).map(topic => ({ ...topic, ...failure })) }),
})

function topicsOf({ topics, topicNames }: RequestOf<typeof deleteTopicsSchema>) {
  return [...topics, ...topicNames.map(name => ({ name, topicId: noId }))]
}
