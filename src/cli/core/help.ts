/**
 * Builds the help pages from the descriptions of subcommands and commands, as plain text wrapped to the terminal width.
 * The help of yargs is not used, because it strips indentation.
 */
import type { Command, RedisGroup } from '../../commands/command.ts'
import { commands } from '../../commands/table.ts'
import { userCommands } from '../../commands/user-commands.ts'
import { groupBy } from '../../lib/lists.ts'
import {
  exitCodesText,
  type OptionSpec,
  type Subcommand,
  type SubcommandGroup,
  subcommandGroups,
  UsageError,
} from './shell.ts'
import { label, programName, suggest, usageOf } from './usage.ts'

// --- Pages ----------------------------------------------------------------------------------------------------------

/** What `roundhouse --help` prints. */
export function overview(subcommands: readonly Subcommand[], columns: number): string {
  const groups = Object.keys(subcommandGroups) as SubcommandGroup[]
  const lists = groups.map(group => {
    const members = subcommands.filter(subcommand => (subcommand.group ?? 'cluster') === group)
    return [
      `${subcommandGroups[group]}:`,
      ...rows(
        members.map(subcommand => [subcommand.path.join(' '), subcommand.summary]),
        columns,
      ),
    ].join('\n')
  })
  return [
    `${programName}: a sharded, replicated key-value store and log`,
    `Usage: ${programName} SUBCOMMAND [arguments] [options]\n       ${programName}    (opens the interactive prompt)`,
    ...lists,
    [
      'More:',
      ...rows(
        [
          [`${programName} SUBCOMMAND --help`, 'arguments, options and examples of a subcommand'],
          [
            `${programName} help commands`,
            `the ${commands.size} commands that "run" accepts, grouped by data type`,
          ],
          [`${programName} help SET`, 'help for one command'],
        ],
        columns,
      ),
    ].join('\n'),
    [
      'Environment variables:',
      ...rows(
        [
          ['ROUNDHOUSE_NODE', 'default for --node'],
          ['TLS_CA_PATH', 'default for --tls-ca-path; likewise TLS_CERT_PATH and TLS_KEY_PATH'],
          ['ROUNDHOUSE_DATABASE', 'default for --database of get, set, run, watch and the prompt'],
          ['ROUNDHOUSE_HISTORY', 'history file of the prompt; empty disables the history'],
          ['NO_COLOR', 'disables colors if not empty'],
        ],
        columns,
      ),
    ].join('\n'),
    exitStatus(columns),
  ].join('\n\n')
}

/** What `roundhouse SUBCOMMAND --help` prints. */
export function subcommandHelp(subcommand: Subcommand, columns: number): string {
  const options = Object.entries(subcommand.options ?? {}).filter(([, spec]) => spec.isHidden !== true)
  const positionals = subcommand.positionals ?? []
  return [
    `Usage: ${usageOf(subcommand)}`,
    ...wrap(subcommand.summary, columns),
    ...section(
      'Arguments',
      rows(
        positionals.map(each => [label(each), each.describe]),
        columns,
      ),
    ),
    ...section('Options', rows([...options.map(optionRow), ['-h, --help', 'Show this help']], columns)),
    ...section('Examples', examplesOf([subcommand])),
    ...(subcommand.notes === undefined ? [] : [notesText(subcommand.notes, columns)]),
    ...(positionals.some(each => each.offers === 'commands') ? [commandList(columns)] : []),
    exitStatus(columns),
  ].join('\n\n')
}

/** What `roundhouse dev --help` prints: the subcommands that share a first word. */
export function groupHelp(word: string, subcommands: readonly Subcommand[], columns: number): string {
  const members = subcommands.filter(subcommand => subcommand.path.length > 1 && subcommand.path[0] === word)
  const notes = new Set(
    members.flatMap(subcommand => (subcommand.notes === undefined ? [] : [subcommand.notes])),
  )
  return [
    `Usage: ${programName} ${word} SUBCOMMAND [arguments] [options]`,
    rows(
      members.map(subcommand => [subcommand.path.join(' '), subcommand.summary]),
      columns,
    ).join('\n'),
    ...section('Examples', examplesOf(members)),
    ...[...notes].map(each => notesText(each, columns)),
    exitStatus(columns),
  ].join('\n\n')
}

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

export function familyOf({
  name,
  redis,
}: {
  readonly name: string
  readonly redis?: { readonly group: RedisGroup } | undefined
}): string {
  if (/^STREAM\./.test(name)) return 'Streams'
  if (/^GROUP\./.test(name)) return 'Consumer groups'
  if (/^(GEO|FENCE)\./.test(name)) return 'Geo objects'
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
    const page = subcommandHelp(subcommand, columns)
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

// --- Parts ----------------------------------------------------------------------------------------------------------

function optionRow([name, spec]: readonly [string, OptionSpec]): readonly [string, string] {
  const letter = spec.alias === undefined ? '    ' : `-${spec.alias}, `
  const value =
    spec.kind === 'boolean'
      ? ''
      : spec.choices !== undefined
        ? ` ${spec.choices.join('|')}`
        : ` ${valueWord(spec)}`
  const fallback = spec.fallback === undefined ? '' : ` [default: ${spec.fallback}]`
  return [`${letter}--${name}${value}`, `${spec.describe}${fallback}`]
}

function valueWord(spec: OptionSpec): string {
  return spec.isFile === true ? 'FILE' : 'VALUE'
}

function section(title: string, lines: readonly string[]): string[] {
  return lines.length === 0 ? [] : [[`${title}:`, ...lines].join('\n')]
}

function examplesOf(subcommands: readonly Subcommand[]): string[] {
  return subcommands
    .flatMap(subcommand => subcommand.examples ?? [])
    .map(([line, meaning]) => `  ${programName} ${line}\n      ${meaning}`)
}

/** A blank line ends a paragraph, and other line breaks count as spaces. Lines that start with a space are preformatted. */
function notesText(notes: string, columns: number): string {
  return notes
    .replaceAll(/(?<=^\S.*)\n(?=\S)/gm, ' ')
    .split('\n')
    .flatMap(line => (line === '' || line.startsWith(' ') ? [line] : wrap(line, columns)))
    .join('\n')
}

function exitStatus(columns: number): string {
  return wrap(`Exit status: ${exitCodesText}.`, columns).join('\n')
}

/** Lays out two columns and wraps the second. An overlong first cell gets its own line. */
function rows(pairs: readonly (readonly [string, string])[], columns: number): string[] {
  const firstMax = Math.min(34, Math.floor(columns / 2.5))
  const width = Math.max(0, ...pairs.map(([first]) => first.length).filter(length => length <= firstMax))
  return pairs.flatMap(([first, second]) => {
    const lines = wrap(second, columns - width - 4)
    const isLong = first.length > width
    const rest = isLong ? lines : lines.slice(1)
    return [
      ...(isLong ? [`  ${first}`] : [`  ${first.padEnd(width)}  ${lines[0] ?? ''}`.trimEnd()]),
      ...rest.map(line => `${' '.repeat(width + 4)}${line}`),
    ]
  })
}

function wrap(text: string, columns: number): string[] {
  const lines: string[] = []
  let line = ''
  for (const word of text.split(' ')) {
    if (line !== '' && line.length + 1 + word.length > columns) {
      lines.push(line)
      line = word
    } else line = line === '' ? word : `${line} ${word}`
  }
  return line === '' ? lines : [...lines, line]
}
