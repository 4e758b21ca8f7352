/**
 * Validates the options of client methods. Names are case-insensitive (`NX`, `MATCH`), and `undefined` is the same as
 * omitting an option. An unknown name is an error, because ignoring it could leave a lock without an expiry or a stream
 * without retention.
 */
import { parseDuration, parseSize } from '../../base/lib/units.ts'
import type { Input } from './input.ts'

/** The values that an option accepts. */
export interface Kind<Value> {
  /** Completes "expected …" in an error. */
  readonly accepted: string
  /** Returns undefined for an invalid value. */
  read(value: unknown): Value | undefined
  /** Another name for the option. */
  readonly alias?: string
  /** The option's word in the command, if it differs from its name. */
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

/** Throws a TypeError whose message starts with `where`. */
export function optionsOf<Known extends Kinds>(given: unknown, known: Known, where: string): Options<Known> {
  if (given === undefined) return {}
  const reject = (description: string) =>
    new TypeError(`${where}: ${description}; the options are ${Object.keys(known).join(', ')}`)
  if (typeof given !== 'object' || given === null || Array.isArray(given))
    throw reject(`expected an object, got ${JSON.stringify(given)}`)
  const found: Record<string, unknown> = {}
  for (const [key, value] of Object.entries(given)) {
    if (value === undefined) continue
    const name = Object.hasOwn(known, key) ? key : nameOf(key, known)
    if (name === undefined) throw reject(`unknown option ${key}`)
    const { read, accepted } = known[name]!
    const option = read(value)
    if (option === undefined)
      throw new TypeError(`${where}: ${key}: expected ${accepted}, got ${JSON.stringify(value)}`)
    found[name] = option
  }
  return found as Options<Known>
}

function nameOf(key: string, known: Kinds): string | undefined {
  const matches = (name = '') => plain(name) === plain(key)
  const [name] =
    Object.entries(known).find(([name, { alias, word }]) => [name, alias, word].some(matches)) ?? []
  return name
}

/**
 * Converts `{ ex: 10, nx: true }`, or the same options as Redis words, to the arguments `EX 10 NX`. Throws TypeError.
 */
export function wordsOf(given: readonly unknown[], known: Kinds, where: string): Input[] {
  if (given[0] === undefined && given.length < 2) return []
  const isWords = typeof given[0] === 'string'
  if (!isWords && given.length > 1) throw new TypeError(`${where}: pass all options in one object`)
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

/** Accepts any value. The code that uses it validates it. */
export function any<Value>(): Kind<Value> {
  return { accepted: 'a value', read: value => value as Value }
}

export function oneOf<Value extends string>(...values: readonly Value[]): Kind<Value> {
  return { accepted: values.join(' or '), read: value => values.find(each => each === value) }
}

export function integer(min: number, max = Number.MAX_SAFE_INTEGER): Kind<number> {
  return {
    accepted:
      max === Number.MAX_SAFE_INTEGER ? `an integer of at least ${min}` : `an integer from ${min} to ${max}`,
    read: value =>
      Number.isSafeInteger(value) && within(value as number, min, max) ? (value as number) : undefined,
  }
}

const within = (value: number, min: number, max: number) => value >= min && value <= max

/** A number in units of `unitMs`, or a string such as `7d` or `1h30m`. */
export function duration(unitMs: 1 | 1_000, min = 1, max = Number.MAX_SAFE_INTEGER): Kind<number> {
  const unit = unitMs === 1 ? 'milliseconds' : 'seconds'
  const range = max === Number.MAX_SAFE_INTEGER ? `of at least ${min}` : `from ${min} to ${max}`
  const whole = integer(min, max)
  return {
    accepted: `an integer ${range} (${unit}) or a string such as 90s or 7d`,
    read: value => {
      const ms = typeof value === 'string' ? parseDuration(value) : undefined
      return whole.read(ms === undefined ? value : Math.ceil(ms / unitMs))
    },
  }
}

/** Like `duration`, but for a command argument, whose range the node validates. */
export function amount(unitMs: 1 | 1_000): Kind<number> {
  return {
    accepted: `a number of ${unitMs === 1 ? 'milliseconds' : 'seconds'} or a string such as 90s or 7d`,
    read: value => (typeof value === 'number' ? value : duration(unitMs, 0).read(value)),
  }
}

/** A point in time: a Date, or Unix time in units of `unitMs`. */
export function moment(unitMs: 1 | 1_000): Kind<number> {
  return {
    accepted: `a Date or ${unitMs === 1 ? 'milliseconds' : 'seconds'} since 1970`,
    read: value =>
      value instanceof Date
        ? Math.ceil(value.getTime() / unitMs)
        : typeof value === 'number'
          ? value
          : undefined,
  }
}

/** A number of bytes, or a string such as `64MiB`. */
export function size(min: number, max = Number.MAX_SAFE_INTEGER): Kind<number> {
  const whole = integer(min, max)
  return {
    accepted: `${whole.accepted} (bytes) or a string such as 64MiB`,
    read: value => whole.read(typeof value === 'string' ? parseSize(value) : value),
  }
}

/** Also accepts null. */
export function orNull<Value>(kind: Kind<Value>): Kind<Value | null> {
  return { ...kind, read: value => (value === null ? null : kind.read(value)) }
}

/** Also accepts Infinity. */
export function orInfinity(kind: Kind<number>): Kind<number> {
  return { ...kind, read: value => (value === Number.POSITIVE_INFINITY ? value : kind.read(value)) }
}
