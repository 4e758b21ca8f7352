import { jsonOf as jsonOfBytes } from '../../../base/api/json/bytes.ts'
import { snakeJson } from '../../../base/api/json/snake.ts'
import { isTransient } from '../../../base/errors.ts'
import type { VerifyResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { type Bytes, fromLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import type { CheckPage } from '../../../core/commands/server/check-shard.ts'
import { fetchStatus } from '../core/calls.ts'
import { colorsFor } from '../core/colors.ts'
import { connectionOptions, Nodes, outputOption, timeoutOption } from '../core/connection.ts'
import { printJson } from '../core/print.ts'
import { ProgressBar } from '../core/progress.ts'
import { exitCodes, interrupted, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { type Damage, findDamage, type ReadPage } from './find-damage.ts'

const metaShard = 4096
/** The timeout per shard. A node waits up to 30 s for a lagging replica. */
const stepMs = 60_000

interface Verified extends VerifyResponse {
  readonly damaged: readonly Damage[]
  /** Why the shard's keys could not be checked. */
  readonly unchecked: Error | null
}

export const verifySubcommand: Subcommand = {
  path: ['verify'],
  summary: 'Compare the replicas of each shard, rebuild any that differ, and find damaged keys',
  positionals: [{ name: 'shard', kind: 'many', describe: 'Shard numbers or meta (default: all shards)' }],
  options: {
    ...outputOption,
    ...connectionOptions,
    ...timeoutOption('shard', stepMs),
  },
  examples: [
    ['verify', 'verifies all shards, one at a time'],
    ['verify 7 meta -o json', 'prints the digests of two shards'],
  ],
  notes: `Shards keep serving during verification. Exits with status 0 if all replicas are equal, 1 if some differ or a key is damaged, and 75 if some did not respond. Nodes also compare the replicas once a day (--verify-interval).`,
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
      const found: Verified[] = []
      for (const shardId of all) {
        if (shell.signal.aborted) throw interrupted(shell.signal)
        if (!isJson && shell.stdout.isTerminal)
          progress.show({ done: found.length, total: all.length, detail: '' })
        const compared = await nodes.admin('verify', { shardId })
        found.push({ ...compared, ...(await checkKeys(nodes, shardId)) })
      }
      progress.stop()
      if (isJson) printJson(shell.stdout, found.map(jsonOf))
      else shell.stdout.write(textOf(found, shell) + damageText(found, shell))
      if (found.some(each => each.verdict === 'differs' || each.damaged.length > 0)) return exitCodes.failed
      if ((await fetchStatus(nodes)).shards.length !== shards.length) {
        shell.stderr.write(
          'the shards have doubled meanwhile, so some keys were not verified; run it again\n',
        )
        return exitCodes.tryAgain
      }
      return found.some(each => each.verdict !== 'equal' || isTransient(each.unchecked))
        ? exitCodes.tryAgain
        : exitCodes.done
    } finally {
      progress.stop()
      nodes.close()
    }
  },
}

async function checkKeys(nodes: Nodes, shard: number): Promise<Pick<Verified, 'damaged' | 'unchecked'>> {
  const read: ReadPage = async cursor => {
    const args = cursor === null ? [] : [JSON.stringify(cursor)]
    const { response } = await nodes.run('SHARD.CHECK', [String(shard), ...args])
    return JSON.parse(toUtf8(response!.value as Bytes)) as CheckPage
  }
  try {
    return { damaged: shard === metaShard ? [] : await findDamage(read), unchecked: null }
  } catch (error) {
    if (isTransient(error)) return { damaged: [], unchecked: error as Error }
    throw error
  }
}

function damageText(found: readonly Verified[], shell: Shell): string {
  const unchecked = found.filter(each => each.unchecked !== null)
  const note =
    unchecked.length === 0
      ? ''
      : `the keys of ${unchecked.length} shards were not checked: ${unchecked[0]!.unchecked!.message}\n`
  const ownerText = ({ kind, name }: Pick<Damage, 'kind' | 'name'>) =>
    `${kind} ${JSON.stringify(jsonOfName(name))}`
  const lines = found.flatMap(({ shardId, damaged }) =>
    damaged.map(each => [
      String(shardId),
      String(each.database),
      ownerText(each),
      [each.why, each.sharedWith && `it shares its rows with ${ownerText(each.sharedWith)}`]
        .filter(Boolean)
        .join('; '),
    ]),
  )
  if (lines.length === 0) return note
  const head = ['SHARD', 'DATABASE', 'DAMAGED', 'PROBLEM']
  return `${note}\n${table(colorsFor(shell.stdout, shell.env), head, lines)}\n
Before you delete anything that shares its rows, see "Damaged keys" in docs/operations/troubleshooting.md
`
}

const jsonOfName = (name: string) => jsonOfBytes(fromLatin1(name))
const nameOf = (shard: number) => (shard === metaShard ? 'meta' : String(shard))

function textOf(found: readonly VerifyResponse[], shell: Shell): string {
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

function jsonOf({
  shardId,
  index,
  verdict,
  replicas,
  damaged,
  unchecked,
}: Verified): Record<string, unknown> {
  return {
    shard: shardId === metaShard ? 'meta' : shardId,
    index: Number(index),
    verdict,
    replicas: replicas.map(each => ({ ...snakeJson(each), digest: each.digest || null })),
    damaged:
      unchecked !== null
        ? null
        : damaged.map(({ kind, database, name, why, sharedWith }) => ({
            kind,
            database,
            name: jsonOfName(name),
            problem: why,
            shared_with: sharedWith && { kind: sharedWith.kind, name: jsonOfName(sharedWith.name) },
          })),
  }
}
