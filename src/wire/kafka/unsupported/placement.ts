/** Moving the replicas and leaders of single partitions. The cluster places whole shards, and does so by itself. */
import type { Api } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import { array, boolean, int8, int16, int32, nullableArray, string, struct } from '../codec/schema.ts'
import { KafkaError } from '../errors.ts'
import { mapPartitions } from '../records/partitions.ts'
import { emptyList, failing, failureFields, finding, throttleTimeMs } from './define.ts'

const placedByCluster = () =>
  new KafkaError(
    'POLICY_VIOLATION',
    'the cluster places replicas and leaders itself, so single partitions cannot be moved',
  )

const topic = struct({ name: string, partitions: array(int32) })
const topicFailures = array(
  struct({ name: string, partitions: array(struct({ partition: int32, ...failureFields })) }),
)

const alterLogDirs = failing(
  defineSchema({
    name: 'AlterReplicaLogDirs',
    key: 34,
    versions: [0, 2],
    flexibleSince: 2,
    request: struct({ dirs: array(struct({ path: string, topics: array(topic) })) }),
    response: struct({
      throttleTimeMs,
      topics: array(
        struct({ name: string, partitions: array(struct({ partition: int32, errorCode: int16 })) }),
      ),
    }),
  }),
  placedByCluster,
  ({ dirs }, failure) => ({
    topics: mapPartitions(
      dirs.flatMap(({ topics }) => topics),
      (_, partition) => ({ partition, ...failure }),
    ),
  }),
)

const electLeaders = failing(
  defineSchema({
    name: 'ElectLeaders',
    key: 43,
    versions: [0, 2],
    flexibleSince: 2,
    request: struct({ electionType: int8.since(1), topics: nullableArray(topic), timeoutMs: int32 }),
    response: struct({ throttleTimeMs, errorCode: int16.since(1), topics: topicFailures }),
  }),
  placedByCluster,
  // A top-level error would hide the messages of the partitions.
  ({ topics }, failure) => ({
    errorCode: topics === null ? failure.errorCode : 0,
    topics: mapPartitions(topics ?? [], (_, partition) => ({ partition, ...failure })),
  }),
)

const alterReassignments = failing(
  defineSchema({
    name: 'AlterPartitionReassignments',
    key: 45,
    versions: [0, 1],
    flexibleSince: 0,
    request: struct({
      timeoutMs: int32,
      allowReplicationFactorChange: boolean.since(1),
      topics: array(
        struct({
          name: string,
          partitions: array(struct({ partition: int32, replicas: nullableArray(int32) })),
        }),
      ),
    }),
    response: struct({
      throttleTimeMs,
      allowReplicationFactorChange: boolean.since(1).default(true),
      ...failureFields,
      topics: topicFailures,
    }),
  }),
  placedByCluster,
  ({ topics }, failure) => ({
    ...failure,
    topics: mapPartitions(topics, (_, { partition }) => ({ partition, ...failure })),
  }),
)

const listReassignments = finding(
  defineSchema({
    name: 'ListPartitionReassignments',
    key: 46,
    versions: [0, 0],
    flexibleSince: 0,
    request: struct({ timeoutMs: int32, topics: nullableArray(topic) }),
    response: struct({ throttleTimeMs, ...failureFields, topics: emptyList }),
  }),
  (_, outcome) => outcome,
)

export const placementApis: readonly Api[] = [
  alterLogDirs,
  electLeaders,
  alterReassignments,
  listReassignments,
]
