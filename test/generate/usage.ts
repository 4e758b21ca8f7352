/**
 * Parses the `usage` of a command, which is written in the notation of the Redis documentation: lowercase words are
 * values, uppercase words are literals, `A | B` is a choice, brackets mark what is optional, and `…` repeats.
 */

export type Parameter = { readonly isOptional: boolean } & (
  | { readonly kind: 'value'; readonly name: string }
  /** `USAGE` */
  | { readonly kind: 'literal'; readonly word: string }
  /** `LEFT | RIGHT` */
  | { readonly kind: 'choice'; readonly name: string; readonly words: readonly string[] }
  /** `key [key …]` */
  | { readonly kind: 'rest'; readonly name: string }
  /** `numkeys key [key …]` */
  | { readonly kind: 'counted' }
  /** `field value [field value …]` */
  | { readonly kind: 'pairs' }
)

export type Option = { readonly word: string } & (
  | { readonly kind: 'flag' }
  /** `[EX seconds]` */
  | { readonly kind: 'value'; readonly name: string }
  /** `[AGGREGATE SUM | MIN | MAX]` */
  | { readonly kind: 'choice'; readonly words: readonly string[] }
  /** `[LIMIT offset count]` */
  | { readonly kind: 'page' }
  /** `[WEIGHTS weight [weight …]]`, and `[GET pattern [GET pattern …]]`, which repeats its word. */
  | { readonly kind: 'list' | 'repeated'; readonly name: string }
)

export interface Usage {
  readonly parameters: readonly Parameter[]
  readonly options: readonly Option[]
  /** What follows the options after `FIELDS numfields`: names, or names with values. */
  readonly fields: 'names' | 'pairs' | null
}

/** The parameter name for each choice. An optional choice that is not listed here is a set of flags. */
const choiceNames: Readonly<Record<string, string>> = {
  '0 | 1': 'bit',
  'AND | OR | XOR | NOT': 'operation',
  'BEFORE | AFTER': 'where',
  'BYTE | BIT': 'unit',
  'LEFT | RIGHT': 'side',
  'M | KM | FT | MI': 'unit',
  'MIN | MAX': 'side',
}

type Rule<Item> = readonly [pattern: RegExp, itemsOf: (...groups: string[]) => Item[]]

const required = { isOptional: false }
const parameterRules: readonly Rule<Parameter>[] = [
  [/^numkeys key \[key …\]/, () => [{ kind: 'counted', ...required }]],
  [/^([a-z]+ [a-z]+) \[\1 …\]/, () => [{ kind: 'pairs', ...required }]],
  [/^(?:([a-z]+) \[\1 …\]|\[([a-z]+) …\])/, (one, any) => [{ kind: 'rest', name: one ?? any!, ...required }]],
  [/^([a-z][a-z0-9-]*)/, name => [{ kind: 'value', name, ...required }]],
  ...Object.entries(choiceNames).map(
    ([choice, name]): Rule<Parameter> => [
      new RegExp(`^${choice.replaceAll('|', '\\|')}`),
      () => [{ kind: 'choice', name, words: choice.split(' | '), ...required }],
    ],
  ),
  [/^([A-Z]+)(?= [a-z])/, word => [{ kind: 'literal', word, ...required }]],
]

const optionRules: readonly Rule<Option>[] = [
  // Only database 0 exists.
  [/^DB 0/, () => []],
  [/^LIMIT offset count/, () => [{ kind: 'page', word: 'LIMIT' }]],
  [/^([A-Z]+) ([a-z]+) \[\2 …\]/, (word, name) => [{ kind: 'list', word, name }]],
  [/^([A-Z]+) ([a-z]+) \[\1 \2 …\]/, (word, name) => [{ kind: 'repeated', word, name }]],
  [/^([A-Z]+) ([a-z][a-z-]*)/, (word, name) => [{ kind: 'value', word, name }]],
  [/^([A-Z]+) ([A-Z]+(?: \| [A-Z]+)+)/, (word, all) => [{ kind: 'choice', word, words: all.split(' | ') }]],
  [/^([A-Z]+)/, word => [{ kind: 'flag', word }]],
]

/** Throws if the usage has a form that no rule covers. */
export function parseUsage(usage: string): Usage {
  const parameters: Parameter[] = []
  const options: Option[] = []
  const [head, tail] = usage.split(' FIELDS numfields ') as [string, string?]
  const fields = tail === undefined ? null : tail.includes('value') ? 'pairs' : 'names'
  let rest = head
  const take = <Item>(rules: readonly Rule<Item>[], prefix = ''): Item[] | null => {
    if (!rest.startsWith(prefix)) return null
    for (const [pattern, itemsOf] of rules) {
      const match = pattern.exec(rest.slice(prefix.length))
      if (match === null) continue
      rest = rest.slice(prefix.length + match[0].length).replace(/^[\]| ]+/, '')
      return itemsOf(...match.slice(1))
    }
    return null
  }
  const positional = parameterRules.slice(0, -1)
  let isOptional = false
  for (;;) {
    const plain = take(parameterRules)
    const found = plain ?? take(positional, '[')
    if (found === null) break
    isOptional ||= plain === null
    parameters.push(...found.map(each => ({ ...each, isOptional })))
  }
  while (rest !== '') {
    const found = take(optionRules, '[') ?? take(optionRules)
    if (found === null) throw new Error(`cannot parse the usage "${usage}" at "${rest}"`)
    options.push(...found)
  }
  return { parameters, options, fields }
}
