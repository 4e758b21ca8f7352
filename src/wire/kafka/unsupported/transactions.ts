/** Kafka's transactions. A producer learns from FindCoordinator or InitProducerId that there are none. */
import type { Api } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import { array, boolean, int16, int32, int64, nullableString, string, struct } from '../codec/schema.ts'
import { errorCodes, KafkaError } from '../errors.ts'
import { noTransactions } from '../records/init-producer-id.ts'
import { mapPartitions } from '../records/partitions.ts'
import { emptyList, failing, failureFields, finding, throttleTimeMs } from './define.ts'

const producer = { transactionalId: string, producerId: int64, producerEpoch: int16 }
const topics = array(struct({ name: string, partitions: array(int32) }))
const topicErrors = array(
  struct({ name: string, partitions: array(struct({ partition: int32, errorCode: int16 })) }),
)

/** Later versions are only for brokers. */
const addPartitions = failing(
  defineSchema({
    name: 'AddPartitionsToTxn',
    key: 24,
    versions: [0, 3],
    flexibleSince: 3,
    request: struct({ ...producer, topics }),
    response: struct({ throttleTimeMs, topics: topicErrors }),
  }),
  noTransactions,
  (request, failure) => ({
    topics: mapPartitions(request.topics, (_, partition) => ({ partition, ...failure })),
  }),
)

const addOffsets = failing(
  defineSchema({
    name: 'AddOffsetsToTxn',
    key: 25,
    versions: [0, 4],
    flexibleSince: 3,
    request: struct({ ...producer, groupId: string }),
    response: struct({ throttleTimeMs, errorCode: int16 }),
  }),
  noTransactions,
  (_, failure) => failure,
)

const end = failing(
  defineSchema({
    name: 'EndTxn',
    key: 26,
    versions: [0, 5],
    flexibleSince: 3,
    request: struct({ ...producer, committed: boolean }),
    response: struct({
      throttleTimeMs,
      errorCode: int16,
      producerId: int64.since(5).default(-1),
      producerEpoch: int16.since(5).default(-1),
    }),
  }),
  noTransactions,
  (_, failure) => failure,
)

const commitOffsets = failing(
  defineSchema({
    name: 'TxnOffsetCommit',
    key: 28,
    versions: [0, 5],
    flexibleSince: 3,
    request: struct({
      transactionalId: string,
      groupId: string,
      producerId: int64,
      producerEpoch: int16,
      generationId: int32.since(3),
      memberId: string.since(3),
      groupInstanceId: nullableString.since(3),
      topics: array(
        struct({
          name: string,
          partitions: array(
            struct({
              partition: int32,
              offset: int64,
              leaderEpoch: int32.since(2),
              metadata: nullableString,
            }),
          ),
        }),
      ),
    }),
    response: struct({ throttleTimeMs, topics: topicErrors }),
  }),
  noTransactions,
  (request, failure) => ({
    topics: mapPartitions(request.topics, (_, { partition }) => ({ partition, ...failure })),
  }),
)

const describeProducers = failing(
  defineSchema({
    name: 'DescribeProducers',
    key: 61,
    versions: [0, 0],
    flexibleSince: 0,
    request: struct({ topics }),
    response: struct({
      throttleTimeMs,
      topics: array(
        struct({
          name: string,
          partitions: array(struct({ partition: int32, ...failureFields, producers: emptyList })),
        }),
      ),
    }),
  }),
  () =>
    new KafkaError(
      'UNSUPPORTED_VERSION',
      'the producers of a partition cannot be listed, and none has an open transaction',
    ),
  (request, failure) => ({
    topics: mapPartitions(request.topics, (_, partition) => ({ partition, ...failure })),
  }),
)

const describe = finding(
  defineSchema({
    name: 'DescribeTransactions',
    key: 65,
    versions: [0, 0],
    flexibleSince: 0,
    request: struct({ transactionalIds: array(string) }),
    response: struct({
      throttleTimeMs,
      states: array(
        struct({
          errorCode: int16,
          transactionalId: string,
          state: string.default(''),
          timeoutMs: int32.default(0),
          startTimeMs: int64.default(-1),
          producerId: int64.default(-1),
          producerEpoch: int16.default(-1),
          topics: emptyList,
        }),
      ),
    }),
  }),
  ({ transactionalIds }, { errorCode }) => ({
    states: transactionalIds.map(transactionalId => ({
      transactionalId,
      errorCode: errorCode || errorCodes.TRANSACTIONAL_ID_NOT_FOUND,
    })),
  }),
)

const list = finding(
  defineSchema({
    name: 'ListTransactions',
    key: 66,
    versions: [0, 2],
    flexibleSince: 0,
    request: struct({
      stateFilters: array(string),
      producerIdFilters: array(int64),
      durationFilterMs: int64.since(1),
      transactionalIdPattern: nullableString.since(2),
    }),
    response: struct({ throttleTimeMs, errorCode: int16, unknownStateFilters: emptyList, states: emptyList }),
  }),
  (_, outcome) => outcome,
)

export const transactionApis: readonly Api[] = [
  addPartitions,
  addOffsets,
  end,
  commitOffsets,
  describeProducers,
  describe,
  list,
]
