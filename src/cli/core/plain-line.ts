/**
 * The command lines that nearly all are: a verb, its arguments, options that it has, each spelled in full. They need no
 * parser, and loading yargs takes longer than a `get`. Whatever else is in a line leaves it to yargs, which would have found
 * the same here (a test holds the two together).
 */
import type { OptionSpec, Verb } from './shell.ts'

/** By option, and under `_` the words of the verb and its arguments. */
export type ParsedLine = Record<string, unknown> & { readonly _: readonly unknown[] }

/** null: it takes more than this to say what is meant. */
export function plainLine(
  args: readonly string[],
  verbs: readonly Verb[],
): { readonly verb: Verb; readonly parsed: ParsedLine } | null {
  const verb = verbs.find(({ path }) => path.every((word, place) => args[place] === word))
  if (verb === undefined) return null
  const specs = verb.options ?? {}
  const words = [...verb.path]
  const options: Record<string, unknown> = {}
  for (let at = verb.path.length; at < args.length; at++) {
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
      // A verb that reads its options itself gets to see what follows, whatever it is.
      const isValue = verb.collectsMistakes === true ? /^(?!--)/ : /^(true|false)$/
      if (next !== undefined && isValue.test(next)) return null
      options[name] = true
      continue
    }
    if (next === undefined || !(/^[^-'"]/.test(next) || isNumberList(next))) return null
    options[name] = next
    at += 1
  }
  return { verb, parsed: { ...options, _: words } }
}

/** `-33.4`: no option has a digit for a letter. */
const isNumber = (text: string) => /^-[0-9]+(\.[0-9]+)?$/.test(text)

/** `-33.4,151.2,6km` */
export const isNumberList = (text: string) => /^-[0-9]+(\.[0-9]+)?,/.test(text)

/** Of `--name` or `-n`, where there is such an option. */
function nameOf(arg: string, specs: Readonly<Record<string, OptionSpec>>): string | undefined {
  if (arg.startsWith('--')) return Object.hasOwn(specs, arg.slice(2)) ? arg.slice(2) : undefined
  return Object.keys(specs).find(name => specs[name]!.alias === arg.slice(1))
}
