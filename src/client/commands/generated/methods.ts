// Generated from the definitions in src/core/commands by `npm run generate`. Do not edit.

import type { Duration, Input } from '../../core/input.ts'
import { amount, any, flag, moment, oneOf, wordsOf } from '../../core/options.ts'
import { converted, counted, type Fields, fieldList, fieldPairs, limit, list, optional, pairs, repeated } from '../arguments.ts'
import { method, withCount } from '../method.ts'
import type * as types from './options.ts'

const flushallOptions = { async: flag, sync: flag }
const flushdbOptions = { async: flag, sync: flag }
const delexOptions = { ifEqual: { ...any(), word: 'IFEQ' }, ifRevision: { ...any(), word: 'IFREV' } }
const expireOptions = { nx: flag, xx: flag, gt: flag, lt: flag }
const pexpireOptions = { nx: flag, xx: flag, gt: flag, lt: flag }
const expireatOptions = { nx: flag, xx: flag, gt: flag, lt: flag }
const pexpireatOptions = { nx: flag, xx: flag, gt: flag, lt: flag }
const copyOptions = { replace: flag }
const memoryUsageOptions = { samples: any() }
const sortOptions = { by: any(), limit: limit, get: repeated('GET'), asc: flag, desc: flag, alpha: flag }
const sortRoOptions = { by: any(), limit: limit, get: repeated('GET'), asc: flag, desc: flag, alpha: flag }
const setOptions = { ex: amount(1_000), px: amount(1), exAt: moment(1_000), pxAt: moment(1), keepTtl: flag, nx: flag, xx: flag, ifEqual: { ...any(), word: 'IFEQ' }, ifRevision: { ...any(), word: 'IFREV' } }
const getexOptions = { ex: amount(1_000), px: amount(1), exAt: moment(1_000), pxAt: moment(1), persist: flag }
const lcsOptions = { minMatchLen: any() }
const hexpireOptions = { nx: flag, xx: flag, gt: flag, lt: flag }
const hpexpireOptions = { nx: flag, xx: flag, gt: flag, lt: flag }
const hexpireatOptions = { nx: flag, xx: flag, gt: flag, lt: flag }
const hpexpireatOptions = { nx: flag, xx: flag, gt: flag, lt: flag }
const hgetexOptions = { ex: amount(1_000), px: amount(1), exAt: moment(1_000), pxAt: moment(1), persist: flag }
const hsetexFieldsOptions = { fnx: flag, fxx: flag, ex: amount(1_000), px: amount(1), exAt: moment(1_000), pxAt: moment(1), keepTtl: flag }
const lposOptions = { rank: any(), maxLen: any() }
const lmpopOptions = { count: any() }
const sintercardOptions = { limit: any() }
const zrangebyscoreOptions = { limit: limit }
const zrevrangebyscoreOptions = { limit: limit }
const zrangebylexOptions = { limit: limit }
const zrevrangebylexOptions = { limit: limit }
const zmpopOptions = { count: any() }
const zunionOptions = { weights: list, aggregate: oneOf('SUM', 'MIN', 'MAX') }
const zinterOptions = { weights: list, aggregate: oneOf('SUM', 'MIN', 'MAX') }
const zunionstoreOptions = { weights: list, aggregate: oneOf('SUM', 'MIN', 'MAX') }
const zinterstoreOptions = { weights: list, aggregate: oneOf('SUM', 'MIN', 'MAX') }
const zintercardOptions = { limit: any() }
const xsetidOptions = { entriesadded: any(), maxdeletedid: any() }
const georadiusOptions = { count: any(), any: flag, asc: flag, desc: flag }
const georadiusbymemberOptions = { count: any(), any: flag, asc: flag, desc: flag }
const georadiusRoOptions = { count: any(), any: flag, asc: flag, desc: flag }
const georadiusbymemberRoOptions = { count: any(), any: flag, asc: flag, desc: flag }

export const generatedMethods = {
  /** Returns PONG, or the message. */
  ping: method('PING', 'text', (message?: Input) => [...optional(message)]),
  /** Returns the message. */
  echo: method('ECHO', 'text', (message: Input) => [message]),
  /** Returns the number of keys. */
  dbsize: method('DBSIZE', 'integer', () => []),
  /** Returns a random key, or nil if there are no keys. */
  randomkey: method('RANDOMKEY', 'value', () => []),
  /** Returns the revision of the last change to a key, or 0 if the key is missing. */
  keyRevision: method('KEY.REVISION', 'integer', (key: Input) => [key]),
  /** Deletes the keys of all databases, but not streams or consumer groups. */
  flushall: method('FLUSHALL', 'done', (...options: [options?: types.FlushallOptions]) => [...wordsOf(options, flushallOptions, 'FLUSHALL')]),
  /** Deletes the keys of the selected database. */
  flushdb: method('FLUSHDB', 'done', (...options: [options?: types.FlushdbOptions]) => [...wordsOf(options, flushdbOptions, 'FLUSHDB')]),
  /** Deletes keys of any type and returns how many existed. */
  del: method('DEL', 'integer', (...keys: Input[]) => [...keys]),
  /** Deletes a key; IFEQ requires the current value, IFREV the revision of the key's last change. */
  delex: method('DELEX', 'boolean', (key: Input, ...options: [options?: types.DelexOptions]) => [key, ...wordsOf(options, delexOptions, 'DELEX')]),
  /** Returns how many of the keys exist; a key named twice counts twice. */
  exists: method('EXISTS', 'integer', (...keys: Input[]) => [...keys]),
  /** Returns the type of a key: string, hash, list, set, zset, stream or none. */
  type: method('TYPE', 'text', (key: Input) => [key]),
  /** Sets the time to live of a key in seconds. */
  expire: method('EXPIRE', 'boolean', (key: Input, seconds: Duration, ...options: [options?: types.ExpireOptions]) => [key, converted(amount(1_000), seconds), ...wordsOf(options, expireOptions, 'EXPIRE')]),
  /** Sets the time to live of a key in milliseconds. */
  pexpire: method('PEXPIRE', 'boolean', (key: Input, milliseconds: Duration, ...options: [options?: types.PexpireOptions]) => [key, converted(amount(1), milliseconds), ...wordsOf(options, pexpireOptions, 'PEXPIRE')]),
  /** Sets the expiry of a key as Unix time in seconds. */
  expireat: method('EXPIREAT', 'boolean', (key: Input, unixTimeSeconds: number | Date, ...options: [options?: types.ExpireatOptions]) => [key, converted(moment(1_000), unixTimeSeconds), ...wordsOf(options, expireatOptions, 'EXPIREAT')]),
  /** Sets the expiry of a key as Unix time in milliseconds. */
  pexpireat: method('PEXPIREAT', 'boolean', (key: Input, unixTimeMilliseconds: number | Date, ...options: [options?: types.PexpireatOptions]) => [key, converted(moment(1), unixTimeMilliseconds), ...wordsOf(options, pexpireatOptions, 'PEXPIREAT')]),
  /** Returns the time to live in seconds, rounded; -1 if the key has no expiry, -2 if it is missing. */
  ttl: method('TTL', 'integer', (key: Input) => [key]),
  /** Returns the time to live in milliseconds; -1 if the key has no expiry, -2 if it is missing. */
  pttl: method('PTTL', 'integer', (key: Input) => [key]),
  /** Removes the expiry of a key; returns 1 if it had one. */
  persist: method('PERSIST', 'boolean', (key: Input) => [key]),
  /** Renames a key, overwriting a key that has the new name. */
  rename: method('RENAME', 'done', (key: Input, newkey: Input) => [key, newkey]),
  /** Copies a value and its expiry to another key; returns 1 if it was copied. */
  copy: method('COPY', 'boolean', (source: Input, destination: Input, ...options: [options?: types.CopyOptions]) => [source, destination, ...wordsOf(options, copyOptions, 'COPY')]),
  /** Deletes keys of any type and returns how many existed. */
  unlink: method('UNLINK', 'integer', (...keys: Input[]) => [...keys]),
  /** Returns how many of the keys exist; a key named twice counts twice. */
  touch: method('TOUCH', 'integer', (...keys: Input[]) => [...keys]),
  /** Renames a key only if the new name is free; returns 1 if it was renamed. */
  renamenx: method('RENAMENX', 'boolean', (key: Input, newkey: Input) => [key, newkey]),
  /** Returns the expiry as Unix time in seconds; -1 if the key has none, -2 if it is missing. */
  expiretime: method('EXPIRETIME', 'integer', (key: Input) => [key]),
  /** Returns the expiry as Unix time in milliseconds; -1 if the key has none, -2 if it is missing. */
  pexpiretime: method('PEXPIRETIME', 'integer', (key: Input) => [key]),
  /** Returns the approximate size of a key and its value in bytes. */
  memoryUsage: method('MEMORY', 'maybeInteger', (key: Input, ...options: [options?: types.MemoryUsageOptions]) => ['USAGE', key, ...wordsOf(options, memoryUsageOptions, 'MEMORY')]),
  /** Returns all keys that match a pattern; use SCAN if there are many. */
  keys: method('KEYS', 'list', (pattern: Input) => [pattern]),
  /** Sorts the elements of a list, set or sorted set; STORE saves the result as a list. */
  sort: method('SORT', 'values', (key: Input, ...options: [options?: types.SortOptions]) => [key, ...wordsOf(options, sortOptions, 'SORT')]),
  /** `sort` with STORE. */
  sortStore: method('SORT', 'integer', (key: Input, destination: Input, ...options: [options?: types.SortOptions]) => [key, ...wordsOf(options, sortOptions, 'SORT'), 'STORE', destination]),
  /** Returns the sorted elements of a list, set or sorted set. */
  sortRo: method('SORT_RO', 'values', (key: Input, ...options: [options?: types.SortRoOptions]) => [key, ...wordsOf(options, sortRoOptions, 'SORT_RO')]),
  /** Sets a string; IFEQ requires the current value, IFREV the revision of the key's last change. */
  set: method('SET', 'boolean', (key: Input, value: Input, ...options: [options?: types.SetOptions]) => [key, value, ...wordsOf(options, setOptions, 'SET')]),
  /** `set` with GET. */
  setGet: method('SET', 'value', (key: Input, value: Input, ...options: [options?: types.SetOptions]) => [key, value, ...wordsOf(options, setOptions, 'SET'), 'GET']),
  /** Returns the value of a key. */
  get: method('GET', 'value', (key: Input) => [key]),
  /** Returns the value of a key and the revision of its last change. */
  getrev: method('GETREV', 'versioned', (key: Input) => [key]),
  /** Returns the value of a key and deletes the key. */
  getdel: method('GETDEL', 'value', (key: Input) => [key]),
  /** Sets several keys. */
  mset: method('MSET', 'done', (values: Fields) => [...pairs('MSET', values)]),
  /** Returns the values of keys in order, with nil for a key that is missing or not a string. */
  mget: method('MGET', 'values', (...keys: Input[]) => [...keys]),
  /** Appends to a string and returns its new length in bytes. */
  append: method('APPEND', 'integer', (key: Input, value: Input) => [key, value]),
  /** Returns the length of a string in bytes, or 0 if the key is missing. */
  strlen: method('STRLEN', 'integer', (key: Input) => [key]),
  /** Increments an integer by one. */
  incr: method('INCR', 'integer', (key: Input) => [key]),
  /** Increments an integer by an amount. */
  incrby: method('INCRBY', 'integer', (key: Input, amount: number | bigint) => [key, amount]),
  /** Decrements an integer by one. */
  decr: method('DECR', 'integer', (key: Input) => [key]),
  /** Decrements an integer by an amount. */
  decrby: method('DECRBY', 'integer', (key: Input, amount: number | bigint) => [key, amount]),
  /** Sets a key only if it does not exist; returns 1 if it was set. */
  setnx: method('SETNX', 'boolean', (key: Input, value: Input) => [key, value]),
  /** Sets a key with a time to live in seconds. */
  setex: method('SETEX', 'done', (key: Input, seconds: Duration, value: Input) => [key, converted(amount(1_000), seconds), value]),
  /** Sets a key with a time to live in milliseconds. */
  psetex: method('PSETEX', 'done', (key: Input, milliseconds: Duration, value: Input) => [key, converted(amount(1), milliseconds), value]),
  /** Sets a key and returns its previous value. */
  getset: method('GETSET', 'value', (key: Input, value: Input) => [key, value]),
  /** Returns the value of a key, and sets or removes its expiry. */
  getex: method('GETEX', 'value', (key: Input, ...options: [options?: types.GetexOptions]) => [key, ...wordsOf(options, getexOptions, 'GETEX')]),
  /** Returns the bytes of a string from start to end, inclusive; -1 is the last byte. */
  getrange: method('GETRANGE', 'data', (key: Input, start: number, end: number) => [key, start, end]),
  /** Returns part of a string; the old name of GETRANGE. */
  substr: method('SUBSTR', 'data', (key: Input, start: number, end: number) => [key, start, end]),
  /** Overwrites part of a string, padding it with zeros if needed, and returns its length. */
  setrange: method('SETRANGE', 'integer', (key: Input, offset: number, value: Input) => [key, offset, value]),
  /** Increments a decimal number, starting from 0 if the key is missing, and returns the result. */
  incrbyfloat: method('INCRBYFLOAT', 'float', (key: Input, increment: number | string) => [key, increment]),
  /** Sets keys only if none of them exists; returns 1 if they were set. */
  msetnx: method('MSETNX', 'boolean', (values: Fields) => [...pairs('MSETNX', values)]),
  /** Returns the longest common subsequence of two strings; LEN returns its length, IDX its positions. */
  lcs: method('LCS', 'data', (key1: Input, key2: Input, ...options: [options?: types.LcsOptions]) => [key1, key2, ...wordsOf(options, lcsOptions, 'LCS')]),
  /** `lcs` with LEN. */
  lcsLen: method('LCS', 'integer', (key1: Input, key2: Input, ...options: [options?: types.LcsOptions]) => [key1, key2, ...wordsOf(options, lcsOptions, 'LCS'), 'LEN']),
  /** `lcs` with IDX WITHMATCHLEN. */
  lcsIdx: method('LCS', 'matches', (key1: Input, key2: Input, ...options: [options?: types.LcsOptions]) => [key1, key2, ...wordsOf(options, lcsOptions, 'LCS'), 'IDX', 'WITHMATCHLEN']),
  /** Sets a field only if it does not exist; returns 1 if it was set. */
  hsetnx: method('HSETNX', 'boolean', (key: Input, field: Input, value: Input) => [key, field, value]),
  /** Returns the values of fields in order, with nil for a missing field. */
  hmget: method('HMGET', 'values', (key: Input, ...fields: Input[]) => [key, ...fields]),
  /** Returns all fields of a hash with their values, ordered by field. */
  hgetall: method('HGETALL', 'record', (key: Input) => [key]),
  /** Returns all fields of a hash in order. */
  hkeys: method('HKEYS', 'list', (key: Input) => [key]),
  /** Returns all values of a hash, ordered by field. */
  hvals: method('HVALS', 'list', (key: Input) => [key]),
  /** Returns the number of fields in a hash. */
  hlen: method('HLEN', 'integer', (key: Input) => [key]),
  /** Returns 1 if a hash has the field, otherwise 0. */
  hexists: method('HEXISTS', 'boolean', (key: Input, field: Input) => [key, field]),
  /** Increments the integer in a field. */
  hincrby: method('HINCRBY', 'integer', (key: Input, field: Input, amount: number | bigint) => [key, field, amount]),
  /** Sets fields of a hash; the old form of HSET. */
  hmset: method('HMSET', 'done', (key: Input, values: Fields) => [key, ...pairs('HMSET', values)]),
  /** Returns the length of a field's value in bytes, or 0 if the field is missing. */
  hstrlen: method('HSTRLEN', 'integer', (key: Input, field: Input) => [key, field]),
  /** Increments the decimal number in a field and returns the result. */
  hincrbyfloat: method('HINCRBYFLOAT', 'float', (key: Input, field: Input, increment: number | string) => [key, field, increment]),
  /** Returns one random field, or count fields; a negative count allows repeats. */
  hrandfield: withCount(method('HRANDFIELD', 'value', (key: Input) => [key]), method('HRANDFIELD', 'list', (key: Input, count: number) => [key, count])),
  /** `hrandfield` with WITHVALUES. */
  hrandfieldWithValues: method('HRANDFIELD', 'entries', (key: Input, count: number) => [key, count, 'WITHVALUES']),
  /** Sets the time to live of fields in seconds; returns for each 1 (set), 0 (condition not met), 2 (deleted) or -2 (missing). */
  hexpire: method('HEXPIRE', 'integers', (key: Input, seconds: Duration, fields: readonly Input[], ...options: [options?: types.HexpireOptions]) => [key, converted(amount(1_000), seconds), ...wordsOf(options, hexpireOptions, 'HEXPIRE'), ...fieldList('HEXPIRE', fields)]),
  /** Sets the time to live of fields in milliseconds; returns for each 1 (set), 0 (condition not met), 2 (deleted) or -2 (missing). */
  hpexpire: method('HPEXPIRE', 'integers', (key: Input, milliseconds: Duration, fields: readonly Input[], ...options: [options?: types.HpexpireOptions]) => [key, converted(amount(1), milliseconds), ...wordsOf(options, hpexpireOptions, 'HPEXPIRE'), ...fieldList('HPEXPIRE', fields)]),
  /** Sets the expiry of fields as Unix time in seconds; returns for each 1 (set), 0 (condition not met), 2 (deleted) or -2 (missing). */
  hexpireat: method('HEXPIREAT', 'integers', (key: Input, unixTimeSeconds: number | Date, fields: readonly Input[], ...options: [options?: types.HexpireatOptions]) => [key, converted(moment(1_000), unixTimeSeconds), ...wordsOf(options, hexpireatOptions, 'HEXPIREAT'), ...fieldList('HEXPIREAT', fields)]),
  /** Sets the expiry of fields as Unix time in milliseconds; returns for each 1 (set), 0 (condition not met), 2 (deleted) or -2 (missing). */
  hpexpireat: method('HPEXPIREAT', 'integers', (key: Input, unixTimeMilliseconds: number | Date, fields: readonly Input[], ...options: [options?: types.HpexpireatOptions]) => [key, converted(moment(1), unixTimeMilliseconds), ...wordsOf(options, hpexpireatOptions, 'HPEXPIREAT'), ...fieldList('HPEXPIREAT', fields)]),
  /** Returns the time to live of fields in seconds, with -1 for no expiry and -2 for a missing field. */
  httl: method('HTTL', 'integers', (key: Input, fields: readonly Input[]) => [key, ...fieldList('HTTL', fields)]),
  /** Returns the time to live of fields in milliseconds, with -1 for no expiry and -2 for a missing field. */
  hpttl: method('HPTTL', 'integers', (key: Input, fields: readonly Input[]) => [key, ...fieldList('HPTTL', fields)]),
  /** Returns the expiry of fields as Unix time in seconds, with -1 for no expiry and -2 for a missing field. */
  hexpiretime: method('HEXPIRETIME', 'integers', (key: Input, fields: readonly Input[]) => [key, ...fieldList('HEXPIRETIME', fields)]),
  /** Returns the expiry of fields as Unix time in milliseconds, with -1 for no expiry and -2 for a missing field. */
  hpexpiretime: method('HPEXPIRETIME', 'integers', (key: Input, fields: readonly Input[]) => [key, ...fieldList('HPEXPIRETIME', fields)]),
  /** Removes the expiry of fields; returns for each 1 (removed), -1 (no expiry) or -2 (missing). */
  hpersist: method('HPERSIST', 'integers', (key: Input, fields: readonly Input[]) => [key, ...fieldList('HPERSIST', fields)]),
  /** Deletes fields and returns their values, with nil for a missing field. */
  hgetdel: method('HGETDEL', 'values', (key: Input, fields: readonly Input[]) => [key, ...fieldList('HGETDEL', fields)]),
  /** Returns the values of fields, and sets or removes their expiry. */
  hgetex: method('HGETEX', 'values', (key: Input, fields: readonly Input[], ...options: [options?: types.HgetexOptions]) => [key, ...wordsOf(options, hgetexOptions, 'HGETEX'), ...fieldList('HGETEX', fields)]),
  /** Sets fields with an expiry; with FNX only if none exists, with FXX only if all do; returns 1 if set. */
  hsetexFields: method('HSETEX', 'boolean', (key: Input, values: Fields, ...options: [options?: types.HsetexFieldsOptions]) => [key, ...wordsOf(options, hsetexFieldsOptions, 'HSETEX'), ...fieldPairs('HSETEX', values)]),
  /** Adds elements to the head of a list one by one, and returns its new length. */
  lpush: method('LPUSH', 'integer', (key: Input, ...elements: Input[]) => [key, ...elements]),
  /** Adds elements to the tail of a list one by one, and returns its new length. */
  rpush: method('RPUSH', 'integer', (key: Input, ...elements: Input[]) => [key, ...elements]),
  /** Removes and returns one element, or count elements, from the head of a list. */
  lpop: withCount(method('LPOP', 'value', (key: Input) => [key]), method('LPOP', 'maybeList', (key: Input, count: number) => [key, count])),
  /** Removes and returns one element, or count elements, from the tail of a list. */
  rpop: withCount(method('RPOP', 'value', (key: Input) => [key]), method('RPOP', 'maybeList', (key: Input, count: number) => [key, count])),
  /** Returns the length of a list. */
  llen: method('LLEN', 'integer', (key: Input) => [key]),
  /** Returns the elements from start to stop, inclusive; -1 is the last element. */
  lrange: method('LRANGE', 'list', (key: Input, start: number, stop: number) => [key, start, stop]),
  /** Returns the element at an index; 0 is the first and -1 the last. */
  lindex: method('LINDEX', 'value', (key: Input, index: number) => [key, index]),
  /** Trims a list to the elements from start to stop, inclusive. */
  ltrim: method('LTRIM', 'done', (key: Input, start: number, stop: number) => [key, start, stop]),
  /** Removes the first count occurrences of an element, the last ones if count is negative, or all if it is 0. */
  lrem: method('LREM', 'integer', (key: Input, count: number, element: Input) => [key, count, element]),
  /** Adds elements to the head of a list only if it exists, and returns its length. */
  lpushx: method('LPUSHX', 'integer', (key: Input, ...elements: Input[]) => [key, ...elements]),
  /** Adds elements to the tail of a list only if it exists, and returns its length. */
  rpushx: method('RPUSHX', 'integer', (key: Input, ...elements: Input[]) => [key, ...elements]),
  /** Inserts an element before or after the first occurrence of pivot; returns the new length, or -1 if pivot is not found. */
  linsert: method('LINSERT', 'integer', (key: Input, where: 'BEFORE' | 'AFTER', pivot: Input, element: Input) => [key, where, pivot, element]),
  /** Returns the index of an element; COUNT returns that many indexes, or all if it is 0. */
  lpos: method('LPOS', 'maybeInteger', (key: Input, element: Input, ...options: [options?: types.LposOptions]) => [key, element, ...wordsOf(options, lposOptions, 'LPOS')]),
  /** `lpos` with COUNT. */
  lposCount: method('LPOS', 'integers', (key: Input, element: Input, count: number, ...options: [options?: types.LposOptions]) => [key, element, ...wordsOf(options, lposOptions, 'LPOS'), 'COUNT', count]),
  /** Moves an element from one end of a list to one end of another list. */
  lmove: method('LMOVE', 'value', (source: Input, destination: Input, from: 'LEFT' | 'RIGHT', to: 'LEFT' | 'RIGHT') => [source, destination, from, to]),
  /** Moves the last element of a list to the head of another list. */
  rpoplpush: method('RPOPLPUSH', 'value', (source: Input, destination: Input) => [source, destination]),
  /** Removes and returns elements from one end of the first list that is not empty. */
  lmpop: method('LMPOP', 'popped', (keys: readonly Input[], side: 'LEFT' | 'RIGHT', ...options: [options?: types.LmpopOptions]) => [...counted('LMPOP', keys), side, ...wordsOf(options, lmpopOptions, 'LMPOP')]),
  /** Adds members to a set and returns how many are new. */
  sadd: method('SADD', 'integer', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Removes members from a set and returns how many existed. */
  srem: method('SREM', 'integer', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Returns all members of a set in order. */
  smembers: method('SMEMBERS', 'list', (key: Input) => [key]),
  /** Returns 1 if a set has the member, otherwise 0. */
  sismember: method('SISMEMBER', 'boolean', (key: Input, member: Input) => [key, member]),
  /** Returns the number of members in a set. */
  scard: method('SCARD', 'integer', (key: Input) => [key]),
  /** Returns 1 or 0 for each member, depending on whether the set has it. */
  smismember: method('SMISMEMBER', 'booleans', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Moves a member to another set; returns 1 if it existed. */
  smove: method('SMOVE', 'boolean', (source: Input, destination: Input, member: Input) => [source, destination, member]),
  /** Removes and returns one random member, or count members. */
  spop: withCount(method('SPOP', 'value', (key: Input) => [key]), method('SPOP', 'list', (key: Input, count: number) => [key, count])),
  /** Returns one random member, or count members; a negative count allows repeats. */
  srandmember: withCount(method('SRANDMEMBER', 'value', (key: Input) => [key]), method('SRANDMEMBER', 'list', (key: Input, count: number) => [key, count])),
  /** Returns the intersection of sets. */
  sinter: method('SINTER', 'list', (...keys: Input[]) => [...keys]),
  /** Returns the union of sets. */
  sunion: method('SUNION', 'list', (...keys: Input[]) => [...keys]),
  /** Returns the difference between the first set and the others. */
  sdiff: method('SDIFF', 'list', (...keys: Input[]) => [...keys]),
  /** Stores the intersection of sets and returns its size. */
  sinterstore: method('SINTERSTORE', 'integer', (destination: Input, ...keys: Input[]) => [destination, ...keys]),
  /** Stores the union of sets and returns its size. */
  sunionstore: method('SUNIONSTORE', 'integer', (destination: Input, ...keys: Input[]) => [destination, ...keys]),
  /** Stores the difference between the first set and the others and returns its size. */
  sdiffstore: method('SDIFFSTORE', 'integer', (destination: Input, ...keys: Input[]) => [destination, ...keys]),
  /** Returns the size of the intersection of sets, counting up to LIMIT. */
  sintercard: method('SINTERCARD', 'integer', (keys: readonly Input[], ...options: [options?: types.SintercardOptions]) => [...counted('SINTERCARD', keys), ...wordsOf(options, sintercardOptions, 'SINTERCARD')]),
  /** Removes members from a sorted set and returns how many existed. */
  zrem: method('ZREM', 'integer', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Returns the score of a member. */
  zscore: method('ZSCORE', 'maybeFloat', (key: Input, member: Input) => [key, member]),
  /** Returns the number of members in a sorted set. */
  zcard: method('ZCARD', 'integer', (key: Input) => [key]),
  /** Increments the score of a member, starting from 0 if it is missing, and returns the result. */
  zincrby: method('ZINCRBY', 'maybeFloat', (key: Input, increment: number | string, member: Input) => [key, increment, member]),
  /** Returns the rank of a member, where 0 is the lowest score. */
  zrank: method('ZRANK', 'maybeInteger', (key: Input, member: Input) => [key, member]),
  /** `zrank` with WITHSCORE. */
  zrankWithScore: method('ZRANK', 'maybeRanked', (key: Input, member: Input) => [key, member, 'WITHSCORE']),
  /** Returns the scores of members in order, with nil for a missing member. */
  zmscore: method('ZMSCORE', 'maybeFloats', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Returns the rank of a member, where 0 is the highest score. */
  zrevrank: method('ZREVRANK', 'maybeInteger', (key: Input, member: Input) => [key, member]),
  /** `zrevrank` with WITHSCORE. */
  zrevrankWithScore: method('ZREVRANK', 'maybeRanked', (key: Input, member: Input) => [key, member, 'WITHSCORE']),
  /** Returns the number of members with a score from min to max. */
  zcount: method('ZCOUNT', 'integer', (key: Input, min: Input, max: Input) => [key, min, max]),
  /** Returns the number of members with a name from min to max, if all scores are equal. */
  zlexcount: method('ZLEXCOUNT', 'integer', (key: Input, min: Input, max: Input) => [key, min, max]),
  /** Returns the members in a range of ranks, highest score first. */
  zrevrange: method('ZREVRANGE', 'list', (key: Input, start: number, stop: number) => [key, start, stop]),
  /** `zrevrange` with WITHSCORES. */
  zrevrangeWithScores: method('ZREVRANGE', 'scored', (key: Input, start: number, stop: number) => [key, start, stop, 'WITHSCORES']),
  /** Returns the members with a score from min to max. */
  zrangebyscore: method('ZRANGEBYSCORE', 'list', (key: Input, min: Input, max: Input, ...options: [options?: types.ZrangebyscoreOptions]) => [key, min, max, ...wordsOf(options, zrangebyscoreOptions, 'ZRANGEBYSCORE')]),
  /** `zrangebyscore` with WITHSCORES. */
  zrangebyscoreWithScores: method('ZRANGEBYSCORE', 'scored', (key: Input, min: Input, max: Input, ...options: [options?: types.ZrangebyscoreOptions]) => [key, min, max, ...wordsOf(options, zrangebyscoreOptions, 'ZRANGEBYSCORE'), 'WITHSCORES']),
  /** Returns the members with a score from max down to min. */
  zrevrangebyscore: method('ZREVRANGEBYSCORE', 'list', (key: Input, max: Input, min: Input, ...options: [options?: types.ZrevrangebyscoreOptions]) => [key, max, min, ...wordsOf(options, zrevrangebyscoreOptions, 'ZREVRANGEBYSCORE')]),
  /** `zrevrangebyscore` with WITHSCORES. */
  zrevrangebyscoreWithScores: method('ZREVRANGEBYSCORE', 'scored', (key: Input, max: Input, min: Input, ...options: [options?: types.ZrevrangebyscoreOptions]) => [key, max, min, ...wordsOf(options, zrevrangebyscoreOptions, 'ZREVRANGEBYSCORE'), 'WITHSCORES']),
  /** Returns the members with a name from min to max, if all scores are equal. */
  zrangebylex: method('ZRANGEBYLEX', 'list', (key: Input, min: Input, max: Input, ...options: [options?: types.ZrangebylexOptions]) => [key, min, max, ...wordsOf(options, zrangebylexOptions, 'ZRANGEBYLEX')]),
  /** Returns the members with a name from max down to min, if all scores are equal. */
  zrevrangebylex: method('ZREVRANGEBYLEX', 'list', (key: Input, max: Input, min: Input, ...options: [options?: types.ZrevrangebylexOptions]) => [key, max, min, ...wordsOf(options, zrevrangebylexOptions, 'ZREVRANGEBYLEX')]),
  /** Removes the member with the lowest score, or count members, and returns them with their scores. */
  zpopmin: withCount(method('ZPOPMIN', 'maybeScored', (key: Input) => [key]), method('ZPOPMIN', 'scored', (key: Input, count: number) => [key, count])),
  /** Removes the member with the highest score, or count members, and returns them with their scores. */
  zpopmax: withCount(method('ZPOPMAX', 'maybeScored', (key: Input) => [key]), method('ZPOPMAX', 'scored', (key: Input, count: number) => [key, count])),
  /** Removes and returns the members with the lowest or highest scores from the first sorted set that is not empty. */
  zmpop: method('ZMPOP', 'poppedScored', (keys: readonly Input[], side: 'MIN' | 'MAX', ...options: [options?: types.ZmpopOptions]) => [...counted('ZMPOP', keys), side, ...wordsOf(options, zmpopOptions, 'ZMPOP')]),
  /** Returns one random member, or count members; a negative count allows repeats. */
  zrandmember: withCount(method('ZRANDMEMBER', 'value', (key: Input) => [key]), method('ZRANDMEMBER', 'list', (key: Input, count: number) => [key, count])),
  /** `zrandmember` with WITHSCORES. */
  zrandmemberWithScores: method('ZRANDMEMBER', 'scored', (key: Input, count: number) => [key, count, 'WITHSCORES']),
  /** Removes the members with a rank from start to stop, inclusive, and returns their number. */
  zremrangebyrank: method('ZREMRANGEBYRANK', 'integer', (key: Input, start: number, stop: number) => [key, start, stop]),
  /** Removes the members with a score from min to max and returns their number. */
  zremrangebyscore: method('ZREMRANGEBYSCORE', 'integer', (key: Input, min: Input, max: Input) => [key, min, max]),
  /** Removes the members with a name from min to max, if all scores are equal, and returns their number. */
  zremrangebylex: method('ZREMRANGEBYLEX', 'integer', (key: Input, min: Input, max: Input) => [key, min, max]),
  /** Returns the union of sorted sets; by default scores are summed. */
  zunion: method('ZUNION', 'list', (keys: readonly Input[], ...options: [options?: types.ZunionOptions]) => [...counted('ZUNION', keys), ...wordsOf(options, zunionOptions, 'ZUNION')]),
  /** `zunion` with WITHSCORES. */
  zunionWithScores: method('ZUNION', 'scored', (keys: readonly Input[], ...options: [options?: types.ZunionOptions]) => [...counted('ZUNION', keys), ...wordsOf(options, zunionOptions, 'ZUNION'), 'WITHSCORES']),
  /** Returns the intersection of sorted sets; by default scores are summed. */
  zinter: method('ZINTER', 'list', (keys: readonly Input[], ...options: [options?: types.ZinterOptions]) => [...counted('ZINTER', keys), ...wordsOf(options, zinterOptions, 'ZINTER')]),
  /** `zinter` with WITHSCORES. */
  zinterWithScores: method('ZINTER', 'scored', (keys: readonly Input[], ...options: [options?: types.ZinterOptions]) => [...counted('ZINTER', keys), ...wordsOf(options, zinterOptions, 'ZINTER'), 'WITHSCORES']),
  /** Returns the members of the first sorted set that are in none of the others. */
  zdiff: method('ZDIFF', 'list', (keys: readonly Input[]) => [...counted('ZDIFF', keys)]),
  /** `zdiff` with WITHSCORES. */
  zdiffWithScores: method('ZDIFF', 'scored', (keys: readonly Input[]) => [...counted('ZDIFF', keys), 'WITHSCORES']),
  /** Stores the union of sorted sets and returns its size. */
  zunionstore: method('ZUNIONSTORE', 'integer', (destination: Input, keys: readonly Input[], ...options: [options?: types.ZunionstoreOptions]) => [destination, ...counted('ZUNIONSTORE', keys), ...wordsOf(options, zunionstoreOptions, 'ZUNIONSTORE')]),
  /** Stores the intersection of sorted sets and returns its size. */
  zinterstore: method('ZINTERSTORE', 'integer', (destination: Input, keys: readonly Input[], ...options: [options?: types.ZinterstoreOptions]) => [destination, ...counted('ZINTERSTORE', keys), ...wordsOf(options, zinterstoreOptions, 'ZINTERSTORE')]),
  /** Stores the difference between the first sorted set and the others, and returns its size. */
  zdiffstore: method('ZDIFFSTORE', 'integer', (destination: Input, keys: readonly Input[]) => [destination, ...counted('ZDIFFSTORE', keys)]),
  /** Returns the size of the intersection of sorted sets, counting up to LIMIT. */
  zintercard: method('ZINTERCARD', 'integer', (keys: readonly Input[], ...options: [options?: types.ZintercardOptions]) => [...counted('ZINTERCARD', keys), ...wordsOf(options, zintercardOptions, 'ZINTERCARD')]),
  /** Returns the number of entries in a stream key. */
  xlen: method('XLEN', 'integer', (key: Input) => [key]),
  /** Deletes entries from a stream key; returns how many existed. */
  xdel: method('XDEL', 'integer', (key: Input, ...ids: Input[]) => [key, ...ids]),
  /** Sets the last generated ID of a stream key. */
  xsetid: method('XSETID', 'done', (key: Input, id: Input, ...options: [options?: types.XsetidOptions]) => [key, id, ...wordsOf(options, xsetidOptions, 'XSETID')]),
  /** Acknowledges entries that a group has delivered; returns how many were pending. */
  xack: method('XACK', 'integer', (key: Input, group: Input, ...ids: Input[]) => [key, group, ...ids]),
  /** Sets a bit, padding the string with zeros if needed, and returns the previous bit. */
  setbit: method('SETBIT', 'integer', (key: Input, offset: number, bit: 0 | 1) => [key, offset, bit]),
  /** Returns a bit of a string, or 0 past its end. */
  getbit: method('GETBIT', 'integer', (key: Input, offset: number) => [key, offset]),
  /** Returns the number of 1 bits in a string. */
  bitcount: method('BITCOUNT', 'integer', (key: Input, start?: number, end?: number, unit?: 'BYTE' | 'BIT') => [key, ...optional(start), ...optional(end), ...optional(unit)]),
  /** Returns the position of the first 0 or 1 bit, or -1 if there is none. */
  bitpos: method('BITPOS', 'integer', (key: Input, bit: 0 | 1, start?: number, end?: number, unit?: 'BYTE' | 'BIT') => [key, bit, ...optional(start), ...optional(end), ...optional(unit)]),
  /** Stores the bitwise AND, OR, XOR or NOT of strings and returns its length in bytes. */
  bitop: method('BITOP', 'integer', (operation: 'AND' | 'OR' | 'XOR' | 'NOT', destination: Input, ...keys: Input[]) => [operation, destination, ...keys]),
  /** Adds elements to a HyperLogLog; returns 1 if its count may have changed. */
  pfadd: method('PFADD', 'boolean', (key: Input, ...elements: Input[]) => [key, ...elements]),
  /** Returns the approximate number of distinct elements in HyperLogLogs. */
  pfcount: method('PFCOUNT', 'integer', (...keys: Input[]) => [...keys]),
  /** Merges HyperLogLogs into the first key. */
  pfmerge: method('PFMERGE', 'done', (destination: Input, ...keys: Input[]) => [destination, ...keys]),
  /** Returns the distance between two members, in meters or the given unit. */
  geodist: method('GEODIST', 'maybeFloat', (key: Input, member1: Input, member2: Input, unit?: 'M' | 'KM' | 'FT' | 'MI') => [key, member1, member2, ...optional(unit)]),
  /** Returns the 11-character geohashes of members, with nil for a missing member. */
  geohash: method('GEOHASH', 'values', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Returns the longitude and latitude of members, with nil for a missing member. */
  geopos: method('GEOPOS', 'positions', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Returns the members within a radius of a position; an older form of GEOSEARCH. */
  georadius: method('GEORADIUS', 'list', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusOptions, 'GEORADIUS')]),
  /** `georadius` with WITHCOORD WITHDIST WITHHASH. */
  georadiusWithDetails: method('GEORADIUS', 'locations', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusOptions, 'GEORADIUS'), 'WITHCOORD', 'WITHDIST', 'WITHHASH']),
  /** `georadius` with STORE. */
  georadiusStore: method('GEORADIUS', 'integer', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', destination: Input, ...options: [options?: types.GeoradiusOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusOptions, 'GEORADIUS'), 'STORE', destination]),
  /** `georadius` with STOREDIST. */
  georadiusStoreDist: method('GEORADIUS', 'integer', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', destination: Input, ...options: [options?: types.GeoradiusOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusOptions, 'GEORADIUS'), 'STOREDIST', destination]),
  /** Returns the members within a radius of a member; an older form of GEOSEARCH. */
  georadiusbymember: method('GEORADIUSBYMEMBER', 'list', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusbymemberOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberOptions, 'GEORADIUSBYMEMBER')]),
  /** `georadiusbymember` with WITHCOORD WITHDIST WITHHASH. */
  georadiusbymemberWithDetails: method('GEORADIUSBYMEMBER', 'locations', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusbymemberOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberOptions, 'GEORADIUSBYMEMBER'), 'WITHCOORD', 'WITHDIST', 'WITHHASH']),
  /** `georadiusbymember` with STORE. */
  georadiusbymemberStore: method('GEORADIUSBYMEMBER', 'integer', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', destination: Input, ...options: [options?: types.GeoradiusbymemberOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberOptions, 'GEORADIUSBYMEMBER'), 'STORE', destination]),
  /** `georadiusbymember` with STOREDIST. */
  georadiusbymemberStoreDist: method('GEORADIUSBYMEMBER', 'integer', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', destination: Input, ...options: [options?: types.GeoradiusbymemberOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberOptions, 'GEORADIUSBYMEMBER'), 'STOREDIST', destination]),
  /** Returns the members within a radius of a position; an older form of GEOSEARCH. */
  georadiusRo: method('GEORADIUS_RO', 'list', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusRoOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusRoOptions, 'GEORADIUS_RO')]),
  /** `georadiusRo` with WITHCOORD WITHDIST WITHHASH. */
  georadiusRoWithDetails: method('GEORADIUS_RO', 'locations', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusRoOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusRoOptions, 'GEORADIUS_RO'), 'WITHCOORD', 'WITHDIST', 'WITHHASH']),
  /** Returns the members within a radius of a member; an older form of GEOSEARCH. */
  georadiusbymemberRo: method('GEORADIUSBYMEMBER_RO', 'list', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusbymemberRoOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberRoOptions, 'GEORADIUSBYMEMBER_RO')]),
  /** `georadiusbymemberRo` with WITHCOORD WITHDIST WITHHASH. */
  georadiusbymemberRoWithDetails: method('GEORADIUSBYMEMBER_RO', 'locations', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusbymemberRoOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberRoOptions, 'GEORADIUSBYMEMBER_RO'), 'WITHCOORD', 'WITHDIST', 'WITHHASH']),
} as const
