import type { OpenSurvivors, SurvivingGroup, Survivors } from '../../../server/ports.ts'
import { colorsFor } from '../core/colors.ts'
import { confirmed } from '../core/confirm.ts'
import { outputOption } from '../core/connection.ts'
import { printJson } from '../core/print.ts'
import { exitCodes, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'

export function recoverSubcommand(open: OpenSurvivors): Subcommand {
  return {
    path: ['recover'],
    summary: 'Let one surviving node continue alone after the majority is permanently lost',
    options: {
      unsafe: { kind: 'boolean', describe: 'Confirm that acknowledged writes may be lost' },
      'data-dir': {
        kind: 'text',
        describe: 'The data directory of the surviving node, which must be stopped',
      },
      lost: { kind: 'list', describe: 'The permanently lost nodes, such as node2,node3' },
      'this-node-wins': {
        kind: 'boolean',
        describe: 'Also force shards that still have voters on other nodes, discarding their data',
      },
      yes: { kind: 'boolean', describe: 'Do not ask for confirmation' },
      ...outputOption,
    },
    examples: [
      [
        'recover --unsafe --data-dir data/node1 --lost node2,node3',
        'shows the plan and asks for confirmation',
      ],
    ],
    notes: `This is a last resort. If the disks of the lost nodes can be recovered, restart those nodes instead.
Afterward, start the node and replace or remove the lost ones: roundhouse replace node2 node2.
Never start a lost node again with its old directory: it does not know that it was removed.`,
    async run(input, shell) {
      const { unsafe, yes, output } = input.options
      // The option is a list if it was repeated.
      const lost = [input.options.lost ?? []].flat().flatMap(each => String(each).split(','))
      const path = input.options['data-dir']
      const isJson = output === 'json'
      const missing = [
        ...(unsafe === true ? [] : ['--unsafe: required to confirm that acknowledged writes may be lost']),
        ...(typeof path === 'string' && path !== '' ? [] : ['--data-dir: the directory of a stopped node']),
        ...(lost.length > 0 ? [] : ['--lost: the permanently lost nodes']),
      ]
      if (missing.length > 0) throw new UsageError(missing)
      const names = new Set(lost.map(each => each.trim()).filter(each => each !== ''))
      const survivors = await open(path as string, names, input.options['this-node-wins'] === true)
      try {
        const unknown = [...names].filter(name => !survivors.known.includes(name))
        if (unknown.length > 0)
          throw new UsageError([
            `--lost: ${unknown.join(', ')} is not known here; expected: ${survivors.known.join(', ') || 'none, because this is already the only node'}`,
          ])
        const forced = survivors.groups.filter(group => group.kind === 'forced')
        if (!isJson) shell.stdout.write(describe(survivors, shell))
        const isConfirmed = forced.length > 0 && (yes === true || (await confirmed(survivors.nodeId, shell)))
        if (isConfirmed) await survivors.force()
        if (isJson) printJson(shell.stdout, jsonOf(survivors, isConfirmed))
        else if (forced.length === 0) shell.stdout.write('nothing to force\n')
        else if (isConfirmed)
          shell.stdout.write(`done: start ${survivors.nodeId}, then replace ${[...names].join(', ')}\n`)
        else shell.stdout.write('nothing was changed\n')
        return forced.length === 0 || isConfirmed ? exitCodes.done : exitCodes.failed
      } finally {
        await survivors.close()
      }
    },
  }
}

function describe({ nodeId, clusterId, groups }: Survivors, shell: Shell): string {
  const rows = groups.map(group => [
    group.isMeta ? 'meta' : String(group.group ?? '?'),
    String(group.replica),
    String(group.term),
    String(group.lastIndex),
    String(Math.max(0, group.lastIndex - group.commit)),
    whatHappens(group),
  ])
  const head = ['SHARD', 'REPLICA', 'TERM', 'LAST ENTRY', 'UNSURE', 'WHAT HAPPENS']
  const count = groups.filter(group => group.kind === 'forced').length
  return `${nodeId} of cluster ${clusterId}

${table(colorsFor(shell.stdout, shell.env), head, rows)}

What may be lost: every write to these ${count} shards that was acknowledged by the lost nodes and never reached ${nodeId}.
A transaction across shards may then remain in only some of its shards.
What may appear: UNSURE entries (not known to be committed) will be committed, even if they were never acknowledged.
`
}

function whatHappens(group: SurvivingGroup): string {
  switch (group.kind) {
    case 'healthy':
      return 'nothing: enough voters are left'
    case 'forced':
      return `becomes the only voter; lost: ${group.lost.join(', ')}`
    case 'others':
      return `nothing: voters are left on ${group.nodes.join(', ')}; recover there, or use --this-node-wins`
    case 'unusable':
      return `nothing: not usable, ${group.reason}`
  }
}

function jsonOf({ nodeId, clusterId, groups }: Survivors, isDone: boolean): Record<string, unknown> {
  return {
    node_id: nodeId,
    cluster_id: clusterId,
    forced: isDone,
    shards: groups.map(group => ({
      shard: group.isMeta ? 'meta' : group.group,
      replica: group.replica,
      term: group.term,
      last_index: group.lastIndex,
      commit: group.commit,
      action: group.kind,
      ...(group.kind === 'forced' ? { lost: group.lost } : {}),
      ...(group.kind === 'others' ? { voters_on: group.nodes } : {}),
      ...(group.kind === 'unusable' ? { why: group.reason } : {}),
    })),
  }
}
