import { expectedOn } from '../../../base/api/cluster-readiness.ts'
import { replicationFactorMax } from '../../../base/api/placement.ts'
import type { StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { amount } from '../../../base/lib/plural.ts'
import { fetchStatus } from '../core/calls.ts'
import { confirmed } from '../core/confirm.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { isJson, printResult } from '../core/print.ts'
import { exitCodes } from '../core/shell.ts'
import { integerOf } from '../streams/streams.ts'
import { exitCodeAfter, followChange } from './follow-change.ts'

export const replicationFactorSubcommand = clusterSubcommand({
  path: ['replication-factor'],
  summary: 'Show or change the number of replicas per shard',
  positionals: [
    { name: 'factor', kind: 'optional', describe: `The new factor, from 1 to ${replicationFactorMax}` },
  ],
  options: {
    yes: { kind: 'boolean', describe: 'Do not ask for confirmation before lowering the factor' },
    'allow-under-replicated': {
      kind: 'boolean',
      describe: 'Raise the factor even if the cluster has fewer nodes',
    },
    force: { kind: 'boolean', describe: 'Proceed even if that breaks the rule on disk space or zones' },
  },
  examples: [['replication-factor 5', 'shows progress until every shard has five replicas']],
  notes:
    '"rebalance plan --replication-factor 5" shows the cost first. Ctrl-C stops the progress display; the change continues.',
  async run(nodes, input, shell) {
    const [text] = input.positionals
    const wanted = text === undefined ? null : integerOf(text, 'factor', 1, replicationFactorMax)
    const status = await fetchStatus(nodes)
    const current = status.replicationFactor ?? 0
    if (wanted === null) {
      printResult(input, shell, { replication_factor: current }, factorText(status, current))
      return exitCodes.done
    }
    let allowLowering = input.options.yes === true
    if (wanted < current && !allowLowering) {
      shell.stderr.write(`now:   ${factorText(status, current)}\nafter: ${factorText(status, wanted)}\n`)
      allowLowering = await confirmed('lower', shell)
      if (!allowLowering) {
        shell.stderr.write('nothing was changed\n')
        return exitCodes.failed
      }
    }
    await nodes.admin('setReplicationFactor', {
      replicationFactor: wanted,
      allowLowering,
      allowUnderReplicated: input.options['allow-under-replicated'] === true,
      force: input.options.force === true,
    })
    const unfinished = await followChange(nodes, input, shell, {
      label: `replication factor ${wanted}`,
      unit: 'shards',
      progressOf: status => (status.replicationFactor === wanted ? progressOf(status, wanted) : null),
    })
    const result = { replication_factor: wanted, previous: current, complete: unfinished === null }
    printResult(input, shell, result, unfinished ?? factorText(status, wanted))
    if (wanted !== current && !isJson(input))
      shell.stdout.write(`If the settings of a node name replication_factor, change it to ${wanted}.\n`)
    return exitCodeAfter(unfinished, shell)
  },
})

function expectedOf({ nodes }: StatusResponse, factor: number) {
  return expectedOn(
    nodes.filter(({ state }) => state !== 'joining' && state !== 'leaving'),
    factor,
  )
}

function progressOf(status: StatusResponse, factor: number) {
  const { replicas, voters } = expectedOf(status, factor)
  const done = status.shards.filter(
    shard => shard.voters.length === voters && shard.learners.length === replicas - voters,
  )
  // A new learner is listed before it has its data.
  const isFilling = status.rebalance?.state === 'running' && done.length === status.shards.length
  return { done: done.length - Number(isFilling), total: status.shards.length }
}

function factorText(status: StatusResponse, factor: number): string {
  const { replicas, voters } = expectedOf(status, factor)
  const failures = Math.floor((voters - 1) / 2)
  const limit = replicas < factor ? ' until more nodes join' : ''
  const tolerance = failures === 0 ? 'no node failure' : amount(failures, 'node failure')
  return `replication factor ${factor}: each shard has ${amount(replicas, 'replica')}${limit}, and tolerates ${tolerance}`
}
