/**
 * What `/metrics` has. Names are in base units with the suffixes that Prometheus expects; labels have few values, and never a
 * key. Which node it is Prometheus knows by `instance`; what else there is to say of it is in `roundhouse_node_info`. Figures
 * of the whole cluster come from the leader of the meta shard alone: else a sum over nodes would count them several times.
 */
import type { DurationCounts, Durations } from '../../../lib/durations.ts'
import type { ClusterStatus, NodeStatus } from '../../../node/ports.ts'
import type { Measured } from '../../shared/options.ts'
import type { GroupLag } from './group-lag.ts'

/** What one scrape sees. */
export interface Scrape {
  readonly nodeId: string
  readonly isWell: boolean
  readonly stats: Readonly<Record<string, number>>
  readonly status: ClusterStatus
  readonly own: NodeStatus | undefined
  readonly wallMs: number
  /** Times that this node began to lead a shard. */
  readonly leaderChanges: number
  readonly lags: readonly GroupLag[]
  readonly measured: Measured | null
}

export interface Sample {
  readonly value: number
  readonly labels?: Readonly<Record<string, string>>
  /** Of a histogram's parts. */
  readonly metricName?: string
}

export interface Family {
  readonly name: string
  readonly type: 'gauge' | 'counter' | 'histogram'
  readonly help: string
  /** A number stands for one sample without labels, null for none. */
  readonly read: (scrape: Scrape) => readonly Sample[] | number | null
}

/** `read` may be the name of one of the node's own counters. */
const family =
  (type: 'gauge' | 'counter') =>
  (name: string, help: string, read: Family['read'] | string): Family => ({
    ...{ type, name: `roundhouse_${name}`, help },
    read: typeof read === 'string' ? ({ stats }) => stats[read] ?? null : read,
  })
const gauge = family('gauge')
const counter = family('counter')

/** A histogram; `label` tells apart what was timed, where there are several. */
const timed = (
  name: string,
  help: string,
  of: (measured: Measured) => Durations,
  label: string | null = null,
): Family => ({
  ...{ type: 'histogram', name: `roundhouse_${name}`, help },
  read: ({ measured }) => measured && histogram(`roundhouse_${name}`, of(measured), label),
})

const failures =
  (of: (measured: Measured) => ReadonlyMap<string, number>): Family['read'] =>
  ({ measured }) =>
    measured && [...of(measured)].map(([kind, value]) => ({ value, labels: { kind } }))

/** Only where this node leads the meta shard. */
const ofCluster = (name: string, help: string, read: Family['read']): Family =>
  gauge(`cluster_${name}`, `${help} Only from the leader of the meta shard.`, scrape =>
    scrape.status.meta.leader === scrape.nodeId ? read(scrape) : null,
  )

export const families: readonly Family[] = [
  gauge('node_info', 'What this node is: its value is always 1.', ({ nodeId, own, status, measured }) => [
    {
      value: 1,
      labels: {
        ...{ node_id: nodeId, zone: own?.zone ?? '', version: measured?.release ?? '' },
        cluster_id: status.clusterId,
      },
    },
  ]),
  gauge('ready', 'Whether the node has joined and serves, as /readyz says.', ({ isWell }) => Number(isWell)),
  gauge(
    'clock_offset_seconds',
    'How far this machine’s clock is ahead of the cluster’s time.',
    ({ status, wallMs }) => (status.timeMs === 0 ? null : (wallMs - status.timeMs) / 1_000),
  ),
  gauge(
    'certificate_expiry_timestamp_seconds',
    'When the first of this node’s TLS certificates or their issuers expires. Absent without TLS.',
    ({ own }) => (own?.certificateExpiresMs === undefined ? null : own.certificateExpiresMs / 1_000),
  ),

  gauge('replicas', 'Replicas of shards on this node.', ({ own }) => own?.replicas ?? null),
  gauge('leaders', 'Shards that this node leads.', ({ own }) => own?.leaders ?? null),
  gauge(
    'replicas_without_leader',
    'Replicas of this node whose shard has no leader that it knows.',
    ({ status, nodeId }) =>
      [status.meta, ...status.shards].filter(
        ({ leader, voters, learners }) =>
          leader === null && (voters.includes(nodeId) || learners.includes(nodeId)),
      ).length,
  ),
  counter(
    'leader_changes_total',
    'Times that this node began to lead a shard: summed over nodes, all changes of leaders.',
    ({ leaderChanges }) => leaderChanges,
  ),

  timed(
    'command_duration_seconds',
    'Time that commands of clients took at the node that they asked, by command.',
    ({ commands }) => commands,
    'command',
  ),
  counter(
    'command_failures_total',
    'Commands of clients that failed, by kind of error; outcome_unknown: a write that may have been applied.',
    failures(({ failures }) => failures),
  ),
  gauge('commands_in_flight', 'Commands that are not answered yet.', 'calls_under_way'),
  counter('commands_forwarded_total', 'Commands sent on to the leader of their shard.', 'calls_forwarded'),
  counter('commands_retried_total', 'Commands that were tried again.', 'calls_retried'),
  counter('commands_overloaded_total', 'Commands refused because too many were under way.', 'calls_refused'),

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
    'Proposals that were not committed, by kind of error; outcome_unknown: they may be later.',
    failures(({ proposalFailures }) => proposalFailures),
  ),
  timed(
    'journal_sync_duration_seconds',
    'Time that the disk took to make a batch of entries durable.',
    ({ syncs }) => syncs,
  ),
  counter('journal_written_bytes_total', 'Bytes written to the journal.', 'journal_bytes_written'),
  gauge('journal_used_bytes', 'Size of the journal.', 'journal_used_bytes'),
  counter('entries_applied_total', 'Entries of Raft’s logs that were applied.', 'entries_applied'),
  timed(
    'apply_duration_seconds',
    'Time that it took to apply a batch of committed entries.',
    ({ applies }) => applies,
  ),
  counter('checkpoints_total', 'Checkpoints, which write applied rows to disk.', 'checkpoints'),
  timed(
    'checkpoint_duration_seconds',
    'Time that a checkpoint of one replica took.',
    ({ checkpoints }) => checkpoints,
  ),
  counter('snapshots_sent_total', 'Copies of replicas sent to other nodes.', 'snapshots_sent'),
  counter('snapshots_received_total', 'Copies of replicas received.', 'snapshots_received'),
  counter('snapshot_sent_bytes_total', 'Bytes of copies sent.', 'snapshot_bytes_sent'),
  counter('snapshot_received_bytes_total', 'Bytes of copies received.', 'snapshot_bytes_received'),
  timed(
    'snapshot_duration_seconds',
    'Time that copies of replicas took, by step: make, receive, install.',
    ({ snapshots }) => snapshots,
    'step',
  ),
  counter('messages_received_total', 'Messages of Raft from other nodes.', 'messages_in'),
  counter('messages_dropped_total', 'Messages of Raft dropped because too many waited.', 'messages_dropped'),

  gauge('disk_free_bytes', 'Free space on the disk of the data directory.', 'disk_free_bytes'),
  gauge('disk_reserved_bytes', 'Space kept back for votes and compaction.', 'disk_reserved_bytes'),
  gauge(
    'disk_nearly_full',
    'Whether the disk counts as nearly full: with a quorum of such nodes a shard refuses writes.',
    ({ own }) => (own === undefined ? null : Number((own.disk ?? 'ok') !== 'ok')),
  ),
  ofCluster(
    'backup_last_success_timestamp_seconds',
    'When the latest complete backup that nodes made by themselves began.',
    ({ status }) => {
      const complete = status.backups.find(({ error }) => error === '')
      return complete === undefined ? null : complete.startedMs / 1_000
    },
  ),
  ofCluster('backup_failed', 'Whether the latest backup that a node made by itself failed.', ({ status }) =>
    status.backups.length === 0 ? null : Number(status.backups[0]!.error !== ''),
  ),
  counter('scrubs_total', 'Scrubs that read everything on disk.', 'scrub_rounds'),
  counter('scrub_damage_total', 'Damaged states and entries that scrubs found.', 'scrub_broken'),

  gauge('connections', 'Open connections.', 'connections'),
  gauge('connections_limit', 'Connections that are accepted at one time.', 'connections_max'),
  counter('connections_refused_total', 'Connections beyond that limit.', 'connections_refused'),
  counter('connections_cut_total', 'Connections cut for what they made this node hold.', 'connections_cut'),
  counter(
    'slow_subscribers_total',
    'Subscribers that were disconnected because they did not read their messages.',
    'slow_subscribers',
  ),
  counter(
    'connections_slow_total',
    'Connections that did not begin to speak in time.',
    'connections_too_slow',
  ),
  gauge(
    'connection_buffer_bytes',
    'Requests and answers that connections make this node hold.',
    'calls_bytes',
  ),
  counter(
    'commands_waited_total',
    'Commands that waited because their client read no answers.',
    'calls_waited',
  ),

  counter('stream_batches_total', 'Batches appended to streams.', 'stream_batches'),
  counter('stream_records_total', 'Records appended to streams.', 'stream_records'),
  counter('stream_reads_total', 'Reads of streams.', 'stream_reads'),
  gauge('stream_followers', 'Readers that wait at the end of a partition.', 'stream_waiting'),
  gauge('blocked_pops', 'Blocking pops that wait for an element.', 'blocked_pops'),
  gauge('watches', 'Open watches.', 'watches'),

  ofCluster('nodes', 'Nodes by state.', ({ status }) => {
    const states = ['alive', 'suspect', 'dead', 'joining', 'leaving']
    const all = status.nodes.map(({ state }) => state as string)
    return [...new Set([...states, ...all])].map(state => ({
      value: all.filter(each => each === state).length,
      labels: { state },
    }))
  }),
  ofCluster(
    'shards_without_leader',
    'Shards without a leader: their keys can’t be read or written.',
    ({ status }) => status.shards.filter(({ leader }) => leader === null).length,
  ),
  ofCluster('shards_degraded', 'Shards with a voter on a node that is down.', ({ status }) => {
    const down = new Set(status.nodes.filter(({ state }) => state === 'dead').map(({ nodeId }) => nodeId))
    return status.shards.filter(({ voters }) => voters.some(node => down.has(node))).length
  }),
  ofCluster(
    'replicas_to_move',
    'Replicas that are to move to another node.',
    ({ status: { rebalance } }) => rebalance.movesTotal - rebalance.movesDone,
  ),
  ofCluster(
    'consumer_lag_records',
    'Records that a consumer group has not committed yet, of each stream that it reads.',
    ({ lags }) => lags.map(({ stream, group, records }) => ({ value: records, labels: { stream, group } })),
  ),
]

function histogram(name: string, { counts, boundsMs }: Durations, label: string | null): Sample[] {
  // One that is always there has zeros from the start: a rate needs something to begin with.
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
