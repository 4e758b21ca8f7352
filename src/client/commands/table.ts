/**
 * The typed commands, one line each: name, whether it writes, which arguments are keys, what it answers, and how a
 * method's parameters become arguments. A new command is a new line here; methods, pipelines and `run` know it from that.
 */
import { amount, any, flag, integer, type Kind, moment, oneOf, optionsOf, wordsOf } from '../core/options.ts'
import type { ReplyKind } from './reply.ts'

/** What is stored: text goes as UTF-8, numbers as people write them. */
export type Input = string | Uint8Array | number | bigint

/**
 * first: the first argument · second · behind-first: all but the first · pair: the first two · all · alternate: every other one, from the first · none: the command
 * has no key, or finds its way from shard to shard by itself
 */
export type KeyPositions = 'none' | 'first' | 'second' | 'behind-first' | 'pair' | 'all' | 'alternate'

export interface CommandSpec<Args extends readonly unknown[], Kind extends ReplyKind> {
  readonly name: string
  readonly access: 'read' | 'write'
  readonly keys: KeyPositions
  readonly reply: Kind
  readonly args: (...args: Args) => readonly Input[]
}

const command =
  (access: 'read' | 'write', keys: KeyPositions) =>
  <Args extends readonly unknown[], Kind extends ReplyKind>(
    name: string,
    reply: Kind,
    args: (...args: Args) => readonly Input[],
  ): CommandSpec<Args, Kind> => ({ name, access, keys, reply, args })

const read = command('read', 'first')
const write = command('write', 'first')

type Fields = Readonly<Record<string, Input>> | ReadonlyMap<Input, Input>
type OneField = readonly [field: Input, value: Input]

/** A number, or a text with a unit, such as `90s` or `7d`. */
export type Duration = number | string

export interface SetOptions {
  /** Time to live: seconds or milliseconds from now. */
  readonly ex?: Duration | undefined
  readonly px?: Duration | undefined
  /** When to expire: seconds or milliseconds since 1970, or a date. */
  readonly exAt?: number | Date | undefined
  readonly pxAt?: number | Date | undefined
  readonly keepTtl?: boolean | undefined
  /** Only if the key is not there, or only if it is. */
  readonly nx?: boolean | undefined
  readonly xx?: boolean | undefined
  /** Only if the key holds this value. */
  readonly ifEqual?: Input | undefined
}

const setOptions = {
  ...{ ex: amount(1_000), px: amount(1), exAt: moment(1_000), pxAt: moment(1), keepTtl: flag },
  ...{ nx: flag, xx: flag, ifEqual: { ...any<Input>(), word: 'IFEQ' } },
} satisfies Record<keyof SetOptions, Kind<unknown>>

export interface ExpireOptions {
  /** Only if it has no expiry yet, only if it has one, only to a later one, only to an earlier one. */
  readonly nx?: boolean | undefined
  readonly xx?: boolean | undefined
  readonly gt?: boolean | undefined
  readonly lt?: boolean | undefined
}

const expireOptions = { nx: flag, xx: flag, gt: flag, lt: flag }

export interface ZaddOptions extends ExpireOptions {
  /** Count the members whose score changed, too. */
  readonly ch?: boolean | undefined
}

export interface ZrangeOptions {
  /** Bounds are scores, such as 1, '(1', '-inf', or members, such as '[a', '(b', '-', '+'. Without: ranks. */
  readonly by?: 'score' | 'member' | undefined
  readonly rev?: boolean | undefined
  readonly limit?: { readonly offset: number; readonly count: number } | undefined
}

export interface ScanOptions {
  /** A pattern such as `user:*`. */
  readonly match?: string | undefined
  /** About how many are looked at a call; a hint. */
  readonly count?: number | undefined
  readonly signal?: AbortSignal | undefined
}

const expiring = <At = Duration>(name: string, kind: Kind<number>) =>
  write(name, 'boolean', (key: Input, at: At, ...options: [options?: ExpireOptions]) => [
    key,
    kind.read(at) ?? (at as Input),
    ...wordsOf(options, expireOptions, name),
  ])

export const commands = {
  // --- The node ---
  /** PONG, or the message. */
  ping: command('read', 'none')('PING', 'text', (message?: Input) =>
    message === undefined ? [] : [message],
  ),
  echo: command('read', 'none')('ECHO', 'text', (message: Input) => [message]),
  /** Keys in all shards. */
  dbsize: command('read', 'none')('DBSIZE', 'integer', () => []),
  randomkey: command('read', 'none')('RANDOMKEY', 'value', () => []),

  // --- Keys ---
  /** How many of them there were. */
  del: command('write', 'all')('DEL', 'integer', (...keys: Input[]) => keys),
  /** How many of them there are. */
  exists: command('read', 'all')('EXISTS', 'integer', (...keys: Input[]) => keys),
  /** string, hash, list, set, zset or none. */
  type: read('TYPE', 'text', (key: Input) => [key]),
  /** True if the key is there and its expiry was set. */
  expire: expiring('EXPIRE', amount(1_000)),
  pexpire: expiring('PEXPIRE', amount(1)),
  expireat: expiring<number | Date>('EXPIREAT', moment(1_000)),
  pexpireat: expiring<number | Date>('PEXPIREAT', moment(1)),
  /** Seconds; -1: it never expires, -2: no such key. */
  ttl: read('TTL', 'integer', (key: Input) => [key]),
  pttl: read('PTTL', 'integer', (key: Input) => [key]),
  persist: write('PERSIST', 'boolean', (key: Input) => [key]),
  /** Both keys in one slot. */
  rename: command('write', 'pair')('RENAME', 'done', (key: Input, newKey: Input) => [key, newKey]),
  copy: command('write', 'pair')(
    'COPY',
    'boolean',
    (
      source: Input,
      destination: Input,
      ...options: [options?: { readonly replace?: boolean | undefined }]
    ) => [source, destination, ...wordsOf(options, { replace: flag }, 'COPY')],
  ),

  // --- Strings ---
  get: read('GET', 'value', (key: Input) => [key]),
  /** False: nx, xx or ifEqual stood against it. */
  set: write('SET', 'boolean', (key: Input, value: Input, ...options: [options?: SetOptions]) => [
    key,
    value,
    ...wordsOf(options, setOptions, 'SET'),
  ]),
  /** Sets and answers what was there before. */
  setGet: write('SET', 'value', (key: Input, value: Input, ...options: [options?: SetOptions]) => [
    key,
    value,
    ...wordsOf(options, setOptions, 'SET'),
    'GET',
  ]),
  getdel: write('GETDEL', 'value', (key: Input) => [key]),
  mget: command('read', 'all')('MGET', 'values', (...keys: Input[]) => keys),
  /** Atomic among keys of one hash tag only. */
  mset: command('write', 'alternate')('MSET', 'done', (values: Fields) => pairs('MSET', values)),
  append: write('APPEND', 'integer', (key: Input, value: Input) => [key, value]),
  strlen: read('STRLEN', 'integer', (key: Input) => [key]),
  incr: write('INCR', 'integer', (key: Input) => [key]),
  incrby: write('INCRBY', 'integer', (key: Input, amount: number | bigint) => [key, amount]),
  decr: write('DECR', 'integer', (key: Input) => [key]),
  decrby: write('DECRBY', 'integer', (key: Input, amount: number | bigint) => [key, amount]),

  // --- Hashes ---
  /** How many fields are new. */
  hset: write('HSET', 'integer', (key: Input, ...fields: readonly [Fields] | OneField) => [
    key,
    ...(fields.length === 1 ? pairs('HSET', fields[0]) : inPairs(fields)),
  ]),
  /** One field with a time to live of its own, in seconds. */
  hsetex: write('HSET', 'integer', (key: Input, field: Input, value: Input, seconds: number) => [
    key,
    field,
    value,
    seconds,
  ]),
  hsetnx: write('HSETNX', 'boolean', (key: Input, field: Input, value: Input) => [key, field, value]),
  hget: read('HGET', 'value', (key: Input, field: Input) => [key, field]),
  hmget: read('HMGET', 'values', (key: Input, ...fields: Input[]) => [key, ...fields]),
  hgetall: read('HGETALL', 'record', (key: Input) => [key]),
  hdel: write('HDEL', 'integer', (key: Input, field: Input, ...more: Input[]) => [key, field, ...more]),
  hkeys: read('HKEYS', 'list', (key: Input) => [key]),
  hvals: read('HVALS', 'list', (key: Input) => [key]),
  hlen: read('HLEN', 'integer', (key: Input) => [key]),
  hexists: read('HEXISTS', 'boolean', (key: Input, field: Input) => [key, field]),
  hincrby: write('HINCRBY', 'integer', (key: Input, field: Input, amount: number | bigint) => [
    key,
    field,
    amount,
  ]),

  // --- Lists ---
  /** The new length. */
  lpush: write('LPUSH', 'integer', (key: Input, ...elements: Input[]) => [key, ...elements]),
  rpush: write('RPUSH', 'integer', (key: Input, ...elements: Input[]) => [key, ...elements]),
  lpop: write('LPOP', 'value', (key: Input) => [key]),
  rpop: write('RPOP', 'value', (key: Input) => [key]),
  lpopCount: write('LPOP', 'maybeList', (key: Input, count: number) => [key, count]),
  rpopCount: write('RPOP', 'maybeList', (key: Input, count: number) => [key, count]),
  llen: read('LLEN', 'integer', (key: Input) => [key]),
  /** Both ends included; -1 is the last. */
  lrange: read('LRANGE', 'list', (key: Input, start: number, stop: number) => [key, start, stop]),
  lindex: read('LINDEX', 'value', (key: Input, index: number) => [key, index]),
  lset: write('LSET', 'done', (key: Input, index: number, element: Input) => [key, index, element]),
  ltrim: write('LTRIM', 'done', (key: Input, start: number, stop: number) => [key, start, stop]),
  lrem: write('LREM', 'integer', (key: Input, count: number, element: Input) => [key, count, element]),

  // --- Sets ---
  sadd: write('SADD', 'integer', (key: Input, ...members: Input[]) => [key, ...members]),
  srem: write('SREM', 'integer', (key: Input, ...members: Input[]) => [key, ...members]),
  smembers: read('SMEMBERS', 'list', (key: Input) => [key]),
  sismember: read('SISMEMBER', 'boolean', (key: Input, member: Input) => [key, member]),
  scard: read('SCARD', 'integer', (key: Input) => [key]),

  // --- Sorted sets ---
  /** How many members are new. */
  zadd: write(
    'ZADD',
    'integer',
    (
      key: Input,
      scores: Readonly<Record<string, number>> | ReadonlyMap<Input, number>,
      ...options: [options?: ZaddOptions]
    ) => [key, ...wordsOf(options, { ...expireOptions, ch: flag }, 'ZADD'), ...scorePairs(scores)],
  ),
  zrem: write('ZREM', 'integer', (key: Input, ...members: Input[]) => [key, ...members]),
  zscore: read('ZSCORE', 'score', (key: Input, member: Input) => [key, member]),
  zrange: read('ZRANGE', 'list', (key: Input, start: Input, stop: Input, options?: ZrangeOptions) => [
    key,
    bound(start),
    bound(stop),
    ...rangeOptions(options),
  ]),
  zrangeWithScores: read(
    'ZRANGE',
    'scored',
    (key: Input, start: Input, stop: Input, options?: ZrangeOptions) => [
      key,
      bound(start),
      bound(stop),
      ...rangeOptions(options),
      'WITHSCORES',
    ],
  ),
  zcard: read('ZCARD', 'integer', (key: Input) => [key]),
  zincrby: write('ZINCRBY', 'score', (key: Input, amount: number, member: Input) => [
    key,
    bound(amount),
    member,
  ]),
  /** How many stand before it; null: it is no member. */
  zrank: read('ZRANK', 'rank', (key: Input, member: Input) => [key, member]),
} as const

// --- By name, for `run` -----------------------------------------------------------------------------------------------

export interface CommandFacts {
  readonly access: 'read' | 'write'
  readonly keys: KeyPositions
}

const factsByName = new Map<string, CommandFacts>([
  ...Object.values(commands).map(({ name, access, keys }) => [name, { access, keys }] as const),
  ['SCAN', { access: 'read', keys: 'none' }],
  ...['HSCAN', 'SSCAN', 'ZSCAN'].map(name => [name, { access: 'read', keys: 'first' }] as const),
  ['GEO.SAVE', { access: 'write', keys: 'second' }],
  ['GEO.GET', { access: 'read', keys: 'second' }],
  ['GEO.DELETE', { access: 'write', keys: 'behind-first' }],
  ...['GEO.DROP', 'GEO.FENCE.CREATE', 'GEO.FENCE.DELETE'].map(
    name => [name, { access: 'write', keys: 'none' }] as const,
  ),
  ...['GEO.WITHIN', 'GEO.NEAREST', 'GEO.COUNT', 'GEO.FENCE.LIST'].map(
    name => [name, { access: 'read', keys: 'none' }] as const,
  ),
])

/** An unknown command is treated as a write to its first argument: that is correct for all, if not the fastest. */
export function factsOf(name: string): CommandFacts {
  return factsByName.get(name) ?? { access: 'write', keys: 'first' }
}

export function keysAmong(args: readonly Buffer[], positions: KeyPositions): readonly Buffer[] {
  switch (positions) {
    case 'none':
      return []
    case 'first':
      return args.slice(0, 1)
    case 'second':
      return args.slice(1, 2)
    case 'behind-first':
      return args.slice(1)
    case 'pair':
      return args.slice(0, 2)
    case 'all':
      return args
    case 'alternate':
      return args.filter((_, place) => place % 2 === 0)
  }
}

// --- Arguments --------------------------------------------------------------------------------------------------------

/** Throws TypeError: of a text the letters would be taken for fields. */
function pairs(command: string, fields: Fields): Input[] {
  const isFields = typeof fields === 'object' && fields !== null && !Array.isArray(fields)
  if (!isFields || fields instanceof Uint8Array)
    throw new TypeError(`${command}: an object or a Map is accepted, not ${JSON.stringify(fields)}`)
  return [...(fields instanceof Map ? fields : Object.entries(fields))].flat() as Input[]
}

/** Throws TypeError. */
function inPairs(fields: readonly Input[]): readonly Input[] {
  if (fields.length % 2 === 0) return fields
  throw new TypeError('HSET: a value for each field is needed; hsetex gives a field a time to live')
}

function scorePairs(scores: Readonly<Record<string, number>> | ReadonlyMap<Input, number>): Input[] {
  const given = pairs('ZADD', scores)
  return given.map((_, place) => (place % 2 === 0 ? bound(given[place + 1]!) : given[place - 1]!))
}

/** A number that may be infinite. */
function bound(value: Input): Input {
  if (value === Number.POSITIVE_INFINITY) return '+inf'
  return value === Number.NEGATIVE_INFINITY ? '-inf' : value
}

function rangeOptions(given: ZrangeOptions | undefined): Input[] {
  const known = { by: oneOf('score', 'member'), rev: flag, limit: any<object>() }
  const { by, rev = false, limit } = optionsOf(given, known, 'ZRANGE')
  const { offset = 0, count = -1 } = optionsOf(
    limit,
    { offset: integer(0), count: any<number>() },
    'ZRANGE: limit',
  )
  return [
    ...(by === undefined ? [] : [by === 'score' ? 'BYSCORE' : 'BYLEX']),
    ...(rev ? ['REV'] : []),
    ...(limit === undefined ? [] : ['LIMIT', offset, count]),
  ]
}
