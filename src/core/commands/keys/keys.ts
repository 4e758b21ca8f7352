/** Commands that work on a key of any type. */

import { isDatabase } from '../../../base/api/databases.ts'
import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, equalBytes, fromLatin1, quote, toLatin1 } from '../../../base/lib/bytes.ts'
import { type Command, read, write } from '../command.ts'
import { hasWord, readFirstWriteOthers, readOnly, writeOnly } from '../rights.ts'
import { rejectNoSuchKey, rejectOptions, rejectSameKey, rejectSyntax } from '../shared/errors.ts'
import { expireCommand, expiryReply, milliseconds, seconds } from '../shared/expiry.ts'
import { parseAmount, parseSafeInteger, revisionOf } from '../shared/integer.ts'
import { count, done } from '../shared/replies.ts'
import { sumCounts } from '../shared/scatter.ts'
import { checkSort, parseSort, sorted, sortReply, storedOf } from '../shared/sort.ts'
import { imageCommands } from './image-commands.ts'
import { keyList } from './list.ts'
import { load } from './load.ts'
import { mark, marked } from './marks.ts'
import { keys } from './match-keys.ts'
import { memory } from './memory.ts'
import { object } from './object.ts'

const del = write({
  name: 'DEL',
  summary: 'Deletes keys of any type and returns how many existed',
  usage: 'key [key …]',
  rights: writeOnly,
  keys: 'all',
  redis: { since: '1.0.0', group: 'generic', keyFlags: 'RM delete', reply: 'integer' },
  frees: true,
  gather: sumCounts,
  run(keyspace, keys) {
    let deleted = 0
    for (const key of keys) if (keyspace.deleteKey(key)) deleted++
    return count(deleted)
  },
})

const delex = write({
  name: 'DELEX',
  summary: "Deletes a key; IFEQ requires the current value, IFREV the revision of the key's last change",
  usage: 'key [IFEQ value | IFREV revision]',
  returns: 'boolean',
  arity: { min: 1, max: 3 },
  frees: true,
  check: ([, condition, value]) => {
    if (condition === undefined) return
    const name = toLatin1(condition).toUpperCase()
    if (value === undefined || (name !== 'IFEQ' && name !== 'IFREV'))
      throw new RoundhouseError('SYNTAX', { detail: `unexpected argument ${quote(condition)}` })
    if (name === 'IFREV') revisionOf(value)
  },
  run(keyspace, [key, condition, value]) {
    const isMet = () => {
      if (condition === undefined) return true
      if (toLatin1(condition).toUpperCase() === 'IFREV')
        return keyspace.revisionOf(key!) === revisionOf(value!)
      const held = keyspace.getString(key!)
      return held !== undefined && equalBytes(held, value!)
    }
    return count(isMet() && keyspace.deleteKey(key!) ? 1 : 0)
  },
})

const exists = read({
  name: 'EXISTS',
  summary: 'Returns how many of the keys exist; a key named twice counts twice',
  usage: 'key [key …]',
  keys: 'all',
  redis: { since: '1.0.0', group: 'generic', flags: 'fast', keyFlags: 'RO', reply: 'integer' },
  gather: sumCounts,
  run(keyspace, keys) {
    let found = 0
    for (const key of keys) if (keyspace.has(key)) found++
    return count(found)
  },
})

const type = read({
  name: 'TYPE',
  summary: 'Returns the type of a key: string, hash, list, set, zset, stream or none',
  usage: 'key',
  redis: { since: '1.0.0', group: 'generic', flags: 'fast', keyFlags: 'RO', reply: 'status' },
  run: (keyspace, [key]) => ({ kind: 'value', value: fromLatin1(keyspace.type(key!) ?? 'none') }),
})

const expire = expireCommand('EXPIRE', seconds, 'seconds')

const pexpire = expireCommand('PEXPIRE', milliseconds, 'milliseconds')

const expireat = expireCommand('EXPIREAT', { ...seconds, isRelative: false }, 'seconds')

const pexpireat = expireCommand('PEXPIREAT', { ...milliseconds, isRelative: false }, 'milliseconds')

const ttl = read({
  name: 'TTL',
  summary: 'Returns the time to live in seconds, rounded; -1 if the key has no expiry, -2 if it is missing',
  usage: 'key',
  redis: { since: '1.0.0', group: 'generic', flags: 'fast', reply: 'integer' },
  run: (keyspace, [key]) => expiryReply(keyspace, key!, seconds),
})

const pttl = read({
  name: 'PTTL',
  summary: 'Returns the time to live in milliseconds; -1 if the key has no expiry, -2 if it is missing',
  usage: 'key',
  redis: { since: '2.6.0', group: 'generic', flags: 'fast', reply: 'integer' },
  run: (keyspace, [key]) => expiryReply(keyspace, key!, milliseconds),
})

const persist = write({
  name: 'PERSIST',
  summary: 'Removes the expiry of a key; returns 1 if it had one',
  usage: 'key',
  returns: 'boolean',
  rights: writeOnly,
  redis: { since: '2.2.0', group: 'generic', flags: 'fast', reply: 'integer' },
  run(keyspace, [key]) {
    const expiresAtMs = keyspace.expiryOf(key!)
    if (expiresAtMs === undefined || expiresAtMs === null) return count(0)
    keyspace.setExpiry(key!, null)
    return count(1)
  },
})

/** Takes constant time for a collection of any size, because element rows do not contain the key (keyspace/rows). */
const rename = write({
  name: 'RENAME',
  summary: 'Renames a key, overwriting a key that has the new name',
  usage: 'key newkey',
  events: (_args, isGone) => (isGone ? 'rename_from' : 'rename_to'),
  keys: 'pair',
  redis: { since: '1.0.0', group: 'generic', keyFlags: 'RW access delete,OW update', reply: 'ok' },
  run(keyspace, [from, to]) {
    if (!keyspace.rename(from!, to!)) rejectNoSuchKey(from!)
    return done
  },
})

const copy = write({
  name: 'COPY',
  summary: 'Copies a value and its expiry to another key; returns 1 if it was copied',
  usage: 'source destination [DB 0] [REPLACE]',
  returns: 'boolean',
  rights: readFirstWriteOthers,
  events: 'copy_to',
  keys: 'pair',
  work: 'unbounded',
  redis: {
    since: '6.2.0',
    group: 'generic',
    flags: 'denyoom',
    keyFlags: 'RO access,OW update',
    reply: 'integer',
  },
  check([source, destination, ...options], database) {
    if ((parseCopy(options).database ?? database) !== database)
      rejectOptions('COPY to another database is not supported, because databases are in different shards')
    if (equalBytes(source!, destination!)) rejectSameKey(source!)
  },
  // The entry omits DB, which is the database of the entry.
  prepare: ([source, destination, ...options]) => [
    ...[source!, destination!],
    ...(parseCopy(options).isReplacing ? [fromLatin1('REPLACE')] : []),
  ],
  run: (keyspace, [source, destination, option]) =>
    count(keyspace.copy(source!, destination!, option !== undefined) ? 1 : 0),
})

/** Throws SYNTAX, and NOT_INTEGER if the database is not a number. */
function parseCopy(options: readonly Bytes[]): { isReplacing: boolean; database: number | null } {
  let database: number | null = null
  let isReplacing = false
  for (let i = 0; i < options.length; i++) {
    const name = toLatin1(options[i]!).toUpperCase()
    if (name === 'REPLACE') isReplacing = true
    else if (name === 'DB' && i + 1 < options.length) {
      database = Number(parseAmount(options[++i]!))
      if (!isDatabase(database)) rejectOptions('DB index is out of range')
    } else rejectSyntax('the options are REPLACE and DB 0')
  }
  return { isReplacing, database }
}

/** Half of the safe integers, which leaves the other half for later revisions. */
const revisionMax = 2 ** 52

const raise = write({
  name: 'KEY.RAISE',
  summary: 'Raises the revisions of all keys above the given one; used by restores',
  usage: 'revision',
  keys: 'every-shard',
  check: ([text]) => void parseRevision(text!),
  gather: () => done,
  run(keyspace, [text]) {
    keyspace.raiseRevision(parseRevision(text!))
    return done
  },
})

/** Throws INVALID_ARGUMENT. */
function parseRevision(text: Bytes): number {
  const revision = parseSafeInteger(text)
  if (revision !== undefined && revision >= 0 && revision <= revisionMax) return revision
  throw invalid('revision', `0 to ${revisionMax}`)
}

/** The same as DEL, which also leaves the elements of a collection to the sweep. */
const unlink: Command = {
  ...del,
  name: 'UNLINK',
  redis: { ...del.redis!, since: '4.0.0', flags: 'fast' },
}

/** The same as EXISTS, because access times are not recorded. */
const touch: Command = {
  ...exists,
  name: 'TOUCH',
  redis: { ...exists.redis!, since: '3.2.1' },
}

const renamenx = write({
  name: 'RENAMENX',
  summary: 'Renames a key only if the new name is free; returns 1 if it was renamed',
  usage: 'key newkey',
  returns: 'boolean',
  events: (_args, isGone) => (isGone ? 'rename_from' : 'rename_to'),
  keys: 'pair',
  redis: {
    since: '1.0.0',
    group: 'generic',
    flags: 'fast',
    keyFlags: 'RW access delete,OW insert',
    reply: 'integer',
  },
  run(keyspace, [from, to]) {
    if (!keyspace.has(from!)) rejectNoSuchKey(from!)
    if (keyspace.has(to!)) return count(0)
    keyspace.rename(from!, to!)
    return count(1)
  },
})

const expiretime = read({
  name: 'EXPIRETIME',
  summary: 'Returns the expiry as Unix time in seconds; -1 if the key has none, -2 if it is missing',
  usage: 'key',
  redis: { since: '7.0.0', group: 'generic', flags: 'fast', reply: 'integer' },
  run: (keyspace, [key]) => expiryReply(keyspace, key!, { ...seconds, isRelative: false }),
})

const pexpiretime = read({
  name: 'PEXPIRETIME',
  summary: 'Returns the expiry as Unix time in milliseconds; -1 if the key has none, -2 if it is missing',
  usage: 'key',
  redis: { since: '7.0.0', group: 'generic', flags: 'fast', reply: 'integer' },
  run: (keyspace, [key]) => expiryReply(keyspace, key!, { ...milliseconds, isRelative: false }),
})

const sort = write({
  name: 'SORT',
  isReplyLong: true,
  summary: 'Sorts the elements of a list, set or sorted set; STORE saves the result as a list',
  usage:
    'key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern …]] [ASC | DESC] [ALPHA] [STORE destination]',
  returns: { default: 'values', STORE: 'integer' },
  rights: args => ({ ...readFirstWriteOthers, readsAnyKey: hasWord(args, 1, ['BY', 'GET']) }),
  events: 'sortstore',
  keys: 'stored',
  destination: args => parseSort(args, true).destination,
  work: 'unbounded',
  redis: {
    since: '1.0.0',
    group: 'generic',
    flags: 'denyoom',
    keyFlags: 'RO access,RO access,OW update',
    reply: args => (parseSort(args, true).destination === undefined ? 'array' : 'integer'),
  },
  across: 'stored',
  check: (args, database) => checkSort(args, true, database),
  run(keyspace, args) {
    const query = parseSort(args, true)
    const values = sorted(keyspace, args[0]!, query)
    if (query.destination === undefined) return sortReply(values)
    keyspace.deleteKey(query.destination)
    if (values.length > 0) keyspace.lists.push(query.destination, storedOf(values), 'tail')
    return count(values.length)
  },
})

const sortRo = read({
  name: 'SORT_RO',
  summary: 'Returns the sorted elements of a list, set or sorted set',
  usage: 'key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern …]] [ASC | DESC] [ALPHA]',
  returns: 'values',
  rights: args => ({ ...readOnly, readsAnyKey: hasWord(args, 1, ['BY', 'GET']) }),
  work: 'unbounded',
  redis: { since: '7.0.0', group: 'generic', flags: 'movablekeys', reply: 'array' },
  check: (args, database) => checkSort(args, false, database),
  run: (keyspace, args) => sortReply(sorted(keyspace, args[0]!, parseSort(args, false))),
})

export const keyCommands = [
  ...imageCommands,
  del,
  delex,
  exists,
  type,
  expire,
  pexpire,
  expireat,
  pexpireat,
  ttl,
  pttl,
  persist,
  rename,
  copy,
  load,
  mark,
  marked,
  raise,
  unlink,
  touch,
  renamenx,
  expiretime,
  pexpiretime,
  object,
  memory,
  keys,
  keyList,
  sort,
  sortRo,
]
