import { snakeJson } from '../../api/json/snake.ts'
import { AdminClient, type VerifyResponse } from '../../gen/roundhouse/v1/admin.ts'
import { fetchStatus } from '../core/calls.ts'
import { colorsFor } from '../core/colors.ts'
import { connectionOptions, Nodes, outputOption, timeoutOption } from '../core/connection.ts'
import { printJson } from '../core/print.ts'
import { ProgressBar } from '../core/progress.ts'
import { exitCodes, type Subcommand, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'

const metaShard = 4096
/** The timeout per shard. A node waits up to 30 s for a lagging replica. */
const stepMs = 60_000

export const verifySubcommand: Subcommand = {
  path: ['verify'],
  summary: 'Compare the replicas of each shard; quarantine and rebuild any that differ',
  positionals: [{ name: 'shard', kind: 'many', describe: 'Shard numbers or meta (default: all shards)' }],
  options: {
    ...outputOption,
    ...connectionOptions,
    ...timeoutOption('shard', stepMs),
  },
  examples: [
    ['verify', 'verifies all shards, one at a time'],
    ['verify 17 meta -o json', 'prints the digests of two shards'],
  ],
  notes: `Shards keep serving during verification. Exits with status 0 if all replicas are equal, 1 if some differ, and 75 if some did not respond. Nodes also verify every shard once a day (--verify-interval).`,
  async run(input, shell) {
    const nodes = Nodes.from(input, shell, stepMs)
    const isJson = input.options.output === 'json'
    const progress = new ProgressBar(shell.stdout, 'verify', 'shards')
    try {
      const { shards } = await fetchStatus(nodes)
      const wanted = input.positionals.map(each => (each === 'meta' ? metaShard : Number(each)))
      const unknown = wanted.filter(each => each !== metaShard && !(each in shards))
      if (unknown.length > 0 || wanted.some(each => !Number.isInteger(each)))
        throw new UsageError([`shard: expected 0 to ${shards.length - 1}, or meta`])
      const all = wanted.length > 0 ? wanted : [...shards.map(each => each.shardId), metaShard]
      const found: VerifyResponse[] = []
      for (const shardId of all) {
        if (shell.signal.aborted) break
        if (!isJson && shell.stdout.isTerminal)
          progress.show({ done: found.length, total: all.length, detail: '' })
        found.push(await nodes.call('read', AdminClient, admin => admin.verify, { shardId }))
      }
      progress.stop()
      if (isJson) printJson(shell.stdout, found.map(jsonOf))
      else shell.stdout.write(textOf(found, shell))
      if (found.some(each => each.verdict === 'differs')) return exitCodes.failed
      return found.some(each => each.verdict !== 'equal') ? exitCodes.tryAgain : exitCodes.done
    } finally {
      progress.stop()
      nodes.close()
    }
  },
}

const nameOf = (shard: number) => (shard === metaShard ? 'meta' : String(shard))

function textOf(found: readonly VerifyResponse[], shell: Parameters<Subcommand['run']>[1]): string {
  const unequal = found.filter(each => each.verdict !== 'equal')
  const rows = found
    .filter(each => each.verdict === 'equal')
    .reduce((sum, each) => sum + (each.replicas[0]?.rows ?? 0n), 0n)
  const equal = `${found.length - unequal.length} of ${found.length} shards: all replicas are equal, ${rows} rows\n`
  if (unequal.length === 0) return equal
  const lines = unequal.flatMap(({ shardId, index, replicas }) =>
    replicas.map(each => [
      nameOf(shardId),
      String(index),
      each.nodeId,
      String(each.replica),
      each.state,
      String(each.rows),
      each.digest === '' ? '-' : each.digest,
    ]),
  )
  const head = ['SHARD', 'ENTRY', 'NODE', 'REPLICA', 'STATE', 'ROWS', 'DIGEST']
  return `${equal}\n${table(colorsFor(shell.stdout, shell.env), head, lines)}\n
odd: differs from the majority; it is quarantined and rebuilt from the others
disputed: no majority agrees, so nothing was changed; see docs/operations/troubleshooting.md
silent: its node does not respond; waiting: it did not catch up in time; neither was compared
`
}

function jsonOf({ shardId, index, verdict, replicas }: VerifyResponse): Record<string, unknown> {
  return {
    shard: shardId === metaShard ? 'meta' : shardId,
    index: Number(index),
    verdict,
    replicas: replicas.map(each => ({ ...snakeJson(each), digest: each.digest || null })),
  }
}
