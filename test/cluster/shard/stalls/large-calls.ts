/**
 * Calls whose arguments ask for much work, in the notation of core/commands/growth/cases.ts. The words after `…` are repeated 20,000
 * times, with a running number in place of `#`.
 */
import { derivedCalls, largeKeys } from '../../../core/commands/growth/derived-calls.ts'

const lines = (text: string) => text.trim().split(/\s*[\n|]\s*/)

const listed = lines(`
  DEL … :filler# | UNLINK … :filler# | EXISTS … :filler# | TOUCH … :filler# | MGET … :filler# | MSET … :filler# a
  MSETNX … :new# a | SORT :list ALPHA STORE :none | SORT_RO :list ALPHA | RANDOMKEY 1
  BITFIELD :text … SET u8 # 1 | BITFIELD_RO :text … GET u8 # | BITOP OR :none … :filler#
  PFADD :visitors … n# | PFCOUNT … :new# | PFMERGE :none … :new#

  HSET :hash … m# a | HMSET :hash … m# a | HGET :hash … m# | HSCAN :hash 0 COUNT 99999
  HRANDFIELD :hash 99999 | HEXPIRE :hash 9 FIELDS 20000 … m# | HPEXPIRE :hash 9000 FIELDS 20000 … m#
  HEXPIREAT :hash 9999999999 FIELDS 20000 … m# | HPEXPIREAT :hash 1 FIELDS 20000 … m# | HPERSIST :hash FIELDS 20000 … m#
  HTTL :hash FIELDS 20000 … m# | HPTTL :hash FIELDS 20000 … m# | HEXPIRETIME :hash FIELDS 20000 … m#
  HPEXPIRETIME :hash FIELDS 20000 … m# | HGETDEL :hash FIELDS 20000 … m# | HGETEX :hash EX 9 FIELDS 20000 … m#
  HSETEX :hash EX 9 FIELDS 20000 … m# a

  LMPOP 1 :list LEFT COUNT 99999 | LTRIM :list 0 0 | LREM :list -1 m0 | LPOS :list none COUNT 0 | LINDEX :list 6500
  LSET :list … a

  SADD :set … n# | SSCAN :set 0 COUNT 99999 | SPOP :set 9999 | SRANDMEMBER :set -99999
  SINTER :set :twin | SUNION :set :twin | SDIFF :set :few | SINTERCARD 2 :set :twin
  SINTERSTORE :none :set :twin | SUNIONSTORE :none :set :twin | SDIFFSTORE :none :set :few

  ZADD :zset … # n# | ZSCAN :zset 0 COUNT 99999 | ZRANDMEMBER :zset 99999
  ZRANGE :zset 0 -1 WITHSCORES | ZREVRANGE :zset 0 -1 | ZRANGEBYSCORE :zset -inf +inf | ZREVRANGEBYSCORE :zset +inf -inf
  ZRANGEBYLEX :names - + | ZREVRANGEBYLEX :names + - | ZRANGESTORE :none :zset 0 -1
  ZMPOP 1 :zset MIN COUNT 99999
  ZREMRANGEBYRANK :zset 0 -2 | ZREMRANGEBYSCORE :zset 1 +inf | ZREMRANGEBYLEX :names (m0 +
  ZINTER 2 :zset :names | ZUNION 2 :zset :names | ZDIFF 2 :zset :few | ZINTERCARD 2 :zset :names
  ZINTERSTORE :none 2 :zset :names | ZUNIONSTORE :none 2 :zset :names | ZDIFFSTORE :none 2 :zset :few

  GEOADD :places … 1 1 n# | GEOHASH :places … m# | GEOPOS :places … m#
  GEOSEARCH :places FROMMEMBER m5 BYRADIUS 9999 km | GEOSEARCHSTORE :none :places FROMMEMBER m5 BYRADIUS 9999 km
  GEORADIUS :places 0 0 9999 km | GEORADIUSBYMEMBER :places m5 9999 km
  GEORADIUS_RO :places 0 0 9999 km | GEORADIUSBYMEMBER_RO :places m5 9999 km

  XADD :stream * … f# v | XADD :stream MINID 12000 * f v | XTRIM :stream MAXLEN 1 | XTRIM :stream MINID 12000
  XRANGE :stream - + | XREVRANGE :stream + - | XREAD STREAMS :stream 0 | XINFO STREAM :stream FULL COUNT 0
  XREADGROUP GROUP g c STREAMS :stream 0 | XREADGROUP GROUP g c COUNT 10000 STREAMS :stream 0 | XACK :stream g … #
  XPENDING :stream g - + 99999 | XCLAIM :stream g d 0 … # | XAUTOCLAIM :stream g d 0 0 COUNT 99999
`)

export const largeCalls = [...listed, ...derivedCalls(listed, largeKeys, true)]

/** The commands that take a list or a count and need no case, and why. */
export const exempt: readonly (readonly [names: RegExp, reason: string])[] = [
  [/^KEY\.MARK$/, 'It takes at most 1,000 keys.'],
  [/^KEY\.LIST$/, 'A page has at most 1,000 keys.'],
  [/^SCAN$/, 'A page visits at most 10,000 keys, and its cursor leads to the other shards.'],
  [
    /^(XGROUP|XSETID|MEMORY|OBJECT)$/,
    'Its count is no amount of work, and the cases of growth cover its forms.',
  ],
]
