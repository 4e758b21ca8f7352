/** The help pages that describe database commands. They are separate because they load the code of every command. */

import { groupBy } from '../../../base/lib/lists.ts'
import type { Command, RedisGroup } from '../../../core/commands/command.ts'
import { commands } from '../../../core/commands/table.ts'
import { userCommands } from '../../../core/commands/user-commands.ts'
import { groupHelp, overview, rows, subcommandHelp } from './help.ts'
import { type Subcommand, UsageError } from './shell.ts'
import { programName, suggest, takesCommands } from './usage.ts'

export const helpWithCommands = (subcommand: Subcommand, columns: number) =>
  subcommandHelp(subcommand, columns, ...(takesCommands(subcommand) ? [commandList(columns)] : []))

/** What `roundhouse help SET` prints. */
export function commandHelp(command: Command): string {
  return [
    `Usage: ${programName} run ${`${command.name} ${command.usage}`.trim()}`,
    command.summary,
    `This is a ${command.access} command. ${keysText[command.keys]}.`,
  ].join('\n\n')
}

const keysText: Readonly<Record<Command['keys'], string>> = {
  none: 'It takes no key, and any node can serve it',
  first: 'The first argument is the key',
  pair: 'The first two arguments are keys',
  all: 'All arguments are keys',
  alternate: 'The arguments are key-value pairs',
  second: 'The second argument is the key',
  'behind-first': 'All arguments after the first are keys',
  counted: 'The first argument is the number of keys that follow',
  'destination-counted': 'It takes a destination key, the number of source keys, and the source keys',
  stored: 'The first argument is the key, and STORE names a destination key',
  streams: 'The keys follow STREAMS, and are followed by one ID for each',
  script: 'The second argument is the number of keys that follow it',
  'every-shard': 'It runs on every shard',
  'shard-by-shard': 'It visits the shards one at a time',
  catalogue: 'It changes the cluster metadata',
}

/** Lists the names of all commands by family. Families follow the Redis command groups. */
export function commandList(columns: number): string {
  const list = [...groupBy(userCommands, familyOf)].map(
    ([family, members]) => [family, members.map(({ name }) => name).join(' ')] as const,
  )
  return `Commands (${programName} help NAME shows details):\n${rows(list, columns).join('\n')}`
}

/** Lists all commands with their summaries. */
export function commandSummaries(columns: number): string {
  const rowOf = ({ name, summary }: Command) => [name, summary] as const
  return [...groupBy(userCommands, familyOf)]
    .map(([family, members]) => [`${family}:`, ...rows(members.map(rowOf), columns)].join('\n'))
    .join('\n\n')
}

const familyNames: Partial<Record<RedisGroup, string>> = {
  connection: 'Connection',
  string: 'Strings',
  hash: 'Hashes',
  list: 'Lists',
  set: 'Sets',
  'sorted-set': 'Sorted sets',
  stream: 'Stream keys',
  bitmap: 'Bitmaps',
  hyperloglog: 'HyperLogLog',
  scripting: 'Scripts',
  geo: 'Geospatial indexes',
}

const dataKindNames = { stream: 'Streams', group: 'Consumer groups', geo: 'Geo objects' }

export function familyOf({
  dataKind,
  redis,
}: Pick<Command, 'dataKind'> & { readonly redis?: { readonly group: RedisGroup } | undefined }): string {
  if (dataKind !== 'key') return dataKindNames[dataKind]
  return (redis && familyNames[redis.group]) ?? 'Keys'
}

/**
 * Returns the page for `words`: the overview if empty, a subcommand, a group of subcommands, `commands`, or a command.
 * Case breaks ties: SET is the command and set is the subcommand. Throws UsageError.
 */
export function topicHelp(
  words: readonly string[],
  subcommands: readonly Subcommand[],
  columns: number,
): string {
  const [first] = words
  if (first === undefined) return overview(subcommands, columns)
  const subcommand = subcommands.find(each => each.path.join(' ') === words.join(' '))
  if (subcommand !== undefined) {
    const command = commands.get(first.toUpperCase())
    const page = helpWithCommands(subcommand, columns)
    return command === undefined || words.length > 1
      ? page
      : `${page}\n\nFor the underlying command: ${programName} help ${command.name}`
  }
  if (words.length === 1) {
    if (subcommands.some(each => each.path.length > 1 && each.path[0] === first))
      return groupHelp(first, subcommands, columns)
    if (first.toLowerCase() === 'commands') return commandSummaries(columns)
    const command = commands.get(first.toUpperCase())
    if (command !== undefined && command.isInternal !== true) return commandHelp(command)
  }
  const known = [...subcommands.map(each => each.path.join(' ')), 'commands', ...commands.keys()]
  throw new UsageError([`no help on ${JSON.stringify(words.join(' '))}${suggest(words.join(' '), known)}`])
}
