/** `rebalance plan`. */

import { planJson } from '../../../base/api/json/plan.ts'
import { parseNewNode, replicationFactorMax } from '../../../base/api/placement.ts'
import type { PlanRebalanceResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { amount } from '../../../base/lib/plural.ts'
import { bytesText, secondsText } from '../../../base/lib/units.ts'
import { type Colors, colorsFor } from '../core/colors.ts'
import type { Nodes } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import type { Input, OptionSpec, Shell } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { integerOf } from '../streams/streams.ts'
import { shardCountOf } from './shard-count.ts'
import { loadText } from './status-view.ts'

export const planOptions = {
  add: { kind: 'list', describe: 'With plan: a node to add, as ID or ID:ZONE' },
  remove: { kind: 'list', describe: 'With plan: a node to remove' },
  'replication-factor': { kind: 'text', describe: 'With plan: a new replication factor' },
  'shard-count': { kind: 'text', describe: 'With plan: a new shard count' },
  shards: { kind: 'boolean', describe: 'With plan: list every move' },
} as const satisfies Record<string, OptionSpec>

/** The node first waits up to two seconds for the sizes from the others. */
const attemptMs = 5_000

export async function showPlan(nodes: Nodes, input: Input, shell: Shell): Promise<void> {
  const { add, remove, shards, 'replication-factor': factor, 'shard-count': count } = input.options
  const request = {
    add: listOf(add).map(parseNewNode),
    remove: listOf(remove),
    replicationFactor:
      factor === undefined ? undefined : integerOf(factor, '--replication-factor', 1, replicationFactorMax),
    shardCount: count === undefined ? undefined : shardCountOf(count, '--shard-count'),
  }
  const plan = await nodes.admin('planRebalance', request, attemptMs)
  const colors = colorsFor(shell.stdout, shell.env)
  const parts = [[...doublingSummary(plan), planSummary(plan)].join('\n'), nodesTable(colors, plan)]
  const broken = plan.brokenRules.map(
    ({ rule, message }) => `${colors.red(`breaks the rule ${rule}`)}: ${message}`,
  )
  if (broken.length > 0) parts.unshift(broken.join('\n'))
  if (shards === true && plan.moves.length > 0) parts.push(movesTable(colors, plan))
  printResult(input, shell, planJson(plan), parts.join('\n\n'))
}

function listOf(option: unknown): string[] {
  return [option ?? []].flat().flatMap(text => String(text).split(','))
}

function doublingSummary({ shardCountBefore, shardCountAfter, nodes }: PlanRebalanceResponse): string[] {
  if (shardCountBefore === shardCountAfter) return []
  const bytes = bytesText(Math.max(...nodes.map(({ doublingBytes = 0n }) => Number(doublingBytes))))
  return [
    `the shards would double from ${shardCountBefore} to ${shardCountAfter}, with up to ${bytes} of extra disk space per node meanwhile`,
  ]
}

function planSummary(plan: PlanRebalanceResponse): string {
  if (plan.moves.length === 0) return 'nothing would move'
  const copied = plan.moves.filter(({ toNodeId }) => toNodeId !== '').length
  const dropped = plan.moves.length - copied
  const lines: string[] = []
  if (copied > 0)
    lines.push(
      `${amount(copied, 'replica')} to copy, ${bytesText(Number(plan.bytes))}`,
      `about ${secondsText(plan.seconds)} without clients (${bytesText(plan.bytesPerSecond)}/s per node), ` +
        `up to ${secondsText(plan.busySeconds)} under load (${bytesText(plan.busyBytesPerSecond)}/s)`,
    )
  if (dropped > 0)
    lines.push(`${amount(dropped, 'replica')} to delete, which leaves each shard with ${plan.replicas}`)
  if (plan.shardsUnmeasured > 0)
    lines.push(`no node reported the size of ${amount(plan.shardsUnmeasured, 'shard')}`)
  return lines.join('\n')
}

function nodesTable(colors: Colors, { nodes }: PlanRebalanceResponse): string {
  return table(
    colors,
    ['NODE', 'REPLICAS', 'AFTER', 'SIZE', 'AFTER', 'LOAD', 'AFTER'],
    nodes.map(node => [
      node.nodeId,
      node.replicasBefore,
      node.replicasAfter,
      bytesText(Number(node.bytesBefore)),
      bytesText(Number(node.bytesAfter)),
      loadText(node.loadPercentBefore),
      loadText(node.loadPercentAfter),
    ]),
  )
}

function movesTable(colors: Colors, { moves }: PlanRebalanceResponse): string {
  return table(
    colors,
    ['SHARD', 'FROM', 'TO', 'SIZE'],
    moves.map(move => [
      move.shardId,
      move.fromNodeId || '-',
      move.toNodeId || '-',
      bytesText(Number(move.bytes)),
    ]),
  )
}
