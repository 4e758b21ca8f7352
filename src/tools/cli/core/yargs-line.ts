/**
 * The full command-line parser, based on yargs. It finds the subcommand and its options in any spelling, and also
 * produces help pages and usage errors from the subcommands' descriptions.
 */
import yargs, { type Argv, type Options } from 'yargs'
import { commands } from '../../../core/commands/table.ts'
import { boolean } from '../../../server/config/forms.ts'
import { helpWithCommands, topicHelp } from './command-help.ts'
import { groupHelp, overview } from './help.ts'
import { isNumberList, type ParsedLine } from './plain-line.ts'
import { type OptionSpec, type Subcommand, UsageError } from './shell.ts'
import { programName, suggest } from './usage.ts'

/** Either a help page or a subcommand to run. */
export type FoundLine =
  | { readonly help: string }
  | { readonly subcommand: Subcommand; readonly parsed: ParsedLine }

/** Joins values such as `--circle -33.4,151.2,6km` to their option, because yargs would read them as short options. */
function withNumberLists(args: readonly string[]): string[] {
  const joined: string[] = []
  for (const [index, arg] of args.entries()) {
    if (arg === '--') return [...joined, ...args.slice(index)]
    if (isNumberList(arg) && joined.at(-1)?.startsWith('--') === true) joined.push(`${joined.pop()}=${arg}`)
    else joined.push(arg)
  }
  return joined
}

/** Results come from callbacks, so yargs must not print or exit. */
function newParser(): Argv {
  return yargs()
    .scriptName(programName)
    .parserConfiguration({
      'camel-case-expansion': false,
      'parse-numbers': false,
      'parse-positional-numbers': false,
      'dot-notation': false,
      'boolean-negation': false,
    })
    .exitProcess(false)
    .version(false)
    .help(false)
}

/**
 * yargs reads every value of a flag except `true` as false, even `--nx=1`. This reads such values again as text, and
 * accepts what a boolean setting accepts. Throws UsageError.
 */
function withFlagValues(parsed: ParsedLine, args: readonly string[], { options }: Subcommand): ParsedLine {
  const specs: Record<string, Pick<OptionSpec, 'alias'>> = { ...options, help: { alias: 'h' } }
  const flags = Object.keys(specs).filter(name => parsed[name] === false)
  if (flags.length === 0) return parsed
  const texts = newParser().parseSync(withNumberLists(args))
  const values = flags.map(name => {
    const { alias = name } = specs[name]!
    const [text, ...others] = [...new Set([name, alias])].flatMap(each => texts[each] ?? [])
    if (others.length > 0)
      throw new UsageError([`--${name} is given ${others.length + 1} times: use it only once`])
    const value = boolean.parse(String(text))
    if (value === undefined)
      throw new UsageError([`--${name}: ${JSON.stringify(text)} is not ${boolean.accepted}`])
    return [name, value]
  })
  return { ...parsed, ...Object.fromEntries(values) }
}

/** Throws UsageError. */
export function yargsLine(
  args: readonly string[],
  subcommands: readonly Subcommand[],
  columns: number,
): FoundLine {
  let chosen: { subcommand: Subcommand; parsed: ParsedLine } | undefined
  const parser = newParser().option('help', { alias: 'h', type: 'boolean' })
  const add = (to: Argv, subcommand: Subcommand) =>
    to.command(
      subcommand.path.at(-1)!,
      subcommand.summary,
      builder => acceptOptions(builder, subcommand),
      parsed => {
        chosen = { subcommand, parsed: parsed as unknown as ParsedLine }
      },
    )
  for (const subcommand of subcommands) if (subcommand.path.length === 1) add(parser, subcommand)
  for (const group of groupsOf(subcommands)) {
    parser.command(group, group, builder => {
      for (const subcommand of subcommands)
        if (subcommand.path.length > 1 && subcommand.path[0] === group) add(builder, subcommand)
      return builder
    })
  }
  let failure: Error | null = null as Error | null
  try {
    parser.parse(withNumberLists(args), {}, error => {
      failure = error ?? null
    })
  } catch {
    // yargs throws on some input, such as `----`, or `--constructor`, which it finds in its own lookup tables.
    const odd = args.find(isOdd) ?? args.join(' ')
    throw new UsageError([`invalid option: ${JSON.stringify(odd.slice(0, 100))}`])
  }
  if (failure !== null) {
    throw new UsageError([
      failure.message.replace(/^Not enough arguments following: (.*)$/, '--$1 needs a value'),
    ])
  }
  if (chosen === undefined) return { help: helpOf(args, subcommands, columns) }
  const { subcommand } = chosen
  const parsed = withFlagValues(chosen.parsed, args, subcommand)
  if (parsed.help !== true) return { subcommand, parsed }
  const topic = parsed._.slice(subcommand.path.length).map(String)
  const offers = subcommand.positionals?.[0]?.offers
  // `run --help set` refers to the command, even though there is a subcommand of that name.
  if (topic.length > 0 && offers === 'commands')
    return { help: topicHelp([topic[0]!.toUpperCase()], subcommands, columns) }
  if (topic.length > 0 && offers === 'topics') return { help: topicHelp(topic, subcommands, columns) }
  return { help: helpWithCommands(subcommand, columns) }
}

/** True for dashes without a name, or for the name of an Object.prototype property. */
function isOdd(arg: string): boolean {
  const name = arg.split('=', 1)[0]!.trim().replace(/^-+/, '')
  return arg.startsWith('-') && (name === '' ? arg.trim().length > 2 : name in Object.prototype)
}

function groupsOf(subcommands: readonly Subcommand[]): Set<string> {
  return new Set(subcommands.filter(each => each.path.length > 1).map(each => each.path[0]!))
}

/** Handles a line that selects no subcommand: none was given, a group lacks its second word, or the word is unknown. */
function helpOf(args: readonly string[], subcommands: readonly Subcommand[], columns: number): string {
  const words = args.filter(arg => !arg.startsWith('-'))
  const isHelp = args.includes('--help') || args.includes('-h')
  const inGroup = words[0] !== undefined && groupsOf(subcommands).has(words[0])
  const word = inGroup ? words[1] : words[0]
  const known = subcommands
    .filter(each => !inGroup || each.path[0] === words[0])
    .map(each => (inGroup ? each.path[1]! : each.path[0]!))
  if (word !== undefined) {
    const requested = inGroup ? `${words[0]} ${word}` : word
    const list = inGroup ? `: expected one of ${known.join(', ')}` : ''
    throw new UsageError([
      `unknown subcommand ${JSON.stringify(requested)}${commandHint(word) || suggest(word, known) || list}`,
    ])
  }
  if (inGroup && isHelp) return groupHelp(words[0]!, subcommands, columns)
  if (inGroup) throw new UsageError([`${words[0]} needs a subcommand: ${known.join(' or ')}`])
  const unknown = args.find(arg => arg.startsWith('-') && arg !== '--help' && arg !== '-h')
  if (unknown !== undefined) throw new UsageError([`expected a subcommand before ${unknown}`])
  return overview(subcommands, columns)
}

/** Suggests `run` if the word is a database command, as in `roundhouse hget …`. */
function commandHint(word: string): string {
  const name = word.toUpperCase()
  return commands.has(name) ? `: to run the command, use "${programName} run ${name} …"` : ''
}

function acceptOptions(builder: Argv, subcommand: Subcommand): Argv {
  for (const [option, spec] of Object.entries(subcommand.options ?? {})) {
    builder.option(option, yargsOption(spec, subcommand.collectsErrors === true))
  }
  return builder
}

function yargsOption(spec: OptionSpec, isReadBySubcommand: boolean): Options {
  // yargs parses `--bootstrap=perhaps` as false. A subcommand that validates its own options needs the original text.
  const form: Options =
    spec.kind !== 'boolean'
      ? { type: 'string', requiresArg: true }
      : isReadBySubcommand
        ? {}
        : { type: 'boolean' }
  return { ...form, ...(spec.alias === undefined ? {} : { alias: spec.alias }) }
}
