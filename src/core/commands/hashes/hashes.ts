/** Hash commands. HSET and the commands for the expiry of fields have their own files. */

import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { read, write } from '../command.ts'
import { removes } from '../redis/events.ts'
import { writeOnly } from '../rights.ts'
import { countedElements, fieldsAndValues } from '../shared/element-slices.ts'
import { rejectHashValue, rejectOptions } from '../shared/errors.ts'
import { addFloat, readFloat } from '../shared/float.ts'
import { addExact, countOf, integerBytes, parseAmount, parseInt64 } from '../shared/integer.ts'
import { elementScan } from '../shared/paging.ts'
import { checkChoice, drawing, readFittingChoice } from '../shared/random-choice.ts'
import { count, done, listOf, rowList, valueList, valueOrNil, valuesFor } from '../shared/replies.ts'
import { fieldExpiryCommands } from './field-expiry.ts'
import { hset } from './hset.ts'

const hsetnx = write({
  name: 'HSETNX',
  summary: 'Sets a field only if it does not exist; returns 1 if it was set',
  usage: 'key field value',
  returns: 'boolean',
  rights: writeOnly,
  events: 'hset',
  redis: { since: '2.0.0', group: 'hash', flags: 'denyoom fast', keyFlags: 'RW insert', reply: 'integer' },
  run(keyspace, [key, field, value]) {
    if (keyspace.hashes.get(key!, [field!])[0] !== undefined) return count(0)
    return count(keyspace.hashes.put(key!, [[field!, value!]], null))
  },
})

/** For GOKV's clients, several fields return a list. */
const hget = read({
  name: 'HGET',
  summary: 'Returns the value of a field',
  usage: 'key field',
  arity: { min: 2, max: Number.POSITIVE_INFINITY },
  returns: 'custom',
  redis: { since: '2.0.0', group: 'hash', flags: 'fast', reply: 'bulk', arity: { min: 2, max: 2 } },
  run(keyspace, [key, ...fields]) {
    if (fields.length === 1) return valueOrNil(keyspace.hashes.get(key!, fields)[0])
    return listOf(
      valuesFor(fields, keyspace.hashes.valuesIn(key!), keyspace.keys.limits),
      (value, i) => (value === undefined ? { key: fields[i]! } : { key: fields[i]!, value }),
      'ask for fewer fields at once',
      keyspace.keys.limits,
    )
  },
})

const hmget = read({
  name: 'HMGET',
  summary: 'Returns the values of fields in order, with nil for a missing field',
  usage: 'key field [field …]',
  returns: 'values',
  redis: { since: '2.0.0', group: 'hash', flags: 'fast', reply: 'array' },
  run: (keyspace, [key, ...fields]) =>
    valueList(
      valuesFor(fields, keyspace.hashes.valuesIn(key!), keyspace.keys.limits),
      'ask for fewer fields at once',
      keyspace.keys.limits,
    ),
})

/** For GOKV's clients, a call without a field deletes the hash. */
const hdel = write({
  name: 'HDEL',
  summary: 'Deletes fields and returns how many existed',
  usage: 'key field [field …]',
  arity: { min: 1, max: Number.POSITIVE_INFINITY },
  returns: 'custom',
  rights: writeOnly,
  events: removes('hdel'),
  redis: {
    since: '2.0.0',
    group: 'hash',
    flags: 'fast',
    reply: 'integer',
    arity: { min: 2, max: Number.POSITIVE_INFINITY },
  },
  frees: true,
  slices: countedElements,
  run(keyspace, [key, ...fields]) {
    if (fields.length === 0) return count(keyspace.hashes.deleteAll(key!) ? 1 : 0)
    return count(keyspace.hashes.delete(key!, fields))
  },
})

const hgetall = read({
  name: 'HGETALL',
  summary: 'Returns all fields of a hash with their values, ordered by field',
  usage: 'key',
  redis: { since: '2.0.0', group: 'hash', reply: 'map' },
  run: (keyspace, [key]) =>
    rowList(keyspace.hashes.all(key!), 'both', 'ask for the fields you need with HGET', keyspace.keys.limits),
})

const hkeys = read({
  name: 'HKEYS',
  summary: 'Returns all fields of a hash in order',
  usage: 'key',
  redis: { since: '2.0.0', group: 'hash', reply: 'array' },
  run: (keyspace, [key]) =>
    rowList(keyspace.hashes.all(key!), 'keys', 'ask for pages with HSCAN', keyspace.keys.limits),
})

const hvals = read({
  name: 'HVALS',
  summary: 'Returns all values of a hash, ordered by field',
  usage: 'key',
  redis: { since: '2.0.0', group: 'hash', reply: 'array' },
  run: (keyspace, [key]) =>
    rowList(
      keyspace.hashes.all(key!),
      'values',
      'ask for the fields you need with HMGET',
      keyspace.keys.limits,
    ),
})

const hlen = read({
  name: 'HLEN',
  summary: 'Returns the number of fields in a hash',
  usage: 'key',
  redis: { since: '2.0.0', group: 'hash', flags: 'fast', keyFlags: 'RO', reply: 'integer' },
  run: (keyspace, [key]) => count(keyspace.hashes.count(key!)),
})

const hexists = read({
  name: 'HEXISTS',
  summary: 'Returns 1 if a hash has the field, otherwise 0',
  usage: 'key field',
  returns: 'boolean',
  redis: { since: '2.0.0', group: 'hash', flags: 'fast', keyFlags: 'RO', reply: 'integer' },
  run: (keyspace, [key, field]) => count(keyspace.hashes.get(key!, [field!])[0] === undefined ? 0 : 1),
})

/** As with INCRBY, an existing value keeps its expiry. */
const hincrby = write({
  name: 'HINCRBY',
  summary: 'Increments the integer in a field',
  usage: 'key field amount',
  redis: { since: '2.0.0', group: 'hash', flags: 'denyoom fast', reply: 'integer' },
  check: args => void parseAmount(args[2]!),
  run(keyspace, [key, field, amount]) {
    const [text] = keyspace.hashes.get(key!, [field!])
    const old = text === undefined ? 0n : parseInt64(text)
    if (old === undefined) rejectHashValue(text!)
    const sum = addExact(old, parseAmount(amount!))
    keyspace.hashes.put(key!, [[field!, integerBytes(sum)]], 'keep')
    return count(countOf(sum))
  },
})

const usage = 'key field value [field value …]'

const hmset = write({
  name: 'HMSET',
  summary: 'Sets fields of a hash; the old form of HSET',
  usage,
  rights: writeOnly,
  events: 'hset',
  redis: { since: '2.0.0', group: 'hash', flags: 'denyoom fast', reply: 'ok' },
  check(args) {
    if (args.length % 2 === 0) throw new RoundhouseError('WRONG_ARITY', { command: 'HMSET', usage })
  },
  slices: fieldsAndValues,
  run(keyspace, [key, ...rest]) {
    const pairs: [Bytes, Bytes][] = []
    for (let i = 0; i < rest.length; i += 2) pairs.push([rest[i]!, rest[i + 1]!])
    keyspace.hashes.put(key!, pairs, null)
    return done
  },
})

const hstrlen = read({
  name: 'HSTRLEN',
  summary: "Returns the length of a field's value in bytes, or 0 if the field is missing",
  usage: 'key field',
  redis: { since: '3.2.0', group: 'hash', flags: 'fast', keyFlags: 'RO', reply: 'integer' },
  run: (keyspace, [key, field]) => count(keyspace.hashes.get(key!, [field!])[0]?.length ?? 0),
})

const hincrbyfloat = write({
  name: 'HINCRBYFLOAT',
  summary: 'Increments the decimal number in a field and returns the result',
  usage: 'key field increment',
  returns: 'float',
  redis: { since: '2.6.0', group: 'hash', flags: 'denyoom fast', reply: 'bulk' },
  check([, , increment]) {
    if (readFloat(increment!) === 'infinite') rejectOptions('value is NaN or Infinity')
  },
  run(keyspace, [key, field, increment]) {
    const [old] = keyspace.hashes.get(key!, [field!])
    const value = addFloat(old, increment!, () => rejectOptions('hash value is not a float'))
    keyspace.hashes.put(key!, [[field!, value]], 'keep')
    return { kind: 'value', value }
  },
})

const hrandfield = read({
  name: 'HRANDFIELD',
  summary: 'Returns one random field, or count fields; a negative count allows repeats',
  usage: 'key [count [WITHVALUES]]',
  returns: { default: 'value', count: 'list', WITHVALUES: 'entries' },
  arity: { min: 1, max: 3 },
  redis: {
    since: '6.2.0',
    group: 'hash',
    reply: args => (args.length === 1 ? 'bulk' : args.length === 2 ? 'array' : 'field-pairs'),
  },
  check: args => checkChoice(args.slice(1), 'WITHVALUES'),
  ...drawing(function* (keyspace, [key, count, option]) {
    const choice =
      count === undefined
        ? { count: 1, mayRepeat: false }
        : readFittingChoice(count, keyspace.keys, () => keyspace.hashes.count(key!))
    // If a wanted value is left out, the others already make the reply too large.
    const valueBytesMax = option === undefined ? 0 : keyspace.keys.limits.replyBytesMax
    const chosen = yield* keyspace.hashes.choose(key!, choice, valueBytesMax)
    if (count === undefined) return valueOrNil(chosen[0]?.[0])
    return listOf(
      chosen,
      ([key, value]) => (option === undefined ? { key } : { key, value }),
      'ask for fewer',
      keyspace.keys.limits,
    )
  }),
})

const hscan = elementScan('HSCAN', 'hash', 'the fields of a hash', ['MATCH', 'COUNT', 'NOVALUES'])

export const hashCommands = [
  hset,
  hsetnx,
  hget,
  hmget,
  hdel,
  hgetall,
  hkeys,
  hvals,
  hlen,
  hexists,
  hincrby,
  hscan,
  hmset,
  hstrlen,
  hincrbyfloat,
  hrandfield,
  ...fieldExpiryCommands,
]
