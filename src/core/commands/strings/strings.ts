/** String commands. SET and LCS have their own files. */

import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, onHeapBytesMax, toLatin1, withoutExcess } from '../../../base/lib/bytes.ts'
import { type Command, read, write } from '../command.ts'
import { writeOnly } from '../rights.ts'
import { rejectFloat, rejectOptions, rejectOverLimit, rejectSyntax } from '../shared/errors.ts'
import {
  absoluteMs,
  expiryUnits,
  milliseconds,
  parseExpiry,
  readAbsoluteMs,
  seconds,
} from '../shared/expiry.ts'
import { addFloat, readFloat } from '../shared/float.ts'
import { increment } from '../shared/increment.ts'
import { int64Min, integerBytes, parseAmount } from '../shared/integer.ts'
import { parseIndex } from '../shared/lists.ts'
import { count, done, nil, valueList, valueOrNil, valuesFor } from '../shared/replies.ts'
import { mergeItems } from '../shared/scatter.ts'
import { setWithExpiry } from '../shared/set-with-expiry.ts'
import { lcs } from './lcs.ts'
import { set } from './set.ts'

export const get = read({
  name: 'GET',
  summary: 'Returns the value of a key',
  usage: 'key',
  redis: { since: '1.0.0', group: 'string', flags: 'fast', reply: 'bulk' },
  run: (keyspace, [key]) => valueOrNil(keyspace.getString(key!)),
})

const getrev = read({
  name: 'GETREV',
  summary: 'Returns the value of a key and the revision of its last change',
  usage: 'key',
  returns: 'versioned',
  run(keyspace, [key]) {
    const value = keyspace.getString(key!)
    if (value === undefined) return nil
    return { kind: 'list', items: [{ value }, { value: integerBytes(keyspace.revisionOf(key!)!) }] }
  },
})

const getdel = write({
  name: 'GETDEL',
  summary: 'Returns the value of a key and deletes the key',
  usage: 'key',
  takes: true,
  redis: { since: '6.2.0', group: 'string', flags: 'fast', reply: 'bulk' },
  frees: true,
  run(keyspace, [key]) {
    const value = keyspace.getString(key!)
    if (value === undefined) return nil
    keyspace.deleteKey(key!)
    return valueOrNil(value)
  },
})

const mset = write({
  name: 'MSET',
  summary: 'Sets several keys',
  usage: 'key value [key value …]',
  rights: writeOnly,
  events: 'set',
  keys: 'alternate',
  redis: { since: '1.0.1', group: 'string', flags: 'denyoom', keyFlags: 'OW update', reply: 'ok' },
  gather: () => done,
  isBlind: () => true,
  run(keyspace, args) {
    for (let i = 0; i < args.length; i += 2) keyspace.putString(args[i]!, args[i + 1]!, null)
    return done
  },
})

const mget = read({
  name: 'MGET',
  summary: 'Returns the values of keys in order, with nil for a key that is missing or not a string',
  usage: 'key [key …]',
  returns: 'values',
  keys: 'all',
  redis: { since: '1.0.0', group: 'string', flags: 'fast', reply: 'array' },
  gather: mergeItems,
  run: (keyspace, keys) =>
    valueList(
      valuesFor(keys, key => keyspace.getIfString(key), keyspace.keys.limits),
      'ask for fewer keys at once',
      keyspace.keys.limits,
    ),
})

const append = write({
  name: 'APPEND',
  summary: 'Appends to a string and returns its new length in bytes',
  usage: 'key value',
  rights: writeOnly,
  redis: { since: '2.0.0', group: 'string', flags: 'denyoom fast', keyFlags: 'RW insert', reply: 'integer' },
  run(keyspace, [key, tail]) {
    const string = keyspace.getParts(key!)
    const bytes = string.length + tail!.length
    const max = keyspace.limits.valueBytesMax
    if (bytes > max) throw new RoundhouseError('TOO_LARGE', { what: 'value', bytes, max })
    string.write(string.length, tail!)
    keyspace.putParts(key!, string)
    return count(bytes)
  },
})

const strlen = read({
  name: 'STRLEN',
  summary: 'Returns the length of a string in bytes, or 0 if the key is missing',
  usage: 'key',
  redis: { since: '2.2.0', group: 'string', flags: 'fast', keyFlags: 'RO', reply: 'integer' },
  run: (keyspace, [key]) => count(keyspace.getParts(key!).length),
})

export const incr = write({
  name: 'INCR',
  summary: 'Increments an integer by one',
  usage: 'key',
  events: 'incrby',
  redis: { since: '1.0.0', group: 'string', flags: 'denyoom fast', reply: 'integer' },
  run: (keyspace, [key]) => increment(keyspace, key!, 1n),
})

const incrby = write({
  name: 'INCRBY',
  summary: 'Increments an integer by an amount',
  usage: 'key amount',
  redis: { since: '1.0.0', group: 'string', flags: 'denyoom fast', reply: 'integer' },
  check: args => void parseAmount(args[1]!),
  run: (keyspace, [key, amount]) => increment(keyspace, key!, parseAmount(amount!)),
})

const decr = write({
  name: 'DECR',
  summary: 'Decrements an integer by one',
  usage: 'key',
  events: 'incrby',
  redis: { since: '1.0.0', group: 'string', flags: 'denyoom fast', reply: 'integer' },
  run: (keyspace, [key]) => increment(keyspace, key!, -1n),
})

const decrby = write({
  name: 'DECRBY',
  summary: 'Decrements an integer by an amount',
  usage: 'key amount',
  events: 'incrby',
  redis: { since: '1.0.0', group: 'string', flags: 'denyoom fast', reply: 'integer' },
  check(args) {
    // The negated amount does not fit in 64 bits, so Redis rejects it regardless of the stored value.
    if (parseAmount(args[1]!) === int64Min)
      throw new RoundhouseError('OVERFLOW', { what: `-(${int64Min})`, words: 'decrement would overflow' })
  },
  run: (keyspace, [key, amount]) => increment(keyspace, key!, -parseAmount(amount!)),
})

const setnx = write({
  name: 'SETNX',
  summary: 'Sets a key only if it does not exist; returns 1 if it was set',
  usage: 'key value',
  returns: 'boolean',
  rights: writeOnly,
  events: 'set',
  redis: { since: '1.0.0', group: 'string', flags: 'denyoom fast', keyFlags: 'OW insert', reply: 'integer' },
  run(keyspace, [key, value]) {
    if (keyspace.has(key!)) return count(0)
    keyspace.putString(key!, value!, null)
    return count(1)
  },
})

const setex = setWithExpiry('SETEX', seconds, 'seconds')

const psetex = setWithExpiry('PSETEX', milliseconds, 'milliseconds')

const getset = write({
  name: 'GETSET',
  summary: 'Sets a key and returns its previous value',
  usage: 'key value',
  events: 'set',
  takes: true,
  redis: { since: '1.0.0', group: 'string', flags: 'denyoom fast', reply: 'bulk' },
  run(keyspace, [key, value]) {
    const old = keyspace.getString(key!)
    keyspace.putString(key!, value!, null)
    return valueOrNil(old)
  },
})

/** The entry always stores an expiry as PXAT. */
const getex = write({
  name: 'GETEX',
  frees: 'later',
  isReplyLong: true,
  summary: 'Returns the value of a key, and sets or removes its expiry',
  usage:
    'key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]',
  events: (args, isGone) => (isGone ? 'del' : args.length === 2 ? 'persist' : 'expire'),
  arity: { min: 1, max: 3 },
  redis: { since: '6.2.0', group: 'string', flags: 'fast', reply: 'bulk' },
  check(args) {
    const option = optionOf(args)
    if (option !== null && option !== 'PERSIST') parseExpiry('getex', args[2]!)
  },
  prepare(args, context) {
    const option = optionOf(args)
    if (option === null || option === 'PERSIST') return args
    const expiresAtMs = absoluteMs('getex', parseExpiry('getex', args[2]!), expiryUnits[option]!, context)
    return [args[0]!, fromLatin1('PXAT'), integerBytes(expiresAtMs)]
  },
  run(keyspace, args) {
    const [key] = args as [Bytes]
    const value = keyspace.getString(key)
    if (value === undefined) return nil
    const option = optionOf(args)
    if (option === 'PERSIST') {
      if (keyspace.expiryOf(key) !== null) keyspace.setExpiry(key, null)
    } else if (option !== null) keyspace.setExpiry(key, readAbsoluteMs(args[2]!))
    return valueOrNil(value)
  },
})

/** Throws SYNTAX. */
function optionOf(args: readonly Bytes[]): string | null {
  if (args.length === 1) return null
  const option = toLatin1(args[1]!).toUpperCase()
  const isKnown = args.length === 2 ? option === 'PERSIST' : Object.hasOwn(expiryUnits, option)
  return isKnown ? option : rejectSyntax('expected one expiry option with its time, or PERSIST')
}

const getrange = read({
  name: 'GETRANGE',
  summary: 'Returns the bytes of a string from start to end, inclusive; -1 is the last byte',
  usage: 'key start end',
  returns: 'data',
  redis: { since: '2.4.0', group: 'string', reply: 'bulk' },
  check(args) {
    parseIndex(args[1]!)
    parseIndex(args[2]!)
  },
  run(keyspace, [key, startText, endText]) {
    const string = keyspace.getParts(key!)
    const [start, end] = [parseIndex(startText!), parseIndex(endText!)]
    const { length } = string
    const from = Math.max(0, start < 0 ? length + start : start)
    // As in Redis, an end before the string means its first byte, unless both offsets are negative and reversed.
    const to = start < 0 && end < 0 && start > end ? 0 : Math.max(0, end < 0 ? length + end : end) + 1
    const value = string.read(from, to)
    // A transaction holds its replies until it ends, so a part must not keep a long string in memory.
    return { kind: 'value', value: value.length > onHeapBytesMax ? withoutExcess(value) : value }
  },
})

const substr: Command = {
  ...getrange,
  name: 'SUBSTR',
  summary: 'Returns part of a string; the old name of GETRANGE',
  redis: { ...getrange.redis!, since: '1.0.0' },
}

const redisValueBytesMax = 2n ** 29n

const setrange = write({
  name: 'SETRANGE',
  summary: 'Overwrites part of a string, padding it with zeros if needed, and returns its length',
  usage: 'key offset value',
  rights: writeOnly,
  redis: { since: '2.2.0', group: 'string', flags: 'denyoom', reply: 'integer' },
  check([, offset]) {
    if (parseAmount(offset!) < 0n) rejectOptions('offset is out of range')
  },
  run(keyspace, [key, offsetText, part]) {
    const string = keyspace.getParts(key!)
    if (part!.length === 0) return count(string.length)
    const offset = parseAmount(offsetText!)
    const end = offset + BigInt(part!.length)
    if (end > BigInt(keyspace.limits.valueBytesMax)) {
      const reject = end > redisValueBytesMax ? rejectOptions : rejectOverLimit
      reject('string exceeds maximum allowed size (proto-max-bulk-len)')
    }
    string.write(Number(offset), part!)
    keyspace.putParts(key!, string)
    return count(string.length)
  },
})

const incrbyfloat = write({
  name: 'INCRBYFLOAT',
  summary: 'Increments a decimal number, starting from 0 if the key is missing, and returns the result',
  usage: 'key increment',
  returns: 'float',
  redis: { since: '2.6.0', group: 'string', flags: 'denyoom fast', reply: 'bulk' },
  check: ([, increment]) => void readFloat(increment!),
  run(keyspace, [key, increment]) {
    const value = addFloat(keyspace.getString(key!), increment!, rejectFloat)
    keyspace.putString(key!, value, 'keep')
    return { kind: 'value', value }
  },
})

const msetnx = write({
  name: 'MSETNX',
  summary: 'Sets keys only if none of them exists; returns 1 if they were set',
  usage: 'key value [key value …]',
  returns: 'boolean',
  rights: writeOnly,
  events: 'set',
  keys: 'alternate',
  redis: { since: '1.0.1', group: 'string', flags: 'denyoom', keyFlags: 'OW insert', reply: 'integer' },
  run(keyspace, args) {
    for (let i = 0; i < args.length; i += 2) if (keyspace.has(args[i]!)) return count(0)
    for (let i = 0; i < args.length; i += 2) keyspace.putString(args[i]!, args[i + 1]!, null)
    return count(1)
  },
})

export const stringCommands = [
  set,
  get,
  getrev,
  getdel,
  mset,
  mget,
  append,
  strlen,
  incr,
  incrby,
  decr,
  decrby,
  setnx,
  setex,
  psetex,
  getset,
  getex,
  getrange,
  substr,
  setrange,
  incrbyfloat,
  msetnx,
  lcs,
]
