/**
 * A fast path for typical command lines: a subcommand, its arguments, and known options spelled in full. It exists
 * because merely importing yargs adds 55 ms of CPU time to the 140 ms of `roundhouse version` (Node.js 20), and `yargs/helpers`
 * adds 50 ms. Any other line goes to yargs. A test checks that the two agree.
 */
import type { OptionSpec, Subcommand } from './shell.ts'
import { isHelpFlag, takesCommands } from './usage.ts'

/** Values by option name. `_` holds the words of the subcommand, followed by its arguments. */
export type ParsedLine = Record<string, unknown> & { readonly _: readonly unknown[] }

/** Returns null if the line needs the full parser. */
export function plainLine(
  args: readonly string[],
  subcommands: readonly Subcommand[],
): { readonly subcommand: Subcommand; readonly parsed: ParsedLine } | null {
  const subcommand = subcommands.find(({ path }) => path.every((word, index) => args[index] === word))
  if (subcommand === undefined) return null
  const specs = subcommand.options ?? {}
  const words = [...subcommand.path]
  const options: Record<string, unknown> = {}
  for (let at = subcommand.path.length; at < args.length; at++) {
    const arg = args[at]!
    if (arg === '--') {
      words.push(...args.slice(at + 1))
      break
    }
    if (!arg.startsWith('-') || arg === '-' || isNumber(arg)) {
      words.push(arg)
      continue
    }
    const name = nameOf(arg, specs)
    const next = args[at + 1]
    if (name === undefined || name in options) return null
    if (specs[name]!.kind === 'boolean') {
      // A subcommand that validates its own options receives whatever value follows.
      const isValue = subcommand.collectsErrors === true ? /^(?!--)/ : /^(true|false)$/
      if (next !== undefined && isValue.test(next)) return null
      options[name] = true
      continue
    }
    if (next === undefined || !(/^[^-'"]/.test(next) || isNumberList(next))) return null
    options[name] = next
    at += 1
  }
  return { subcommand, parsed: { ...options, _: words } }
}

/** Returns the page for `--help`, alone or after the words of a subcommand. Null if that needs the full parser. */
export async function plainHelp(
  args: readonly string[],
  subcommands: readonly Subcommand[],
  columns: number,
): Promise<string | null> {
  if (!isHelpFlag(args.at(-1))) return null
  const { groupHelp, overview, subcommandHelp } = await import('./help.ts')
  if (args.length === 1) return overview(subcommands, columns)
  const words = args.slice(0, -1)
  const found = subcommands.find(({ path }) => words.every((word, index) => path[index] === word))
  if (found === undefined || takesCommands(found)) return null
  return found.path.length === words.length
    ? subcommandHelp(found, columns)
    : groupHelp(words[0]!, subcommands, columns)
}

/** Matches `-33.4`. No short option is a digit, so this is unambiguous. */
const isNumber = (text: string) => /^-[0-9]+(\.[0-9]+)?$/.test(text)

/** `-33.4,151.2,6km` */
export const isNumberList = (text: string) => /^-[0-9]+(\.[0-9]+)?,/.test(text)

/** Resolves `--name` or `-n` to the name of a known option. */
function nameOf(arg: string, specs: Readonly<Record<string, OptionSpec>>): string | undefined {
  if (arg.startsWith('--')) return Object.hasOwn(specs, arg.slice(2)) ? arg.slice(2) : undefined
  return Object.keys(specs).find(name => specs[name]!.alias === arg.slice(1))
}
