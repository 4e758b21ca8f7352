/**
 * Options as callers name them. Case does not matter (`NX`, `MATCH`), `undefined` is as if not given, and a name that is not
 * known is refused: an option that is passed over in silence is a lock without its time, or a stream that grows for ever.
 */
import { parseAge, parseSize } from '../../lib/units.ts'
import type { Input } from './input.ts'

/** What an option may be. */
export interface Kind<Value> {
  /** Completes "… is accepted". */
  readonly accepted: string
  /** undefined: it is none. */
  read(value: unknown): Value | undefined
  /** Other names that mean this one. */
  readonly alias?: string
  /** What a command calls it, where that is another word than its name. */
  readonly word?: string
  /** True if the value is a list of arguments that follow the option's word. An empty list omits the option. */
  readonly isList?: true
}

/** Adds the uppercase spelling of each option: `{ NX: true }` beside `{ nx: true }`. */
export type AnyCase<Given> = Given & {
  readonly [Name in keyof Given & string as Uppercase<Name>]?: Given[Name]
}

export type Kinds = Readonly<Record<string, Kind<unknown>>>
export type Options<Known extends Kinds> = {
  readonly [Name in keyof Known]?: Known[Name] extends Kind<infer Value> ? Value : never
}

const plain = (name: string) => name.toLowerCase().replaceAll(/[-_]/g, '')

/** Throws TypeError, which begins with `where`. */
export function optionsOf<Known extends Kinds>(given: unknown, known: Known, where: string): Options<Known> {
  if (given === undefined) return {}
  const refuse = (what: string) =>
    new TypeError(`${where}: options are ${Object.keys(known).join(', ')}${what}`)
  if (typeof given !== 'object' || given === null || Array.isArray(given))
    throw refuse(`, in an object; not ${JSON.stringify(given)}`)
  const found: Record<string, unknown> = {}
  for (const [key, value] of Object.entries(given)) {
    if (value === undefined) continue
    const name = Object.hasOwn(known, key) ? key : nameOf(key, known)
    if (name === undefined) throw refuse(`; not ${key}`)
    const { read, accepted } = known[name]!
    const option = read(value)
    if (option === undefined)
      throw new TypeError(`${where}: ${key}: ${accepted} is accepted, not ${JSON.stringify(value)}`)
    found[name] = option
  }
  return found as Options<Known>
}

function nameOf(key: string, known: Kinds): string | undefined {
  const isMeant = (name = '') => plain(name) === plain(key)
  const [name] =
    Object.entries(known).find(([name, { alias, word }]) => [name, alias, word].some(isMeant)) ?? []
  return name
}

/** As arguments of a command: `{ ex: 10, nx: true }`, or the words as Redis has them, → EX 10 NX. Throws TypeError. */
export function wordsOf(given: readonly unknown[], known: Kinds, where: string): Input[] {
  if (given[0] === undefined && given.length < 2) return []
  const isWords = typeof given[0] === 'string'
  if (!isWords && given.length > 1) throw new TypeError(`${where}: options come in one object`)
  const options = optionsOf(isWords ? fromWords(given, known) : given[0], known, where)
  return Object.entries(known).flatMap(([name, { word = name, isList }]) => {
    const value = options[name]
    if (value === undefined || value === false) return []
    if (isList && Array.isArray(value)) return value.length === 0 ? [] : [word.toUpperCase(), ...value]
    return value === true ? [word.toUpperCase()] : [word.toUpperCase(), value as Input]
  })
}

/** `'EX', 10, 'NX'` → `{ EX: 10, NX: true }` */
function fromWords(words: readonly unknown[], known: Kinds): Record<string, unknown> {
  const options: Record<string, unknown> = {}
  for (let i = 0; i < words.length; i++) {
    const word = String(words[i])
    const isFlag = Object.entries(known).some(([name, kind]) => kind === flag && plain(name) === plain(word))
    options[word] = isFlag ? true : (words[++i] ?? null)
  }
  return options
}

// --- Kinds --------------------------------------------------------------------------------------------------------------

export const flag: Kind<boolean> = {
  accepted: 'true or false',
  read: value => (typeof value === 'boolean' ? value : undefined),
}

export const text: Kind<string> = {
  accepted: 'a string',
  read: value => (typeof value === 'string' ? value : undefined),
}

/** Whatever is given: who uses it says what is wrong with it. */
export function any<Value>(): Kind<Value> {
  return { accepted: 'a value', read: value => value as Value }
}

export function oneOf<Value extends string>(...values: readonly Value[]): Kind<Value> {
  return { accepted: values.join(' or '), read: value => values.find(each => each === value) }
}

export function integer(min: number, max = Number.MAX_SAFE_INTEGER): Kind<number> {
  return {
    accepted:
      max === Number.MAX_SAFE_INTEGER ? `an integer from ${min} up` : `an integer from ${min} to ${max}`,
    read: value =>
      Number.isSafeInteger(value) && within(value as number, min, max) ? (value as number) : undefined,
  }
}

const within = (value: number, min: number, max: number) => value >= min && value <= max

/** A number of `unitMs`, or a text such as `7d` or `1h30m`. */
export function duration(unitMs: 1 | 1_000, min = 1, max = Number.MAX_SAFE_INTEGER): Kind<number> {
  const unit = unitMs === 1 ? 'milliseconds' : 'seconds'
  const range = max === Number.MAX_SAFE_INTEGER ? `from ${min} up` : `from ${min} to ${max}`
  const whole = integer(min, max)
  return {
    accepted: `an integer ${range} (${unit}), or a text such as 90s or 7d,`,
    read: value => {
      const ms = typeof value === 'string' ? parseAge(value) : undefined
      return whole.read(ms === undefined ? value : Math.ceil(ms / unitMs))
    },
  }
}

/** The same for commands, whose nodes say what is too little. */
export function amount(unitMs: 1 | 1_000): Kind<number> {
  return {
    accepted: `a number of ${unitMs === 1 ? 'milliseconds' : 'seconds'}, or a text such as 90s or 7d,`,
    read: value => (typeof value === 'number' ? value : duration(unitMs, 0).read(value)),
  }
}

/** A moment: a Date, or a number of `unitMs` since 1970. */
export function moment(unitMs: 1 | 1_000): Kind<number> {
  return {
    accepted: `a Date, or ${unitMs === 1 ? 'milliseconds' : 'seconds'} since 1970`,
    read: value =>
      value instanceof Date
        ? Math.ceil(value.getTime() / unitMs)
        : typeof value === 'number'
          ? value
          : undefined,
  }
}

/** Bytes, or a text such as `64MiB`. */
export function size(min: number, max = Number.MAX_SAFE_INTEGER): Kind<number> {
  const whole = integer(min, max)
  return {
    accepted: `${whole.accepted} (bytes), or a text such as 64MiB,`,
    read: value => whole.read(typeof value === 'string' ? parseSize(value) : value),
  }
}

/** Or null: none. */
export function orNull<Value>(kind: Kind<Value>): Kind<Value | null> {
  return { ...kind, read: value => (value === null ? null : kind.read(value)) }
}
