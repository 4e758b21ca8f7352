/**
 * Generates completion scripts for bash, zsh and fish from the subcommands' descriptions. The scripts are
 * self-contained, so pressing Tab does not start the CLI, and they must be regenerated after an upgrade.
 *
 * Each script first finds the subcommand (one or two words, skipping options and their values). It then offers the
 * first that applies: values of the option before the cursor, options after a dash, or values of the current positional
 * argument.
 */
import { userCommands } from '../../../core/commands/user-commands.ts'
import { exitCodes, type OptionSpec, type Positional, type Subcommand } from './shell.ts'
import { programName } from './usage.ts'

const shells = ['bash', 'zsh', 'fish'] as const
type ShellName = (typeof shells)[number]

/** `subcommands` returns all subcommands, including this one. */
export function completionSubcommand(subcommands: () => readonly Subcommand[]): Subcommand {
  return {
    path: ['completion'],
    group: 'tools',
    summary: 'Print a shell completion script',
    positionals: [{ name: 'shell', kind: 'required', describe: 'bash, zsh or fish', choices: shells }],
    examples: [
      ['completion bash >> ~/.bashrc', 'or: source <(roundhouse completion bash)'],
      ['completion zsh >> ~/.zshrc', 'after compinit; or save it as _roundhouse on the fpath'],
      ['completion fish > ~/.config/fish/completions/roundhouse.fish', 'takes effect immediately'],
    ],
    notes:
      'The scripts complete the command "roundhouse". In a checkout, first run: alias roundhouse="$PWD/roundhouse".',
    async run(input, shell) {
      shell.stdout.write(completionScript(input.positionals[0] as ShellName, subcommands()))
      return exitCodes.done
    },
  }
}

export function completionScript(shell: ShellName, subcommands: readonly Subcommand[]): string {
  const table = tableOf(subcommands)
  return shell === 'bash' ? bashScript(table) : shell === 'zsh' ? zshScript(table) : fishScript(table)
}

// --- The table ------------------------------------------------------------------------------------------------------

export interface CompletionTable {
  readonly subcommands: readonly SubcommandRow[]
  /** The first words of two-word subcommands. */
  readonly groups: readonly string[]
  /** The first words of all subcommands. */
  readonly first: readonly string[]
  /** Every spelling of every option that takes a value, across all subcommands. */
  readonly withValue: readonly string[]
  readonly commands: readonly string[]
  readonly topics: readonly string[]
}

interface SubcommandRow {
  /** For example, `dev start`. */
  readonly name: string
  readonly summary: string
  readonly options: readonly OptionRow[]
  readonly positionals: readonly Positional[]
}

interface OptionRow {
  readonly long: string
  readonly letter: string | null
  readonly takesValue: boolean
  readonly spec: OptionSpec
}

export function tableOf(subcommands: readonly Subcommand[]): CompletionTable {
  const rows = subcommands.map(subcommand => ({
    name: subcommand.path.join(' '),
    summary: subcommand.summary,
    positionals: subcommand.positionals ?? [],
    options: Object.entries({ ...subcommand.options, help: helpOption })
      .filter(([, spec]) => spec.isHidden !== true)
      .map(([long, spec]) => ({
        long,
        letter: spec.alias ?? null,
        takesValue: spec.kind !== 'boolean',
        spec,
      })),
  }))
  const withValue = rows.flatMap(row => row.options.filter(option => option.takesValue).flatMap(spellings))
  const names = userCommands.map(each => each.name)
  return {
    subcommands: rows,
    groups: [...new Set(subcommands.filter(each => each.path.length > 1).map(each => each.path[0]!))],
    first: [...new Set(subcommands.map(each => each.path[0]!))],
    withValue: [...new Set(withValue)],
    commands: names,
    topics: [...new Set([...subcommands.map(each => each.path[0]!), 'commands']), ...names],
  }
}

const helpOption: OptionSpec = { kind: 'boolean', alias: 'h', describe: 'Show this help' }

function spellings({ long, letter }: OptionRow): string[] {
  return [`--${long}`, ...(letter === null ? [] : [`-${letter}`])]
}

type Offer =
  | { readonly kind: 'files' }
  | { readonly kind: 'words'; readonly words: readonly string[]; readonly isUpper: boolean }

/** The completions for a positional argument, or null if it is free-form. */
export function offerOf(table: CompletionTable, { choices, offers }: Positional): Offer | null {
  if (choices !== undefined) return { kind: 'words', words: choices, isUpper: false }
  if (offers === 'files') return { kind: 'files' }
  if (offers === 'commands') return { kind: 'words', words: table.commands, isUpper: true }
  if (offers === 'topics') return { kind: 'words', words: table.topics, isUpper: true }
  return null
}

// --- bash (3.2 and later, for macOS) --------------------------------------------------------------------------------

function bashScript(table: CompletionTable): string {
  return `# bash completion for ${programName}, generated by "${programName} completion bash"
_${programName}() {
  local cur=\${COMP_WORDS[COMP_CWORD]} subcommand='' value='' word i place=0 isPlain=''
  COMPREPLY=()
  for ((i = 1; i < COMP_CWORD; i++)); do
    word=\${COMP_WORDS[i]}
${wordSteps(table, bashOffer)}
  if [[ -z $isPlain && $cur == -* ]]; then
    case $subcommand in
${table.subcommands
  .map(
    subcommand =>
      `      ${quote(subcommand.name)}) _${programName}_words ${quote(subcommand.options.map(each => `--${each.long}`).join(' '))} ;;`,
  )
  .join('\n')}
    esac
    return
  fi
  case "$subcommand:$place" in
    :0) _${programName}_words ${quote(table.first.join(' '))} ;;
${table.groups.map(group => `    ${group}:0) _${programName}_words ${quote(secondWords(table, group).join(' '))} ;;`).join('\n')}
${argumentCases(table, bashOffer)}
  esac
}
# Commands match in uppercase or lowercase.
_${programName}_words() {
  if [[ $2 == upper && $cur == [a-z]* ]]; then
    COMPREPLY=($(compgen -W "$(printf '%s' "$1" | tr '[:upper:]' '[:lower:]')" -- "$cur"))
  else
    COMPREPLY=($(compgen -W "$1" -- "$cur"))
  fi
}
complete -o bashdefault -F _${programName} ${programName}
`
}

function bashOffer(offer: Offer): string {
  if (offer.kind === 'files') return 'COMPREPLY=($(compgen -f -- "$cur"))'
  return `_${programName}_words ${quote(offer.words.join(' '))}${offer.isUpper ? ' upper' : ''}`
}

function secondWords(table: CompletionTable, group: string): string[] {
  return table.subcommands.flatMap(({ name }) =>
    name.startsWith(`${group} `) ? [name.slice(group.length + 1)] : [],
  )
}

/** The bash and zsh code that scans the words before the cursor. After an option, only its values are offered. */
function wordSteps(table: CompletionTable, write: (offer: Offer) => string): string {
  return `    if [[ -n $value ]]; then value=''; continue; fi
    if [[ -z $isPlain && $word == -* ]]; then
      case $word in
        --) isPlain=1 ;;
        ${table.withValue.join('|')}) value=$word ;;
      esac
      continue
    fi
    if [[ -z $subcommand ]]; then subcommand=$word; continue; fi
    case $subcommand in
      ${table.groups.join('|')}) subcommand="$subcommand $word" ;;
      *) place=$((place + 1)) ;;
    esac
  done
  if [[ -n $value ]]; then
    case "$subcommand:$value" in
${valueCases(table, write)}
    esac
    return
  fi`
}

/** Emits `'set:--file') … ;;` for every option whose values can be completed. */
function valueCases(table: CompletionTable, write: (offer: Offer) => string): string {
  const cases = table.subcommands.flatMap(subcommand =>
    subcommand.options.flatMap(option => {
      const { choices, isFile } = option.spec
      if (choices === undefined && isFile !== true) return []
      const patterns = spellings(option)
        .map(each => quote(`${subcommand.name}:${each}`))
        .join('|')
      const offer: Offer =
        choices === undefined ? { kind: 'files' } : { kind: 'words', words: choices, isUpper: false }
      return [`      ${patterns}) ${write(offer)} ;;`]
    }),
  )
  return cases.join('\n')
}

/** Emits `'run:0') … ;;` for every argument that can be completed. A variadic argument matches every position. */
function argumentCases(table: CompletionTable, write: (offer: Offer) => string): string {
  const cases = table.subcommands.flatMap(subcommand =>
    subcommand.positionals.flatMap((positional, index) => {
      const offer = offerOf(table, positional)
      if (offer === null) return []
      const pattern =
        positional.kind === 'many' ? `${quote(`${subcommand.name}:`)}*` : quote(`${subcommand.name}:${index}`)
      return [`    ${pattern}) ${write(offer)} ;;`]
    }),
  )
  return cases.join('\n')
}

// --- zsh ------------------------------------------------------------------------------------------------------------

function zshScript(table: CompletionTable): string {
  const described = (pairs: readonly (readonly [string, string])[]) =>
    pairs.map(([word, text]) => quote(`${word.replaceAll(':', '\\:')}:${text}`)).join(' ')
  const firstWords = table.first.map((word): readonly [string, string] => {
    const own = table.subcommands.find(subcommand => subcommand.name === word)
    return [word, own?.summary ?? secondWords(table, word).join(', ')]
  })
  return `#compdef ${programName}
# zsh completion for ${programName}, generated by "${programName} completion zsh"
_${programName}() {
  local cur=\${words[CURRENT]} subcommand='' value='' word isPlain=''
  local -i i place=0
  local -a offers
  for ((i = 2; i < CURRENT; i++)); do
    word=\${words[i]}
${wordSteps(table, zshOffer)}
  if [[ -z $isPlain && $cur == -* ]]; then
    case $subcommand in
${table.subcommands
  .map(subcommand => {
    const options = subcommand.options.map((each): readonly [string, string] => [
      `--${each.long}`,
      each.spec.describe,
    ])
    return `      ${quote(subcommand.name)}) offers=(${described(options)}) ;;`
  })
  .join('\n')}
    esac
    _describe -o option offers
    return
  fi
  case "$subcommand:$place" in
    :0) offers=(${described(firstWords)}); _describe subcommand offers ;;
${table.groups
  .map(group => {
    const pairs = secondWords(table, group).map((word): readonly [string, string] => [
      word,
      table.subcommands.find(subcommand => subcommand.name === `${group} ${word}`)!.summary,
    ])
    return `    ${group}:0) offers=(${described(pairs)}); _describe subcommand offers ;;`
  })
  .join('\n')}
${argumentCases(table, zshOffer)}
  esac
}
if [[ $funcstack[1] == _${programName} ]]; then _${programName} "$@"; else compdef _${programName} ${programName}; fi
`
}

function zshOffer(offer: Offer): string {
  if (offer.kind === 'files') return '_files'
  const match = offer.isUpper ? "-M 'm:{a-z}={A-Z}' " : ''
  return `compadd ${match}-- ${offer.words.join(' ')}`
}

// --- fish -----------------------------------------------------------------------------------------------------------

function fishScript(table: CompletionTable): string {
  const at = (subcommand: string, location: string) =>
    `-n ${quote(`__${programName}_at ${quoteInner(subcommand)} ${location}`)}`
  const line = (rest: string) => `complete -c ${programName} ${rest}`
  const lines = [
    line('-f'),
    ...table.first.map(word => {
      const own = table.subcommands.find(subcommand => subcommand.name === word)
      return line(
        `${at('', '0')} -a ${word} -d ${fishQuote(own?.summary ?? secondWords(table, word).join(', '))}`,
      )
    }),
    ...table.groups.flatMap(group =>
      secondWords(table, group).map(word => {
        const { summary } = table.subcommands.find(subcommand => subcommand.name === `${group} ${word}`)!
        return line(`${at(group, '0')} -a ${word} -d ${fishQuote(summary)}`)
      }),
    ),
    ...table.subcommands.flatMap(subcommand => [
      ...subcommand.options.map(option => {
        const letter = option.letter === null ? '' : ` -s ${option.letter}`
        const { choices, isFile } = option.spec
        const value = !option.takesValue
          ? ''
          : choices !== undefined
            ? ` -x -a ${fishQuote(choices.join(' '))}`
            : isFile === true
              ? ' -r -F'
              : ' -x'
        return line(
          `${at(subcommand.name, 'any')} -l ${option.long}${letter}${value} -d ${fishQuote(option.spec.describe)}`,
        )
      }),
      ...subcommand.positionals.flatMap((positional, index) => {
        const offer = offerOf(table, positional)
        if (offer === null) return []
        const where = at(subcommand.name, positional.kind === 'many' ? 'any' : String(index))
        return [
          line(offer.kind === 'files' ? `${where} -F` : `${where} -a ${fishQuote(offer.words.join(' '))}`),
        ]
      }),
    ]),
  ]
  return `# fish completion for ${programName}, generated by "${programName} completion fish"
# True if the cursor is at argument position $argv[2] of the subcommand $argv[1].
function __${programName}_at
  set -l subcommand
  set -l place 0
  set -l value ''
  for word in (commandline -opc)[2..-1]
    if test -n "$value"
      set value ''
      continue
    end
    switch $word
      case ${table.withValue.join(' ')}
        set value $word
      case '-*'
      case '*'
        if test -z "$subcommand"
          set subcommand $word
        else if contains -- "$subcommand" ${table.groups.join(' ')}
          set subcommand "$subcommand $word"
        else
          set place (math $place + 1)
        end
    end
  end
  test "$subcommand" = "$argv[1]"; and test "$argv[2]" = any -o "$argv[2]" = "$place"
end
${lines.join('\n')}
`
}

/** Single-quotes a string for any of the three shells. */
function quote(text: string): string {
  return `'${text.replaceAll("'", "'\\''")}'`
}

/** Quotes a string that will be embedded in another quoted string. */
function quoteInner(text: string): string {
  return `"${text}"`
}

/** In fish, a backslash is an escape character even inside single quotes. */
function fishQuote(text: string): string {
  return `'${text.replaceAll('\\', '\\\\').replaceAll("'", "\\'")}'`
}
