import { rebalanceJson } from '../../api/json/status.ts'
import type { StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { pause } from '../../lib/clock.ts'
import { fetchStatus, rebalance } from '../core/calls.ts'
import { colorsFor } from '../core/colors.ts'
import { connectionOptions, type Nodes, outputOption, withNodes } from '../core/connection.ts'
import { isJson, printAnswer } from '../core/print.ts'
import { detailOf, Progress } from '../core/progress.ts'
import { exitCodes, type Shell, type Verb } from '../core/shell.ts'
import { rebalanceText } from './status-view.ts'

const watchMs = 500
/** A new node is a member before the plan counts it: idle must last for this long, or the replicas lie evenly. */
const settledMs = 4_000

export const rebalanceVerb: Verb = {
  path: ['rebalance'],
  summary: 'Show, watch, pause or resume the moving of replicas',
  positionals: [
    {
      name: 'action',
      kind: 'optional',
      describe: 'show (as without), pause or resume',
      choices: ['show', 'pause', 'resume'],
    },
  ],
  options: {
    watch: { kind: 'boolean', alias: 'w', describe: 'A progress bar until the cluster is balanced' },
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ['rebalance --watch', 'after dev add-node'],
    ['rebalance pause', 'moves under way are finished, no new one begins'],
  ],
  run: (input, shell) =>
    withNodes(input, shell, async nodes => {
      const action = (input.positionals[0] ?? 'show') as 'show' | 'pause' | 'resume'
      if (action !== 'show' || input.options.watch !== true) {
        const state = await rebalance(nodes, action)
        const text = rebalanceText(colorsFor(shell.stdout, shell.env), state)
        printAnswer(input, shell, rebalanceJson(state), text)
      }
      if (input.options.watch === true) await watchRebalance(nodes, isJson(input), shell)
    }),
}

/** Shows the bar until nothing is to be moved, and `isReady` too, where it is given. */
export async function watchRebalance(
  nodes: Nodes,
  isJson: boolean,
  shell: Shell,
  isReady: (status: StatusResponse) => boolean = () => true,
): Promise<number> {
  const progress = new Progress(shell.stdout, 'rebalance')
  let idleSince: number | null = null
  let last = ''
  try {
    while (!shell.signal.aborted) {
      const status = await fetchStatus(nodes)
      const state = status.rebalance
      if (state === undefined) throw new Error(`${nodes.address} answered without a rebalance status`)
      const line = JSON.stringify(rebalanceJson(state))
      if (isJson && line !== last) shell.stdout.write(`${line}\n`)
      last = line
      const hasNothing = state.state === 'idle' || (state.state === 'paused' && state.movesTotal === 0)
      const isIdle = hasNothing && isQuiet(status) && isReady(status)
      idleSince = isIdle ? (idleSince ?? Date.now()) : null
      if (!isJson && !hasNothing) {
        progress.show({ done: state.movesDone, total: state.movesTotal, detail: detailOf(state) })
      }
      if (idleSince !== null && (isEven(status) || Date.now() - idleSince >= settledMs)) {
        progress.stop()
        const paused = state.state === 'paused' ? ' (and moves are paused)' : ''
        if (!isJson) shell.stdout.write(`balanced: nothing to move${paused}\n`)
        return exitCodes.done
      }
      await pause(watchMs, shell.signal)
    }
    return exitCodes.done
  } finally {
    progress.stop()
  }
}

/** No node is joining or leaving. */
function isQuiet(status: StatusResponse): boolean {
  return status.nodes.every(node => node.state !== 'joining' && node.state !== 'leaving')
}

/** Every node holds its share or less, within the bound of the placement, for nodes of one weight. */
function isEven(status: StatusResponse): boolean {
  const members = status.nodes.filter(node => node.state !== 'left')
  const mean = members.reduce((sum, node) => sum + node.replicas, 0) / members.length
  return members.every(node => node.replicas <= Math.max(Math.ceil(mean), Math.floor(1.1 * mean)))
}
