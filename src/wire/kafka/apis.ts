import type { Api } from './api.ts'
import { apiVersions } from './api-versions.ts'
import { describeCluster } from './cluster/describe-cluster.ts'
import { describeLogDirs } from './cluster/describe-log-dirs.ts'
import { deleteGroups, listGroups } from './groups/admin.ts'
import { consumerGroupHeartbeat } from './groups/consumer-group-heartbeat.ts'
import { consumerGroupDescribe, describeGroups } from './groups/describe.ts'
import { joinGroup } from './groups/join-group.ts'
import { findCoordinator, heartbeat, leaveGroup, syncGroup } from './groups/membership.ts'
import { offsetDelete } from './groups/offset-delete.ts'
import { offsetFetch } from './groups/offset-fetch.ts'
import { offsetCommit } from './groups/offsets.ts'
import {
  describeProducers,
  describeTransactions,
  listTransactions,
  writeTxnMarkers,
} from './producers/admin.ts'
import { addOffsetsToTxn, addPartitionsToTxn, endTxn, txnOffsetCommit } from './producers/transaction.ts'
import { deleteRecords } from './records/delete-records.ts'
import { fetch } from './records/fetch.ts'
import { initProducerId } from './records/init-producer-id.ts'
import { listOffsets } from './records/list-offsets.ts'
import { offsetForLeaderEpoch } from './records/offset-for-leader-epoch.ts'
import { produce } from './records/produce.ts'
import { saslAuthenticate, saslHandshake } from './sasl.ts'
import { alterConfigs, incrementalAlterConfigs } from './topics/alter-configs.ts'
import { createPartitions } from './topics/create-partitions.ts'
import { createTopics } from './topics/create-topics.ts'
import { deleteTopics } from './topics/delete-topics.ts'
import { describeConfigs } from './topics/describe-configs.ts'
import { metadata } from './topics/metadata.ts'
import { unsupportedApis } from './unsupported.ts'

const advertised: readonly Api[] = [
  saslHandshake,
  saslAuthenticate,
  // The APIs that describe, create, change and delete topics.
  metadata,
  createTopics,
  deleteTopics,
  describeConfigs,
  alterConfigs,
  incrementalAlterConfigs,
  createPartitions,
  // The APIs that produce, fetch and delete records.
  produce,
  fetch,
  listOffsets,
  offsetForLeaderEpoch,
  initProducerId,
  deleteRecords,
  // The APIs that coordinate consumer groups and store their offsets.
  findCoordinator,
  joinGroup,
  syncGroup,
  heartbeat,
  leaveGroup,
  offsetCommit,
  offsetFetch,
  offsetDelete,
  describeGroups,
  listGroups,
  deleteGroups,
  consumerGroupHeartbeat,
  consumerGroupDescribe,
  // The APIs of transactions.
  addPartitionsToTxn,
  addOffsetsToTxn,
  txnOffsetCommit,
  endTxn,
  listTransactions,
  describeTransactions,
  describeProducers,
  writeTxnMarkers,
  // The APIs that describe the brokers.
  describeCluster,
  describeLogDirs,
  ...unsupportedApis,
]

/** Every supported API, by its key. */
export const apis: ReadonlyMap<number, Api> = new Map(
  [apiVersions(advertised.map(api => api.schema)), ...advertised].map(api => [api.schema.key, api]),
)
