/**
 * Calls of every command, by how much more they may cost when the data is 100 times larger. That follows from the complexity in
 * Redis's command reference, given that only the large keys (data.ts) and the number of keys grow.
 *
 * A key is written as `:name`. Each call runs with all its keys in one shard and, if it has several, with every large key in one
 * shard and the others in another. Calls after `;` run first, and are not measured.
 */
import { derivedCalls, largeKeys } from './derived-calls.ts'

const lines = (text: string) => text.trim().split(/\s*[\n|]\s*/)

const listedAsBounded = lines(`
  PING | ECHO a | DBSIZE | SCAN 0 | KEY.LIST PREFIX :filler LIMIT 5 | KEY.LIST PREFIX :filler LIMIT 5 REV | RANDOMKEY 1 | FLUSHALL | FLUSHDB
  DEL :set :zset :hash :list :stream :text :few | UNLINK :set :text :few | EXISTS :text :set :few | TOUCH :text :few
  PERSIST :text ; EXPIRE :text 100
  EXPIRE :text 100 | PEXPIRE :hash 100000 | EXPIREAT :text 9999999999 | PEXPIREAT :zset 9999999999999
  OBJECT ENCODING :text | OBJECT ENCODING :hash | OBJECT ENCODING :set | OBJECT ENCODING :list | OBJECT ENCODING :zset
  MEMORY USAGE :text | MEMORY USAGE :hash | MEMORY USAGE :list | MEMORY USAGE :zset | MEMORY USAGE :stream
  RENAME :few :text | RENAMENX :few :set | COPY :few :zset REPLACE | SORT :few ALPHA STORE :list
  SORT_RO :list BY nosort LIMIT 0 5 | SORT_RO :zset BY nosort LIMIT 0 5
  KEY.REVISION :text | KEY.WATCH :text | KEY.STEPWISE :text | KEY.MARK :hash | DELEX :text IFREV 1 | KEY.TAIL :stream g

  SET :text a | SET :text a XX KEEPTTL | SET :text a NX | SETEX :text 9 a | PSETEX :hash 9 a
  MSET :text a :few b | MSETNX :text a :none b | APPEND :text abc | SETRANGE :text 5000 abc
  GETRANGE :text 5000 5009 | SUBSTR :text -9 -1 | GETRANGE :text 0 9 ; SETRANGE :text 5 abc
  INCR :none | INCRBY :none 2 | DECR :none | DECRBY :none 2 | INCRBYFLOAT :none 0.5
  SETBIT :text 40000 1 | SETBIT :text 9 0 ; SETBIT :text 50000 0 | GETBIT :text 40000 ; APPEND :text a
  BITCOUNT :text 10 20 ; APPEND :text a | BITPOS :text 1 ; APPEND :text a
  BITFIELD :text INCRBY u8 40003 1 GET i16 9 | BITFIELD_RO :text GET u8 40003 ; APPEND :text a
  PFADD :visitors new | PFCOUNT :visitors | PFCOUNT :visitors :none | PFMERGE :none :visitors

  HSET :hash m7 a | HSETNX :hash new a | HMSET :hash new a | HMGET :hash m7 new
  HINCRBYFLOAT :hash m7 0.5 | HSCAN :hash 0
  HRANDFIELD :hash | HRANDFIELD :hash -5 WITHVALUES
  HEXPIRE :hash 9 FIELDS 1 m7 | HPEXPIRE :hash 9 FIELDS 1 m7 | HEXPIREAT :hash 9999999999 FIELDS 1 m7
  HPEXPIREAT :hash 1 FIELDS 1 m7 | HTTL :hash FIELDS 1 m7 | HPTTL :hash FIELDS 1 m7 | HEXPIRETIME :hash FIELDS 1 m7
  HPEXPIRETIME :hash FIELDS 1 m7 | HPERSIST :hash FIELDS 1 m7 ; HEXPIRE :hash 9 FIELDS 1 m7
  HGETDEL :hash FIELDS 1 m7 | HGETEX :hash EX 9 FIELDS 1 m7 | HSETEX :hash EX 9 FIELDS 1 m7 a

  RPOP :list 5
  LRANGE :list 0 9 | LRANGE :list -9 -1 | LINDEX :list -1 | LSET :list 0 a | LTRIM :list 1 -2
  LREM :list 1 m3 | LINSERT :list AFTER m3 a | LPOS :list m3 | LPOS :list none MAXLEN 9
  LMOVE :list :none LEFT RIGHT | RPOPLPUSH :list :none | LMPOP 2 :none :list LEFT COUNT 5

  SADD :set new | SMISMEMBER :set m7 new | SSCAN :set 0
  SMOVE :set :few m7 | SPOP :set | SPOP :set 5
  SRANDMEMBER :set | SRANDMEMBER :set 5
  SINTER :set :few | SINTER :set :none | SINTERSTORE :none :few :set | SDIFF :few :set | SDIFFSTORE :none :few :set
  SDIFF :none :set | SINTERCARD 2 :set :few | SINTERCARD 2 :set :twin LIMIT 5 | SUNIONSTORE :set :few :none

  ZADD :zset 7 new | ZINCRBY :zset 9 m7 | ZMSCORE :zset m7 new
  ZRANK :zset m99 | ZREVRANK :zset m7 WITHSCORE | ZCOUNT :zset 1 +inf | ZLEXCOUNT :names - + | ZSCAN :zset 0
  ZRANGE :zset 5 9 | ZRANGE :zset +inf 0 BYSCORE REV LIMIT 0 5 | ZREVRANGE :zset 0 9
  ZRANGEBYSCORE :zset 5 +inf LIMIT 0 5 | ZREVRANGEBYSCORE :zset 9 5
  ZRANGEBYLEX :names [m5 + LIMIT 0 5 | ZREVRANGEBYLEX :names + - LIMIT 0 5
  ZRANGESTORE :none :zset 5 9 | ZRANGESTORE :none :names [m5 + BYLEX LIMIT 0 5
  ZPOPMAX :zset 5 | ZMPOP 2 :none :zset MAX | ZRANDMEMBER :zset | ZRANDMEMBER :zset 5
  ZREMRANGEBYRANK :zset 5 9 | ZREMRANGEBYSCORE :zset 5 9 | ZREMRANGEBYLEX :names [m7 [m7
  ZINTER 2 :zset :few | ZINTER 3 :zset :set :few WITHSCORES | ZINTER 2 :zset :none | ZINTERSTORE :none 2 :few :zset
  ZDIFF 2 :few :zset | ZDIFFSTORE :none 3 :few :zset :set | ZINTERCARD 2 :zset :few | ZINTERCARD 2 :zset :twin LIMIT 5

  GEOADD :places 0.001 0 m0 | GEODIST :places m1 m2 | GEOHASH :places m1 | GEOPOS :places m1
  GEOSEARCH :places FROMMEMBER m5 BYRADIUS 3 km | GEOSEARCHSTORE :none :places FROMMEMBER m5 BYBOX 3 3 km STOREDIST
  GEORADIUS :places 0 0 3 km STORE :none | GEORADIUSBYMEMBER :places m5 3 km STOREDIST :none
  GEORADIUS_RO :places 0 0 3 km | GEORADIUSBYMEMBER_RO :places m5 3 km

  XADD :stream * f v | XADD :stream MINID 3 * f v | XRANGE :stream - + COUNT 5 | XREVRANGE :stream + - COUNT 5
  XDEL :stream 7 | XTRIM :stream MINID 5 | XSETID :stream 999999 | XREAD COUNT 5 STREAMS :stream :none 7 0
  XREAD STREAMS :stream + | XINFO STREAM :stream | XINFO STREAM :stream FULL | XINFO GROUPS :stream | XINFO CONSUMERS :stream g
  XGROUP CREATE :stream h 7 | XGROUP SETID :stream g 7 | XGROUP CREATECONSUMER :stream g d
  XREADGROUP GROUP h c COUNT 5 STREAMS :stream > ; XGROUP CREATE :stream h 7 | XREADGROUP GROUP g c COUNT 5 STREAMS :stream 7
  XACK :stream g 7 | XPENDING :stream g | XPENDING :stream g - + 5 | XPENDING :stream g - + 5 d
  XCLAIM :stream g d 0 7 | XAUTOCLAIM :stream g d 0 0 COUNT 5 | XAUTOCLAIM :stream g d 999999 0 COUNT 5
`)

/** O(N) or O(N log N). */
export const linear = lines(`
  KEYS none* | COPY :set :none | COPY :text :none | SORT :list ALPHA LIMIT 0 5 | SORT_RO :set ALPHA LIMIT 0 5
  GET :text | GETREV :text | GETDEL :text | GETSET :text a | GETEX :text EX 9 | MGET :text :none | LCS :text :none LEN
  BITCOUNT :text | BITOP XOR :none :text
  HGETALL :hash | HKEYS :hash | HVALS :hash | LRANGE :list 0 -1 | LREM :list 0 m3 | LINSERT :list AFTER none a | LPOS :list none
  SMEMBERS :set | SUNION :set :few | SDIFF :set :few | SINTER :set :twin | SRANDMEMBER :set 99999
  ZUNION 2 :zset :few | ZUNIONSTORE :none 2 :zset :few | XGROUP DELCONSUMER :stream g c | XGROUP DESTROY :stream g
`)

/** Bounded in one shard, and linear across shards. The elements must move to the other shard ("Costs" in docs/reference/redis.md). */
export const linearAcrossShards = lines(`
  RENAME :set :none | RENAME :text :none | RENAMENX :zset :none
`)

/** O(1), O(log N), or in proportion to the arguments, the reply or the smallest input. A command that is not listed must be so too. */
export const bounded = [
  ...listedAsBounded,
  ...derivedCalls([...listedAsBounded, ...linear, ...linearAcrossShards], largeKeys),
]

/** The commands that need no case, and why. */
export const exempt: readonly (readonly [names: RegExp, reason: string])[] = [
  [
    /^(EVAL|SCRIPT|ATOMIC$|KEY\.(EXEC|PACKED|COMBINE|GUARD|MATCH|MARKED|HASGROUP)$|TXN\.)/,
    'It carries or guards other commands.',
  ],
  [/^(GEO|FENCE|STREAM|GROUP|PRODUCER)\./, 'Redis has nothing like it, and it does not use keys.'],
  [
    /^(IMAGE\.|DATABASE\.|SHARD\.|KEY\.(LOAD|RAISE|EXPIRING)$)/,
    'Only tools call it, with batches or a limit.',
  ],
]
