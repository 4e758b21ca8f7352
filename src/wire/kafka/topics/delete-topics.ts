import { hasCode } from '../../../base/errors.ts'
import { defineApi, type RequestContext } from '../api.ts'
import { defineSchema, type RequestOf } from '../codec/message.ts'
import { array, int16, int32, nullableString, string, struct, structs, uuid } from '../codec/schema.ts'
import { KafkaError } from '../errors.ts'
import { changeTopics } from './administration.ts'
import { currentTopic, knownTopicWithId, noTopicId, topicIdOf, unknownTopicId } from './lookup.ts'

export const deleteTopicsSchema = defineSchema({
  name: 'DeleteTopics',
  key: 20,
  versions: [0, 6],
  flexibleSince: 4,
  request: struct({
    topics: structs({ name: nullableString, topicId: uuid.default(noTopicId) })
      .since(6)
      .default([]),
    topicNames: array(string).until(5).default([]),
    timeoutMs: int32.default(60_000),
  }),
  response: struct({
    throttleTimeMs: int32.since(1).default(0),
    responses: structs({
      name: nullableString,
      topicId: uuid.since(6),
      errorCode: int16.default(0),
      errorMessage: nullableString.since(5).default(null),
    }),
  }),
})

export const deleteTopics = defineApi(deleteTopicsSchema, {
  resource: 'topic',
  async handle(request, context) {
    // This node may not know an ID yet.
    if (request.topics.some(({ name }) => name === null)) await context.service.streams.catchUp()
    const keyOf = ({ name, topicId }: Topic) => `${topicId.toString('hex')} ${name}`
    const results = await changeTopics(topicsOf(request), keyOf, context, topic => remove(topic, context))
    return { responses: results.map(({ topic, outcome }) => ({ ...topic, ...outcome })) }
  },
  reject: (request, failure) => ({ responses: topicsOf(request).map(topic => ({ ...topic, ...failure })) }),
})

type Request = RequestOf<typeof deleteTopicsSchema>
type Topic = Request['topics'][number]

function topicsOf({ topics, topicNames }: Request): Topic[] {
  return [...topics, ...topicNames.map(name => ({ name, topicId: noTopicId }))]
}

async function remove({ name, topicId }: Topic, context: RequestContext): Promise<Topic> {
  if ((name === null) === topicId.equals(noTopicId))
    throw new KafkaError('INVALID_REQUEST', 'a topic to delete needs either a name or an ID, and not both')
  const stream = name === null ? knownTopicWithId(topicId, context) : await currentTopic(name, context)
  if (stream === null) throw unknownTopicId(topicId)
  try {
    await context.service.streams.delete(stream.name, stream.id)
  } catch (error) {
    throw name === null && hasCode(error, 'NO_SUCH_STREAM') ? unknownTopicId(topicId) : error
  }
  return { name: stream.name, topicId: topicIdOf(stream) }
}
