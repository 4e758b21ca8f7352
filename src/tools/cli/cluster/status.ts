import { statusJson } from '../../../base/api/json/status.ts'
import { pause } from '../../../base/lib/clock.ts'
import { fetchStatus } from '../core/calls.ts'
import { colorsFor } from '../core/colors.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { columnsOf } from '../core/fit.ts'
import { clearScreen, isJson } from '../core/print.ts'
import { statusText } from './status-view.ts'

const watchMs = 1_000

export const statusSubcommand = clusterSubcommand({
  path: ['status'],
  whenOutputCloses: () => 'stop',
  maySucceedAfterSignal: ({ options }) => options.watch === true,
  summary: 'Show the health of the cluster, its nodes, shards and rebalancing',
  options: {
    shards: { kind: 'boolean', describe: 'List every shard' },
    watch: {
      kind: 'boolean',
      alias: 'w',
      describe: 'Refresh every second until Ctrl-C (in a pipe, print each change)',
    },
  },
  examples: [
    ['status --shards', 'the leader and voters of each shard'],
    ['status -o json | jq -r .verdict.state', 'healthy, degraded or unavailable'],
    ["status -o json | jq '.shards[] | select(.leader == null)'", 'shards without a leader'],
  ],
  notes:
    'The first line is the verdict: healthy, degraded or unavailable. The command also works while the meta shard has no leader; node states then come from gossip. A narrow terminal omits the addresses, zones and versions, which "roundhouse nodes" shows.',
  async run(nodes, input, shell) {
    const watch = input.options.watch === true
    const colors = colorsFor(shell.stdout, shell.env)
    let last = ''
    do {
      const status = await fetchStatus(nodes).catch(error => {
        if (!watch || !shell.signal.aborted) throw error
      })
      if (status === undefined) return
      const shown = isJson(input)
        ? JSON.stringify(statusJson(status))
        : `${statusText(colors, status, input.options.shards === true, columnsOf(shell.stdout))}${watch ? `\n\nreported by ${nodes.address}` : ''}`
      if (watch && !isJson(input) && shell.stdout.isTerminal) shell.stdout.write(`${clearScreen}${shown}\n`)
      else if (shown !== last) shell.stdout.write(`${shown}\n`)
      last = shown
      if (watch) await pause(watchMs, shell.signal)
    } while (watch && !shell.signal.aborted)
  },
})
