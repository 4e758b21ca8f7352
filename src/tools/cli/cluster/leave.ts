import { lagByNode, lagText } from '../../../base/api/health/lag.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import type { StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { pause } from '../../../base/lib/clock.ts'
import { sum } from '../../../base/lib/lists.ts'
import { listText } from '../../../base/lib/plural.ts'
import { fetchStatus } from '../core/calls.ts'
import { clusterSubcommand, type Nodes } from '../core/connection.ts'
import { printJson, printResult } from '../core/print.ts'
import { detailOf, ProgressBar, writeNote } from '../core/progress.ts'
import { exitCodes, type Input, type Shell, UsageError } from '../core/shell.ts'
import { pollMs, WaitingNotes } from './waiting.ts'

export const leaveSubcommand = clusterSubcommand({
  path: ['leave'],
  summary: 'Move the replicas of one node or several to the other nodes, then remove them',
  positionals: [
    { name: 'node', kind: 'required', describe: 'The node ID, as shown by status' },
    { name: 'others', kind: 'many', describe: 'Nodes that leave together with it' },
  ],
  options: {
    'allow-under-replicated': {
      kind: 'boolean',
      describe: 'Proceed even if fewer nodes remain than the replication factor',
    },
    force: { kind: 'boolean', describe: 'Proceed even if that breaks the rule on disk space, zones or pins' },
    cancel: {
      kind: 'boolean',
      describe: 'Keep a node that is leaving; it takes its share of the replicas again',
    },
  },
  examples: [
    ['leave node4', 'shows progress until node4 has left; its process then exits with status 0'],
    ['leave node4 node5', 'moves no replica from one of the two to the other'],
    ['leave node4 --cancel', 'possible until node4 has left'],
  ],
  notes:
    '"rebalance plan --remove NODE" shows the cost and any broken rule first. The node keeps its vote in a shard until a majority of the remaining voters is in sync. Ctrl-C stops the progress display; the node continues to leave.',
  async run(nodes, input, shell) {
    const leavers = [...new Set(input.positionals)]
    if (input.options.cancel === true) return await cancelLeave(nodes, leavers, input, shell)
    const before = await prepareRemoval(nodes, leavers)
    const [level, needed] = [before.featureLevel, featureLevels.jointLeaves]
    // A node of the previous release would ignore all but the first.
    if (leavers.length > 1 && level < needed)
      throw new RoundhouseError('LEVEL_TOO_LOW', {
        command: 'leave with several nodes',
        behind: 'all nodes',
        needed,
        level,
      })
    await nodes.admin('leave', {
      nodeId: leavers[0]!,
      otherNodeIds: leavers.slice(1),
      allowUnderReplicated: input.options['allow-under-replicated'] === true,
      force: input.options.force === true,
    })
    return await watchLeaving(nodes, leavers, before, input.options.output === 'json', shell)
  },
})

/** Returns the status, and adds the addresses of the nodes that stay to `nodes`, because a node cannot report that it has left. */
export async function prepareRemoval(nodes: Nodes, leavers: readonly string[]): Promise<StatusResponse> {
  const status = await fetchStatus(nodes)
  const staying = status.nodes.filter(({ nodeId }) => !leavers.includes(nodeId))
  nodes.also(staying.flatMap(({ clientAddress }) => clientAddress || []))
  return status
}

async function cancelLeave(
  nodes: Nodes,
  leavers: readonly string[],
  input: Input,
  shell: Shell,
): Promise<number> {
  const foreign = ['force', 'allow-under-replicated'].find(option => option in input.options)
  if (foreign !== undefined) throw new UsageError([`--${foreign} does not apply to --cancel`])
  for (const nodeId of leavers) {
    await nodes.admin('cancelLeave', { nodeId })
    printResult(input, shell, { node_id: nodeId, leaving: false }, `${nodeId} stays in the cluster`)
  }
  return exitCodes.done
}

/** A node's copy of the metadata may predate the leave, so only a current one can show that it was canceled. */
async function isCanceled(nodes: Nodes, node: string): Promise<boolean> {
  const status = await nodes.admin('status', { current: true }).catch(() => null)
  return status?.nodes.some(({ nodeId, leaving }) => nodeId === node && leaving !== true) === true
}

/** What the JSON output reports about a node. `total` is the most replicas that it has been seen with. */
function progressOf(status: StatusResponse, node: string, totalBefore: number) {
  const { state = 'left', replicas = 0 } = status.nodes.find(({ nodeId }) => nodeId === node) ?? {}
  const left = state === 'left' ? 0 : replicas
  const total = Math.max(totalBefore, left)
  return { node_id: node, state, moved: total - left, total }
}

export async function watchLeaving(
  nodes: Nodes,
  leavers: readonly string[],
  before: StatusResponse,
  isJson: boolean,
  shell: Shell,
): Promise<number> {
  const bar = new ProgressBar(
    shell.stdout,
    `${listText(leavers)} ${leavers.length === 1 ? 'leaves' : 'leave'}`,
  )
  const notes = new WaitingNotes(shell)
  const printed = new Map<string, string>()
  let all = leavers.map(node => progressOf(before, node, 0))
  const remaining = () => all.filter(({ state }) => state !== 'left')
  try {
    for (; !shell.signal.aborted; await pause(pollMs, shell.signal)) {
      const status = await fetchStatus(nodes)
      all = all.map(({ node_id, total }) => progressOf(status, node_id, total))
      const isDone = remaining().length === 0
      for (const each of isJson ? all : []) {
        const line = JSON.stringify(each)
        if (line !== printed.get(each.node_id)) shell.stdout.write(`${line}\n`)
        printed.set(each.node_id, line)
      }
      if (!isJson) {
        const held = (shard: number) => status.shards[shard]?.voters.some(node => leavers.includes(node))
        const lagging = status.lagging.filter(
          lag => lag.voter && !leavers.includes(lag.nodeId) && held(lag.shardId),
        )
        if (lagging.length > 0) notes.show(`not in sync: ${lagByNode(lagging).map(lagText).join('; ')}`)
        const detail = isDone || status.rebalance === undefined ? '' : detailOf(status.rebalance)
        bar.show({
          done: sum(all.map(({ moved }) => moved)),
          total: sum(all.map(({ total }) => total)),
          detail,
        })
      }
      if (isDone) {
        bar.stop()
        for (const node of isJson ? [] : leavers) shell.stdout.write(`${node} has left\n`)
        return exitCodes.done
      }
      for (const { nodeId, state, leaving } of status.nodes) {
        if (!leavers.includes(nodeId) || state === 'left' || leaving === true) continue
        if (!(await isCanceled(nodes, nodeId))) continue
        writeNote(shell.stderr, `the removal of ${nodeId} was canceled`)
        return exitCodes.failed
      }
    }
    bar.stop()
    for (const each of remaining())
      if (isJson) printJson(shell.stdout, { ...each, state: 'leaving', moved: null })
      else shell.stdout.write(`${each.node_id} is still leaving; "roundhouse status" shows the progress\n`)
    return exitCodes.done
  } finally {
    bar.stop()
  }
}
