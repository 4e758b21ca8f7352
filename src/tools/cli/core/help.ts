/**
 * Builds the help pages from the descriptions of subcommands, as plain text wrapped to the terminal width.
 * The help of yargs is not used, because it strips indentation.
 */
import {
  exitCodesText,
  type OptionSpec,
  type Subcommand,
  type SubcommandGroup,
  subcommandGroups,
} from './shell.ts'
import { label, programName, usageOf } from './usage.ts'

// --- Pages ----------------------------------------------------------------------------------------------------------

/** What `roundhouse --help` prints. */
export function overview(
  subcommands: readonly Pick<Subcommand, 'path' | 'summary' | 'group'>[],
  columns: number,
): string {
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
          [`${programName} help commands`, 'the commands that "run" accepts, grouped by data type'],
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

/** What `roundhouse SUBCOMMAND --help` prints. `more` are further paragraphs. */
export function subcommandHelp(subcommand: Subcommand, columns: number, ...more: string[]): string {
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
    ...more,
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
export function rows(pairs: readonly (readonly [string, string])[], columns: number): string[] {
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
