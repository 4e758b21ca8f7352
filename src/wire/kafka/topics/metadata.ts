import { hasCode, isTransient } from '../../../base/errors.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import { partitionKey } from '../../../core/metadata/partition-slots.ts'
import { kafkaSettings } from '../../shared/options.ts'
import { defineApi, type RequestContext } from '../api.ts'
import { clusterOperations, operationsOmitted, topicOperations } from '../authorized-operations.ts'
import type { BrokerView } from '../brokers.ts'
import { defineSchema, type RequestOf, type ResponseOf } from '../codec/message.ts'
import {
  array,
  boolean,
  int16,
  int32,
  nullableString,
  nullableStructs,
  string,
  struct,
  structs,
  uuid,
} from '../codec/schema.ts'
import { errorCodes } from '../errors.ts'
import { clientOf } from '../groups/group-calls.ts'
import { itemBytes, memoryLineLimits } from '../memory-lines.ts'
import {
  checkTopicName,
  createTopic,
  findTopic,
  knownTopicWithId,
  mapTopics,
  mayAdminister,
  noTopicId,
  topicIdOf,
  unknownTopic,
} from './lookup.ts'

export const metadataSchema = defineSchema({
  name: 'Metadata',
  key: 3,
  versions: [0, 13],
  flexibleSince: 9,
  request: struct({
    topics: nullableStructs({ topicId: uuid.since(10).default(noTopicId), name: nullableString }),
    allowAutoTopicCreation: boolean.since(4).default(true),
    includeClusterAuthorizedOperations: boolean.since(8).until(10).default(false),
    includeTopicAuthorizedOperations: boolean.since(8).default(false),
  }),
  response: struct({
    throttleTimeMs: int32.since(3).default(0),
    brokers: structs({ nodeId: int32, host: string, port: int32, rack: nullableString.since(1) }),
    clusterId: nullableString.since(2).default(null),
    controllerId: int32.since(1).default(-1),
    topics: structs({
      errorCode: int16.default(0),
      name: nullableString,
      topicId: uuid.since(10).default(noTopicId),
      isInternal: boolean.since(1).default(false),
      partitions: structs({
        errorCode: int16.default(0),
        partitionIndex: int32,
        leaderId: int32,
        // Only committed records are served, so a log is never truncated and clients have no epoch to validate.
        leaderEpoch: int32.since(7).default(-1),
        replicaNodes: array(int32),
        isrNodes: array(int32),
        offlineReplicas: array(int32).since(5),
      }).default([]),
      topicAuthorizedOperations: int32.since(8).default(operationsOmitted),
    }),
    clusterAuthorizedOperations: int32.since(8).until(10).default(operationsOmitted),
    errorCode: int16.since(13).default(0),
  }),
})

type Topic = ResponseOf<typeof metadataSchema>['topics'][number]
type Placement = Pick<
  NonNullable<Topic['partitions']>[number],
  'leaderId' | 'replicaNodes' | 'isrNodes' | 'offlineReplicas'
>
type Wanted = NonNullable<RequestOf<typeof metadataSchema>['topics']>[number]

/** The first version whose response can have a topic without a name. */
const namelessVersion = 12

/**
 * kafkajs requests this version. When it retries a `send`, it skips the brokers that have responded, even if they now lead the
 * partitions that failed, and then reports success without those records. With one leader for all partitions, a `send` is one request.
 */
const singleLeaderVersion = 6

/** Kafka's brokers write these. A monitor that found an empty one would report that all is well, so they stay unknown. */
export const internalTopics: ReadonlySet<string> = new Set([
  '__cluster_metadata',
  '__consumer_offsets',
  '__remote_log_metadata',
  '__share_group_state',
  '__transaction_state',
])

export const metadata = defineApi(metadataSchema, {
  resource: 'topic',
  isWide: true,
  async handle(request, context) {
    const { service, version } = context
    const isAll = request.topics === null || (version === 0 && request.topics.length === 0)
    const keyOf = (topic: Wanted) =>
      isById(topic) ? `id ${topic.topicId.toString('hex')}` : `name ${topic.name}`
    const wanted = [...new Map(request.topics?.map(topic => [keyOf(topic), topic])).values()]
    if (isAll || wanted.length > 0) await service.streams.catchUp()
    const found = isAll
      ? service.streams.list()
      : await mapTopics(wanted, async topic =>
          isById(topic)
            ? (knownTopicWithId(topic.topicId, context) ??
              failed(topic, errorCodes.UNKNOWN_TOPIC_ID, context))
            : (service.streams.known(topic.name!) ??
              lookUp(topic.name!, request.allowAutoTopicCreation, context)),
        )
    const bytes =
      itemBytes * found.reduce((sum, each) => sum + 2 + ('nonce' in each ? each.partitions : 0), 0)
    context.memory.expect(bytes)
    const brokers = context.brokers()
    if (brokers.status.shardCount === 0) {
      // An empty response would claim that the cluster has no topics. The client tries its next bootstrap address.
      context.connection.close('this node has not joined a cluster yet')
      return null
    }
    const placementOf = placementsFor(brokers, context)
    const describe = (stream: StreamRecord): Topic => ({
      name: stream.name,
      topicId: topicIdOf(stream),
      partitions: partitionsOf(stream, brokers, placementOf),
      topicAuthorizedOperations: request.includeTopicAuthorizedOperations
        ? topicOperations(stream.name, context)
        : undefined,
    })
    const turns = turnBudgetOf(context.options.clock)
    const topics: Topic[] = []
    for (const each of found) {
      // A small response has no reservation, so it must not pause.
      if (bytes > memoryLineLimits.smallBytesMax && turns.isSpent) await turns.pause('Kafka metadata')
      topics.push('nonce' in each ? describe(each) : each)
    }
    return {
      brokers: brokers.listed,
      clusterId: brokers.status.clusterId,
      clusterAuthorizedOperations: request.includeClusterAuthorizedOperations
        ? clusterOperations(context)
        : undefined,
      controllerId: brokers.controller.nodeId,
      topics,
    }
  },
  reject({ topics }, { errorCode: code, errorMessage }, context) {
    // For a topic, librdkafka treats every other code as permanent, and fails the application's sends.
    const errorCode = code === errorCodes.NOT_LEADER_OR_FOLLOWER ? errorCodes.LEADER_NOT_AVAILABLE : code
    if (topics !== null && topics.length > 0)
      return {
        brokers: [context.brokers().self],
        topics: topics.map(topic => failed(topic, errorCode, context)),
      }
    // The response has no field for a message, but tools print the name of a topic that has an error.
    if (code === errorCodes.TOPIC_AUTHORIZATION_FAILED)
      return { brokers: [context.brokers().self], topics: [{ name: errorMessage, errorCode }] }
    // The response has no error field of its own.
    context.connection.close(errorMessage)
    return null
  },
})

/** An ID takes precedence, because some clients send an empty name with it. */
const isById = ({ name, topicId }: Wanted) => name === null || !topicId.equals(noTopicId)

function failed(topic: Wanted, errorCode: number, { version }: RequestContext): Topic {
  if (!isById(topic)) return { name: topic.name, errorCode }
  return { name: version < namelessVersion ? '' : null, topicId: topic.topicId, errorCode }
}

async function lookUp(
  name: string,
  allowsCreation: boolean,
  context: RequestContext,
): Promise<StreamRecord | Topic> {
  const { autoCreatesTopics, defaultPartitions } = context.options.kafka ?? kafkaSettings
  try {
    const stream = await findTopic(name, context)
    if (stream !== null) return stream
    checkTopicName(name)
    if (internalTopics.has(name)) throw unknownTopic(name)
    if (!(allowsCreation && autoCreatesTopics && mayAdminister(name, context))) throw unknownTopic(name)
    return await createTopic(
      { name, partitions: defaultPartitions, retentionMs: null, retentionBytes: null, ifMissing: true },
      context,
    )
  } catch (error) {
    if (hasCode(error, 'STREAMS_FULL')) context.connection.report('Metadata', error.message)
    return {
      name,
      errorCode: isTransient(error) ? errorCodes.LEADER_NOT_AVAILABLE : context.failureOf(error).errorCode,
    }
  }
}

function partitionsOf(
  stream: StreamRecord,
  brokers: BrokerView,
  placementOf: (shard: number) => Placement,
): Topic['partitions'] {
  return Array.from({ length: stream.partitions }, (_, partitionIndex) => {
    const shard = brokers.shardOf(partitionKey(stream, partitionIndex))
    const { leaderId, replicaNodes, isrNodes, offlineReplicas } = placementOf(shard)
    return { partitionIndex, leaderId, replicaNodes, isrNodes, offlineReplicas }
  })
}

/** Returns a function for one response, in which the partitions of a shard share their placement. */
function placementsFor(brokers: BrokerView, context: RequestContext): (shard: number) => Placement {
  const { host, clientId } = clientOf(context)
  // A client refreshes its metadata through any of its connections, so the choice must not depend on the connection.
  const single =
    context.version === singleLeaderVersion ? brokers.brokerOfClient(`${host} ${clientId}`) : null
  const isStopping = context.options.sentinel?.isStopping ?? (() => false)
  const placements: Placement[] = []
  const placementOf = (shard: number): Placement => {
    const { all, live, inSync } = brokers.replicasOf(shard)
    return {
      leaderId: (single ?? brokers.partitionLeaderOf(shard, isStopping)).nodeId,
      replicaNodes: all,
      isrNodes: inSync,
      offlineReplicas: all.filter(id => !live.includes(id)),
    }
  }
  return shard => (placements[shard] ??= placementOf(shard))
}
