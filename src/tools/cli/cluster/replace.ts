import type { StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { isJson } from '../core/print.ts'
import { prepareRemoval, watchLeaving } from './leave.ts'
import { watchRebalance } from './rebalance.ts'

export const replaceSubcommand = clusterSubcommand({
  path: ['replace'],
  summary: 'Replace a dead node whose data is lost, and rebuild its replicas',
  positionals: [
    { name: 'dead', kind: 'required', describe: 'The ID of the dead node, as shown by status' },
    {
      name: 'new',
      kind: 'required',
      describe:
        'The same ID, to restart the node with an empty directory, or the ID of a node that has joined',
    },
  ],
  examples: [
    ['replace node2 node2', 'then start node2 with an empty directory: its replicas are rebuilt there'],
    ['replace node2 node4', 'rebuilds the replicas of node2 on node4, which has already joined'],
  ],
  notes:
    'The old data of the dead node can never be used again. Ctrl-C stops the progress display; the replacement continues.',
  async run(nodes, input, shell) {
    const [dead, replacement] = [input.positionals[0]!, input.positionals[1]!]
    const replicas = await prepareRemoval(nodes, dead)
    const request = { nodeId: dead, replacement }
    await nodes.admin('replace', request)
    if (dead !== replacement) return await watchLeaving(nodes, dead, replicas, isJson(input), shell)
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

function waitsOnlyForOthers({ rebalance, nodes }: StatusResponse, node: string): boolean {
  const canReceive = nodes.some(({ nodeId, disk }) => nodeId === node && disk === 'ok')
  return (
    canReceive &&
    rebalance?.state === 'blocked' &&
    rebalance.movesBlocked === rebalance.movesTotal - rebalance.movesDone
  )
}
