/** Converts the cluster's status to its protobuf messages. */

import { missingVoters } from '../../base/api/cluster-readiness.ts'
import type {
  MapResponse,
  StopBlocker as ProtoBlocker,
  ReplicaLag as ProtoLag,
  NodeStatus as ProtoNode,
  RebalanceStatus as ProtoRebalance,
  ShardStatus as ProtoShard,
  StatusResponse,
} from '../../base/gen/roundhouse/v1/admin.ts'
import type {
  ClusterStatus,
  NodeStatus,
  RebalanceStatus,
  ShardStatus,
  StopBlocker,
} from '../../cluster/node/control/ports.ts'
import { rewindMessage } from './rewinds.ts'

export function mapMessage(status: ClusterStatus): MapResponse {
  const { clusterId, epoch, shardCount, nodes, shards, timeMs, lagging } = status
  const leaders = Array.from({ length: shardCount }, () => '')
  for (const { shardId, leader } of shards) if (shardId < shardCount) leaders[shardId] = leader ?? ''
  return {
    clusterId,
    epoch: BigInt(epoch),
    shardCount,
    doublings: status.doublings,
    nodes: nodes.map(writeNode),
    leaders,
    featureLevel: status.level,
    timeMs: BigInt(timeMs),
    lagging: lagging.map(lagMessage),
    missingVoters: missingVoters(statusMessage(status)) ?? undefined,
    restore: status.isRestoring ? (status.awaitsRestore ? 'awaited' : 'running') : undefined,
  }
}

export function statusMessage(status: ClusterStatus): StatusResponse {
  return {
    clusterId: status.clusterId,
    epoch: BigInt(status.epoch),
    nodes: status.nodes.map(writeNode),
    featureLevel: status.level,
    shards: status.shards.map(writeShard),
    doublings: status.doublings,
    meta: writeShard(status.meta),
    lagging: status.lagging.map(lagMessage),
    rebalance: rebalanceMessage(status.rebalance),
    pins: (status.pins ?? []).map(({ shard, ...pin }) => ({ shardId: shard, ...pin })),
    restoring: status.isRestoring,
    rewind: rewindMessage(status.restore ?? {}),
    databasePressure: status.databasePressure,
    awaitsRestore: status.awaitsRestore || undefined,
    timeMs: BigInt(status.timeMs),
    replicationFactor: status.replicationFactor,
    shardCountAuto: status.isShardCountAuto,
    shardCountAdvice: status.shardCountAdvice,
    backups: status.backups.map(({ startedMs, finishedMs, keys, records, bytes, ...backup }) => ({
      ...backup,
      startedMs: BigInt(startedMs),
      finishedMs: BigInt(finishedMs),
      keys: BigInt(keys),
      records: BigInt(records),
      bytes: BigInt(bytes),
    })),
    archives: status.archives.map(({ id, throughMs, lagMs, ...archive }) => ({
      ...archive,
      archiveId: id,
      throughMs: throughMs === null ? undefined : BigInt(throughMs),
      lagMs: BigInt(lagMs),
    })),
  }
}

export function lagMessage(lag: ClusterStatus['lagging'][number]): ProtoLag {
  return {
    shardId: lag.shard,
    nodeId: lag.node,
    voter: lag.isVoter,
    state: lag.state,
    bytes: BigInt(lag.bytes),
    etaS: lag.secondsLeft ?? undefined,
    writesSlowed: lag.isThrottled,
  }
}

export function blockerMessage({ shard, reason, lagging }: StopBlocker): ProtoBlocker {
  return { shardId: shard, reason, lagging: lagging.map(lagMessage) }
}

function writeNode({ level, disk = 'ok', rules = '', ...node }: NodeStatus): ProtoNode {
  const { isUnreachable, clockAheadMs, certificateExpiresMs, releaseLevel, bytes, ...plain } = node
  // Here and in `writeShard`, the spread is not in first place (lib/extended.ts).
  return {
    dataBytes: bytes?.data == null ? undefined : BigInt(bytes.data),
    ...plain,
    freeBytes: bytes && BigInt(bytes.free),
    disk,
    rules,
    featureLevel: level,
    releaseFeatureLevel: releaseLevel,
    unreachable: isUnreachable,
    // `| 0` keeps the value within sint32, whatever the clock says.
    clockOffsetS: clockAheadMs === undefined ? undefined : Math.round(clockAheadMs / 1_000) | 0,
    certificateExpiresMs: certificateExpiresMs === undefined ? undefined : BigInt(certificateExpiresMs),
  }
}

function writeShard({ slots: [slotFrom, slotTo], locked, ...shard }: ShardStatus): ProtoShard {
  return {
    slotFrom,
    slotTo,
    ...shard,
    term: BigInt(shard.term),
    leader: shard.leader ?? '',
    lockedKeys: locked?.keys,
    lockPrimaryShard: locked?.primary,
    voters: [...shard.voters],
    learners: [...shard.learners],
    applied: BigInt(shard.applied),
  }
}

export function rebalanceMessage(status: RebalanceStatus): ProtoRebalance {
  return {
    state: status.state,
    movesDone: status.movesDone,
    movesTotal: status.movesTotal,
    movesBlocked: status.movesBlocked,
    bytesDone: BigInt(status.bytesDone),
    bytesTotal: BigInt(status.bytesTotal),
    bytesPerSecond: status.bytesPerSecond,
    etaS: status.etaSeconds === null ? undefined : Math.ceil(status.etaSeconds),
    blockedBy: status.blockedBy ?? '',
    limitedBy: status.limitedBy,
    leadersToMove: status.leadersToMove ?? 0,
    gatheredOn: status.gatheredOn,
    fullSpeed: status.isFullSpeed,
    doubling: status.doubling,
  }
}
