import { shardJson } from '../../../base/api/json/status.ts'
import { slotOf } from '../../../base/api/slot.ts'
import { fetchStatus } from '../core/calls.ts'
import { colorsFor } from '../core/colors.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { printJson } from '../core/print.ts'
import { exitCodes } from '../core/shell.ts'
import { shardsTable } from './status-view.ts'

export const shardsSubcommand = clusterSubcommand({
  path: ['shards'],
  summary: 'List the shards: slots, leader, term, applied index, voters, learners',
  options: {
    key: { kind: 'text', alias: 'k', describe: 'Show only the slot and shard of this key' },
    leaderless: {
      kind: 'boolean',
      describe: 'Show only shards without a leader; exit with status 1 if there are any',
    },
  },
  examples: [
    ['shards --key "{user1}:mail"', 'find the shard and leader of a key'],
    ['shards --leaderless -o json', 'prints [] if every shard has a leader'],
  ],
  async run(nodes, input, shell) {
    const { key, leaderless } = input.options
    const { shards, lagging } = await fetchStatus(nodes)
    const slot = key === undefined ? null : slotOf(Buffer.from(String(key)))
    const shown = shards.filter(
      shard =>
        (slot === null || (slot >= shard.slotFrom && slot < shard.slotTo)) &&
        (leaderless !== true || shard.leader === ''),
    )
    if (input.options.output === 'json') printJson(shell.stdout, shown.map(shardJson))
    else {
      if (slot !== null) shell.stdout.write(`slot ${slot}\n`)
      if (shown.length > 0)
        shell.stdout.write(`${shardsTable(colorsFor(shell.stdout, shell.env), shown, lagging)}\n`)
      else if (leaderless === true) shell.stdout.write('every shard has a leader\n')
    }
    return leaderless === true && shown.length > 0 ? exitCodes.failed : exitCodes.done
  },
})
