/**
 * The checks behind the verdict. To add one, write a function from the status to its findings and list it in `checks`. If it
 * needs a new fact, add an `optional` field to admin.proto, because nodes of an older release do not send it.
 *
 * A message contains nothing that changes every second, so that `status --watch` and screen readers report only real changes.
 */

import type { NodeStatus, ShardStatus, StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { groupBy } from '../../lib/lists.ts'
import { amount, listText } from '../../lib/plural.ts'
import { missingVoters } from '../cluster-readiness.ts'
import { archiveLagMsMax } from './archives.ts'
import { downNodes, hasQuorumWithout, isAvailable, isDown, seesMajority, shardState } from './availability.ts'
import { clockJump, timeAhead } from './clocks.ts'
import { lagByNode } from './lag.ts'
import { rewindFinding } from './rewinds.ts'

/**
 * `unavailable`: some requests fail. `degraded`: requests succeed, but a part of the cluster has failed. `warning`: the
 * cluster is healthy, but something needs attention.
 */
export const severities = ['unavailable', 'degraded', 'warning'] as const

export interface Finding {
  /** A stable identifier for scripts. */
  readonly code: string
  readonly severity: (typeof severities)[number]
  /** What is wrong, as a clause without a capital letter or a period. */
  readonly message: string
  readonly actions: readonly Action[]
}

export interface Action {
  /** A full sentence. It ends with a colon if a command follows. */
  readonly text: string
  /** The arguments of a `roundhouse` command. */
  readonly command?: readonly string[]
}

/** Findings of equal severity are reported in this order. */
export const checks: readonly ((status: StatusResponse) => Finding[])[] = [
  unavailableShards,
  restore,
  minority,
  nodesDown,
  stuckReplicas,
  laggingVoters,
  slowedWrites,
  lockedKeys,
  metaShard,
  failingWork,
  disks,
  databases,
  missingReplicas,
  lostEntries,
  duplicates,
  majorities,
  failedReloads,
  accessRules,
  certificates,
  hotShards,
  rebalancing,
  clocks,
  featureLevel,
  backup,
  backupSettings,
  backupRetention,
  archives,
  fewShards,
]

const clockOffsetSecondsMax = 5
/** A shard is hot if it uses this share of the capacity of its node's main thread, which is one core or a lower CPU quota. */
const hotShardShareMin = 0.7
/** The node's log and the shipped alert rule start to warn at the same time. */
const certificateWarningMs = 14 * 86_400_000

function unavailableShards(status: StatusResponse): Finding[] {
  const down = downNodes(status)
  const failed = status.shards.filter(shard => !isAvailable(shardState(shard, down)))
  if (failed.length === 0) return []
  const subject = `${failed.length} of ${amount(status.shards.length, 'shard')} ${failed.length === 1 ? 'has' : 'have'}`
  if (failed.some(shard => shardState(shard, down) === 'no_quorum'))
    return [
      {
        code: 'no_quorum',
        severity: 'unavailable',
        message: `${subject} no quorum`,
        actions: [
          { text: 'A shard serves again as soon as a majority of its voters is up and connected.' },
          { text: 'Only if that majority is permanently lost, see:', command: ['recover', '--help'] },
        ],
      },
    ]
  return [
    {
      code: 'no_leader',
      severity: 'unavailable',
      message: `${subject} no leader`,
      actions: [
        {
          text: 'Check the network and the load on the voters of these shards:',
          command: ['shards', '--leaderless'],
        },
      ],
    },
  ]
}

function lockedKeys(status: StatusResponse): Finding[] {
  const locked = status.shards.filter(shard => shard.lockedKeys !== undefined)
  if (locked.length === 0) return []
  const count = locked.reduce((sum, { lockedKeys = 0 }) => sum + lockedKeys, 0)
  const down = downNodes(status)
  const primaries = new Set(locked.map(shard => shard.lockPrimaryShard))
  const awaited = status.shards.filter(
    shard => primaries.has(shard.shardId) && !isAvailable(shardState(shard, down)),
  )
  const text =
    awaited.length === 0
      ? 'The transactions are slow or are waiting for a shard. Check the load on the nodes.'
      : `Calls on these keys time out until ${amount(awaited.length, 'unavailable shard')} can decide the transactions.`
  return [
    {
      code: 'keys_locked',
      severity: 'degraded',
      message: `${amount(count, 'key')} in ${amount(locked.length, 'shard')} ${count === 1 ? 'has' : 'have'} been locked by transactions for over 3 s`,
      actions: [{ text }, { text: 'See which shards hold the locks:', command: ['status', '--shards'] }],
    },
  ]
}

export const restoreTexts = {
  awaited: 'client requests are rejected until a backup has been restored',
  running: 'client requests are rejected while a backup is being restored',
} as const

function restore({ rewind, timeMs, restoring, awaitsRestore }: StatusResponse): Finding[] {
  if (!restoring) return []
  if (rewind !== undefined) return [rewindFinding(rewind, timeMs)]
  if (awaitsRestore)
    return [
      {
        code: 'awaiting_restore',
        severity: 'unavailable',
        message: restoreTexts.awaited,
        actions: [
          { text: 'To restore a backup, run:', command: ['restore', 'BACKUP'] },
          { text: 'To serve clients without one, run:', command: ['restore', '--give-up'] },
        ],
      },
    ]
  return [
    {
      code: 'restoring',
      severity: 'unavailable',
      message: restoreTexts.running,
      actions: [{ text: 'If the restore was interrupted, run the same command again to resume it.' }],
    },
  ]
}

function minority(status: StatusResponse): Finding[] {
  if (seesMajority(status)) return []
  return [
    {
      code: 'no_majority',
      severity: 'degraded',
      message:
        'this node reaches no majority of the cluster, so nodes that it reports as down may be running',
      actions: [{ text: 'Query the other nodes before you stop, replace or recover any.' }],
    },
  ]
}

function nodesDown(status: StatusResponse): Finding[] {
  return status.nodes.filter(isDown).map(({ nodeId, state, address }) => ({
    code: 'node_down',
    severity: 'degraded',
    message: `${nodeId} is down`,
    actions: [
      // Only a majority may advise abandoning a node's data.
      ...actionsForDownNode(nodeId).slice(0, seesMajority(status) ? undefined : 1),
      // A running node stays suspect while its peers cannot connect to it, and a restart does not help then.
      ...(state === 'suspect'
        ? [{ text: `If ${nodeId} is running, check DNS and the firewall for ${address} instead.` }]
        : []),
    ],
  }))
}

export function actionsForDownNode(nodeId: string): Action[] {
  return [
    { text: `Restart ${nodeId} with its data directory; it catches up automatically.` },
    { text: 'Only if its data is lost, run:', command: ['replace', nodeId, nodeId] },
  ]
}

function stuckReplicas(status: StatusResponse): Finding[] {
  return liveNodes(status).flatMap(({ nodeId, stuck }): Finding[] => {
    if (stuck === undefined) return []
    const isLeader = status.shards.some(
      ({ shardId, leader }) => leader === nodeId && stuck.shardIds.includes(shardId),
    )
    const names = stuck.shardIds.map(id => (id < status.shards.length ? `shard ${id}` : 'the meta shard'))
    return [
      {
        code: 'replicas_stuck',
        severity: isLeader ? 'unavailable' : 'degraded',
        message: `${nodeId} is not applying the committed writes of ${listText(names, 5)}`,
        actions: [
          { text: `Check the disk and the log of ${nodeId}. If neither explains it, restart ${nodeId}.` },
        ],
      },
    ]
  })
}

/** A learner that is still receiving its shard is a normal part of rebalancing. */
function laggingVoters(status: StatusResponse): Finding[] {
  const down = downNodes(status)
  const lagging = status.lagging.filter(({ voter, nodeId }) => voter && !down.has(nodeId))
  return lagByNode(lagging).map(({ nodeId, shards, state }) => ({
    code: 'replicas_behind',
    severity: 'degraded',
    message: `${nodeId} is not in sync in ${amount(shards, 'shard')}`,
    actions: [
      {
        text:
          state === 'waiting'
            ? `Check the disk and the log of ${nodeId}. Do not stop another node until it has caught up.`
            : `Do not stop another node until ${nodeId} has caught up.`,
      },
    ],
  }))
}

function slowedWrites({ lagging }: StatusResponse): Finding[] {
  return lagByNode(lagging.filter(({ writesSlowed }) => writesSlowed)).map(({ nodeId, shards }) => ({
    code: 'writes_slowed',
    severity: 'degraded',
    message: `writes to ${amount(shards, 'shard')} are slowed so that ${nodeId} can catch up`,
    actions: [
      {
        text: 'They return to full speed when it is in sync. A larger --journal-budget delays or avoids this.',
      },
    ],
  }))
}

function metaShard(status: StatusResponse): Finding[] {
  const { meta } = status
  if (meta === undefined || isAvailable(shardState(meta, downNodes(status)))) return []
  return [
    {
      code: 'meta_unavailable',
      severity: 'degraded',
      message: 'the meta shard has no leader, so membership and placement cannot change',
      actions: [{ text: `Check that a majority of ${listText(meta.voters, 5)} is up and connected.` }],
    },
  ]
}

function failingWork(status: StatusResponse): Finding[] {
  return liveNodes(status).flatMap(({ nodeId, failures }) =>
    (failures?.messages ?? []).map(
      (message): Finding => ({
        code: 'work_failing',
        severity: 'degraded',
        message: `${nodeId} ${message}`,
        actions: [{ text: `Fix the cause on ${nodeId}. Its log has the details.` }],
      }),
    ),
  )
}

function disks(status: StatusResponse): Finding[] {
  const findings: Finding[] = []
  const full = new Set<string>()
  for (const { nodeId, disk } of liveNodes(status)) {
    if (disk === 'hung')
      findings.push({
        code: 'disk_hung',
        severity: 'degraded',
        message: `the disk of ${nodeId} is not responding`,
        actions: [{ text: `Check the disk of ${nodeId}. Other nodes lead its shards until it responds.` }],
      })
    if (disk !== 'full' && disk !== 'nearly_full') continue
    full.add(nodeId)
    findings.push({
      code: 'disk_full',
      severity: 'degraded',
      message: `the disk of ${nodeId} is ${disk === 'full' ? 'full' : 'nearly full'}`,
      actions: [{ text: `Free space on the data disk of ${nodeId}, or add a node.` }],
    })
  }
  const readOnly = status.shards.filter(shard => shard.voters.length > 0 && !hasQuorumWithout(shard, full))
  if (readOnly.length > 0)
    findings.push({
      code: 'writes_rejected',
      severity: 'unavailable',
      message: `writes to ${amount(readOnly.length, 'shard')} are rejected for lack of disk space`,
      actions: [{ text: 'Reads and deletions still work. Writes resume when there is free space.' }],
    })
  return findings
}

function databases({ databasePressure }: StatusResponse): Finding[] {
  const { full = [], shrunk = [] } = databasePressure ?? {}
  const change = (database: number) => ['database', 'change', String(database), '--max-size', 'SIZE']
  return [
    ...full.map(
      (database): Finding => ({
        code: 'database_full',
        severity: 'degraded',
        message: `database ${database} is at its size limit and rejects writes that add data (OOM)`,
        actions: [{ text: 'Delete keys, or raise the limit:', command: change(database) }],
      }),
    ),
    ...shrunk.map(
      (database): Finding => ({
        code: 'database_shrunk',
        severity: 'warning',
        message: `database ${database} is kept below its size limit for lack of disk space`,
        actions: [{ text: 'Free disk space, or lower the limit:', command: change(database) }],
      }),
    ),
  ]
}

function missingReplicas(status: StatusResponse): Finding[] {
  const { nodes, shards, rebalance, replicationFactor = 0 } = status
  const isRunning = rebalance?.state === 'running'
  const wanted = Math.min(replicationFactor, nodes.filter(({ state }) => state !== 'joining').length)
  const count = shards.filter(({ voters, learners }) => voters.length + learners.length < wanted).length
  const actions = [{ text: 'See what rebalancing is waiting for:', command: ['rebalance'] }]
  // A replica that is being created is reported only if it is needed to tolerate a failure.
  if (count > 0 && !isRunning) {
    const message = `${amount(count, 'shard')} ${count === 1 ? 'has' : 'have'} fewer than ${wanted} replicas`
    return [{ code: 'under_replicated', severity: 'degraded', message, actions }]
  }
  const message = missingVoters(status)
  if (message === null) return []
  const wait = { text: 'Do not stop a node until they have their voters:', command: ['health', '--wait'] }
  return [{ code: 'missing_voters', severity: 'degraded', message, actions: isRunning ? [wait] : actions }]
}

function lostEntries({ nodes }: StatusResponse): Finding[] {
  return nodes
    .filter(({ divergedReplicas = 0 }) => divergedReplicas > 0)
    .map(({ nodeId, divergedReplicas = 0 }) => ({
      code: 'committed_entries_lost',
      severity: 'degraded',
      message: `acknowledged writes may be lost: ${amount(divergedReplicas, 'replica')} on ${nodeId} had committed entries that the cluster lacks`,
      actions: [
        { text: 'This happens when a node is restored from an old disk or VM snapshot.' },
        {
          text: `Recover the writes from quarantine/ in the data directory of ${nodeId}, then remove the files.`,
        },
      ],
    }))
}

function duplicates({ nodes }: StatusResponse): Finding[] {
  return nodes
    .filter(({ duplicateAddress }) => duplicateAddress !== undefined)
    .map(({ nodeId, duplicateAddress }) => ({
      code: 'duplicate_node',
      severity: 'warning',
      message: `a second process with the data directory of ${nodeId} was rejected (it advertised ${duplicateAddress})`,
      actions: [
        {
          text: 'Disable that process and delete its copy. A new node needs an empty directory and its own ID.',
        },
      ],
    }))
}

/** The rebalancer spreads voters over zones and machines. This reports the groups for which it cannot, or not yet. */
function majorities(status: StatusResponse): Finding[] {
  if (status.rebalance?.state === 'running') return []
  // Fewer than three voters are normal in a cluster of two nodes, but not in one that spans three zones.
  const votersMin = new Set(status.nodes.map(({ zone }) => zone)).size > 2 ? 1 : 3
  const ofZones = majorityHolders(status, ({ zone }) => zone, votersMin).map(
    ([zone, groups]): Finding => ({
      code: 'zone_majority',
      severity: 'warning',
      message: `${zone === '' ? 'the nodes without a zone hold' : `zone ${zone} holds`} a majority of the voters of ${groups}`,
      actions: [
        {
          text: 'To survive the loss of a zone, use three or more similar zones and a replication factor of at least 3.',
        },
      ],
    }),
  )
  const ofMachines = majorityHolders(status, ({ machine = '' }) => machine, 2).map(
    ([machine, groups]): Finding => ({
      code: 'machine_majority',
      severity: 'warning',
      message: `machine ${machine} holds a majority of the voters of ${groups}`,
      actions: [
        {
          text: 'To survive the loss of a machine, run nodes on at least three, and let rebalancing finish.',
        },
      ],
    }),
  )
  const isZonePerMachine = status.nodes.every(({ zone, machine }) => zone === machine)
  return isZonePerMachine ? ofZones : [...ofZones, ...ofMachines]
}

/**
 * Returns each zone or machine without which some groups have no quorum, with a text that lists those groups. A cluster with only one zone
 * or machine is not reported.
 */
function majorityHolders(
  { nodes, shards, meta }: StatusResponse,
  labelOf: (node: NodeStatus) => string,
  votersMin: number,
): [label: string, groups: string][] {
  const byLabel = groupBy(nodes, labelOf)
  if (byLabel.size < 2) return []
  return [...byLabel.keys()].sort().flatMap((label): [string, string][] => {
    const inside = new Set(byLabel.get(label)!.map(({ nodeId }) => nodeId))
    const depends = (shard: ShardStatus) =>
      shard.voters.length >= votersMin && !hasQuorumWithout(shard, inside)
    const count = shards.filter(depends).length
    const groups = [
      ...(count > 0 ? [amount(count, 'shard')] : []),
      ...(meta !== undefined && depends(meta) ? ['the meta shard'] : []),
    ]
    return groups.length === 0 ? [] : [[label, groups.join(' and ')]]
  })
}

function failedReloads(status: StatusResponse): Finding[] {
  const nodes = liveNodes(status)
  return [...new Set(nodes.flatMap(node => node.failedReloads ?? []))].map(files => ({
    code: 'reload_failed',
    severity: 'degraded',
    message: `${listText(nodes.filter(node => node.failedReloads === files).map(({ nodeId }) => nodeId))} cannot reload the ${files}, so revoked credentials may still work`,
    actions: [
      {
        text: "The node's log names the file and the error. Check that the node's user can read it, then validate it:",
        command: ['config', 'check'],
      },
    ],
  }))
}

function accessRules(status: StatusResponse): Finding[] {
  const byDigest = new Map<string, string[]>()
  for (const { nodeId, rules, state } of liveNodes(status))
    if (state !== 'joining') byDigest.set(rules, [...(byDigest.get(rules) ?? []), nodeId])
  const [majority = [], ...others] = [...byDigest.values()].sort((a, b) => b.length - a.length)
  if (others.length === 0) return []
  return [
    {
      code: 'rules_differ',
      severity: 'warning',
      message: `the access rules on ${listText(others.flat())} differ from those on ${listText(majority)}`,
      actions: [{ text: 'Give every node the same users file, policy file and --forbid.' }],
    },
  ]
}

/** Includes nodes that are down, because an expired certificate may be the reason. */
function certificates({ nodes, timeMs = 0n }: StatusResponse): Finding[] {
  return nodes.flatMap(({ nodeId, certificateExpiresMs }): Finding[] => {
    if (certificateExpiresMs === undefined || timeMs === 0n) return []
    const leftMs = Number(certificateExpiresMs - timeMs)
    if (leftMs > certificateWarningMs) return []
    const when = new Date(Number(certificateExpiresMs)).toISOString().slice(0, 10)
    return [
      {
        code: leftMs > 0 ? 'certificate_expiring' : 'certificate_expired',
        severity: leftMs > 0 ? 'warning' : 'degraded',
        message: `a TLS certificate of ${nodeId} ${leftMs > 0 ? 'expires' : 'expired'} on ${when}`,
        actions: [{ text: `Replace the file that the log of ${nodeId} names. No restart is needed.` }],
      },
    ]
  })
}

function rebalancing({ rebalance }: StatusResponse): Finding[] {
  if (rebalance?.state === 'blocked')
    return [
      {
        code: 'rebalance_blocked',
        severity: 'warning',
        message: `rebalancing is blocked: ${rebalance.blockedBy}`,
        actions: [{ text: 'Rebalancing continues automatically when the cause is resolved.' }],
      },
    ]
  if (rebalance?.state !== 'paused') return []
  const left = rebalance.movesTotal - rebalance.movesDone
  const work = [
    ...(left > 0 ? [`${amount(left, 'replica')} to move`] : []),
    ...(rebalance.doubling ? ['the shards to double'] : []),
  ]
  return [
    {
      code: 'rebalance_paused',
      severity: 'warning',
      message: `rebalancing is paused${work.length > 0 ? ` with ${work.join(' and ')}` : ''}`,
      actions: [{ text: 'To resume it, run:', command: ['rebalance', 'resume'] }],
    },
  ]
}

function clocks(status: StatusResponse): Finding[] {
  const ofCluster = clockJump(status) ?? timeAhead(liveNodes(status))
  if (ofCluster !== null) return [ofCluster]
  return liveNodes(status).flatMap(({ nodeId, clockOffsetS = 0 }): Finding[] => {
    if (Math.abs(clockOffsetS) <= clockOffsetSecondsMax) return []
    return [
      {
        code: 'clock_offset',
        severity: 'warning',
        message: `the clock of ${nodeId} is ${Math.abs(clockOffsetS)} s ${clockOffsetS > 0 ? 'ahead' : 'behind'}`,
        actions: [{ text: `Synchronize the clock of ${nodeId} with NTP.` }],
      },
    ]
  })
}

function featureLevel({ nodes }: StatusResponse): Finding[] {
  const levelOf = (node: NodeStatus) => node.releaseFeatureLevel ?? node.featureLevel
  const newest = Math.max(...nodes.map(levelOf))
  const older = nodes.filter(node => levelOf(node) < newest).map(({ nodeId }) => nodeId)
  if (older.length === 0) return []
  return [
    {
      code: 'older_release',
      severity: 'warning',
      message: `${listText(older)} ${older.length === 1 ? 'runs' : 'run'} an older release`,
      actions: [{ text: `Upgrade ${listText(older)}. Features of the new release are disabled until then.` }],
    },
  ]
}

function backup({ backups: [latest] }: StatusResponse): Finding[] {
  if (latest === undefined || latest.error === '') return []
  return [
    {
      code: 'backup_failed',
      severity: 'warning',
      message: `the latest backup failed on ${latest.nodeId}: ${latest.error}`,
      actions: [{ text: 'Fix the cause. The backup is retried within ten minutes.' }],
    },
  ]
}

function backupSettings({ nodes }: StatusResponse): Finding[] {
  return [...new Set(nodes.flatMap(node => node.backupMismatch ?? []))].map(mismatch => {
    const names = nodes.filter(node => node.backupMismatch === mismatch).map(({ nodeId }) => nodeId)
    return {
      code: 'backup_settings_differ',
      severity: 'warning',
      message: `${listText(names)} cannot take backups, with ${mismatch}`,
      actions: [
        {
          text: 'Give every node the same --backup-dir and --backup-key-file. A change takes effect once all have it.',
        },
        {
          text: 'To replace a key, keep it as a later line of the file. The first line "unencrypted" ends encryption.',
        },
      ],
    }
  })
}

function backupRetention({ backups: [latest] }: StatusResponse): Finding[] {
  if (!latest?.retentionError) return []
  return [
    {
      code: 'backup_retention_failed',
      severity: 'warning',
      message: `${latest.nodeId} cannot delete old backups: ${latest.retentionError}`,
      actions: [{ text: 'Fix the cause before the storage fills up. The next backup tries again.' }],
    },
  ]
}

function archives(status: StatusResponse): Finding[] {
  const findings: Finding[] = []
  for (const { archiveId, location, state, lagMs, error } of status.archives) {
    const add = (code: string, problem: string, ...actions: Action[]) =>
      findings.push({ code, severity: 'warning', message: `the archive in ${location} ${problem}`, actions })
    if (state === 'gap')
      add('archive_gap', 'has a gap, so the latest writes cannot be restored', {
        text: 'A backup closes it as soon as the archive can be written. For its start and cause, run:',
        command: ['events', '--kind', 'archive'],
      })
    if (error !== '')
      add('archive_failing', `cannot be written: ${error}`, {
        text: 'Fix its storage. The nodes retain the missing writes until they exceed --journal-budget.',
      })
    else if (lagMs > archiveLagMsMax)
      add(
        'archive_behind',
        `is over ${archiveLagMsMax / 1_000} s behind`,
        {
          text: 'Check that every shard has a leader, and that "backup --follow" runs or all nodes have --backup-continuous.',
        },
        { text: 'Only if it is no longer wanted, run:', command: ['backup', 'unfollow', archiveId] },
      )
  }
  return findings
}

/** Reports a shard that overloads its node by itself. Moving the shard does not help, because it would overload the next node too. */
function hotShards(status: StatusResponse): Finding[] {
  const overloaded = liveNodes(status).filter(
    // A fast machine handles more than the estimate of one core, so the shard must also be most of its node's load.
    ({ loadPercent = 0, busiestShard }) =>
      busiestShard != null &&
      busiestShard.loadPercent >= Math.max(hotShardShareMin * busiestShard.limitPercent, loadPercent / 2),
  )
  return [...groupBy(overloaded, ({ busiestShard }) => busiestShard!.shardId)].map(([shard, nodes]) => ({
    code: 'hot_shard',
    severity: 'warning',
    message: `shard ${shard} alone overloads ${listText(nodes.map(({ nodeId }) => nodeId))}`,
    actions: [
      {
        text: 'Balancing moves only whole shards. Find its hot keys, or its hot partitions with --by partition:',
        command: ['top', '--shard', String(shard)],
      },
    ],
  }))
}

function fewShards({ shardCountAdvice }: StatusResponse): Finding[] {
  if (shardCountAdvice === undefined) return []
  return [
    {
      code: 'few_shards',
      severity: 'warning',
      message: shardCountAdvice.cause,
      actions: [
        { text: 'To double the shards, run:', command: ['shard-count', String(shardCountAdvice.shardCount)] },
        { text: 'To let the cluster double them as it grows, run:', command: ['shard-count', 'auto'] },
      ],
    },
  ]
}

function liveNodes({ nodes }: StatusResponse): NodeStatus[] {
  return nodes.filter(node => !isDown(node) && node.state !== 'left')
}
