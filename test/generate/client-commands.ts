/**
 * Generates src/client/commands/generated/ from the command definitions, so that the client does not load them at run
 * time. A method's parameters come from `usage`, its documentation from `summary`, and its result from `returns`.
 */
import type { ResultKind } from '../../src/base/api/command-facts.ts'
import { isIndependent } from '../../src/cluster/node/total-order/member.ts'
import type { Command } from '../../src/core/commands/command.ts'
import type { ReplyShape } from '../../src/core/commands/redis/value.ts'
import { commands } from '../../src/core/commands/table.ts'
import { type Option, type Parameter, parseUsage } from './usage.ts'

/** The result of a command that has no `returns`, by the shape of its Redis reply. */
const resultOfShape: Partial<Record<ReplyShape, ResultKind>> = {
  ok: 'done',
  status: 'text',
  integer: 'integer',
  bulk: 'value',
  double: 'maybeFloat',
  doubles: 'maybeFloats',
  array: 'list',
  set: 'list',
  map: 'record',
  popped: 'popped',
  'popped-pairs': 'poppedScored',
}

/** A TypeScript type, and the `Kind` (client/core/options.ts) that converts a value of it. */
interface ValueType {
  readonly type: string
  readonly kind?: string
}

const numberNames =
  'count end index latitude length limit longitude offset radius rank revision start stop weight'
/** By the name of the value in `usage`. All others are `Input`. */
const valueTypes: Readonly<Record<string, ValueType>> = {
  ...Object.fromEntries(numberNames.split(' ').map(name => [name, { type: 'number' }])),
  amount: { type: 'number | bigint' },
  increment: { type: 'number | string' },
  seconds: { type: 'Duration', kind: 'amount(1_000)' },
  milliseconds: { type: 'Duration', kind: 'amount(1)' },
  'unix-time-seconds': { type: 'number | Date', kind: 'moment(1_000)' },
  'unix-time-milliseconds': { type: 'number | Date', kind: 'moment(1)' },
}
const typeOf = (name: string): ValueType => valueTypes[name] ?? { type: 'Input' }

/** Option and method names that are not simply their words in lowercase. */
const spellings: Readonly<Record<string, string>> = {
  EXAT: 'exAt',
  PXAT: 'pxAt',
  KEEPTTL: 'keepTtl',
  IFEQ: 'ifEqual',
  IFREV: 'ifRevision',
  MAXLEN: 'maxLen',
  MINMATCHLEN: 'minMatchLen',
  STOREDIST: 'storeDist',
  WITHSCORE: 'withScore',
  WITHSCORES: 'withScores',
  WITHVALUES: 'withValues',
  'IDX WITHMATCHLEN': 'idx',
  'WITHCOORD WITHDIST WITHHASH': 'withDetails',
}
/** Commands whose own name belongs to a released method with other parameters. */
const methodNames: Readonly<Record<string, string>> = { HSETEX: 'hsetexFields' }
const spelled = (words: string) => spellings[words] ?? words.toLowerCase()
const capitalized = (name: string) => name[0]!.toUpperCase() + name.slice(1)
const camelCase = (name: string) =>
  name.toLowerCase().replaceAll(/[-._](.)/g, (_, next) => next.toUpperCase())
const literal = (word: string) => (/^\d+$/.test(word) ? word : `'${word}'`)

/** One parameter: its declaration, and the expression for its arguments. */
function renderParameter(command: string, parameter: Parameter, name: string): [string | null, string] {
  const declared = (type: string, value: string): [string, string] =>
    parameter.isOptional ? [`${name}?: ${type}`, `...optional(${value})`] : [`${name}: ${type}`, value]
  switch (parameter.kind) {
    case 'literal':
      return [null, literal(parameter.word)]
    case 'choice':
      return declared(parameter.words.map(literal).join(' | '), name)
    case 'rest':
      return [`...${name}: Input[]`, `...${name}`]
    case 'counted':
      return [`${name}: readonly Input[]`, `...counted('${command}', ${name})`]
    case 'pairs':
      return [`${name}: Fields`, `...pairs('${command}', ${name})`]
    case 'value': {
      const { type, kind } = typeOf(parameter.name)
      return declared(type, kind === undefined ? name : `converted(${kind}, ${name})`)
    }
  }
}

function nameOf(parameter: Parameter): string {
  switch (parameter.kind) {
    case 'literal':
      return parameter.word
    case 'counted':
      return 'keys'
    case 'pairs':
      return 'values'
    case 'rest':
      return `${parameter.name}s`
    default:
      return camelCase(parameter.name)
  }
}

/** One option: its TypeScript type, and its `Kind`. */
function renderOption(option: Option): [type: string, kind: string] {
  switch (option.kind) {
    case 'flag':
      return ['boolean', 'flag']
    case 'choice':
      return [option.words.map(literal).join(' | '), `oneOf(${option.words.map(literal).join(', ')})`]
    case 'page':
      return ['Limit', 'limit']
    case 'list':
      return [`readonly ${typeOf(option.name).type}[]`, 'list']
    case 'repeated':
      return [`readonly ${typeOf(option.name).type}[]`, `repeated('${option.word}')`]
    case 'value': {
      const { type, kind = 'any()' } = typeOf(option.name)
      const isRenamed = spelled(option.word).toUpperCase() !== option.word
      return [type, isRenamed ? `{ ...${kind}, word: '${option.word}' }` : kind]
    }
  }
}

function resultsOf({ name, returns, redis }: Command): Readonly<Record<string, ResultKind>> {
  if (typeof returns === 'object') return returns
  const result = returns ?? (typeof redis?.reply === 'string' ? resultOfShape[redis.reply] : undefined)
  if (result === undefined || result === 'custom')
    throw new Error(`${name}: the definition needs \`returns\``)
  return { default: result }
}

interface OptionsType {
  readonly name: string
  readonly usage: string
  readonly fields: string
}

/** A type with the same fields as an earlier one extends it. */
function renderOptionsType({ name, usage, fields }: OptionsType, _: number, all: OptionsType[]): string {
  const first = all.find(each => each.fields === fields)!
  const body = first.name === name ? `{\n${fields}\n}` : `extends ${first.name} {}`
  return `/** \`${usage}\` */\nexport interface ${name} ${body}`
}

interface Rendered {
  readonly optionsType: OptionsType | null
  readonly optionKinds: string | null
  readonly methods: readonly string[]
}

function renderCommand(command: Command): Rendered {
  const { parameters, options: allOptions, fields: fieldsKind } = parseUsage(command.usage)
  const { default: result, count: countedResult, ...variants } = resultsOf(command)
  const subcommand = parameters.flatMap(each => (each.kind === 'literal' ? [`.${each.word}`] : [])).join('')
  const base = methodNames[command.name] ?? camelCase(command.name + subcommand)
  // An option that changes the type of the result is a method of its own.
  const variantWords = Object.keys(variants).flatMap(words => words.split(' '))
  const options = allOptions.filter(({ word }) => !variantWords.includes(word))
  const optionsName = `${capitalized(base)}Options`

  const spec = (kind: ResultKind, given: readonly Parameter[], added: readonly Option[] = []): string => {
    const names = given.map(nameOf)
    // LMOVE has two sides.
    if (names.filter(name => name === 'side').length === 2) names.splice(-2, 2, 'from', 'to')
    const parts = given.map((each, i) => renderParameter(command.name, each, names[i]!))
    const tail = added.map((option): [string | null, string] => {
      if (option.kind !== 'value') return [null, literal(option.word)]
      const name = option.name === 'key' ? 'destination' : option.name
      return [`${name}: ${typeOf(option.name).type}`, `'${option.word}', ${name}`]
    })
    if (fieldsKind === 'names')
      tail.push(['fields: readonly Input[]', `...fieldList('${command.name}', fields)`])
    if (fieldsKind === 'pairs') tail.push(['values: Fields', `...fieldPairs('${command.name}', values)`])
    const declarations = [...parts, ...tail].flatMap(([declaration]) => declaration ?? [])
    const args = parts.map(([, expression]) => expression)
    if (options.length > 0) {
      declarations.push(`...options: [options?: types.${optionsName}]`)
      args.push(`...wordsOf(options, ${base}Options, '${command.name}')`)
    }
    args.push(...tail.map(([, expression]) => expression))
    return `method('${command.name}', '${kind}', (${declarations.join(', ')}) => [${args.join(', ')}])`
  }

  const withCount = parameters.map(each => ({ ...each, isOptional: false }))
  const withoutCount = parameters.filter(({ isOptional }) => !isOptional)
  const main =
    countedResult === undefined
      ? spec(result!, parameters)
      : `withCount(${spec(result!, withoutCount)}, ${spec(countedResult, withCount)})`
  const methods = [`  /** ${command.summary}. */\n  ${base}: ${main},`]
  for (const [words, kind] of Object.entries(variants)) {
    const added = allOptions.filter(({ word }) => words.split(' ').includes(word))
    const name = base + capitalized(spelled(words))
    methods.push(`  /** \`${base}\` with ${words}. */\n  ${name}: ${spec(kind, withCount, added)},`)
  }
  if (options.length === 0) return { optionsType: null, optionKinds: null, methods }
  const fields = options.flatMap(option => {
    const names = new Set([spelled(option.word), spelled(option.word).toUpperCase(), option.word])
    return [...names].map(name => `  readonly ${name}?: ${renderOption(option)[0]} | undefined`)
  })
  const kinds = options.map(option => `${spelled(option.word)}: ${renderOption(option)[1]}`)
  return {
    optionsType: { name: optionsName, usage: `${command.name} ${command.usage}`, fields: fields.join('\n') },
    optionKinds: `const ${base}Options = { ${kinds.join(', ')} }`,
    methods,
  }
}

/** Commands without a Redis form have a method only if they ask for one. Scans are async iterators in client.ts. */
function hasGeneratedMethod({ returns, redis }: Command): boolean {
  return returns === undefined ? redis !== undefined && redis.reply !== 'page' : returns !== 'custom'
}

const header = '// Generated from the definitions in src/core/commands by `npm run generate`. Do not edit.\n'

/** The contents of the generated files, by their paths in the repository. */
export function clientCommandFiles(): Record<string, string> {
  const callable = [...commands.values()].filter(({ isInternal }) => isInternal !== true)
  const rendered = callable.filter(hasGeneratedMethod).map(renderCommand)
  return {
    'src/client/commands/generated/facts.ts': `${header}
export const commandFacts = {
${callable.map(({ name, access, keys }) => `  '${name}': { access: '${access}', keys: '${keys}' },`).join('\n')}
} as const

/** The commands that a transaction rejects, or whose result in one could differ from their result alone. */
export const unbatchedCommands: ReadonlySet<string> = new Set([
${callable
  .filter(command => !isIndependent(command))
  .map(({ name }) => `  '${name}',`)
  .join('\n')}
])

/**
 * The reads that a node may run for as long as its \`--script-timeout\`. No session recognizes a retry, so each would run
 * again from the start, and hold its shard's writes meanwhile. The client therefore waits while the node responds to PING.
 */
export const longReads: ReadonlySet<string> = new Set([
${callable
  .filter(({ access, work, keys }) => access === 'read' && (work === 'unbounded' || keys === 'script'))
  .map(({ name }) => `  '${name}',`)
  .join('\n')}
])
`,
    'src/client/commands/generated/options.ts': `${header}
import type { Duration, Input } from '../../core/input.ts'
import type { Limit } from '../arguments.ts'

${rendered
  .flatMap(({ optionsType }) => optionsType ?? [])
  .map(renderOptionsType)
  .join('\n\n')}
`,
    'src/client/commands/generated/methods.ts': `${header}
import type { Duration, Input } from '../../core/input.ts'
import { amount, any, flag, moment, oneOf, wordsOf } from '../../core/options.ts'
import { converted, counted, type Fields, fieldList, fieldPairs, limit, list, optional, pairs, repeated } from '../arguments.ts'
import { method, withCount } from '../method.ts'
import type * as types from './options.ts'

${rendered.flatMap(({ optionKinds }) => optionKinds ?? []).join('\n')}

export const generatedMethods = {
${rendered.flatMap(({ methods }) => methods).join('\n')}
} as const
`,
  }
}
