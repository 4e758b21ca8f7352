import { stopText } from '../../../base/api/health/lag.ts'
import { lagJson } from '../../../base/api/json/status.ts'
import { hasCode, isTransient } from '../../../base/errors.ts'
import type { StopBlocker } from '../../../base/gen/roundhouse/v1/admin.ts'
import { pause } from '../../../base/lib/clock.ts'
import { clusterSubcommand, type Nodes } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import { exitCodes, interrupted, type Shell } from '../core/shell.ts'
import { pollMs, WaitingNotes } from './waiting.ts'

export const canStopSubcommand = clusterSubcommand({
  path: ['can-stop'],
  summary: 'Check that every shard keeps a majority in sync without a node (exit status 0 or 1)',
  positionals: [{ name: 'node', kind: 'required', describe: 'The node ID, as shown by status' }],
  options: {
    wait: {
      kind: 'boolean',
      describe: 'Wait until the node can stop; without --timeout, for as long as that takes',
    },
  },
  examples: [['can-stop node2 --wait', 'before stopping node2 in a rolling restart']],
  notes:
    'The check reserves nothing, so check and stop one node at a time. It does not wait for a node that is one of fewer than three voters of a shard. A node that reaches no majority gives no verdict about others.',
  async run(nodes, input, shell) {
    const node = input.positionals[0]!
    const waitMs = input.options.timeout === undefined ? Number.POSITIVE_INFINITY : nodes.timeoutMs
    const blockers = await (input.options.wait === true
      ? waitFor(nodes, node, waitMs, shell)
      : check(nodes, node))
    const canStop = blockers.length === 0
    const json = {
      node_id: node,
      can_stop: canStop,
      blockers: blockers.map(({ shardId, reason, lagging }) => ({
        shard_id: shardId,
        reason,
        lagging: lagging.map(lagJson),
      })),
    }
    printResult(input, shell, json, canStop ? `${node} can stop` : `${node} is needed: ${stopText(blockers)}`)
    return canStop ? exitCodes.done : exitCodes.failed
  },
})

async function check(nodes: Nodes, nodeId: string): Promise<readonly StopBlocker[]> {
  return (await nodes.admin('checkStop', { nodeId })).blockers
}

async function waitFor(
  nodes: Nodes,
  node: string,
  waitMs: number,
  shell: Shell,
): Promise<readonly StopBlocker[]> {
  const deadline = performance.now() + waitMs
  const notes = new WaitingNotes(shell)
  for (;;) {
    try {
      const blockers = await check(nodes, node)
      const isFinal = blockers.length === 0 || blockers.some(({ reason }) => reason === 'only_voter')
      if (isFinal || performance.now() >= deadline) return blockers
      notes.show(stopText(blockers))
    } catch (error) {
      // The node that is queried may be the one that has just been restarted.
      if (!isTransient(error) || shell.signal.aborted || performance.now() >= deadline) throw error
      notes.show(hasCode(error, 'NO_MAJORITY') ? error.message : 'no node responds yet')
    }
    await pause(pollMs, shell.signal)
    if (shell.signal.aborted) throw interrupted(shell.signal)
  }
}
