/** `database list` and `database change`. */
import { databaseCount, evictionPolicies, parseEviction, parseMaxSize } from '../../../base/api/databases.ts'
import { snakeJson } from '../../../base/api/json/snake.ts'
import type {
  Database,
  ChangeDatabaseResponse as DatabaseLimit,
} from '../../../base/gen/roundhouse/v1/admin.ts'
import { amount } from '../../../base/lib/plural.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { colorsFor } from '../core/colors.ts'
import { confirmed } from '../core/confirm.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import { exitCodes, type Input, UsageError } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { integerOf } from '../streams/streams.ts'

const list = clusterSubcommand({
  path: ['database', 'list'],
  summary: 'Show the keys, size, limit and evictions of each database in use',
  positionals: [],
  examples: [['database list', 'shows how full each cache is']],
  notes: 'A size with ~ is estimated from random keys. It is exact once the database has a limit.',
  async run(nodes, input, shell) {
    const response = await nodes.admin('listDatabases', {})
    const rows = response.databases.map(each => [
      each.database,
      String(each.keys),
      sizeText(each),
      each.maxBytes === 0n ? 'none' : bytesText(Number(each.maxBytes)),
      each.eviction,
      String(each.evictedKeys),
    ])
    const head = ['DATABASE', 'KEYS', 'SIZE', 'LIMIT', 'POLICY', 'EVICTIONS']
    printResult(input, shell, snakeJson(response), table(colorsFor(shell.stdout, shell.env), head, rows))
  },
})

const change = clusterSubcommand({
  path: ['database', 'change'],
  summary: 'Change the size limit or the eviction policy of a database',
  positionals: [
    { name: 'number', kind: 'required', describe: `The database, from 0 to ${databaseCount - 1}` },
  ],
  options: {
    'max-size': {
      kind: 'text',
      describe: 'Limit for its keys and values, such as 10GiB, or none',
      elsewhere: ['maxmemory'],
    },
    eviction: {
      kind: 'text',
      describe: `What happens at the limit: ${evictionPolicies.join(', ')}`,
      elsewhere: ['maxmemory-policy', 'policy'],
    },
    yes: { kind: 'boolean', describe: 'Do not ask for confirmation' },
  },
  examples: [
    ['database change 2 --max-size 10GiB --eviction allkeys-lru', 'makes database 2 a cache'],
    ['database change 2 --max-size none', 'removes its limit'],
  ],
  notes: 'An option that is left out keeps its value. Removing the limit needs no confirmation.',
  async run(nodes, input, shell) {
    const request = requestOf(input)
    const { database } = request
    if (input.options.yes !== true && request.maxBytes !== 0n) {
      const found = (await nodes.admin('listDatabases', {})).databases.find(
        each => each.database === database,
      )
      const now = found ?? { database, maxBytes: 0n, eviction: 'noeviction' }
      const content =
        found === undefined ? 'no keys' : `${amount(Number(found.keys), 'key')} in ${sizeText(found)}`
      shell.stderr.write(
        `database ${database} has ${content}\nnow:   ${limitText(now)}\nafter: ${limitText({ ...now, ...request })}\n`,
      )
      if (!(await confirmed('change', shell))) {
        shell.stderr.write('nothing was changed\n')
        return exitCodes.failed
      }
    }
    const response = await nodes.admin('changeDatabase', request)
    printResult(input, shell, snakeJson(response), `database ${database}: ${limitText(response)}`)
    if (response.warning !== undefined) shell.stderr.write(`warning: ${response.warning}\n`)
    return exitCodes.done
  },
})

export const databaseSubcommands = [list, change]

function requestOf({ positionals, options }: Input): Partial<DatabaseLimit> & { database: number } {
  const database = integerOf(positionals[0]!, 'database', 0, databaseCount - 1)
  const { 'max-size': size, eviction: policy } = options
  if (size === undefined && policy === undefined) throw new UsageError(['expected --max-size or --eviction'])
  const maxBytes = parseMaxSize(String(size))
  if (size !== undefined && maxBytes === undefined)
    throw new UsageError([`invalid --max-size '${size}': expected a size, such as 512MiB or 10GiB, or none`])
  const eviction = parseEviction(String(policy))
  if (policy !== undefined && eviction === undefined)
    throw new UsageError([`invalid --eviction '${policy}': expected ${evictionPolicies.join(', ')}`])
  return {
    database,
    ...(maxBytes !== undefined && { maxBytes: BigInt(maxBytes) }),
    ...(eviction && { eviction }),
  }
}

const sizeText = ({ bytes, estimated }: Database) => `${estimated ? '~' : ''}${bytesText(Number(bytes))}`

function limitText({ maxBytes, eviction }: DatabaseLimit): string {
  if (maxBytes === 0n) return `no limit, so nothing is evicted (${eviction})`
  const victims = `the least recently used keys${eviction === 'volatile-lru' ? ' with an expiry' : ''} are deleted`
  return `above ${bytesText(Number(maxBytes))}, ${eviction === 'noeviction' ? 'writes that add data fail' : victims} (${eviction})`
}
