/**
 * The metric families of `/metrics`. Names use base units and the suffixes that Prometheus expects. Labels have low
 * cardinality and never contain a key. Prometheus identifies the node by `instance`, and `roundhouse_node_info` has its
 * other attributes. Only the leader of the meta shard reports cluster-wide metrics, so that a sum over nodes counts
 * them once.
 */

import { lagByNode, type NodeLag } from '../../../base/api/health/lag.ts'
import type { DurationCounts, Durations } from '../../../base/lib/durations.ts'
import type {
  ArchiveStatus,
  ClusterStatus,
  NodeStatus,
  ShardRates,
} from '../../../cluster/node/control/ports.ts'
import type { DatabaseStatus } from '../../../cluster/node/eviction/ports.ts'
import type { HeldPartition } from '../../../cluster/node/streams/ports.ts'
import { lagMessage } from '../../admin/status-messages.ts'
import type { Measured } from '../../shared/options.ts'
import { type GroupLag, lagLimits } from './group-lag.ts'

const heldSeriesMax = 1_000

/** The input of one scrape. */
export interface Scrape {
  readonly nodeId: string
  readonly isHealthy: boolean
  readonly stats: Readonly<Record<string, number>>
  readonly status: ClusterStatus
  readonly databases?: readonly DatabaseStatus[]
  readonly own: NodeStatus | undefined
  readonly wallMs: number
  /** The largest lag first. */
  readonly lags: readonly GroupLag[]
  readonly held?: readonly HeldPartition[]
  readonly measured: Measured | null
}

export interface Sample {
  readonly value: number
  readonly labels?: Readonly<Record<string, string>>
  /** Overrides the name for a histogram's _bucket, _sum and _count series. */
  readonly metricName?: string
}

export interface Family {
  readonly name: string
  readonly type: 'gauge' | 'counter' | 'histogram'
  readonly help: string
  /** A number is one sample without labels. Null means no samples. */
  readonly read: (scrape: Scrape) => readonly Sample[] | number | null
}

/** `read` is a function or the name of one of the node's counters. */
const family =
  (type: 'gauge' | 'counter') =>
  (name: string, help: string, read: Family['read'] | string): Family => ({
    type,
    name: `roundhouse_${name}`,
    help,
    read: typeof read === 'string' ? ({ stats }) => stats[read] ?? null : read,
  })
const gauge = family('gauge')
const counter = family('counter')

/** A histogram. `label` names the label that distinguishes the timed operations, if there are several. */
const timed = (
  name: string,
  help: string,
  of: (measured: Measured) => Durations,
  label: string | null = null,
): Family => ({
  type: 'histogram',
  name: `roundhouse_${name}`,
  help,
  read: ({ measured }) => measured && histogram(`roundhouse_${name}`, of(measured), label),
})

const failures =
  (of: (measured: Measured) => ReadonlyMap<string, number>): Family['read'] =>
  ({ measured }) =>
    measured && [...of(measured)].map(([kind, value]) => ({ value, labels: { kind } }))

/** A gauge for each shard that this node leads or has recently worked for. */
const perShard = (name: string, what: string, of: (rates: ShardRates) => number): Family =>
  gauge(`shard_${name}`, `${what} on this node, by shard, over 15 s.`, ({ measured, status, nodeId }) => {
    const values = new Map<number, number>()
    for (const [shard, { leader }] of status.shards.entries()) if (leader === nodeId) values.set(shard, 0)
    for (const rates of measured?.shardRates() ?? []) values.set(rates.shard, of(rates))
    return [...values].map(([shard, value]) => ({ value, labels: { shard: String(shard) } }))
  })

/** A cluster-wide gauge, reported only by the leader of the meta shard. */
const ofCluster = (name: string, help: string, read: Family['read']): Family =>
  gauge(`cluster_${name}`, `${help} Reported only by the leader of the meta shard.`, scrape =>
    scrape.status.meta.leader === scrape.nodeId ? read(scrape) : null,
  )

/** A cluster-wide gauge with one series per database that has a limit. */
const ofDatabase = (
  name: string,
  help: string,
  read: (database: DatabaseStatus) => number | boolean,
): Family =>
  ofCluster(`database_${name}`, help, ({ databases = [] }) =>
    databases
      .filter(({ maxBytes, isKnown }) => maxBytes > 0 && isKnown)
      .map(each => ({
        value: Number(read(each)),
        labels: { database: String(each.database), policy: each.eviction },
      })),
  )

/** A cluster-wide gauge with one series per continuous backup. */
const ofArchive = (name: string, help: string, read: (archive: ArchiveStatus) => number | boolean): Family =>
  ofCluster(`archive_${name}`, help, ({ status }) =>
    status.archives.map(archive => ({ value: Number(read(archive)), labels: { archive: archive.id } })),
  )

/** A cluster-wide gauge with one series per node, about its lagging replicas or only its lagging voters. */
const ofLag = (
  name: string,
  help: string,
  read: (lag: NodeLag) => number | null,
  isOfVoters = false,
): Family =>
  ofCluster(name, help, ({ status }) => {
    const lags = lagByNode(status.lagging.filter(({ isVoter }) => isVoter || !isOfVoters).map(lagMessage))
    return status.nodes.flatMap(({ nodeId }) => {
      const lag = lags.find(each => each.nodeId === nodeId)
      const value = lag === undefined ? 0 : read(lag)
      return value === null ? [] : [{ value, labels: { node_id: nodeId } }]
    })
  })

export const families: readonly Family[] = [
  gauge(
    'node_info',
    'Information about this node, in labels. The value is always 1.',
    ({ nodeId, own, status, measured }) => [
      {
        value: 1,
        labels: {
          node_id: nodeId,
          zone: own?.zone ?? '',
          version: measured?.release ?? '',
          cluster_id: status.clusterId,
        },
      },
    ],
  ),
  gauge(
    'ready',
    'Whether the node has joined the cluster and is serving, as reported by /readyz.',
    ({ isHealthy }) => Number(isHealthy),
  ),
  gauge(
    'clock_offset_seconds',
    'How far this machine’s clock is ahead of the cluster time.',
    ({ status, wallMs }) => (status.timeMs === 0 ? null : (wallMs - status.timeMs) / 1_000),
  ),
  gauge(
    'certificate_expiry_timestamp_seconds',
    'When the first of this node’s TLS certificates or their issuers expires. Absent without TLS.',
    ({ own }) => (own?.certificateExpiresMs === undefined ? null : own.certificateExpiresMs / 1_000),
  ),

  gauge('replicas', 'Shard replicas on this node.', ({ own }) => own?.replicas ?? null),
  gauge('leaders', 'Shards that this node leads.', ({ own }) => own?.leaders ?? null),
  perShard('load_cores', 'Estimated CPU load', ({ load }) => load / 1e6),
  perShard('reads_per_second', 'Reads', ({ reads }) => reads),
  perShard('writes_per_second', 'Writes', ({ writes }) => writes),
  perShard('read_bytes_per_second', 'Bytes read', ({ readBytes }) => readBytes),
  perShard('written_bytes_per_second', 'Bytes proposed', ({ writtenBytes }) => writtenBytes),
  gauge(
    'replica_stuck',
    '1 for each shard whose replica on this node has stopped applying committed entries.',
    ({ status, nodeId }) =>
      (status.nodes.find(node => node.nodeId === nodeId)?.stuck?.shardIds ?? []).map(id => ({
        value: 1,
        labels: { shard: id < status.shards.length ? String(id) : 'meta' },
      })),
  ),
  gauge('work_failing', 'Kinds of work that keep failing on this node. The status names them.', ({ own }) =>
    own === undefined ? null : (own.failures?.messages.length ?? 0) + (own.failedReloads ? 1 : 0),
  ),
  gauge(
    'replicas_without_leader',
    'Replicas on this node that know of no leader for their shard.',
    ({ status, nodeId }) =>
      [status.meta, ...status.shards].filter(
        ({ leader, voters, learners }) =>
          leader === null && (voters.includes(nodeId) || learners.includes(nodeId)),
      ).length,
  ),
  counter(
    'leader_changes_total',
    'Times this node became the leader of a shard. The sum over all nodes is the total number of leader changes.',
    'leader_changes',
  ),

  timed(
    'command_duration_seconds',
    'Duration of client commands at the node that received them, by command.',
    ({ commands }) => commands,
    'command',
  ),
  counter(
    'command_failures_total',
    'Failed client commands, by error kind. outcome_unknown is a write that may have been applied.',
    failures(({ failures }) => failures),
  ),
  gauge('commands_in_flight', 'Commands in flight.', 'calls_in_flight'),
  counter('commands_forwarded_total', 'Commands forwarded to the leader of their shard.', 'calls_forwarded'),
  counter('commands_retried_total', 'Commands that were retried.', 'calls_retried'),
  counter(
    'commands_overloaded_total',
    'Commands rejected because too many were in flight.',
    'calls_rejected',
  ),

  gauge(
    'session_table_usage_ratio',
    'Usage of the fullest session table among the shards that this node leads. At 1, new sessions are rejected.',
    'session_table_ratio',
  ),
  gauge(
    'idempotency_table_usage_ratio',
    'Usage of the fullest idempotency key table among the shards that this node leads. At 1, keys expire early.',
    'receipt_table_ratio',
  ),

  counter('proposals_total', 'Writes that this node proposed as the leader of their shard.', 'proposals'),
  counter(
    'proposal_failures_total',
    'Proposals that failed, by error kind. Those with outcome_unknown may still be committed.',
    failures(({ proposalFailures }) => proposalFailures),
  ),
  timed(
    'journal_sync_duration_seconds',
    'Time taken to make a batch of entries durable.',
    ({ syncs }) => syncs,
  ),
  counter('journal_written_bytes_total', 'Bytes written to the journal.', 'journal_bytes_written'),
  gauge('journal_used_bytes', 'Size of the journal.', 'journal_used_bytes'),
  counter('entries_applied_total', 'Raft log entries applied.', 'entries_applied'),
  counter('keys_expired_total', 'Expired keys removed from the shards that this node led.', 'keys_expired'),
  gauge(
    'sweep_backlog_seconds',
    'How long the oldest expired or deleted data has been waiting for removal, in the shards that this node leads.',
    ({ stats }) => (stats.sweep_backlog_ms === undefined ? null : stats.sweep_backlog_ms / 1_000),
  ),
  timed(
    'apply_duration_seconds',
    'Time taken to apply a batch of committed entries.',
    ({ applies }) => applies,
  ),
  counter(
    'checkpoints_total',
    'Checkpoints completed. A checkpoint writes applied rows to disk.',
    'checkpoints',
  ),
  timed(
    'checkpoint_duration_seconds',
    'Duration of a checkpoint of one replica.',
    ({ checkpoints }) => checkpoints,
  ),
  timed(
    'cold_wait_duration_seconds',
    'Time that a call waited for data that was not in the page cache, by kind: `read`, `write`, or `entry` for a committed write. Other calls are not counted.',
    ({ coldWaits }) => coldWaits,
    'kind',
  ),
  counter('cold_loads_total', 'Disk reads requested for data that was not in the page cache.', 'cold_loads'),
  counter('cold_loaded_bytes_total', 'Bytes of those reads.', 'cold_loaded_bytes'),
  counter(
    'main_thread_major_faults_total',
    'Times that the main thread stopped to wait for a page from the disk. Each one delays all calls.',
    'main_thread_major_faults',
  ),
  counter('snapshots_sent_total', 'Snapshots sent to other nodes.', 'snapshots_sent'),
  counter('snapshots_received_total', 'Snapshots received from other nodes.', 'snapshots_received'),
  counter('snapshot_sent_bytes_total', 'Snapshot bytes sent.', 'snapshot_bytes_sent'),
  counter('snapshot_received_bytes_total', 'Snapshot bytes received.', 'snapshot_bytes_received'),
  counter(
    'snapshot_reused_bytes_total',
    'Snapshot bytes that were not downloaded, because this node had the records.',
    'snapshot_bytes_reused',
  ),
  timed(
    'snapshot_duration_seconds',
    'Duration of snapshot operations, by step: make, receive or install.',
    ({ snapshots }) => snapshots,
    'step',
  ),
  counter('messages_received_total', 'Raft messages received from other nodes.', 'messages_in'),
  counter('messages_dropped_total', 'Raft messages dropped because a queue was full.', 'messages_dropped'),

  gauge('disk_free_bytes', 'Free space on the disk of the data directory.', 'disk_free_bytes'),
  gauge('disk_reserved_bytes', 'Disk space reserved for votes and compaction.', 'disk_reserved_bytes'),
  gauge(
    'disk_reusable_bytes',
    'Free space inside the state file that has not been returned to the file system.',
    'disk_reusable_bytes',
  ),
  gauge(
    'disk_nearly_full',
    'Whether the disk is nearly full. A shard rejects writes while this is true for a quorum of its replicas.',
    ({ own }) => (own === undefined ? null : Number((own.disk ?? 'ok') !== 'ok')),
  ),
  ofCluster(
    'backup_last_success_timestamp_seconds',
    'Start time of the latest complete scheduled backup.',
    ({ status }) => {
      const complete = status.backups.find(({ error }) => error === '')
      return complete === undefined ? null : complete.startedMs / 1_000
    },
  ),
  ofCluster('backup_failed', 'Whether the latest scheduled backup failed.', ({ status }) =>
    status.backups.length === 0 ? null : Number(status.backups[0]!.error !== ''),
  ),
  ofDatabase('keys', 'Keys of a database that has a size limit.', each => each.keys),
  ofDatabase('size_bytes', 'Size of the keys and values of a database that has a limit.', each => each.bytes),
  ofDatabase('limit_bytes', 'Size limit of a database.', each => each.maxBytes),
  ofDatabase(
    'full',
    '1 if a database is at its limit and rejects writes that add data.',
    each => each.isFull,
  ),
  {
    ...ofDatabase('evicted_keys_total', 'Keys evicted from a database.', each => each.evictedKeys),
    type: 'counter',
  },
  ofArchive(
    'lag_seconds',
    'How far an archive is behind: the age of the latest moment up to which it has all writes.',
    ({ lagMs }) => lagMs / 1_000,
  ),
  ofArchive('failing', 'Whether the writer of an archive cannot store entries.', ({ error }) => error !== ''),
  ofArchive(
    'gap',
    'Whether an archive has lost entries, and no backup has followed yet.',
    ({ state }) => state === 'gap',
  ),
  counter('scrubs_total', 'Completed scrubs. A scrub reads all data on disk.', 'scrub_rounds'),
  counter('scrub_damage_total', 'Corrupt replica states and log entries found by scrubs.', 'scrub_broken'),

  counter(
    'long_runs_total',
    'Long runs, which are scripts and commands that took too long for the main thread.',
    'long_runs',
  ),
  counter(
    'long_runs_stopped_total',
    'Long runs that failed because of the time limit, the memory limit, SCRIPT KILL or a fault.',
    'long_runs_stopped',
  ),
  gauge(
    'long_runs_active',
    'Long runs in progress or waiting for a thread. Each makes the writes of its shard wait.',
    'long_runs_active',
  ),

  gauge('memory_private_bytes', 'Resident memory that is not backed by a file.', 'private_bytes'),
  gauge('memory_limit_bytes', 'The memory limit. Absent if there is none.', 'memory_limit_bytes'),
  gauge('connections', 'Open connections.', 'connections'),
  gauge('connections_limit', 'Maximum number of concurrent connections.', 'connections_max'),
  counter(
    'connections_refused_total',
    'Connections rejected at the connection limit.',
    'connections_refused',
  ),
  counter(
    'connections_overflowed_total',
    'Connections closed because they buffered too much data.',
    'connections_overflowed',
  ),
  counter(
    'slow_subscribers_total',
    'Subscribers that were disconnected because they did not read their messages.',
    'slow_subscribers',
  ),
  counter(
    'connections_slow_total',
    'Connections closed because they sent no request in time.',
    'connections_too_slow',
  ),
  gauge(
    'connection_buffer_bytes',
    'Bytes of requests and responses buffered for connections.',
    'calls_bytes',
  ),
  counter(
    'commands_waited_total',
    'Commands delayed because their client was not reading responses.',
    'calls_waited',
  ),
  counter(
    'requests_delayed_total',
    'Times that reading from a client paused because it sent faster than its requests finished.',
    'requests_delayed',
  ),
  counter(
    'share_wait_seconds_total',
    "Time that calls waited for their client's share of the node. In a pipeline, only the call that is next in line counts.",
    ({ stats }) => (stats.share_wait_ms === undefined ? null : stats.share_wait_ms / 1_000),
  ),
  counter(
    'replies_delayed_total',
    'Reads that waited and ran again because the node had no memory for their large replies.',
    'replies_delayed',
  ),

  counter(
    'transactions_committed_total',
    'Commits of transactions across shards that this node coordinated. A batch counts once.',
    'transactions_committed',
  ),
  counter(
    'transactions_retried_total',
    'Attempts of transactions across shards that were repeated after a conflict.',
    'transactions_retried',
  ),
  counter(
    'transactions_locking_reads_total',
    'Reads of several shards that took locks because their keys kept changing.',
    'transactions_locking_reads',
  ),
  counter(
    'transactions_resolved_total',
    'Prepared transactions that this node ended because their locks had become old.',
    'transactions_resolved',
  ),
  gauge(
    'transactions_queued',
    'Transactions waiting for others on this node that share a key.',
    'transactions_queued',
  ),
  gauge(
    'transactions_prepared',
    'Transactions that hold locks in the shards that this node leads, counted once per shard.',
    'transactions_prepared',
  ),
  counter('lock_waits_total', 'Calls that waited for a transaction at this node.', 'lock_waits'),
  gauge('lock_age_seconds', 'Age of the oldest lock in the replicas on this node.', ({ stats }) =>
    stats.lock_age_ms === undefined ? null : stats.lock_age_ms / 1_000,
  ),

  timed(
    'kafka_request_duration_seconds',
    'Latency of Kafka requests by API. Fetch, JoinGroup and SyncGroup include their wait.',
    ({ kafkaRequests }) => kafkaRequests,
    'api',
  ),
  counter('stream_batches_total', 'Batches appended to streams.', 'stream_batches'),
  counter('stream_records_total', 'Records appended to streams.', 'stream_records'),
  counter('stream_reads_total', 'Stream reads.', 'stream_reads'),
  gauge('stream_followers', 'Consumers waiting at the end of a partition.', 'stream_waiting'),
  gauge(
    'stream_maintenance_failing',
    'Tasks of retention, compaction or stream removal that keep failing.',
    'stream_maintenance_failing',
  ),
  gauge(
    'stream_transaction_age_seconds',
    `Age of a partition's oldest open Kafka transaction. Each leader reports its ${heldSeriesMax} oldest.`,
    ({ held = [] }) =>
      held.slice(0, heldSeriesMax).map(({ stream, partition, ageMs }) => ({
        value: ageMs / 1_000,
        labels: { stream, partition: String(partition) },
      })),
  ),
  gauge('blocked_pops', 'Blocking pops waiting for an element.', 'blocked_pops'),
  gauge('watches', 'Open watches.', 'watches'),

  ofCluster('nodes', 'Nodes by state.', ({ status }) => {
    const states = ['alive', 'suspect', 'dead', 'joining', 'leaving']
    const all = status.nodes.map(({ state }) => state as string)
    return [...new Set([...states, ...all])].map(state => ({
      value: all.filter(each => each === state).length,
      labels: { state },
    }))
  }),
  ofCluster('shards', 'Shards in the cluster.', ({ status }) => status.shardCount),
  ofCluster(
    'shards_to_add',
    'Shards that the doublings in progress still have to add.',
    ({
      status: {
        rebalance: { doubling },
      },
    }) => (doubling ? doubling.targetShardCount - doubling.shardCount : 0),
  ),
  ofCluster(
    'doubling_copied_ratio',
    'The share of the rows that the doubling in progress has copied, from 0 to 1.',
    ({ status }) => (status.rebalance.doubling?.percent ?? 0) / 100,
  ),
  ofCluster(
    'shards_without_leader',
    'Shards without a leader, whose keys cannot be read or written.',
    ({ status }) => status.shards.filter(({ leader }) => leader === null).length,
  ),
  ofCluster('shards_degraded', 'Shards with a voter on a node that is down.', ({ status }) => {
    const down = new Set(status.nodes.filter(({ state }) => state === 'dead').map(({ nodeId }) => nodeId))
    return status.shards.filter(({ voters }) => voters.some(node => down.has(node))).length
  }),
  ofLag('voters_behind', 'Voters that are not in sync, by node.', ({ shards }) => shards, true),
  ofLag(
    'replica_lag_bytes',
    'Data that lagging replicas still have to receive, by node.',
    ({ bytes }) => bytes,
  ),
  ofLag(
    'catch_up_remaining_seconds',
    'Estimated time until a node has caught up, by node. Absent while there is no estimate.',
    ({ secondsLeft }) => secondsLeft,
  ),
  ofLag(
    'shards_slowed',
    'Shards whose writers are slowed so that a node can catch up, by that node.',
    ({ slowedShards }) => slowedShards,
  ),
  ofCluster(
    'replicas_to_move',
    'Replicas that still have to move to another node.',
    ({ status: { rebalance } }) => rebalance.movesTotal - rebalance.movesDone,
  ),
  ofCluster(
    'consumer_lag_records',
    'Records that a consumer group has not committed yet, by stream.',
    ({ lags }) =>
      lags
        .slice(0, lagLimits.seriesMax)
        .map(({ stream, group, records }) => ({ value: records, labels: { stream, group } })),
  ),
  ofCluster(
    'consumer_lag_omitted',
    `Series omitted from consumer_lag_records, which has only the ${lagLimits.seriesMax} with the largest lag.`,
    ({ lags }) => Math.max(0, lags.length - lagLimits.seriesMax),
  ),
]

function histogram(name: string, { counts, boundsMs }: Durations, label: string | null): Sample[] {
  // An unlabeled histogram reports zeros from the start, because rate() needs an initial sample.
  const none: DurationCounts = { buckets: new Float64Array(boundsMs.length + 1), sumMs: 0 }
  const all = label === null && counts.size === 0 ? [['', none] as const] : [...counts]
  return all.flatMap(([of, each]) => partsOf(name, each, boundsMs, label === null ? {} : { [label]: of }))
}

function partsOf(
  name: string,
  { buckets, sumMs }: DurationCounts,
  boundsMs: readonly number[],
  labels: Record<string, string>,
): Sample[] {
  let sum = 0
  const parts: Sample[] = []
  for (const [i, count] of buckets.entries()) {
    sum += count
    const le = i < boundsMs.length ? String(boundsMs[i]! / 1_000) : '+Inf'
    parts.push({ metricName: `${name}_bucket`, value: sum, labels: { ...labels, le } })
  }
  parts.push({ metricName: `${name}_sum`, value: sumMs / 1_000, labels })
  parts.push({ metricName: `${name}_count`, value: sum, labels })
  return parts
}
