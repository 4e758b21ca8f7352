/**
 * Turns a command line into an exit status: parses it, validates it against the subcommand's description, and runs the
 * subcommand. Arguments and values stay strings, so `set 007 1e3` stores `1e3` under `007`.
 */
import { sourceStack } from '../../../base/lib/source-stack.ts'
import { runWatchingOutput } from './closed-output.ts'
import { type Colors, colorsFor } from './colors.ts'
import { type ParsedLine, plainHelp, plainLine } from './plain-line.ts'
import {
  exitCodeOf,
  exitCodes,
  type Input,
  Interrupted,
  interrupted,
  type OptionSpec,
  type Positional,
  reportOf,
  type Shell,
  type Subcommand,
  UsageError,
} from './shell.ts'
import { isVersionFlag, pageColumns, programName, suggest, usageOf } from './usage.ts'

/** Runs `roundhouse ...args`. It never throws: errors go to stderr, or to stdout with `-o json`. */
export async function runCli(
  args: readonly string[],
  shell: Shell,
  subcommands: readonly Subcommand[],
): Promise<number> {
  let subcommand: Subcommand | undefined
  let json = false
  try {
    const line = withDefaultSubcommand(args, shell, subcommands)
    const found = plainLine(line, subcommands) ?? (await parseLine(line, shell, subcommands))
    if ('help' in found) {
      shell.stdout.write(`${found.help}\n`)
      return exitCodes.done
    }
    subcommand = found.subcommand
    json = found.parsed.output === 'json'
    const input = inputOf(subcommand, found.parsed)
    const code = await runWatchingOutput(subcommand, input, shell)
    // Status 0 means that all the work was done. After a signal, a subcommand may have stopped early and only reported what it had so far.
    if (code !== exitCodes.done || !shell.signal.aborted || subcommand.maySucceedAfterSignal?.(input))
      return code
    shell.stderr.write('interrupted\n')
    return interrupted(shell.signal).exitCode
  } catch (thrown) {
    // Node.js reports an aborted file or timer with an error of its own, instead of the signal's reason.
    const error = thrown instanceof Error && thrown.cause instanceof Interrupted ? thrown.cause : thrown
    if (json && shell.stdout.closed?.aborted !== true)
      shell.stdout.write(`${JSON.stringify(reportOf(error, subcommand?.isWrite === true))}\n`)
    else shell.stderr.write(describeError(colorsFor(shell.stderr, shell.env), error, subcommand))
    return exitCodeOf(error)
  }
}

async function parseLine(line: readonly string[], shell: Shell, subcommands: readonly Subcommand[]) {
  const columns = pageColumns(shell.stdout.columns)
  const help = await plainHelp(line, subcommands, columns)
  if (help !== null) return { help }
  const { yargsLine } = await import('./yargs-line.ts')
  return yargsLine(line, subcommands, columns)
}

/** Without arguments, opens the prompt if stdin is a terminal or a pipe, and shows the help otherwise. */
function withDefaultSubcommand(
  args: readonly string[],
  shell: Shell,
  subcommands: readonly Subcommand[],
): readonly string[] {
  if (args.length === 1 && isVersionFlag(args[0])) return ['version']
  const hasPrompt = subcommands.some(subcommand => subcommand.path[0] === 'prompt')
  return hasPrompt && impliesPrompt(args, shell) ? ['prompt'] : args
}

export function impliesPrompt(args: readonly string[], { stdin, stdout }: Shell): boolean {
  return args.length === 0 && (stdin.isTerminal ? stdout.isTerminal : stdin.isPiped === true)
}

/** Formats an error for display. A usage error also points to the help. */
export function describeError(colors: Colors, error: unknown, subcommand?: Subcommand): string {
  const label = `${colors.red('error')}: `
  if (error instanceof UsageError) {
    const path = subcommand === undefined ? '' : ` ${subcommand.path.join(' ')}`
    const usage = subcommand === undefined ? [] : [`usage: ${usageOf(subcommand)}`]
    const lines = [
      ...error.problems.map(each => `${label}${each}`),
      ...usage,
      `help:  ${programName}${path} --help`,
    ]
    return `${lines.join('\n')}\n`
  }
  if (error instanceof Interrupted) return `${error.message}\n`
  const { error: report } = reportOf(error, false)
  const isBug = report.code === 'INTERNAL' && error instanceof Error
  return `${label}${isBug ? sourceStack(error.stack ?? report.message) : report.message}\n`
}

// --- Checking -------------------------------------------------------------------------------------------------------

/** Throws UsageError with all errors, unless the subcommand reports option errors together with its own. */
export function inputOf(subcommand: Subcommand, parsed: ParsedLine): Input {
  const specs = subcommand.options ?? {}
  const aliases = Object.values(specs).flatMap(spec => (spec.alias === undefined ? [] : [spec.alias]))
  const known = new Set([...Object.keys(specs), ...aliases, 'help', 'h', '_', '$0'])
  const problems: string[] = []
  const options: Record<string, unknown> = {}
  for (const [option, value] of Object.entries(parsed)) {
    if (!known.has(option)) {
      const dashes = option.length === 1 ? '-' : '--'
      const suggestion = suggestionFor(option, specs)
      const dashHint =
        subcommand.positionals === undefined ? '' : '; put an argument that starts with a dash after --'
      problems.push(`unknown option ${dashes}${option}${suggestion === '' ? dashHint : suggestion}`)
    } else if (option in specs && value !== undefined) {
      options[option] = value
    }
  }
  if (subcommand.collectsErrors !== true) {
    for (const [option, spec] of Object.entries(specs))
      problems.push(...optionErrors(option, spec, options[option]))
  }
  const positionals = parsed._.slice(subcommand.path.length).map(String)
  problems.push(...positionalErrors(subcommand.positionals ?? [], positionals))
  if (problems.length > 0 && subcommand.collectsErrors !== true) throw new UsageError(problems)
  return { positionals, options, problems }
}

function optionErrors(option: string, spec: OptionSpec, value: unknown): string[] {
  if (value === undefined) return []
  if (Array.isArray(value) && spec.kind !== 'list')
    return [`--${option} is given ${value.length} times: use it only once`]
  if (spec.choices !== undefined && !spec.choices.includes(String(value))) {
    return [`--${option}: ${JSON.stringify(value)} is not one of ${spec.choices.join(', ')}`]
  }
  return []
}

function positionalErrors(expected: readonly Positional[], given: readonly string[]): string[] {
  const missing = expected.filter((each, index) => each.kind === 'required' && given[index] === undefined)
  const wrong = missing.map(each => `${each.name} is missing`)
  const hasRest = expected.at(-1)?.kind === 'many'
  if (!hasRest && given.length > expected.length) {
    const extra = given.slice(expected.length).map(each => JSON.stringify(each))
    const hint = expected.length > 0 ? ': put quotes around a value that has spaces' : ''
    wrong.push(`unexpected argument ${extra.join(' ')}${hint}`)
  }
  expected.forEach((each, index) => {
    for (const value of each.kind === 'many' ? given.slice(index) : given.slice(index, index + 1)) {
      if (each.choices === undefined || each.choices.includes(value)) continue
      const known = each.choices.join(', ')
      wrong.push(`${JSON.stringify(value)} is not one of ${known}${suggest(value, each.choices)}`)
    }
  })
  return wrong
}

function suggestionFor(option: string, specs: Readonly<Record<string, OptionSpec>>): string {
  const known = Object.entries(specs).find(([, spec]) => spec.elsewhere?.includes(option) === true)
  return known === undefined
    ? suggest(option, [...Object.keys(specs), 'help'], '--')
    : `: did you mean --${known[0]}?`
}
