import { isDown } from '../../../base/api/health/availability.ts'
import type { StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { pause } from '../../../base/lib/clock.ts'
import { fetchStatus } from '../core/calls.ts'
import { clusterSubcommand, type Nodes } from '../core/connection.ts'
import { isJson } from '../core/print.ts'
import { interrupted, type Shell } from '../core/shell.ts'
import { prepareRemoval, watchLeaving } from './leave.ts'
import { watchRebalance } from './rebalance.ts'
import { pollMs, WaitingNotes } from './waiting.ts'

/** How long the new node may take to start and join, without --timeout. */
const joinMsDefault = 60_000

export const replaceSubcommand = clusterSubcommand({
  path: ['replace'],
  summary: 'Replace a dead node whose data is lost, and rebuild its replicas',
  positionals: [
    { name: 'dead', kind: 'required', describe: 'The ID of the dead node, as shown by status' },
    {
      name: 'new',
      kind: 'required',
      describe:
        'The same ID, to restart the node with an empty directory, or the ID of a node that has joined or is starting',
    },
  ],
  examples: [
    ['replace node2 node2', 'then start node2 with an empty directory: its replicas are rebuilt there'],
    ['replace node2 node4', 'rebuilds the replicas of node2 on node4, which has its own ID'],
  ],
  notes:
    'The old data of the dead node can never be used again. A new node gets a minute to join, or --timeout. Ctrl-C stops the progress display; the replacement continues.',
  async run(nodes, input, shell) {
    const [dead, replacement] = [input.positionals[0]!, input.positionals[1]!]
    const before = await prepareRemoval(nodes, [dead])
    const joinMs = input.options.timeout === undefined ? joinMsDefault : nodes.timeoutMs
    if (dead !== replacement && before.nodes.some(node => node.nodeId === dead && isDown(node)))
      await awaitJoin(nodes, replacement, joinMs, shell)
    const request = { nodeId: dead, replacement }
    await nodes.admin('replace', request)
    if (dead !== replacement) return await watchLeaving(nodes, [dead], before, isJson(input), shell)
    if (!isJson(input)) {
      shell.stdout.write(
        `the old data of ${dead} is discarded; start ${dead} with an empty data directory now\n`,
      )
    }
    // Another node may be lost too. The moves that wait for it are not part of this replacement.
    const isBack = ({ nodes }: StatusResponse) => nodes.find(each => each.nodeId === dead)?.state === 'alive'
    return await watchRebalance(
      nodes,
      isJson(input),
      shell,
      isBack,
      status => isBack(status) && waitsOnlyForOthers(status, dead),
    )
  },
})

/** Also returns when the time is up, so that the cluster gives its own reason for rejecting the node. */
async function awaitJoin(nodes: Nodes, node: string, waitMs: number, shell: Shell): Promise<void> {
  const notes = new WaitingNotes(shell)
  for (const deadline = performance.now() + waitMs; performance.now() < deadline; ) {
    const found = (await fetchStatus(nodes)).nodes.find(({ nodeId }) => nodeId === node)
    if (found !== undefined && found.state !== 'joining' && !isDown(found)) return
    notes.show(
      `${node} ${found === undefined || found.state === 'joining' ? 'has not joined yet' : 'is not up yet'}`,
    )
    await pause(pollMs, shell.signal)
    if (shell.signal.aborted) throw interrupted(shell.signal)
  }
}

function waitsOnlyForOthers({ rebalance, nodes }: StatusResponse, node: string): boolean {
  const canReceive = nodes.some(({ nodeId, disk }) => nodeId === node && disk === 'ok')
  return (
    canReceive &&
    rebalance?.state === 'blocked' &&
    rebalance.movesBlocked === rebalance.movesTotal - rebalance.movesDone
  )
}
