/** The JSON form of the cluster status, shared by the CLI (`-o json`) and the HTTP API. */
import type {
  Archive,
  Backup,
  NodeStatus,
  Pin,
  RebalanceStatus,
  ReplicaLag,
  ShardStatus,
  StatusResponse,
} from '../../gen/roundhouse/v1/admin.ts'
import { verdictOf } from '../health/verdict.ts'
import { snakeJson } from './snake.ts'

export function statusJson(status: StatusResponse): Record<string, unknown> {
  return {
    verdict: verdictOf(status),
    cluster_id: status.clusterId,
    epoch: Number(status.epoch),
    feature_level: status.featureLevel,
    doublings: status.doublings,
    replication_factor: status.replicationFactor ?? null,
    ...(status.shardCountAuto ? { shard_count_auto: true } : {}),
    nodes: status.nodes.map(nodeJson),
    shards: status.shards.map(shardJson),
    meta: status.meta === undefined ? null : shardJson(status.meta),
    lagging: status.lagging.map(lagJson),
    rebalance: status.rebalance === undefined ? null : rebalanceJson(status.rebalance),
    pins: status.pins.map(pinJson),
    restoring: status.restoring,
    ...(status.awaitsRestore ? { awaits_restore: true } : {}),
    backups: status.backups.map(backupJson),
    archives: status.archives.map(archiveJson),
  }
}

function archiveJson({ archiveId, location, state, throughMs, lagMs, error }: Archive) {
  const through = throughMs === undefined ? null : new Date(Number(throughMs)).toISOString()
  return { archive_id: archiveId, location, state, through, lag_ms: Number(lagMs), error: error || null }
}

function backupJson(backup: Backup): Record<string, unknown> {
  return {
    node_id: backup.nodeId,
    directory: backup.directory,
    started: new Date(Number(backup.startedMs)).toISOString(),
    finished: new Date(Number(backup.finishedMs)).toISOString(),
    keys: Number(backup.keys),
    records: Number(backup.records),
    bytes: Number(backup.bytes),
    error: backup.error === '' ? null : backup.error,
    ...(backup.retentionError && { retention_error: backup.retentionError }),
  }
}

export function nodeJson(node: NodeStatus): Record<string, unknown> {
  const { certificateExpiresMs: expiresMs, dataBytes, freeBytes, ...plain } = node
  return {
    ...snakeJson(plain),
    data_bytes: dataBytes === undefined ? null : Number(dataBytes),
    free_bytes: freeBytes === undefined ? null : Number(freeBytes),
    load_percent: node.loadPercent ?? null,
    rules: node.rules || null,
    version: node.version ?? null,
    release_feature_level: node.releaseFeatureLevel ?? node.featureLevel,
    certificate_expires: expiresMs === undefined ? null : new Date(Number(expiresMs)).toISOString(),
  }
}

export function shardJson(shard: ShardStatus): Record<string, unknown> {
  return {
    shard_id: shard.shardId,
    slots: [shard.slotFrom, shard.slotTo],
    term: Number(shard.term),
    leader: shard.leader === '' ? null : shard.leader,
    voters: shard.voters,
    learners: shard.learners,
    applied: Number(shard.applied),
    ...(shard.lockedKeys === undefined
      ? {}
      : { locked_keys: shard.lockedKeys, lock_primary_shard: shard.lockPrimaryShard }),
  }
}

export function pinJson(pin: Pin): Record<string, unknown> {
  return snakeJson(pin)
}

export function lagJson(lag: ReplicaLag): Record<string, unknown> {
  return { ...snakeJson(lag), eta_s: lag.etaS ?? null }
}

export function rebalanceJson(rebalance: RebalanceStatus): Record<string, unknown> {
  return {
    ...snakeJson(rebalance),
    moves_blocked: rebalance.movesBlocked ?? 0,
    eta_s: rebalance.etaS ?? null,
    blocked_by: rebalance.blockedBy || null,
    limited_by: rebalance.limitedBy ?? null,
    leaders_to_move: rebalance.leadersToMove ?? 0,
    full_speed: rebalance.fullSpeed ?? false,
  }
}
