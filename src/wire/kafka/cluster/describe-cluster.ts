import { defineApi } from '../api.ts'
import { clusterOperations, operationsOmitted } from '../authorized-operations.ts'
import { defineSchema } from '../codec/message.ts'
import { boolean, int8, int16, int32, nullableString, string, struct, structs } from '../codec/schema.ts'
import { KafkaError } from '../errors.ts'

const brokerEndpoints = 1

export const describeClusterSchema = defineSchema({
  name: 'DescribeCluster',
  key: 60,
  versions: [0, 2],
  flexibleSince: 0,
  request: struct({
    includeClusterAuthorizedOperations: boolean.default(false),
    endpointType: int8.since(1).default(brokerEndpoints),
    includeFencedBrokers: boolean.since(2).default(false),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    errorCode: int16.default(0),
    errorMessage: nullableString.default(null),
    endpointType: int8.since(1).default(brokerEndpoints),
    clusterId: string.default(''),
    controllerId: int32.default(-1),
    brokers: structs({
      nodeId: int32,
      host: string,
      port: int32,
      rack: nullableString,
      isFenced: boolean.since(2).default(false),
    }).default([]),
    clusterAuthorizedOperations: int32.default(operationsOmitted),
  }),
})

export const describeCluster = defineApi(describeClusterSchema, {
  resource: 'cluster',
  handle({ endpointType, includeClusterAuthorizedOperations, includeFencedBrokers }, context) {
    if (endpointType !== brokerEndpoints)
      throw new KafkaError(
        'UNSUPPORTED_ENDPOINT_TYPE',
        'there are no separate controllers: use bootstrap.servers',
      )
    const { status, controller, live, fenced } = context.brokers()
    if (status.shardCount === 0)
      throw new KafkaError('REQUEST_TIMED_OUT', 'this node has not joined a cluster yet')
    return {
      clusterId: status.clusterId,
      controllerId: controller.nodeId,
      brokers: [...live, ...(includeFencedBrokers ? fenced : []).map(each => ({ ...each, isFenced: true }))],
      clusterAuthorizedOperations: includeClusterAuthorizedOperations
        ? clusterOperations(context)
        : undefined,
    }
  },
  reject: (_, failure) => failure,
})
