/**
 * A record's headers are a list of [name, value], because their order matters and a name can repeat. A consumer returns that
 * list and a producer accepts it, so passing it on loses nothing.
 */
import type { Record as ProtoRecord } from '../../base/gen/log/v1/log.ts'
import type { Decode } from '../commands/reply.ts'
import { type Input, toBytes } from '../core/input.ts'

export type Header<Value> = readonly [name: string, value: Value | null]

/** The headers of a consumed record, in the order in which they were written. */
export interface RecordHeaders<Data> extends ReadonlyArray<Header<Data>> {
  /** Returns the last value with this name, or undefined if there is none. */
  get(name: string): Data | null | undefined
  getAll(name: string): (Data | null)[]
}

/** A list, or as a shorthand an object, in which an array repeats its name. */
export type HeadersInput =
  | Iterable<Header<Input>>
  | Readonly<Record<string, Input | null | readonly (Input | null)[]>>

/** Throws a TypeError whose message starts with `where`. */
export function protoHeaders(headers: HeadersInput, where: string): ProtoRecord['headers'] {
  const invalid = () => new TypeError(`${where}: headers: expected a list of [name, value], or an object`)
  if (typeof headers !== 'object' || headers === null) throw invalid()
  const pairs =
    Symbol.iterator in headers
      ? [...headers]
      : Object.entries(headers).flatMap(([name, values]) =>
          [values].flat().map(value => [name, value] as const),
        )
  return pairs.map(pair => {
    if (!Array.isArray(pair) || pair.length !== 2 || typeof pair[0] !== 'string') throw invalid()
    const [name, value] = pair
    return value === null
      ? { name, value: Buffer.alloc(0), isNull: true }
      : { name, value: toBytes(value, `${where}: header ${name}`) }
  })
}

function getAll(this: readonly Header<unknown>[], name: string): unknown[] {
  return this.filter(header => header[0] === name).map(header => header[1])
}

function get(this: readonly Header<unknown>[], name: string): unknown {
  return this.findLast(header => header[0] === name)?.[1]
}

/** The methods are not enumerable, so the list prints, compares and serializes as a plain array. */
const methods = { get: { value: get }, getAll: { value: getAll } }
const noHeaders: unknown = Object.freeze(Object.defineProperties([], methods))

export function readHeaders<Data>(
  headers: ProtoRecord['headers'],
  decode: Decode<Data>,
): RecordHeaders<Data> {
  if (headers.length === 0) return noHeaders as RecordHeaders<Data>
  const pairs = headers.map(({ name, value, isNull }) => [name, isNull === true ? null : decode(value)])
  return Object.defineProperties(pairs, methods) as unknown as RecordHeaders<Data>
}
