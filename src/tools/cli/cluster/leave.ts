import { lagByNode, lagText } from '../../../base/api/health/lag.ts'
import { pause } from '../../../base/lib/clock.ts'
import { fetchStatus } from '../core/calls.ts'
import { clusterSubcommand, type Nodes } from '../core/connection.ts'
import { printJson, printResult } from '../core/print.ts'
import { detailOf, ProgressBar } from '../core/progress.ts'
import { exitCodes, type Input, type Shell, UsageError } from '../core/shell.ts'
import { pollMs, WaitingNotes } from './waiting.ts'

export const leaveSubcommand = clusterSubcommand({
  path: ['leave'],
  summary: 'Move the replicas of a node to the other nodes, then remove it',
  positionals: [{ name: 'node', kind: 'required', describe: 'The node ID, as shown by status' }],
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
    ['leave node4 --cancel', 'possible until node4 has left'],
  ],
  notes:
    '"rebalance plan --remove NODE" shows the cost and any broken rule first. The node keeps its vote in a shard until a majority of the remaining voters is in sync. Ctrl-C stops the progress display; the node continues to leave.',
  async run(nodes, input, shell) {
    const node = input.positionals[0]!
    if (input.options.cancel === true) return await cancelLeave(nodes, node, input, shell)
    const replicas = await prepareRemoval(nodes, node)
    const request = {
      nodeId: node,
      allowUnderReplicated: input.options['allow-under-replicated'] === true,
      force: input.options.force === true,
    }
    await nodes.admin('leave', request)
    return await watchLeaving(nodes, node, replicas, input.options.output === 'json', shell)
  },
})

/** Returns the number of the node's replicas. It cannot report that it has left, so this adds the others' addresses. */
export async function prepareRemoval(nodes: Nodes, node: string): Promise<number> {
  const { nodes: all } = await fetchStatus(nodes)
  nodes.also(
    all.filter(each => each.nodeId !== node && each.clientAddress !== '').map(each => each.clientAddress),
  )
  return all.find(each => each.nodeId === node)?.replicas ?? 0
}

async function cancelLeave(nodes: Nodes, nodeId: string, input: Input, shell: Shell): Promise<number> {
  const foreign = ['force', 'allow-under-replicated'].find(option => option in input.options)
  if (foreign !== undefined) throw new UsageError([`--${foreign} does not apply to --cancel`])
  await nodes.admin('cancelLeave', { nodeId })
  printResult(input, shell, { node_id: nodeId, leaving: false }, `${nodeId} stays in the cluster`)
  return exitCodes.done
}

/** A node's copy of the metadata may predate the leave, so only a current one can show that it was canceled. */
async function isCanceled(nodes: Nodes, node: string): Promise<boolean> {
  const status = await nodes.admin('status', { current: true }).catch(() => null)
  return status?.nodes.some(({ nodeId, leaving }) => nodeId === node && leaving !== true) === true
}

export async function watchLeaving(
  nodes: Nodes,
  node: string,
  replicas: number,
  isJson: boolean,
  shell: Shell,
): Promise<number> {
  const progress = new ProgressBar(shell.stdout, `${node} leaves`)
  const notes = new WaitingNotes(shell)
  let total = replicas
  let last = ''
  try {
    while (!shell.signal.aborted) {
      const status = await fetchStatus(nodes)
      const leaver = status.nodes.find(each => each.nodeId === node)
      const left = leaver === undefined || leaver.state === 'left' ? 0 : leaver.replicas
      total = Math.max(total, left)
      const isOut = leaver === undefined || leaver.state === 'left'
      const line = JSON.stringify({
        node_id: node,
        state: leaver?.state ?? 'left',
        moved: total - left,
        total,
      })
      if (isJson && line !== last) shell.stdout.write(`${line}\n`)
      last = line
      if (!isJson) {
        const detail = isOut || status.rebalance === undefined ? '' : detailOf(status.rebalance)
        progress.show({ done: total - left, total, detail })
        const held = (shard: number) => status.shards[shard]?.voters.includes(node) === true
        const lagging = status.lagging.filter(lag => lag.voter && lag.nodeId !== node && held(lag.shardId))
        if (lagging.length > 0) notes.show(`not in sync: ${lagByNode(lagging).map(lagText).join('; ')}`)
      }
      if (isOut) {
        progress.stop()
        if (!isJson) shell.stdout.write(`${node} has left\n`)
        return exitCodes.done
      }
      if (leaver.leaving !== true && (await isCanceled(nodes, node))) {
        progress.stop()
        shell.stderr.write(`the removal of ${node} was canceled\n`)
        return exitCodes.failed
      }
      await pause(pollMs, shell.signal)
    }
    progress.stop()
    if (isJson) printJson(shell.stdout, { node_id: node, state: 'leaving', moved: null, total })
    else shell.stdout.write(`${node} is still leaving; "roundhouse status" shows the progress\n`)
    return exitCodes.done
  } finally {
    progress.stop()
  }
}
