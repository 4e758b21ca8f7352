// Generated from the definitions in src/commands by `npm run generate`. Do not edit.

import type { Duration, Input } from '../../core/input.ts'
import { amount, any, flag, moment, oneOf, wordsOf } from '../../core/options.ts'
import { converted, counted, type Fields, limit, list, optional, pairs, repeated } from '../arguments.ts'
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
const georadiusOptions = { count: any(), any: flag, asc: flag, desc: flag }
const georadiusbymemberOptions = { count: any(), any: flag, asc: flag, desc: flag }
const georadiusRoOptions = { count: any(), any: flag, asc: flag, desc: flag }
const georadiusbymemberRoOptions = { count: any(), any: flag, asc: flag, desc: flag }

export const generatedMethods = {
  /** Answers PONG, or the message. */
  ping: method('PING', 'text', (message?: Input) => [...optional(message)]),
  /** Answers the message. */
  echo: method('ECHO', 'text', (message: Input) => [message]),
  /** Number of keys. */
  dbsize: method('DBSIZE', 'integer', () => []),
  /** A random key; nothing if there are no keys. */
  randomkey: method('RANDOMKEY', 'value', () => []),
  /** The revision of a key: higher after each change, 0 without the key. */
  keyRevision: method('KEY.REVISION', 'integer', (key: Input) => [key]),
  /** Deletes all keys; streams and consumer groups stay. */
  flushall: method('FLUSHALL', 'done', (...options: [options?: types.FlushallOptions]) => [...wordsOf(options, flushallOptions, 'FLUSHALL')]),
  /** Deletes all keys; streams and consumer groups stay. */
  flushdb: method('FLUSHDB', 'done', (...options: [options?: types.FlushdbOptions]) => [...wordsOf(options, flushdbOptions, 'FLUSHDB')]),
  /** Deletes keys of any type; answers how many there were. */
  del: method('DEL', 'integer', (...keys: Input[]) => [...keys]),
  /** Deletes a key if it holds that value, or if its last change has that revision. */
  delex: method('DELEX', 'boolean', (key: Input, ...options: [options?: types.DelexOptions]) => [key, ...wordsOf(options, delexOptions, 'DELEX')]),
  /** How many of the keys exist; a key named twice counts twice. */
  exists: method('EXISTS', 'integer', (...keys: Input[]) => [...keys]),
  /** What a key holds: string, hash, list, set, zset or none. */
  type: method('TYPE', 'text', (key: Input) => [key]),
  /** Lets a key expire in so many seconds. */
  expire: method('EXPIRE', 'boolean', (key: Input, seconds: Duration, ...options: [options?: types.ExpireOptions]) => [key, converted(amount(1_000), seconds), ...wordsOf(options, expireOptions, 'EXPIRE')]),
  /** Lets a key expire in so many milliseconds. */
  pexpire: method('PEXPIRE', 'boolean', (key: Input, milliseconds: Duration, ...options: [options?: types.PexpireOptions]) => [key, converted(amount(1), milliseconds), ...wordsOf(options, pexpireOptions, 'PEXPIRE')]),
  /** Lets a key expire at a time in seconds since 1970. */
  expireat: method('EXPIREAT', 'boolean', (key: Input, unixTimeSeconds: number | Date, ...options: [options?: types.ExpireatOptions]) => [key, converted(moment(1_000), unixTimeSeconds), ...wordsOf(options, expireatOptions, 'EXPIREAT')]),
  /** Lets a key expire at a time in milliseconds since 1970. */
  pexpireat: method('PEXPIREAT', 'boolean', (key: Input, unixTimeMilliseconds: number | Date, ...options: [options?: types.PexpireatOptions]) => [key, converted(moment(1), unixTimeMilliseconds), ...wordsOf(options, pexpireatOptions, 'PEXPIREAT')]),
  /** Seconds until the key expires, rounded; -1 if never, -2 without the key. */
  ttl: method('TTL', 'integer', (key: Input) => [key]),
  /** Milliseconds until the key expires; -1 if never, -2 without the key. */
  pttl: method('PTTL', 'integer', (key: Input) => [key]),
  /** Removes a key's expiry; 1 if it had one. */
  persist: method('PERSIST', 'boolean', (key: Input) => [key]),
  /** Renames a key within its slot; overwrites a key that has the new name. */
  rename: method('RENAME', 'done', (key: Input, newkey: Input) => [key, newkey]),
  /** Copies a value and its expiry to another key of the same slot: 1 if it did. */
  copy: method('COPY', 'boolean', (source: Input, destination: Input, ...options: [options?: types.CopyOptions]) => [source, destination, ...wordsOf(options, copyOptions, 'COPY')]),
  /** Deletes keys of any type; answers how many there were. */
  unlink: method('UNLINK', 'integer', (...keys: Input[]) => [...keys]),
  /** How many of the keys exist; a key named twice counts twice. */
  touch: method('TOUCH', 'integer', (...keys: Input[]) => [...keys]),
  /** Renames a key within its slot if the new name is free: 1 if it was. */
  renamenx: method('RENAMENX', 'boolean', (key: Input, newkey: Input) => [key, newkey]),
  /** When the key expires, in seconds since 1970; -1 if never, -2 without the key. */
  expiretime: method('EXPIRETIME', 'integer', (key: Input) => [key]),
  /** When the key expires, in milliseconds since 1970; -1 if never, -2 without the key. */
  pexpiretime: method('PEXPIRETIME', 'integer', (key: Input) => [key]),
  /** About how many bytes a key and what it holds take. */
  memoryUsage: method('MEMORY', 'maybeInteger', (key: Input, ...options: [options?: types.MemoryUsageOptions]) => ['USAGE', key, ...wordsOf(options, memoryUsageOptions, 'MEMORY')]),
  /** All keys that match a pattern; use SCAN where there are many. */
  keys: method('KEYS', 'list', (pattern: Input) => [pattern]),
  /** Elements of a list, set or sorted set in order; STORE makes a list of them. */
  sort: method('SORT', 'values', (key: Input, ...options: [options?: types.SortOptions]) => [key, ...wordsOf(options, sortOptions, 'SORT')]),
  /** `sort` with STORE. */
  sortStore: method('SORT', 'integer', (key: Input, destination: Input, ...options: [options?: types.SortOptions]) => [key, ...wordsOf(options, sortOptions, 'SORT'), 'STORE', destination]),
  /** Elements of a list, set or sorted set in order. */
  sortRo: method('SORT_RO', 'values', (key: Input, ...options: [options?: types.SortRoOptions]) => [key, ...wordsOf(options, sortRoOptions, 'SORT_RO')]),
  /** Sets a key; IFEQ only if it holds that value, IFREV only if its last change has that revision. */
  set: method('SET', 'boolean', (key: Input, value: Input, ...options: [options?: types.SetOptions]) => [key, value, ...wordsOf(options, setOptions, 'SET')]),
  /** `set` with GET. */
  setGet: method('SET', 'value', (key: Input, value: Input, ...options: [options?: types.SetOptions]) => [key, value, ...wordsOf(options, setOptions, 'SET'), 'GET']),
  /** The key's value. */
  get: method('GET', 'value', (key: Input) => [key]),
  /** The key's value and the revision of its last change. */
  getrev: method('GETREV', 'versioned', (key: Input) => [key]),
  /** The key's value; the key is deleted. */
  getdel: method('GETDEL', 'value', (key: Input) => [key]),
  /** Sets keys; atomic among keys of one hash tag only. */
  mset: method('MSET', 'done', (values: Fields) => [...pairs('MSET', values)]),
  /** The values of keys, in order; nothing for a key that is missing or no string. */
  mget: method('MGET', 'values', (...keys: Input[]) => [...keys]),
  /** Appends to the key's value; answers its new length in bytes. */
  append: method('APPEND', 'integer', (key: Input, value: Input) => [key, value]),
  /** Length of the key's value in bytes; 0 without the key. */
  strlen: method('STRLEN', 'integer', (key: Input) => [key]),
  /** Adds one to an integer. */
  incr: method('INCR', 'integer', (key: Input) => [key]),
  /** Adds to an integer. */
  incrby: method('INCRBY', 'integer', (key: Input, amount: number | bigint) => [key, amount]),
  /** Subtracts one from an integer. */
  decr: method('DECR', 'integer', (key: Input) => [key]),
  /** Subtracts from an integer. */
  decrby: method('DECRBY', 'integer', (key: Input, amount: number | bigint) => [key, amount]),
  /** Sets a key only if it is missing: 1 if it was. */
  setnx: method('SETNX', 'boolean', (key: Input, value: Input) => [key, value]),
  /** Sets a key that expires in so many seconds. */
  setex: method('SETEX', 'done', (key: Input, seconds: Duration, value: Input) => [key, converted(amount(1_000), seconds), value]),
  /** Sets a key that expires in so many milliseconds. */
  psetex: method('PSETEX', 'done', (key: Input, milliseconds: Duration, value: Input) => [key, converted(amount(1), milliseconds), value]),
  /** Sets a key and answers the value that it had. */
  getset: method('GETSET', 'value', (key: Input, value: Input) => [key, value]),
  /** The key's value; sets or removes its expiry. */
  getex: method('GETEX', 'value', (key: Input, ...options: [options?: types.GetexOptions]) => [key, ...wordsOf(options, getexOptions, 'GETEX')]),
  /** Bytes start to end of the key's value, both included; -1 is the last. */
  getrange: method('GETRANGE', 'data', (key: Input, start: number, end: number) => [key, start, end]),
  /** The old name of GETRANGE. */
  substr: method('SUBSTR', 'data', (key: Input, start: number, end: number) => [key, start, end]),
  /** Overwrites the key's value from an offset on, padded with zeros; answers its length. */
  setrange: method('SETRANGE', 'integer', (key: Input, offset: number, value: Input) => [key, offset, value]),
  /** Adds to a decimal number, 0 if it is missing; answers the new one. */
  incrbyfloat: method('INCRBYFLOAT', 'float', (key: Input, increment: number | string) => [key, increment]),
  /** Sets keys of one slot if none of them exists: 1 if it did. */
  msetnx: method('MSETNX', 'boolean', (values: Fields) => [...pairs('MSETNX', values)]),
  /** The longest common subsequence of two values; LEN its length, IDX where its parts are. */
  lcs: method('LCS', 'data', (key1: Input, key2: Input, ...options: [options?: types.LcsOptions]) => [key1, key2, ...wordsOf(options, lcsOptions, 'LCS')]),
  /** `lcs` with LEN. */
  lcsLen: method('LCS', 'integer', (key1: Input, key2: Input, ...options: [options?: types.LcsOptions]) => [key1, key2, ...wordsOf(options, lcsOptions, 'LCS'), 'LEN']),
  /** `lcs` with IDX WITHMATCHLEN. */
  lcsIdx: method('LCS', 'matches', (key1: Input, key2: Input, ...options: [options?: types.LcsOptions]) => [key1, key2, ...wordsOf(options, lcsOptions, 'LCS'), 'IDX', 'WITHMATCHLEN']),
  /** Sets a field of a hash only if it is missing: 1 if it was. */
  hsetnx: method('HSETNX', 'boolean', (key: Input, field: Input, value: Input) => [key, field, value]),
  /** The values of fields of a hash, in order; nothing for a field that is missing. */
  hmget: method('HMGET', 'values', (key: Input, ...fields: Input[]) => [key, ...fields]),
  /** All fields of a hash and their values, in the order of the fields. */
  hgetall: method('HGETALL', 'record', (key: Input) => [key]),
  /** All fields of a hash, in order. */
  hkeys: method('HKEYS', 'list', (key: Input) => [key]),
  /** All values of a hash, in the order of its fields. */
  hvals: method('HVALS', 'list', (key: Input) => [key]),
  /** Number of fields of a hash. */
  hlen: method('HLEN', 'integer', (key: Input) => [key]),
  /** Whether a hash has a field: 1 or 0. */
  hexists: method('HEXISTS', 'boolean', (key: Input, field: Input) => [key, field]),
  /** Adds to an integer in a field of a hash. */
  hincrby: method('HINCRBY', 'integer', (key: Input, field: Input, amount: number | bigint) => [key, field, amount]),
  /** Sets fields of a hash; the old form of HSET. */
  hmset: method('HMSET', 'done', (key: Input, values: Fields) => [key, ...pairs('HMSET', values)]),
  /** Length of a field's value in bytes; 0 without the field. */
  hstrlen: method('HSTRLEN', 'integer', (key: Input, field: Input) => [key, field]),
  /** Adds to a decimal number in a field of a hash; answers the new one. */
  hincrbyfloat: method('HINCRBYFLOAT', 'float', (key: Input, field: Input, increment: number | string) => [key, field, increment]),
  /** A random field of a hash, or count of them; they may repeat if count is negative. */
  hrandfield: withCount(method('HRANDFIELD', 'value', (key: Input) => [key]), method('HRANDFIELD', 'list', (key: Input, count: number) => [key, count])),
  /** `hrandfield` with WITHVALUES. */
  hrandfieldWithValues: method('HRANDFIELD', 'entries', (key: Input, count: number) => [key, count, 'WITHVALUES']),
  /** Adds elements at the head of a list, one after another; answers its new length. */
  lpush: method('LPUSH', 'integer', (key: Input, ...elements: Input[]) => [key, ...elements]),
  /** Adds elements at the tail of a list, one after another; answers its new length. */
  rpush: method('RPUSH', 'integer', (key: Input, ...elements: Input[]) => [key, ...elements]),
  /** Removes and answers the element at the head of a list, or count of them. */
  lpop: withCount(method('LPOP', 'value', (key: Input) => [key]), method('LPOP', 'maybeList', (key: Input, count: number) => [key, count])),
  /** Removes and answers the element at the tail of a list, or count of them. */
  rpop: withCount(method('RPOP', 'value', (key: Input) => [key]), method('RPOP', 'maybeList', (key: Input, count: number) => [key, count])),
  /** Number of elements of a list. */
  llen: method('LLEN', 'integer', (key: Input) => [key]),
  /** Elements start to stop of a list, both included; -1 is the last. */
  lrange: method('LRANGE', 'list', (key: Input, start: number, stop: number) => [key, start, stop]),
  /** An element of a list; 0 is the first, -1 the last. */
  lindex: method('LINDEX', 'value', (key: Input, index: number) => [key, index]),
  /** Trims a list to elements start to stop, both included. */
  ltrim: method('LTRIM', 'done', (key: Input, start: number, stop: number) => [key, start, stop]),
  /** Removes elements equal to one: the first count, the last if count is negative, all if it is 0. */
  lrem: method('LREM', 'integer', (key: Input, count: number, element: Input) => [key, count, element]),
  /** Adds elements at the head of a list that exists; answers its length. */
  lpushx: method('LPUSHX', 'integer', (key: Input, ...elements: Input[]) => [key, ...elements]),
  /** Adds elements at the tail of a list that exists; answers its length. */
  rpushx: method('RPUSHX', 'integer', (key: Input, ...elements: Input[]) => [key, ...elements]),
  /** Inserts an element before or after the first that equals pivot; answers the new length, -1 without a pivot. */
  linsert: method('LINSERT', 'integer', (key: Input, where: 'BEFORE' | 'AFTER', pivot: Input, element: Input) => [key, where, pivot, element]),
  /** The index of an element of a list; with COUNT of so many, 0 for all. */
  lpos: method('LPOS', 'maybeInteger', (key: Input, element: Input, ...options: [options?: types.LposOptions]) => [key, element, ...wordsOf(options, lposOptions, 'LPOS')]),
  /** `lpos` with COUNT. */
  lposCount: method('LPOS', 'integers', (key: Input, element: Input, count: number, ...options: [options?: types.LposOptions]) => [key, element, ...wordsOf(options, lposOptions, 'LPOS'), 'COUNT', count]),
  /** Moves an element from an end of a list to an end of another in the same slot. */
  lmove: method('LMOVE', 'value', (source: Input, destination: Input, from: 'LEFT' | 'RIGHT', to: 'LEFT' | 'RIGHT') => [source, destination, from, to]),
  /** Moves the last element of a list to the head of another in the same slot. */
  rpoplpush: method('RPOPLPUSH', 'value', (source: Input, destination: Input) => [source, destination]),
  /** Removes and answers elements at an end of the first list that is not empty. */
  lmpop: method('LMPOP', 'popped', (keys: readonly Input[], side: 'LEFT' | 'RIGHT', ...options: [options?: types.LmpopOptions]) => [...counted('LMPOP', keys), side, ...wordsOf(options, lmpopOptions, 'LMPOP')]),
  /** Adds members to a set; answers how many were not there before. */
  sadd: method('SADD', 'integer', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Removes members of a set; answers how many were there. */
  srem: method('SREM', 'integer', (key: Input, ...members: Input[]) => [key, ...members]),
  /** All members of a set, in order. */
  smembers: method('SMEMBERS', 'list', (key: Input) => [key]),
  /** Whether a set has a member: 1 or 0. */
  sismember: method('SISMEMBER', 'boolean', (key: Input, member: Input) => [key, member]),
  /** Number of members of a set. */
  scard: method('SCARD', 'integer', (key: Input) => [key]),
  /** Whether a set has each of the members: 1 or 0, in order. */
  smismember: method('SMISMEMBER', 'booleans', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Moves a member to another set in the same slot: 1 if it was there. */
  smove: method('SMOVE', 'boolean', (source: Input, destination: Input, member: Input) => [source, destination, member]),
  /** Removes a random member of a set, or count of them, and answers them. */
  spop: withCount(method('SPOP', 'value', (key: Input) => [key]), method('SPOP', 'list', (key: Input, count: number) => [key, count])),
  /** A random member of a set, or count of them; they may repeat if count is negative. */
  srandmember: withCount(method('SRANDMEMBER', 'value', (key: Input) => [key]), method('SRANDMEMBER', 'list', (key: Input, count: number) => [key, count])),
  /** Members that all of the sets have. */
  sinter: method('SINTER', 'list', (...keys: Input[]) => [...keys]),
  /** Members that any of the sets has. */
  sunion: method('SUNION', 'list', (...keys: Input[]) => [...keys]),
  /** Members that the first set has and no other. */
  sdiff: method('SDIFF', 'list', (...keys: Input[]) => [...keys]),
  /** Makes a set of members that all of the sets have; answers how many. */
  sinterstore: method('SINTERSTORE', 'integer', (destination: Input, ...keys: Input[]) => [destination, ...keys]),
  /** Makes a set of members that any of the sets has; answers how many. */
  sunionstore: method('SUNIONSTORE', 'integer', (destination: Input, ...keys: Input[]) => [destination, ...keys]),
  /** Makes a set of members that the first set has and no other; answers how many. */
  sdiffstore: method('SDIFFSTORE', 'integer', (destination: Input, ...keys: Input[]) => [destination, ...keys]),
  /** How many members all of the sets have; counts no further than LIMIT. */
  sintercard: method('SINTERCARD', 'integer', (keys: readonly Input[], ...options: [options?: types.SintercardOptions]) => [...counted('SINTERCARD', keys), ...wordsOf(options, sintercardOptions, 'SINTERCARD')]),
  /** Removes members of a sorted set; answers how many were there. */
  zrem: method('ZREM', 'integer', (key: Input, ...members: Input[]) => [key, ...members]),
  /** The score of a member of a sorted set. */
  zscore: method('ZSCORE', 'maybeFloat', (key: Input, member: Input) => [key, member]),
  /** Number of members of a sorted set. */
  zcard: method('ZCARD', 'integer', (key: Input) => [key]),
  /** Adds to a member's score, 0 if it is missing; answers the new one. */
  zincrby: method('ZINCRBY', 'maybeFloat', (key: Input, increment: number | string, member: Input) => [key, increment, member]),
  /** Rank of a member of a sorted set, from 0 for the lowest score. */
  zrank: method('ZRANK', 'maybeInteger', (key: Input, member: Input) => [key, member]),
  /** The scores of members of a sorted set, in order; nothing for one that is missing. */
  zmscore: method('ZMSCORE', 'maybeFloats', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Rank of a member of a sorted set, from 0 for the highest score. */
  zrevrank: method('ZREVRANK', 'maybeInteger', (key: Input, member: Input) => [key, member]),
  /** How many members of a sorted set have scores from min to max. */
  zcount: method('ZCOUNT', 'integer', (key: Input, min: Input, max: Input) => [key, min, max]),
  /** How many members of a sorted set of one score stand from min to max by name. */
  zlexcount: method('ZLEXCOUNT', 'integer', (key: Input, min: Input, max: Input) => [key, min, max]),
  /** Members of a sorted set by rank, the highest first. */
  zrevrange: method('ZREVRANGE', 'list', (key: Input, start: number, stop: number) => [key, start, stop]),
  /** `zrevrange` with WITHSCORES. */
  zrevrangeWithScores: method('ZREVRANGE', 'scored', (key: Input, start: number, stop: number) => [key, start, stop, 'WITHSCORES']),
  /** Members of a sorted set with scores from min to max. */
  zrangebyscore: method('ZRANGEBYSCORE', 'list', (key: Input, min: Input, max: Input, ...options: [options?: types.ZrangebyscoreOptions]) => [key, min, max, ...wordsOf(options, zrangebyscoreOptions, 'ZRANGEBYSCORE')]),
  /** `zrangebyscore` with WITHSCORES. */
  zrangebyscoreWithScores: method('ZRANGEBYSCORE', 'scored', (key: Input, min: Input, max: Input, ...options: [options?: types.ZrangebyscoreOptions]) => [key, min, max, ...wordsOf(options, zrangebyscoreOptions, 'ZRANGEBYSCORE'), 'WITHSCORES']),
  /** Members of a sorted set with scores from max down to min. */
  zrevrangebyscore: method('ZREVRANGEBYSCORE', 'list', (key: Input, max: Input, min: Input, ...options: [options?: types.ZrevrangebyscoreOptions]) => [key, max, min, ...wordsOf(options, zrevrangebyscoreOptions, 'ZREVRANGEBYSCORE')]),
  /** `zrevrangebyscore` with WITHSCORES. */
  zrevrangebyscoreWithScores: method('ZREVRANGEBYSCORE', 'scored', (key: Input, max: Input, min: Input, ...options: [options?: types.ZrevrangebyscoreOptions]) => [key, max, min, ...wordsOf(options, zrevrangebyscoreOptions, 'ZREVRANGEBYSCORE'), 'WITHSCORES']),
  /** Members of a sorted set of one score, from min to max by name. */
  zrangebylex: method('ZRANGEBYLEX', 'list', (key: Input, min: Input, max: Input, ...options: [options?: types.ZrangebylexOptions]) => [key, min, max, ...wordsOf(options, zrangebylexOptions, 'ZRANGEBYLEX')]),
  /** Members of a sorted set of one score, from max down to min by name. */
  zrevrangebylex: method('ZREVRANGEBYLEX', 'list', (key: Input, max: Input, min: Input, ...options: [options?: types.ZrevrangebylexOptions]) => [key, max, min, ...wordsOf(options, zrevrangebylexOptions, 'ZREVRANGEBYLEX')]),
  /** Removes and answers the member with the lowest score, or count of them, with scores. */
  zpopmin: withCount(method('ZPOPMIN', 'maybeScored', (key: Input) => [key]), method('ZPOPMIN', 'scored', (key: Input, count: number) => [key, count])),
  /** Removes and answers the member with the highest score, or count of them, with scores. */
  zpopmax: withCount(method('ZPOPMAX', 'maybeScored', (key: Input) => [key]), method('ZPOPMAX', 'scored', (key: Input, count: number) => [key, count])),
  /** Removes and answers members with the lowest or highest scores of the first sorted set that is not empty. */
  zmpop: method('ZMPOP', 'poppedScored', (keys: readonly Input[], side: 'MIN' | 'MAX', ...options: [options?: types.ZmpopOptions]) => [...counted('ZMPOP', keys), side, ...wordsOf(options, zmpopOptions, 'ZMPOP')]),
  /** A random member of a sorted set, or count of them; they may repeat if count is negative. */
  zrandmember: withCount(method('ZRANDMEMBER', 'value', (key: Input) => [key]), method('ZRANDMEMBER', 'list', (key: Input, count: number) => [key, count])),
  /** `zrandmember` with WITHSCORES. */
  zrandmemberWithScores: method('ZRANDMEMBER', 'scored', (key: Input, count: number) => [key, count, 'WITHSCORES']),
  /** Removes members of a sorted set by rank, both ends included; answers how many. */
  zremrangebyrank: method('ZREMRANGEBYRANK', 'integer', (key: Input, start: number, stop: number) => [key, start, stop]),
  /** Removes members of a sorted set with scores from min to max; answers how many. */
  zremrangebyscore: method('ZREMRANGEBYSCORE', 'integer', (key: Input, min: Input, max: Input) => [key, min, max]),
  /** Removes members of a sorted set of one score from min to max by name; answers how many. */
  zremrangebylex: method('ZREMRANGEBYLEX', 'integer', (key: Input, min: Input, max: Input) => [key, min, max]),
  /** Members that any of the sorted sets has, scores summed. */
  zunion: method('ZUNION', 'list', (keys: readonly Input[], ...options: [options?: types.ZunionOptions]) => [...counted('ZUNION', keys), ...wordsOf(options, zunionOptions, 'ZUNION')]),
  /** `zunion` with WITHSCORES. */
  zunionWithScores: method('ZUNION', 'scored', (keys: readonly Input[], ...options: [options?: types.ZunionOptions]) => [...counted('ZUNION', keys), ...wordsOf(options, zunionOptions, 'ZUNION'), 'WITHSCORES']),
  /** Members that all of the sorted sets have, scores summed. */
  zinter: method('ZINTER', 'list', (keys: readonly Input[], ...options: [options?: types.ZinterOptions]) => [...counted('ZINTER', keys), ...wordsOf(options, zinterOptions, 'ZINTER')]),
  /** `zinter` with WITHSCORES. */
  zinterWithScores: method('ZINTER', 'scored', (keys: readonly Input[], ...options: [options?: types.ZinterOptions]) => [...counted('ZINTER', keys), ...wordsOf(options, zinterOptions, 'ZINTER'), 'WITHSCORES']),
  /** Members that the first sorted set has and no other. */
  zdiff: method('ZDIFF', 'list', (keys: readonly Input[]) => [...counted('ZDIFF', keys)]),
  /** `zdiff` with WITHSCORES. */
  zdiffWithScores: method('ZDIFF', 'scored', (keys: readonly Input[]) => [...counted('ZDIFF', keys), 'WITHSCORES']),
  /** Makes a sorted set of the members of several, scores summed; answers how many. */
  zunionstore: method('ZUNIONSTORE', 'integer', (destination: Input, keys: readonly Input[], ...options: [options?: types.ZunionstoreOptions]) => [destination, ...counted('ZUNIONSTORE', keys), ...wordsOf(options, zunionstoreOptions, 'ZUNIONSTORE')]),
  /** Makes a sorted set of the members that several have in common; answers how many. */
  zinterstore: method('ZINTERSTORE', 'integer', (destination: Input, keys: readonly Input[], ...options: [options?: types.ZinterstoreOptions]) => [destination, ...counted('ZINTERSTORE', keys), ...wordsOf(options, zinterstoreOptions, 'ZINTERSTORE')]),
  /** Makes a sorted set of what the first has and no other; answers how many members. */
  zdiffstore: method('ZDIFFSTORE', 'integer', (destination: Input, keys: readonly Input[]) => [destination, ...counted('ZDIFFSTORE', keys)]),
  /** How many members all of the sorted sets have; counts no further than LIMIT. */
  zintercard: method('ZINTERCARD', 'integer', (keys: readonly Input[], ...options: [options?: types.ZintercardOptions]) => [...counted('ZINTERCARD', keys), ...wordsOf(options, zintercardOptions, 'ZINTERCARD')]),
  /** Sets a bit of the key's value, padded with zeros; answers the old bit. */
  setbit: method('SETBIT', 'integer', (key: Input, offset: number, bit: 0 | 1) => [key, offset, bit]),
  /** A bit of the key's value; 0 past its end. */
  getbit: method('GETBIT', 'integer', (key: Input, offset: number) => [key, offset]),
  /** How many bits of the key's value are 1. */
  bitcount: method('BITCOUNT', 'integer', (key: Input, start?: number, end?: number, unit?: 'BYTE' | 'BIT') => [key, ...optional(start), ...optional(end), ...optional(unit)]),
  /** The first bit that is 0, or 1; -1 where there is none. */
  bitpos: method('BITPOS', 'integer', (key: Input, bit: 0 | 1, start?: number, end?: number, unit?: 'BYTE' | 'BIT') => [key, bit, ...optional(start), ...optional(end), ...optional(unit)]),
  /** Stores the bitwise AND, OR, XOR or NOT of values in the same slot; answers its length in bytes. */
  bitop: method('BITOP', 'integer', (operation: 'AND' | 'OR' | 'XOR' | 'NOT', destination: Input, ...keys: Input[]) => [operation, destination, ...keys]),
  /** Adds elements to a HyperLogLog: 1 if its count may have changed. */
  pfadd: method('PFADD', 'boolean', (key: Input, ...elements: Input[]) => [key, ...elements]),
  /** Approximate number of distinct elements in HyperLogLogs. */
  pfcount: method('PFCOUNT', 'integer', (...keys: Input[]) => [...keys]),
  /** Merges HyperLogLogs into the first. */
  pfmerge: method('PFMERGE', 'done', (destination: Input, ...keys: Input[]) => [destination, ...keys]),
  /** How far two places are from each other, in metres or the unit given. */
  geodist: method('GEODIST', 'maybeFloat', (key: Input, member1: Input, member2: Input, unit?: 'M' | 'KM' | 'FT' | 'MI') => [key, member1, member2, ...optional(unit)]),
  /** Places as geohash.org writes them, 11 letters each; nothing for one that is missing. */
  geohash: method('GEOHASH', 'values', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Longitude and latitude of places; nothing for one that is missing. */
  geopos: method('GEOPOS', 'positions', (key: Input, ...members: Input[]) => [key, ...members]),
  /** Places within a circle around a position; GEOSEARCH does the same. */
  georadius: method('GEORADIUS', 'list', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusOptions, 'GEORADIUS')]),
  /** `georadius` with WITHCOORD WITHDIST WITHHASH. */
  georadiusWithDetails: method('GEORADIUS', 'locations', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusOptions, 'GEORADIUS'), 'WITHCOORD', 'WITHDIST', 'WITHHASH']),
  /** `georadius` with STORE. */
  georadiusStore: method('GEORADIUS', 'integer', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', destination: Input, ...options: [options?: types.GeoradiusOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusOptions, 'GEORADIUS'), 'STORE', destination]),
  /** `georadius` with STOREDIST. */
  georadiusStoreDist: method('GEORADIUS', 'integer', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', destination: Input, ...options: [options?: types.GeoradiusOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusOptions, 'GEORADIUS'), 'STOREDIST', destination]),
  /** Places within a circle around a member; GEOSEARCH does the same. */
  georadiusbymember: method('GEORADIUSBYMEMBER', 'list', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusbymemberOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberOptions, 'GEORADIUSBYMEMBER')]),
  /** `georadiusbymember` with WITHCOORD WITHDIST WITHHASH. */
  georadiusbymemberWithDetails: method('GEORADIUSBYMEMBER', 'locations', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusbymemberOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberOptions, 'GEORADIUSBYMEMBER'), 'WITHCOORD', 'WITHDIST', 'WITHHASH']),
  /** `georadiusbymember` with STORE. */
  georadiusbymemberStore: method('GEORADIUSBYMEMBER', 'integer', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', destination: Input, ...options: [options?: types.GeoradiusbymemberOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberOptions, 'GEORADIUSBYMEMBER'), 'STORE', destination]),
  /** `georadiusbymember` with STOREDIST. */
  georadiusbymemberStoreDist: method('GEORADIUSBYMEMBER', 'integer', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', destination: Input, ...options: [options?: types.GeoradiusbymemberOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberOptions, 'GEORADIUSBYMEMBER'), 'STOREDIST', destination]),
  /** Places within a circle around a position; GEOSEARCH does the same. */
  georadiusRo: method('GEORADIUS_RO', 'list', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusRoOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusRoOptions, 'GEORADIUS_RO')]),
  /** `georadiusRo` with WITHCOORD WITHDIST WITHHASH. */
  georadiusRoWithDetails: method('GEORADIUS_RO', 'locations', (key: Input, longitude: number, latitude: number, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusRoOptions]) => [key, longitude, latitude, radius, unit, ...wordsOf(options, georadiusRoOptions, 'GEORADIUS_RO'), 'WITHCOORD', 'WITHDIST', 'WITHHASH']),
  /** Places within a circle around a member; GEOSEARCH does the same. */
  georadiusbymemberRo: method('GEORADIUSBYMEMBER_RO', 'list', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusbymemberRoOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberRoOptions, 'GEORADIUSBYMEMBER_RO')]),
  /** `georadiusbymemberRo` with WITHCOORD WITHDIST WITHHASH. */
  georadiusbymemberRoWithDetails: method('GEORADIUSBYMEMBER_RO', 'locations', (key: Input, member: Input, radius: number, unit: 'M' | 'KM' | 'FT' | 'MI', ...options: [options?: types.GeoradiusbymemberRoOptions]) => [key, member, radius, unit, ...wordsOf(options, georadiusbymemberRoOptions, 'GEORADIUSBYMEMBER_RO'), 'WITHCOORD', 'WITHDIST', 'WITHHASH']),
} as const
