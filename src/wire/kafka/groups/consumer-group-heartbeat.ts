/**
 * Rejects the group protocol of KIP-848, as a Kafka broker does where it is disabled. The API is advertised only for this
 * error: without it, librdkafka looks for another coordinator forever and reports nothing.
 */
import { defineApi } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import {
  array,
  int8,
  int16,
  int32,
  nullableArray,
  nullableString,
  nullableStructs,
  string,
  struct,
  uuid,
} from '../codec/schema.ts'
import { errorCodes } from '../errors.ts'

const schema = defineSchema({
  name: 'ConsumerGroupHeartbeat',
  key: 68,
  versions: [0, 1],
  flexibleSince: 0,
  request: struct({
    groupId: string,
    memberId: string,
    memberEpoch: int32,
    instanceId: nullableString,
    rackId: nullableString,
    rebalanceTimeoutMs: int32,
    subscribedTopicNames: nullableArray(string),
    subscribedTopicRegex: nullableString.since(1),
    serverAssignor: nullableString,
    topicPartitions: nullableStructs({ topicId: uuid, partitions: array(int32) }),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    errorCode: int16,
    errorMessage: nullableString,
    memberId: nullableString.default(null),
    memberEpoch: int32.default(0),
    heartbeatIntervalMs: int32.default(0),
    // A nullable struct, for which -1 is null.
    assignment: int8.default(-1),
  }),
})

export const consumerGroupHeartbeat = defineApi(schema, {
  resource: 'group',
  handle: () => ({
    errorCode: errorCodes.UNSUPPORTED_VERSION,
    errorMessage: 'group.protocol=consumer is not supported: set group.protocol=classic',
  }),
  reject: (_, failure) => failure,
})
