/** The list of all commands that users can call: those of the command table, and those of the Redis protocol itself. */

import { groupBy } from '../../src/base/lib/lists.ts'
import { isServed } from '../../src/core/commands/redis/call.ts'
import { userCommands } from '../../src/core/commands/user-commands.ts'
import { familyOf } from '../../src/tools/cli/core/command-help.ts'
import { catalogOf } from '../../src/wire/resp/introspection/catalog.ts'
import { ownUsages } from '../../src/wire/resp/introspection/usages.ts'
import type { OwnCommand } from '../../src/wire/resp/own-command.ts'
import { ownCommands } from '../../src/wire/resp/own-commands.ts'
import { redisCommands } from '../wire/resp/redis-commands.ts'

/** The groups that have their own section only for the protocol's commands. */
const ownFamilies: Readonly<Record<string, string>> = {
  transactions: 'Transactions',
  pubsub: 'Pub/sub',
  server: 'Server',
  cluster: 'Cluster',
}

function usageOf({ info: { name, arity }, subcommands }: OwnCommand): string {
  if (subcommands !== undefined) return `${subcommands.join(' | ')} …`
  const usage = arity === 1 ? '' : ownUsages[name]
  if (usage === undefined)
    throw new Error(`add the arguments of ${name} to src/wire/resp/introspection/usages.ts`)
  return usage
}

/** Redis's manual describes its commands. These are newer than Redis 7.4 or behave differently, so they get a description. */
const unlikeRedis = new Set(['FLUSHALL', 'OBJECT', 'MEMORY', 'HGETDEL', 'HGETEX', 'HSETEX', 'SCRIPT'])
/** The groups in which the protocol's own commands behave as in Redis. */
const ownLikeRedis = new Set(['connection', 'list', 'sorted-set', 'pubsub', 'transactions'])
/** The protocol's commands that need only their syntax, which shows the supported subcommands. */
const plainCommands = new Set(['acl', 'cluster', 'command', 'info', 'latency', 'role', 'time'])

interface Entry {
  readonly family: string
  readonly name: string
  readonly form: string
  /** Null if the command behaves as in Redis, and empty if its syntax is enough. */
  readonly summary: string | null
  readonly protocols: keyof typeof captions
}

const captions = {
  all: [],
  redis: ['Only over the Redis protocol:'],
  others: ['Not over the Redis protocol:'],
}

function entries(): Entry[] {
  const ofTable = userCommands.map((command): Entry => {
    const { name, usage, summary } = command
    const isLikeRedis = isServed(command) && !name.includes('.') && !unlikeRedis.has(name)
    return {
      family: familyOf(command),
      name,
      form: `${name} ${usage}`.trim(),
      summary: isLikeRedis ? null : summary,
      protocols: isServed(command) ? 'all' : 'others',
    }
  })
  const ofProtocol = ownCommands.map((command): Entry => {
    const { name, group, summary } = command.info
    return {
      family:
        ownFamilies[name === 'function' ? 'server' : group] ??
        familyOf({ dataKind: 'key', redis: { group } }),
      name: name.toUpperCase(),
      form: `${name.toUpperCase()} ${usageOf(command)}`.trim(),
      summary: ownLikeRedis.has(group) ? null : plainCommands.has(name) ? '' : summary,
      protocols: 'redis',
    }
  })
  return [...ofTable, ...ofProtocol]
}

/** Returns the names of the commands that behave as in Redis, and a list that describes the others. */
function blocksOf(listed: readonly Entry[]): string[] {
  const names = listed.filter(({ summary }) => summary === null).map(({ name }) => `\`${name}\``)
  const items = listed.flatMap(({ form, summary }) =>
    summary === null ? [] : `- \`${form}\`${summary && `: ${summary}.`}`,
  )
  return [names.join(', '), items.join('\n')].filter(Boolean)
}

export function commandsTable(): string {
  return [...groupBy(entries(), ({ family }) => family)]
    .flatMap(([family, members]) => [
      `### ${family}`,
      ...Object.entries(captions).flatMap(([protocols, caption]) => {
        const listed = members.filter(each => each.protocols === protocols)
        return listed.length === 0 ? [] : [...caption, ...blocksOf(listed)]
      }),
    ])
    .join('\n\n')
}

/** The commands and subcommands of Redis that the Redis protocol does not serve. */
export function missingTable(): string {
  const served = catalogOf(ownCommands)
  const missing = [...redisCommands.keys()]
    .filter(name => !served.has(name))
    .map(name => name.toUpperCase().split('|'))
  const rows = [...groupBy(missing, ([name, subcommand]) => (subcommand === undefined ? 'Commands' : name!))]
    .sort(([a], [b]) => Number(b === 'Commands') - Number(a === 'Commands'))
    .map(([group, names]) => `| ${group} | ${names.map(words => words.at(-1)).join(', ')} |`)
  return ['| Kind | Missing |', '|---|---|', ...rows].join('\n')
}
