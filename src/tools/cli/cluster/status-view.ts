/** Formats the cluster status as text. */

import { gatheredText } from '../../../base/api/cluster-readiness.ts'
import { archiveText } from '../../../base/api/health/archives.ts'
import {
  downNodes,
  isAvailable,
  isDown,
  shardState,
  stateWord,
} from '../../../base/api/health/availability.ts'
import { doublingText } from '../../../base/api/health/doubling.ts'
import { lagByNode, lagText, progressText } from '../../../base/api/health/lag.ts'
import { type Verdict, verdictOf } from '../../../base/api/health/verdict.ts'
import type {
  Backup,
  NodeStatus,
  Pin,
  RebalanceStatus,
  ReplicaLag,
  ShardStatus,
  StatusResponse,
} from '../../../base/gen/roundhouse/v1/admin.ts'
import { groupBy } from '../../../base/lib/lists.ts'
import { amount } from '../../../base/lib/plural.ts'
import { shellWords } from '../../../base/lib/shell-words.ts'
import { bytesText } from '../../../base/lib/units.ts'
import type { Colors } from '../core/colors.ts'
import { fittedTable, wrapped } from '../core/fit.ts'
import { detailOf } from '../core/progress.ts'
import { table } from '../core/table.ts'

const unlimited = Number.POSITIVE_INFINITY
/** The width of the labels below the table of nodes. */
const labelColumns = 11

export function statusText(
  colors: Colors,
  status: StatusResponse,
  showShards: boolean,
  columns = unlimited,
): string {
  const cluster = `cluster ${status.clusterId === '' ? '(none yet)' : status.clusterId}, epoch ${status.epoch}${levelText(colors, status)}${status.replicationFactor ? `, replication factor ${status.replicationFactor}` : ''}`
  return [
    verdictText(colors, verdictOf(status), columns),
    wrapped(cluster, columns),
    nodesTable(colors, status.nodes, columns),
    labeledLines(colors, status)
      .map(line => wrapped(line, columns, labelColumns))
      .join('\n'),
    ...(showShards ? [shardsTable(colors, status.shards, status.lagging)] : []),
  ].join('\n\n')
}

function labeledLines(colors: Colors, status: StatusResponse): string[] {
  const lines = [
    `shards     ${shardsText(colors, status)}`,
    `meta       ${status.meta === undefined ? colors.red('unknown') : metaText(colors, status.meta)}`,
    `rebalance  ${status.rebalance === undefined ? colors.red('unknown') : rebalanceText(colors, status.rebalance)}`,
  ]
  for (const pins of groupBy(status.pins, pin => pin.shardId).values())
    lines.push(`pinned     ${pinsText(colors, pins)}`)
  for (const lag of lagByNode(status.lagging)) lines.push(`lag        ${colors.yellow(lagText(lag))}`)
  const [latest] = status.backups
  const complete = status.backups.find(({ error }) => error === '')
  if (latest !== undefined) lines.push(`backup     ${backupText(colors, latest)}`)
  if (complete !== undefined && complete !== latest)
    lines.push(`           latest complete backup: ${backupText(colors, complete)}`)
  for (const archive of status.archives)
    lines.push(`archive    ${archive.archiveId} in ${archive.location}: ${archiveText(archive)}`)
  const expiry = certificateText(status)
  if (expiry !== null) lines.push(`tls        ${expiry}`)
  return lines
}

/** The state and its counts on the first line, then each finding with its actions. */
export function verdictText(
  colors: Colors,
  { state, summary, safety, findings }: Verdict,
  columns = unlimited,
): string {
  const color = {
    healthy: colors.green,
    warning: colors.yellow,
    degraded: colors.yellow,
    unavailable: colors.red,
  }
  const lines = [wrapped(`${colors.bold(color[state](state))}: ${summary}`, columns)]
  for (const { severity, message, actions } of findings) {
    lines.push(
      wrapped(`  ${color[severity](severity === 'warning' ? `warning: ${message}` : message)}`, columns),
    )
    for (const { text, command } of actions) {
      const shown = command === undefined ? '' : ` roundhouse ${shellWords(command)}`
      const line = `    ${text}${shown}`
      // A command stays on one line, so that it can be copied.
      if (line.length <= columns) lines.push(line)
      else lines.push(wrapped(`    ${text}`, columns, 4), ...(shown === '' ? [] : [`     ${shown}`]))
    }
  }
  if (safety !== undefined) lines.push(wrapped(`  ${safety}`, columns))
  return lines.join('\n')
}

/** `shard 7: node2, node4 (pending), leader node2` */
function pinsText(colors: Colors, pins: readonly Pin[]): string {
  const texts = pins.map(
    ({ nodeId, role, state }) =>
      `${role === 'leader' ? 'leader ' : ''}${nodeId}${state === 'placed' ? '' : colors.yellow(` (${state})`)}`,
  )
  return `shard ${pins[0]!.shardId}: ${texts.join(', ')}`
}

/** Describes the certificate that expires first. Returns null without TLS. */
function certificateText({ nodes }: StatusResponse): string | null {
  const [first] = nodes
    .filter(node => node.certificateExpiresMs !== undefined)
    .sort((a, b) => Number(a.certificateExpiresMs! - b.certificateExpiresMs!))
  if (first === undefined) return null
  return `earliest certificate expiry ${new Date(Number(first.certificateExpiresMs)).toISOString()} on ${first.nodeId}`
}

function backupText(colors: Colors, { nodeId, directory, finishedMs, bytes, error }: Backup): string {
  const when = `${new Date(Number(finishedMs)).toISOString()} on ${nodeId}`
  if (error !== '') return colors.red(`failed ${when}: ${error}`)
  return `${when}: ${directory}, ${bytesText(Number(bytes))}`
}

export function nodesTable(colors: Colors, nodes: readonly NodeStatus[], columns = unlimited): string {
  return fittedTable(
    colors,
    [...nodeHeads, 'DATA', 'FREE', 'LOAD', 'VERSION'],
    sortedByName(nodes).map(node => [
      ...nodeCells(colors, node),
      ...sizeCells(node),
      loadText(node.loadPercent),
      node.version ?? '-',
    ]),
    // `roundhouse nodes` shows all of these.
    { columns, optional: ['PEERS', 'ZONE', 'VERSION', 'CLIENTS'] },
  )
}

export function loadText(percent: number | undefined): string {
  return percent === undefined ? '-' : `${percent.toFixed(1)}%`
}

/** The size of the node's replicas, and the free space of its disk. */
function sizeCells({ dataBytes, freeBytes }: NodeStatus): string[] {
  return [dataBytes, freeBytes].map(bytes => (bytes === undefined ? '-' : bytesText(Number(bytes))))
}

/** Sorts node10 after node9. */
export function sortedByName(nodes: readonly NodeStatus[]): NodeStatus[] {
  return nodes.toSorted((a, b) => a.nodeId.localeCompare(b.nodeId, 'en', { numeric: true }))
}

export const nodeHeads = ['NODE', 'CLIENTS', 'PEERS', 'STATE', 'ZONE', 'REPLICAS', 'LEADERS']

export function nodeCells(colors: Colors, node: NodeStatus) {
  const { nodeId, clientAddress, address, zone, replicas, leaders } = node
  return [nodeId, clientAddress, address, stateText(colors, node), zone || '-', replicas, leaders]
}

/** Names the nodes that hold the feature level back, with an older release or with `feature_level_max`. */
function levelText(colors: Colors, { featureLevel, nodes }: StatusResponse): string {
  if (featureLevel === 0) return ''
  const newest = Math.max(featureLevel, ...nodes.map(node => node.releaseFeatureLevel ?? node.featureLevel))
  const behind = nodes
    .filter(node => node.featureLevel < newest)
    .map(node =>
      node.releaseFeatureLevel === undefined ? node.nodeId : `${node.nodeId} (feature_level_max)`,
    )
  const held = `held at ${featureLevel} of ${newest} by ${behind.join(', ')}`
  return `, feature level ${behind.length === 0 ? featureLevel : colors.yellow(held)}`
}

/** The state of a node, followed by the state of its disk unless that is ok. */
export function stateText(colors: Colors, node: NodeStatus): string {
  const { disk } = node
  const state = stateWord(node.state, isDown(node))
  if (state === 'unreachable') return colors.red(state)
  const color =
    state === 'alive' ? colors.green : state === 'dead' || state === 'left' ? colors.red : colors.yellow
  return color(state) + diskText(colors, disk)
}

function diskText(colors: Colors, disk: string): string {
  return disk === '' || disk === 'ok' ? '' : colors.red(`, disk ${disk.replace('_', ' ')}`)
}

/** `64: all have a leader; 3 voters on 64`, with problems in red. */
function shardsText(colors: Colors, status: StatusResponse): string {
  const { shards } = status
  if (shards.length === 0) return '0'
  const down = downNodes(status)
  const failed = shards.filter(shard => !isAvailable(shardState(shard, down)))
  const electing = shards.filter(shard => shardState(shard, down) === 'electing').length
  let leaders = electing === 0 ? 'all have a leader' : `${electing} electing a leader`
  if (failed.length > 0) leaders = colors.red(`${failed.length} without a leader (${listOf(failed)})`)
  const byVoters = new Map<number, number>()
  for (const shard of shards) byVoters.set(shard.voters.length, (byVoters.get(shard.voters.length) ?? 0) + 1)
  const voters = [...byVoters]
    .sort(([a], [b]) => b - a)
    .map(([count, on]) => `${amount(count, 'voter')} on ${on}`)
  const learners = shards.reduce((sum, shard) => sum + shard.learners.length, 0)
  const degraded = shards.filter(shard => shard.voters.some(node => down.has(node))).length
  return [
    `${shards.length}${status.shardCountAuto ? ' (auto)' : ''}: ${leaders}`,
    voters.join(', '),
    ...(degraded > 0 ? [colors.red(`${degraded} with a voter down`)] : []),
    ...(learners > 0 ? [amount(learners, 'learner')] : []),
  ].join('; ')
}

function listOf(shards: readonly ShardStatus[]): string {
  const shownMax = 8
  const ids = shards.slice(0, shownMax).map(shard => shard.shardId)
  return shards.length > shownMax ? `${ids.join(', ')}, …` : ids.join(', ')
}

function metaText(colors: Colors, meta: ShardStatus): string {
  const leader = meta.leader === '' ? colors.red('no leader') : `led by ${meta.leader}`
  return `${leader}; voters ${meta.voters.join(', ')}${meta.learners.length > 0 ? `; learners ${meta.learners.join(', ')}` : ''}`
}

export const fullSpeedText = 'moves run at full speed until "roundhouse rebalance --full-speed=false"'

/** One line: `running: 12 of 48 replicas moved, 3.1 of 12.0 MiB, 1.2 MiB/s, 8s left`. */
export function rebalanceText(colors: Colors, rebalance: RebalanceStatus): string {
  const { state, movesDone, movesTotal, doubling } = rebalance
  if (state === 'idle') {
    const { gatheredOn, fullSpeed } = rebalance
    const notes = [gatheredOn && `balanced: ${gatheredText(gatheredOn)}`, fullSpeed && fullSpeedText]
    return ['idle: nothing to move', ...notes.filter(Boolean)].join('; ')
  }
  const moved =
    movesTotal > 0
      ? `${movesDone} of ${movesTotal} replicas moved`
      : doubling
        ? ''
        : 'updating the members and their votes'
  if (state === 'paused') {
    const work = [movesTotal > 0 && moved, doubling && doublingText(doubling)].filter(Boolean)
    const description = work.join('; ') || 'nothing to move now'
    return `${colors.yellow(state)}: ${description}; "roundhouse rebalance resume" resumes it`
  }
  return `${state === 'running' ? state : colors.yellow(state)}: ${[moved, detailOf(rebalance)].filter(Boolean).join(', ')}`
}

export function shardsTable(
  colors: Colors,
  shards: readonly ShardStatus[],
  lagging: readonly ReplicaLag[],
): string {
  const hasLocks = shards.some(({ lockedKeys }) => lockedKeys !== undefined)
  return table(
    colors,
    [
      'SHARD',
      'SLOTS',
      'LEADER',
      'TERM',
      'APPLIED',
      'VOTERS',
      'LEARNERS',
      ...(hasLocks ? ['LOCKED KEYS'] : []),
      ...(lagging.length > 0 ? ['LAG'] : []),
    ],
    shards.map(shard => [
      shard.shardId,
      `${shard.slotFrom}-${shard.slotTo - 1}`,
      shard.leader === '' ? colors.red('none') : shard.leader,
      String(shard.term),
      String(shard.applied),
      shard.voters.join(' '),
      shard.learners.length === 0 ? '-' : shard.learners.join(' '),
      ...(hasLocks ? [locksText(colors, shard)] : []),
      ...(lagging.length > 0 ? [shardLagText(colors, shard, lagging)] : []),
    ]),
  )
}

function shardLagText(colors: Colors, { shardId }: ShardStatus, lagging: readonly ReplicaLag[]): string {
  const lags = lagByNode(lagging.filter(lag => lag.shardId === shardId))
  return lags.length === 0
    ? '-'
    : colors.yellow(lags.map(lag => `${lag.nodeId}: ${progressText(lag)}`).join('; '))
}

function locksText(colors: Colors, { lockedKeys, lockPrimaryShard }: ShardStatus): string {
  return lockedKeys === undefined ? '-' : colors.red(`${lockedKeys} (primary shard ${lockPrimaryShard})`)
}
