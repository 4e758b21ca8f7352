/** Conversions from the parameters of typed methods to the arguments of commands. */
import type { Input } from '../core/input.ts'
import { any, integer, type Kind, optionsOf } from '../core/options.ts'

export type Fields = Readonly<Record<string, Input>> | ReadonlyMap<Input, Input>

/** A page of a result: `count` elements, starting at `offset`. A negative count means all remaining elements. */
export interface Limit {
  readonly offset: number
  readonly count: number
}

/** Throws TypeError for anything but an object or a Map: the characters of a string would be taken for fields. */
export function pairs(command: string, fields: Fields): Input[] {
  const isFields = typeof fields === 'object' && fields !== null && !Array.isArray(fields)
  if (!isFields || fields instanceof Uint8Array)
    throw new TypeError(`${command}: expected an object or a Map, got ${JSON.stringify(fields)}`)
  return [...(fields instanceof Map ? fields : Object.entries(fields))].flat() as Input[]
}

/** Returns the number of keys followed by the keys. Throws TypeError. */
export function counted(command: string, keys: readonly Input[]): Input[] {
  if (!Array.isArray(keys)) throw new TypeError(`${command}: expected an array of keys, got ${typeof keys}`)
  return [keys.length, ...keys]
}

/** Returns `FIELDS numfields field [field …]`. Throws TypeError. */
export function fieldList(command: string, fields: readonly Input[]): Input[] {
  if (!Array.isArray(fields))
    throw new TypeError(`${command}: expected an array of fields, got ${typeof fields}`)
  return ['FIELDS', fields.length, ...fields]
}

/** Returns `FIELDS numfields field value [field value …]`. Throws TypeError. */
export function fieldPairs(command: string, fields: Fields): Input[] {
  const words = pairs(command, fields)
  return ['FIELDS', words.length / 2, ...words]
}

export function optional(value: Input | undefined): Input[] {
  return value === undefined ? [] : [value]
}

/** A value that `kind` cannot read is sent unchanged, so that the node's error names it. */
export function converted(kind: Kind<number>, value: unknown): Input {
  return kind.read(value) ?? (value as Input)
}

export const limit: Kind<readonly Input[]> = {
  accepted: 'an object with offset and count',
  isList: true,
  read(value) {
    const { offset = 0, count = -1 } = optionsOf(value, { offset: integer(0), count: any<number>() }, 'limit')
    return [offset, count]
  },
}

/** `[1, 2]` for `WEIGHTS 1 2`. */
export const list: Kind<readonly Input[]> = {
  accepted: 'an array',
  isList: true,
  read: value => (Array.isArray(value) ? value : undefined),
}

/** `['a', 'b']` for `GET a GET b`. */
export function repeated(word: string): Kind<readonly Input[]> {
  return { ...list, read: value => list.read(value)?.flatMap((each, i) => (i === 0 ? [each] : [word, each])) }
}
