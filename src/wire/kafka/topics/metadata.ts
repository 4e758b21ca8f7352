import { type Action, objectOf } from '../../../auth/rules/rights.ts'
import { hasCode, isTransient } from '../../../errors.ts'
import type { StreamRecord } from '../../../metadata/metadata.ts'
import { partitionKey } from '../../../metadata/partition-slots.ts'
import { kafkaSettings } from '../../shared/options.ts'
import { defineApi, type RequestContext } from '../api.ts'
import type { BrokerView } from '../brokers.ts'
import { defineSchema, type ResponseOf } from '../codec/message.ts'
import {
  array,
  boolean,
  int16,
  int32,
  nullableArray,
  nullableString,
  string,
  struct,
} from '../codec/schema.ts'
import { errorCodes } from '../errors.ts'
import { checkTopicName, createTopic, findTopic, mapTopics, mayAdminister, unknownTopic } from './lookup.ts'

const operationsOmitted = -(2 ** 31)

export const metadataSchema = defineSchema({
  name: 'Metadata',
  key: 3,
  versions: [0, 9],
  flexibleSince: 9,
  request: struct({
    topics: nullableArray(struct({ name: string })),
    allowAutoTopicCreation: boolean.since(4).default(true),
    includeClusterAuthorizedOperations: boolean.since(8).default(false),
    includeTopicAuthorizedOperations: boolean.since(8).default(false),
  }),
  response: struct({
    throttleTimeMs: int32.since(3).default(0),
    brokers: array(struct({ nodeId: int32, host: string, port: int32, rack: nullableString.since(1) })),
    clusterId: nullableString.since(2).default(null),
    controllerId: int32.since(1).default(-1),
    topics: array(
      struct({
        errorCode: int16.default(0),
        name: string,
        isInternal: boolean.since(1).default(false),
        partitions: array(
          struct({
            errorCode: int16.default(0),
            partitionIndex: int32,
            leaderId: int32,
            // Only committed records are served, so a log is never truncated and clients have no epoch to validate.
            leaderEpoch: int32.since(7).default(-1),
            replicaNodes: array(int32),
            isrNodes: array(int32),
            offlineReplicas: array(int32).since(5),
          }),
        ).default([]),
        topicAuthorizedOperations: int32.since(8).default(operationsOmitted),
      }),
    ),
    clusterAuthorizedOperations: int32.since(8).default(operationsOmitted),
  }),
})

type Topic = ResponseOf<typeof metadataSchema>['topics'][number]

export const metadata = defineApi(metadataSchema, {
  resource: 'topic',
  async handle(request, context) {
    const { service, version } = context
    const isAll = request.topics === null || (version === 0 && request.topics.length === 0)
    const names = isAll ? [] : [...new Set(request.topics!.map(({ name }) => name))]
    if (isAll || names.length > 0) await service.streams.catchUp()
    const listed = service.streams.list()
    const known = new Map(listed.map(stream => [stream.name, stream]))
    const found = isAll
      ? listed
      : await mapTopics(
          names,
          context,
          async name => known.get(name) ?? lookUp(name, request.allowAutoTopicCreation, context),
        )
    const brokers = context.brokers()
    if (brokers.status.shardCount === 0) {
      // An empty response would claim that the cluster has no topics. The client tries its next bootstrap address.
      context.connection.close('this node has not joined a cluster yet')
      return null
    }
    const describe = (stream: StreamRecord): Topic => ({
      name: stream.name,
      partitions: partitionsOf(stream, brokers),
      topicAuthorizedOperations: request.includeTopicAuthorizedOperations
        ? topicOperations(stream.name, context)
        : undefined,
    })
    return {
      brokers: brokers.live,
      clusterId: brokers.status.clusterId,
      clusterAuthorizedOperations: request.includeClusterAuthorizedOperations
        ? clusterOperations(context)
        : undefined,
      controllerId: brokers.controller.nodeId,
      topics: found.map(each => ('errorCode' in each ? each : describe(each))),
    }
  },
  reject({ topics }, { errorCode, errorMessage }, context) {
    if (topics !== null && topics.length > 0)
      return { brokers: [context.brokers().self], topics: topics.map(({ name }) => ({ name, errorCode })) }
    // The response has no error field of its own.
    context.connection.close(errorMessage)
    return null
  },
})

async function lookUp(
  name: string,
  allowsCreation: boolean,
  context: RequestContext,
): Promise<StreamRecord | { readonly name: string; readonly errorCode: number }> {
  const { autoCreatesTopics, defaultPartitions } = context.options.kafka ?? kafkaSettings
  try {
    const stream = await findTopic(name, context)
    if (stream !== null) return stream
    checkTopicName(name)
    if (!(allowsCreation && autoCreatesTopics && mayAdminister(name, context))) throw unknownTopic(name)
    return await createTopic(
      { name, partitions: defaultPartitions, retentionMs: null, retentionBytes: null, ifMissing: true },
      context,
    )
  } catch (error) {
    const isTemporary = isTransient(error) || hasCode(error, 'LEVEL_TOO_LOW')
    return {
      name,
      errorCode: isTemporary ? errorCodes.LEADER_NOT_AVAILABLE : context.failureOf(error).errorCode,
    }
  }
}

function partitionsOf(stream: StreamRecord, brokers: BrokerView): Topic['partitions'] {
  return Array.from({ length: stream.partitions }, (_, partitionIndex) => {
    const shard = brokers.shardOf(partitionKey(stream, partitionIndex))
    const { all, live } = brokers.replicasOf(shard)
    return {
      partitionIndex,
      leaderId: brokers.leaderOf(shard).nodeId,
      replicaNodes: all,
      isrNodes: live,
      offlineReplicas: all.filter(id => !live.includes(id)),
    }
  })
}

/** The bits of Kafka's ACL operations. */
const operations = {
  read: 1 << 3,
  write: 1 << 4,
  create: 1 << 5,
  delete: 1 << 6,
  describe: 1 << 8,
  describeConfigs: 1 << 10,
  idempotentWrite: 1 << 12,
} as const
const describing = operations.describe | operations.describeConfigs

function topicOperations(name: string, { principal }: RequestContext): number {
  const given = (action: Action, bits: number) =>
    principal.allows(action, objectOf('stream', name)) ? bits : 0
  return (
    describing |
    given('consume', operations.read) |
    given('produce', operations.write) |
    given('admin', operations.create | operations.delete)
  )
}

function clusterOperations(context: RequestContext): number {
  return describing | operations.idempotentWrite | (mayAdminister('*', context) ? operations.create : 0)
}
