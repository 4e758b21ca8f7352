/** The messages of transactions. The versions end before those of KIP-890's second part, which raises the epoch with every EndTxn. */
import { defineSchema } from '../codec/message.ts'
import {
  array,
  bigint64,
  boolean,
  int16,
  int32,
  int64,
  nullableString,
  string,
  struct,
  structs,
} from '../codec/schema.ts'

const throttleTimeMs = int32.default(0)
const errorCode = int16.default(0)
const producer = { transactionalId: string, producerId: int64, producerEpoch: int16 }
const topics = structs({ name: string, partitions: array(int32) })
const topicErrors = structs({ name: string, partitions: structs({ partitionIndex: int32, errorCode }) })

export const addPartitionsToTxnSchema = defineSchema({
  name: 'AddPartitionsToTxn',
  key: 24,
  // Later versions are only for brokers.
  versions: [0, 3],
  flexibleSince: 3,
  request: struct({ ...producer, topics }),
  response: struct({ throttleTimeMs, topics: topicErrors }),
})

export const addOffsetsToTxnSchema = defineSchema({
  name: 'AddOffsetsToTxn',
  key: 25,
  versions: [0, 4],
  flexibleSince: 3,
  request: struct({ ...producer, groupId: string }),
  response: struct({ throttleTimeMs, errorCode }),
})

export const endTxnSchema = defineSchema({
  name: 'EndTxn',
  key: 26,
  versions: [0, 4],
  flexibleSince: 3,
  request: struct({ ...producer, committed: boolean }),
  response: struct({ throttleTimeMs, errorCode }),
})

export const writeTxnMarkersSchema = defineSchema({
  name: 'WriteTxnMarkers',
  key: 27,
  versions: [0, 1],
  flexibleSince: 1,
  request: struct({
    markers: structs({
      producerId: bigint64,
      producerEpoch: int16,
      committed: boolean,
      topics,
      coordinatorEpoch: int32.default(0),
    }),
  }),
  response: struct({ markers: structs({ producerId: bigint64, topics: topicErrors }) }),
})

export const txnOffsetCommitSchema = defineSchema({
  name: 'TxnOffsetCommit',
  key: 28,
  versions: [0, 4],
  flexibleSince: 3,
  request: struct({
    transactionalId: string,
    groupId: string,
    producerId: int64,
    producerEpoch: int16,
    generationId: int32.since(3).default(-1),
    memberId: string.since(3).default(''),
    groupInstanceId: nullableString.since(3).default(null),
    topics: structs({
      name: string,
      partitions: structs({
        partitionIndex: int32,
        committedOffset: int64,
        committedLeaderEpoch: int32.since(2).default(-1),
        committedMetadata: nullableString.default(null),
      }),
    }),
  }),
  response: struct({ throttleTimeMs, topics: topicErrors }),
})

export const describeProducersSchema = defineSchema({
  name: 'DescribeProducers',
  key: 61,
  versions: [0, 0],
  flexibleSince: 0,
  request: struct({ topics }),
  response: struct({
    throttleTimeMs,
    topics: structs({
      name: string,
      partitions: structs({
        partition: int32,
        errorCode,
        errorMessage: nullableString.default(null),
        producers: structs({
          producerId: int64,
          producerEpoch: int32,
          lastSequence: int32.default(-1),
          lastTimestampMs: int64,
          coordinatorEpoch: int32.default(0),
          transactionStartOffset: int64.default(-1),
        }).default([]),
      }),
    }),
  }),
})

export const describeTransactionsSchema = defineSchema({
  name: 'DescribeTransactions',
  key: 65,
  versions: [0, 0],
  flexibleSince: 0,
  request: struct({ transactionalIds: array(string) }),
  response: struct({
    throttleTimeMs,
    states: structs({
      errorCode,
      transactionalId: string,
      state: string.default(''),
      timeoutMs: int32.default(0),
      startTimeMs: int64.default(-1),
      producerId: int64.default(-1),
      producerEpoch: int16.default(-1),
      topics: topics.default([]),
    }),
  }),
})

export const listTransactionsSchema = defineSchema({
  name: 'ListTransactions',
  key: 66,
  // Version 2 adds a regular expression, which could take exponential time here.
  versions: [0, 1],
  flexibleSince: 0,
  request: struct({
    stateFilters: array(string).default([]),
    producerIdFilters: array(int64).default([]),
    durationFilterMs: int64.since(1).default(-1),
  }),
  response: struct({
    throttleTimeMs,
    errorCode,
    unknownStateFilters: array(string).default([]),
    states: structs({ transactionalId: string, producerId: int64, state: string }).default([]),
  }),
})
