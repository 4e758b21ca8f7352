/** The list of all commands that users can call: those of the command table, and those of the Redis protocol itself. */
import { familyOf } from '../../src/cli/core/help.ts'
import { isServed } from '../../src/commands/redis/call.ts'
import { userCommands } from '../../src/commands/user-commands.ts'
import type { OwnCommand } from '../../src/wire/resp/own-command.ts'
import { ownCommands } from '../../src/wire/resp/own-commands.ts'

const keys = 'key [key …]'
const channels = 'channel [channel …]'

/** The arguments of the protocol's own commands, except for those with subcommands or without arguments. */
const usages: Readonly<Record<string, string>> = {
  hello: '[2 | 3 [AUTH user password] [SETNAME name]]',
  auth: '[user] password',
  quit: '',
  info: '[section …]',
  bgsave: '',
  wait: 'followers milliseconds',
  waitaof: 'local followers milliseconds',
  move: 'key database',
  select: 'database',
  swapdb: 'database database',
  watch: keys,
  blpop: `${keys} seconds`,
  brpop: `${keys} seconds`,
  blmove: 'source destination LEFT | RIGHT LEFT | RIGHT seconds',
  brpoplpush: 'source destination seconds',
  blmpop: `seconds numkeys ${keys} LEFT | RIGHT [COUNT count]`,
  bzpopmin: `${keys} seconds`,
  bzpopmax: `${keys} seconds`,
  bzmpop: `seconds numkeys ${keys} MIN | MAX [COUNT count]`,
  subscribe: channels,
  psubscribe: 'pattern [pattern …]',
  ssubscribe: channels,
  unsubscribe: '[channel …]',
  punsubscribe: '[pattern …]',
  sunsubscribe: '[channel …]',
  publish: 'channel message',
  spublish: 'channel message',
}

/** The groups that have their own section only for the protocol's commands. */
const ownFamilies: Readonly<Record<string, string>> = {
  transactions: 'Transactions',
  pubsub: 'Pub/sub',
  server: 'Server',
  cluster: 'Cluster',
}

function usageOf({ info: { name, arity }, subcommands }: OwnCommand): string {
  if (subcommands !== undefined) return `${subcommands.join(' | ')} …`
  const usage = arity === 1 ? '' : usages[name]
  if (usage === undefined) throw new Error(`add the arguments of ${name} to test/docs/commands.ts`)
  return usage
}

export function commandsTable(): string {
  const cell = (text: string) => text.replaceAll('|', '\\|')
  const families = new Map<string, string[]>()
  const add = (family: string, form: string, summary: string, protocols: string) => {
    const row = `| \`${cell(form.trim())}\` | ${cell(summary)} | ${protocols} |`
    families.set(family, [...(families.get(family) ?? []), row])
  }
  for (const command of userCommands) {
    const { name, usage, summary } = command
    add(familyOf(command), `${name} ${usage}`, summary, isServed(command) ? 'all' : 'not Redis')
  }
  for (const command of ownCommands) {
    const { name, group, summary } = command.info
    const family = ownFamilies[group] ?? familyOf({ name, redis: { group } })
    add(family, `${name.toUpperCase()} ${usageOf(command)}`, summary, 'Redis')
  }
  const head = '| Command | Description | Protocols |\n|---|---|---|'
  return [...families].map(([family, rows]) => `### ${family}\n\n${head}\n${rows.join('\n')}`).join('\n\n')
}
