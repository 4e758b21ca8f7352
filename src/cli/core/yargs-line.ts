/**
 * The full command-line parser, based on yargs. It finds the subcommand and its options in any spelling, and also
 * produces help pages and usage errors from the subcommands' descriptions.
 */
import yargs, { type Argv, type Options } from 'yargs'
import { commands } from '../../commands/table.ts'
import { groupHelp, overview, topicHelp, verbHelp } from './help.ts'
import { isNumberList, type ParsedLine } from './plain-line.ts'
import { type OptionSpec, UsageError, type Verb } from './shell.ts'
import { programName, suggest } from './usage.ts'

/** Either a help page or a subcommand to run. */
export type FoundLine = { readonly help: string } | { readonly verb: Verb; readonly parsed: ParsedLine }

/** Joins values such as `--circle -33.4,151.2,6km` to their option, because yargs would read them as short options. */
function withNumberLists(args: readonly string[]): string[] {
  const joined: string[] = []
  for (const arg of args) {
    const last = joined.at(-1)
    if (isNumberList(arg) && last?.startsWith('--') === true && last !== '--')
      joined.push(`${joined.pop()}=${arg}`)
    else joined.push(arg)
  }
  return joined
}

/** Throws UsageError. */
export function yargsLine(args: readonly string[], verbs: readonly Verb[], columns: number): FoundLine {
  let chosen: { verb: Verb; parsed: ParsedLine } | undefined
  // Results come from the callback below, so yargs must not print or exit.
  const parser = yargs()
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
    .option('help', { alias: 'h', type: 'boolean' })
  const add = (to: Argv, verb: Verb) =>
    to.command(
      verb.path.at(-1)!,
      verb.summary,
      builder => acceptOptions(builder, verb),
      parsed => {
        chosen = { verb, parsed: parsed as unknown as ParsedLine }
      },
    )
  for (const verb of verbs) if (verb.path.length === 1) add(parser, verb)
  for (const group of groupsOf(verbs)) {
    parser.command(group, group, builder => {
      for (const verb of verbs) if (verb.path.length > 1 && verb.path[0] === group) add(builder, verb)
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
  if (chosen === undefined) return { help: helpOf(args, verbs, columns) }
  const { verb, parsed } = chosen
  if (parsed.help !== true) return { verb, parsed }
  const topic = parsed._.slice(verb.path.length).map(String)
  const offers = verb.positionals?.[0]?.offers
  // `run --help set` refers to the command, even though there is a subcommand of that name.
  if (topic.length > 0 && offers === 'commands')
    return { help: topicHelp([topic[0]!.toUpperCase()], verbs, columns) }
  if (topic.length > 0 && offers === 'topics') return { help: topicHelp(topic, verbs, columns) }
  return { help: verbHelp(verb, columns) }
}

/** True for dashes without a name, or for the name of an Object.prototype property. */
function isOdd(arg: string): boolean {
  const name = arg.split('=', 1)[0]!.trim().replace(/^-+/, '')
  return arg.startsWith('-') && (name === '' ? arg.trim().length > 2 : name in Object.prototype)
}

function groupsOf(verbs: readonly Verb[]): Set<string> {
  return new Set(verbs.filter(each => each.path.length > 1).map(each => each.path[0]!))
}

/** Handles a line that selects no subcommand: none was given, a group lacks its second word, or the word is unknown. */
function helpOf(args: readonly string[], verbs: readonly Verb[], columns: number): string {
  const words = args.filter(arg => !arg.startsWith('-'))
  const isHelp = args.includes('--help') || args.includes('-h')
  const inGroup = words[0] !== undefined && groupsOf(verbs).has(words[0])
  const word = inGroup ? words[1] : words[0]
  const known = verbs
    .filter(each => !inGroup || each.path[0] === words[0])
    .map(each => (inGroup ? each.path[1]! : each.path[0]!))
  if (word !== undefined) {
    const asked = inGroup ? `${words[0]} ${word}` : word
    const list = inGroup ? `: expected one of ${known.join(', ')}` : ''
    throw new UsageError([
      `unknown subcommand ${JSON.stringify(asked)}${commandHint(word) || suggest(word, known) || list}`,
    ])
  }
  if (inGroup && isHelp) return groupHelp(words[0]!, verbs, columns)
  if (inGroup) throw new UsageError([`${words[0]} needs a subcommand: ${known.join(' or ')}`])
  const unknown = args.find(arg => arg.startsWith('-') && arg !== '--help' && arg !== '-h')
  if (unknown !== undefined) throw new UsageError([`expected a subcommand before ${unknown}`])
  return overview(verbs, columns)
}

/** Suggests `run` if the word is a database command, as in `roundhouse hget …`. */
function commandHint(word: string): string {
  const name = word.toUpperCase()
  return commands.has(name) ? `: to run the command, use "${programName} run ${name} …"` : ''
}

function acceptOptions(builder: Argv, verb: Verb): Argv {
  for (const [option, spec] of Object.entries(verb.options ?? {})) {
    builder.option(option, yargsOption(spec, verb.collectsMistakes === true))
  }
  return builder
}

function yargsOption(spec: OptionSpec, isReadByVerb: boolean): Options {
  // yargs parses `--bootstrap=perhaps` as false. A subcommand that validates its own options needs the original text.
  const form: Options =
    spec.kind !== 'boolean' ? { type: 'string', requiresArg: true } : isReadByVerb ? {} : { type: 'boolean' }
  return { ...form, ...(spec.alias === undefined ? {} : { alias: spec.alias }) }
}
