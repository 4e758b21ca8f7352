/**
 * All typed methods. Most are generated from the definitions of their commands. The ones written here belong to commands
 * with `returns: 'custom'`, whose parameters do not follow from their usage.
 */

import type { Input } from '../core/input.ts'
import { type AnyCase, any, flag, oneOf, optionsOf, wordsOf } from '../core/options.ts'
import { redisStreamMethods } from '../redis-streams/methods.ts'
import { type Fields, type Limit, limit, pairs } from './arguments.ts'
import { generatedMethods } from './generated/methods.ts'
import type { ExpireOptions } from './generated/options.ts'
import { type AnyMethodSpec, method } from './method.ts'
import type { Coordinates } from './reply.ts'
import { scriptMethods } from './scripts.ts'

export type { Duration, Input } from '../core/input.ts'

export type ZaddOptions = ExpireOptions &
  AnyCase<{
    /** Also count the members whose score changed. */
    readonly ch?: boolean | undefined
  }>

export type ZrangeOptions = AnyCase<{
  /** The bounds are scores (1, '(1', '-inf') or members ('[a', '(b', '-', '+'). By default they are ranks. */
  readonly by?: 'score' | 'member' | undefined
  readonly rev?: boolean | undefined
  readonly limit?: Limit | undefined
}>

export type ScanOptions = AnyCase<{
  /** A pattern such as `user:*`. */
  readonly match?: string | undefined
  /** A hint for how many entries each request examines. The default is 1,000. */
  readonly count?: number | undefined
}> & { readonly signal?: AbortSignal | undefined }

export type GeoaddOptions = AnyCase<{
  readonly nx?: boolean | undefined
  readonly xx?: boolean | undefined
  /** Also count the members that moved. */
  readonly ch?: boolean | undefined
}>

export type GeosearchOptions = AnyCase<{
  readonly asc?: boolean | undefined
  readonly desc?: boolean | undefined
  readonly count?: number | undefined
  /** Return the first `count` members found instead of the nearest. */
  readonly any?: boolean | undefined
}>

/** The center of a search: a position, or a member of the sorted set. */
export type GeosearchCenter = Coordinates | { readonly member: Input }

export type GeosearchShape = { readonly unit: 'M' | 'KM' | 'FT' | 'MI' } & (
  | { readonly radius: number }
  | { readonly width: number; readonly height: number }
)

/** An integer type such as `i8` or `u16`. */
type BitfieldType = `${'i' | 'u'}${number}`
/** In bits, or as `#2` in multiples of the type's width. */
type BitfieldOffset = number | `#${number}`
export type BitfieldGet = readonly ['GET', BitfieldType, BitfieldOffset]
export type BitfieldOperation =
  | BitfieldGet
  | readonly ['SET' | 'INCRBY', BitfieldType, BitfieldOffset, number | bigint]
  | readonly ['OVERFLOW', 'WRAP' | 'SAT' | 'FAIL']

type Scores = Readonly<Record<string, number>> | ReadonlyMap<Input, number>

const zaddOptions = { nx: flag, xx: flag, gt: flag, lt: flag, ch: flag }
const searchOptions = { asc: flag, desc: flag, count: any(), any: flag }

const customMethods = {
  ...redisStreamMethods,

  /** Returns the encoding that Redis 7.0 would use for a key. */
  objectEncoding: method('OBJECT', 'maybeText', (key: Input) => ['ENCODING', key]),

  /** Sets fields of a hash; returns how many are new. */
  hset: method(
    'HSET',
    'integer',
    (key: Input, ...fields: readonly [Fields] | readonly [field: Input, value: Input]) => [
      key,
      ...(fields.length === 1 ? pairs('HSET', fields[0]) : inPairs(fields)),
    ],
  ),
  /** Sets one field with its own time to live, in seconds, or 0 for none; returns 1. */
  hsetex: method('HSETEX', 'integer', (key: Input, field: Input, value: Input, seconds: number) => [
    key,
    ...(seconds === 0 ? [] : ['EX', seconds]),
    'FIELDS',
    1,
    field,
    value,
  ]),
  /** Returns the value of a field. */
  hget: method('HGET', 'value', (key: Input, field: Input) => [key, field]),
  /** Deletes fields of a hash; returns how many existed. */
  hdel: method('HDEL', 'integer', (key: Input, field: Input, ...more: Input[]) => [key, field, ...more]),

  /** Sets the element at an index of a list. */
  lset: method('LSET', 'done', (key: Input, index: number, element: Input) => [key, index, element]),
  /** The same as `lpop(key, count)`. */
  lpopCount: generatedMethods.lpop.counted,
  /** The same as `rpop(key, count)`. */
  rpopCount: generatedMethods.rpop.counted,

  /** Sets the scores of members; returns how many members are new. */
  zadd: method('ZADD', 'integer', (key: Input, scores: Scores, ...options: [options?: ZaddOptions]) => [
    key,
    ...wordsOf(options, zaddOptions, 'ZADD'),
    ...scorePairs(scores),
  ]),
  /** Returns the members in a range of ranks, scores or names. */
  zrange: method('ZRANGE', 'list', rangeArguments),
  /** `zrange` with WITHSCORES. */
  zrangeWithScores: method('ZRANGE', 'scored', (...args: Parameters<typeof rangeArguments>) => [
    ...rangeArguments(...args),
    'WITHSCORES',
  ]),
  /** Stores a range of a sorted set in another key; returns the number of members. */
  zrangestore: method(
    'ZRANGESTORE',
    'integer',
    (destination: Input, ...args: Parameters<typeof rangeArguments>) => [
      destination,
      ...rangeArguments(...args),
    ],
  ),

  /** Reads, sets and increments integers in a string; returns one result for each, null where OVERFLOW FAIL applied. */
  bitfield: method('BITFIELD', 'maybeIntegers', (key: Input, operations: readonly BitfieldOperation[]) => [
    key,
    ...operations.flat(),
  ]),
  /** Reads integers in a string. */
  bitfieldRo: method('BITFIELD_RO', 'integers', (key: Input, operations: readonly BitfieldGet[]) => [
    key,
    ...operations.flat(),
  ]),

  /** Adds members with their positions to a sorted set; returns how many are new. */
  geoadd: method(
    'GEOADD',
    'integer',
    (
      key: Input,
      members: readonly (Coordinates & { readonly member: Input })[],
      ...options: [options?: GeoaddOptions]
    ) => [
      key,
      ...wordsOf(options, { nx: flag, xx: flag, ch: flag }, 'GEOADD'),
      ...members.flatMap(({ longitude, latitude, member }) => [longitude, latitude, member]),
    ],
  ),
  /** Returns the members within a circle or a box. */
  geosearch: method('GEOSEARCH', 'list', searchArguments),
  /** `geosearch` with WITHCOORD WITHDIST WITHHASH. */
  geosearchWithDetails: method('GEOSEARCH', 'locations', (...args: Parameters<typeof searchArguments>) => [
    ...searchArguments(...args),
    'WITHCOORD',
    'WITHDIST',
    'WITHHASH',
  ]),
  /** Stores the members within a circle or a box in another key; returns their number. */
  geosearchstore: method(
    'GEOSEARCHSTORE',
    'integer',
    (destination: Input, ...args: Parameters<typeof searchArguments>) => [
      destination,
      ...searchArguments(...args),
    ],
  ),
  /** `geosearchstore` with STOREDIST: the scores are the distances from the center. */
  geosearchstoreDist: method(
    'GEOSEARCHSTORE',
    'integer',
    (destination: Input, ...args: Parameters<typeof searchArguments>) => [
      destination,
      ...searchArguments(...args),
      'STOREDIST',
    ],
  ),
  ...scriptMethods,
} as const

export const commands: typeof generatedMethods & typeof customMethods = {
  ...generatedMethods,
  ...customMethods,
}

/** Defines every method on `prototype`. `call` receives the overload that matches the arguments. */
export function defineMethods<Self>(
  prototype: Self,
  call: (this: Self, spec: AnyMethodSpec, args: readonly unknown[]) => unknown,
): void {
  for (const [name, spec] of Object.entries(commands) as unknown as [string, AnyMethodSpec][]) {
    const { counted = spec } = spec
    Object.defineProperty(prototype, name, {
      value: function method(this: Self, ...args: readonly unknown[]) {
        return call.call(this, args[1] === undefined ? spec : counted, args)
      },
      writable: true,
      configurable: true,
    })
  }
}

/** Throws TypeError. */
function inPairs(fields: readonly Input[]): readonly Input[] {
  if (fields.length % 2 === 0) return fields
  throw new TypeError('HSET: each field needs a value; use hsetex to give a field a time to live')
}

function scorePairs(scores: Scores): Input[] {
  const given = pairs('ZADD', scores)
  return given.map((_, i) => (i % 2 === 0 ? given[i + 1]! : given[i - 1]!))
}

function rangeArguments(key: Input, start: Input, stop: Input, options?: ZrangeOptions): Input[] {
  const given = optionsOf(options, { by: oneOf('score', 'member'), rev: flag, limit }, 'ZRANGE')
  return [
    key,
    start,
    stop,
    ...(given.by === undefined ? [] : [given.by === 'score' ? 'BYSCORE' : 'BYLEX']),
    ...(given.rev === true ? ['REV'] : []),
    ...(given.limit === undefined ? [] : ['LIMIT', ...given.limit]),
  ]
}

function searchArguments(
  key: Input,
  center: GeosearchCenter,
  shape: GeosearchShape,
  options?: GeosearchOptions,
): Input[] {
  return [
    key,
    ...('member' in center
      ? ['FROMMEMBER', center.member]
      : ['FROMLONLAT', center.longitude, center.latitude]),
    ...('radius' in shape ? ['BYRADIUS', shape.radius] : ['BYBOX', shape.width, shape.height]),
    shape.unit,
    ...wordsOf([options], searchOptions, 'GEOSEARCH'),
  ]
}
