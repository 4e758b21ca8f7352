import type { Prng } from '../../../../src/base/lib/prng.ts'

/**
 * Templates for random calls: `a|b` is a choice, `[a]` is optional, `a+` repeats one to three times, and `a_b` is two
 * words. A single capital letter stands for an argument; see `words`.
 */
const forms = `
SET K V [NX|XX] [GET] [KEEPTTL|EX_100|PX_100000|PXAT_9999999999999]
SET K V
GET|STRLEN|INCR|DECR|GETDEL|TYPE|EXISTS|TTL|PTTL|PERSIST|EXPIRETIME|PEXPIRETIME|DEL|UNLINK|TOUCH K
GETEX K [PERSIST|EX_100|PX_100000|EXAT_9999999999]
SETNX|GETSET|APPEND|INCRBYFLOAT K V
SETEX K 100 V
PSETEX K 100000 V
GETRANGE|SUBSTR K I I
SETRANGE K I V
INCRBY|DECRBY K V
MGET K+
MSET|MSETNX K V K V
LCS K K [LEN] [IDX] [MINMATCHLEN_2] [WITHMATCHLEN]
EXPIRE K 100 [NX|XX]
PEXPIRE K 200000 [NX|XX]
PEXPIREAT K 9999999999991|9999999999992|9999999999993 [NX|XX|GT|LT]
EXPIREAT K 9999999991|9999999992 [GT|LT]
RENAME|RENAMENX K K
COPY K K [REPLACE]
SORT K [ALPHA] [ASC|DESC] [LIMIT_I_I]
SORT L [DESC] [LIMIT_I_I] BY nosort
SORT K [ALPHA] [DESC] STORE K
SORT_RO K ALPHA
HSET|HMSET H F V F V
HSETNX H F V
HINCRBY|HINCRBYFLOAT H F V
HGET|HEXISTS|HSTRLEN H F
HMGET|HDEL H F+
HGETALL|HKEYS|HVALS|HLEN|HRANDFIELD H
HRANDFIELD H I [WITHVALUES]
HSCAN H 0 COUNT 1000
HEXPIRE|HPEXPIRE H 0|900000|-1|x [NX|XX] FIELDS 2 F F
HPEXPIREAT H 1|9999999999991|9999999999992|99999999999999 [NX|XX|GT|LT] FIELDS 3 F F F
HEXPIREAT H 1|9999999991|9999999992 [GT|LT] FIELDS I F F [NX]
HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME|HPERSIST|HGETDEL H FIELDS 2|2|2|I F F
HGETEX H [PERSIST|EX_900000|PXAT_1|EXAT_9999999991] FIELDS 2|2|2|I F F
HSETEX H [FNX|FXX] [KEEPTTL|PX_900000|EX_0|PXAT_9999999999992] FIELDS 2 F V F V
LPUSH|RPUSH|LPUSHX|RPUSHX L V+
LPUSH|RPUSH L V+
LPOP|RPOP L [I]
LLEN L
LRANGE|LTRIM L I I
LINDEX L I
LSET|LREM L I V
LINSERT L BEFORE|AFTER V V
LPOS L V [RANK_I] [COUNT_I] [MAXLEN_I]
LMOVE L L LEFT|RIGHT LEFT|RIGHT
RPOPLPUSH L L
LMPOP 1 L LEFT|RIGHT [COUNT_I]
LMPOP 2 L L LEFT|RIGHT [COUNT_I]
SADD S M+
SADD S V+
SREM|SMISMEMBER S M+
SISMEMBER S M
SMEMBERS|SCARD|SRANDMEMBER S
SRANDMEMBER S I
SPOP S [I]
SMOVE S S M
SINTER|SUNION|SDIFF S+
SINTERSTORE|SUNIONSTORE|SDIFFSTORE S S+
SINTERCARD 2 S S [LIMIT_I]
SSCAN S 0 COUNT 1000
ZADD Z [NX|XX] [GT|LT] [CH] N M N M
ZADD Z N M N M N M
ZADD Z [NX|XX] [GT|LT] INCR N M
ZINCRBY Z N M
ZREM|ZMSCORE Z M+
ZSCORE|ZRANK|ZREVRANK Z M
ZCARD Z
ZCOUNT|ZREMRANGEBYSCORE Z B B
ZLEXCOUNT|ZREMRANGEBYLEX Z X X
ZREMRANGEBYRANK Z I I
ZRANGE Z I I [REV] [WITHSCORES]
ZRANGE Z B B BYSCORE [REV] [LIMIT_I_I] [WITHSCORES]
ZRANGE Z X X BYLEX [REV]
ZADD Q 0 M 0 M
ZRANGE Q X X BYLEX [REV] LIMIT I I
ZREVRANGE Z I I [WITHSCORES]
ZRANGEBYSCORE|ZREVRANGEBYSCORE Z B B [WITHSCORES] [LIMIT_I_I]
ZRANGEBYLEX|ZREVRANGEBYLEX Z X X
ZRANGEBYLEX|ZREVRANGEBYLEX Q X X LIMIT I I
ZPOPMIN|ZPOPMAX Z [I]
ZMPOP 2 Z Z MIN|MAX [COUNT_I]
ZRANDMEMBER Z [I] [WITHSCORES]
ZRANGESTORE Z Z I I [REV]
ZRANGESTORE Z Z B B BYSCORE [LIMIT_I_I]
ZUNION|ZINTER 2 Y Y [WEIGHTS_N_N] [AGGREGATE_SUM|AGGREGATE_MIN|AGGREGATE_MAX] [WITHSCORES]
ZDIFF 2 Y Y [WITHSCORES]
ZUNIONSTORE|ZINTERSTORE Z 2 Y Y [WEIGHTS_N_N] [AGGREGATE_SUM|AGGREGATE_MIN|AGGREGATE_MAX]
ZDIFFSTORE Z 2 Y Y
ZINTERCARD 2 Y Y [LIMIT_I]
ZSCAN Z 0 COUNT 1000
SETBIT K J 0|1
GETBIT K J
BITCOUNT K [I_I] [BYTE|BIT]
BITPOS K 0|1 [I]
BITPOS K 0|1 I I [BYTE|BIT]
BITOP AND|OR|XOR K K K
BITOP NOT K K
BITFIELD K [OVERFLOW_WRAP|OVERFLOW_SAT|OVERFLOW_FAIL] SET_U_J_I|INCRBY_U_J_I GET_U_J
BITFIELD K SET U J I INCRBY U J I OVERFLOW SAT|FAIL INCRBY U J I
BITFIELD_RO K GET U J
PFADD P V+
PFCOUNT P+
PFMERGE P P P
GEOADD G [NX|XX] [CH] O A M O A M
GEODIST G M M [m|km|ft|mi]
GEOHASH|GEOPOS G M+
GEOSEARCH G FROMLONLAT_O_A|FROMMEMBER_M BYRADIUS_R_km|BYBOX_R_R_km [ASC|DESC] [COUNT_J] [WITHDIST] [WITHHASH] [WITHCOORD]
GEORADIUS G O A R km [ASC|DESC] [WITHDIST] [WITHCOORD]
GEORADIUSBYMEMBER G M R km [ASC|DESC] [COUNT_J] [WITHHASH]
GEOSEARCHSTORE G G FROMMEMBER M BYRADIUS R km [STOREDIST]
XADD T [NOMKSTREAM] [MAXLEN_J|MAXLEN_~_J|MINID_D|MAXLEN_=_I] E F V
XADD T 3-* F V F V
XADD T 3-* F V
XADD T E F V
XLEN T
XRANGE|XREVRANGE T C C [COUNT_I]
XDEL T D+
XTRIM T MAXLEN_I|MINID_D|MAXLEN_~_J [LIMIT_I]
XSETID T D [ENTRIESADDED_J] [MAXDELETEDID_D]
XINFO STREAM T [FULL|FULL_COUNT_I]
XINFO GROUPS T
XINFO CONSUMERS T W
XREAD [COUNT_I] STREAMS T T D|$|+ D
XGROUP CREATE T W 0|0|D|$ MKSTREAM [ENTRIESREAD_I]
XGROUP CREATE T W 0 [MKSTREAM]
XGROUP SETID T W D|$ [ENTRIESREAD_I]
XGROUP DESTROY_T_W|CREATECONSUMER_T_W_F|DELCONSUMER_T_W_F
XREADGROUP GROUP W F [COUNT_I] [NOACK] STREAMS T >|>|D
XREADGROUP GROUP W F [COUNT_I] STREAMS T_>|T_>|T_T_>_D
XACK T W D+
XPENDING T W
XPENDING T W [IDLE_0|IDLE_900000] C C I [F]
XCLAIM T W F 0|0|900000 D+ [FORCE] [JUSTID] [RETRYCOUNT_I] [IDLE_1000000] [LASTID_D]
XAUTOCLAIM T W F 0|0|900000 C [COUNT_I] [JUSTID]
`

const tag = '{k}'
const own = (letter: string) => [`${tag}${letter}1`, `${tag}${letter}2`]
/** Geo sets and HyperLogLogs are excluded, because the effect of other commands on them is unspecified. */
const all = ['s', 'h', 'l', 'S', 'z', 'x'].flatMap(own)
/** Usually picks keys of the command's type, so that they live long enough to grow. */
const mostly = (letter: string) => [...Array.from({ length: 12 }, () => own(letter)).flat(), ...all]

const words: Readonly<Record<string, readonly string[]>> = {
  K: mostly('s'),
  H: mostly('h'),
  L: mostly('l'),
  S: mostly('S'),
  Z: mostly('z'),
  T: mostly('x'),
  G: own('g'),
  P: own('p'),
  // All members have the same score, the only case in which Redis specifies what a lexicographic LIMIT skips.
  Q: own('q'),
  Y: [...mostly('z'), ...own('S'), ...own('S')],
  V: [
    '',
    'a',
    'b',
    'abcab',
    'cab',
    '1',
    '2',
    '-7',
    '10.5',
    '0.1',
    '9223372036854775807',
    'x y',
    '\xff\x00',
    'z'.repeat(70),
  ],
  I: ['0', '1', '2', '3', '-1', '-2', '-3', '5', '-9', 'x'],
  J: ['0', '1', '3', '7', '9', '17', '100', '-1'],
  F: ['f', 'g', 'h', '', '1'],
  M: ['a', 'b', 'c', 'd', 'e', '', 'aa', 'm'.repeat(40)],
  N: ['0', '1', '2', '-1', '0.5', '3.25', 'inf', '-inf', '1e3', '1', '2', 'x'],
  B: ['0', '1', '2', '(1', '(2', '-inf', '+inf', '-1', '(0.5'],
  X: ['-', '+', '[a', '(a', '[b', '(c', '[d', 'a'],
  U: ['u8', 'i8', 'u4', 'i16', 'u63', 'i64', 'u1', 'i5'],
  // Groups of stream keys, IDs, IDs for XADD, and bounds of a range of IDs.
  W: ['g', 'g', 'g', 'g', 'h'],
  D: ['0', '1', '2-0', '3', '3-0', '3-1', '3-1', '3-2', '3-3', '3-4', '4', 'x'],
  E: ['0-0', '1', '2-*', '3-*', '3-*', '3-*', '3-*', '3-2', '3-', '18446744073709551616'],
  C: ['-', '-', '-', '+', '+', '+', '3', '(3', '3-1', '(3-1', '(0-0', '(+'],
  O: ['13.361389', '15.087269', '0', '-122.4', '179.9', '181'],
  A: ['38.115556', '37.502669', '0', '37.8', '-85', '86'],
  R: ['0', '100', '300', '5000', '20000'],
}

export const randomForms = forms.trim().split('\n')

/** `isKnown` selects the supported commands. */
export function randomCall(random: Prng, isKnown: (name: string) => boolean): string[] {
  for (;;) {
    const line = randomForms[random.below(randomForms.length)]!
    const call = line.split(' ').flatMap(part => drawn(part, random))
    if (isKnown(call[0]!)) return call
  }
}

function drawn(part: string, random: Prng): string[] {
  if (part.startsWith('[')) return random.below(3) === 0 ? drawn(part.slice(1, -1), random) : []
  if (part.endsWith('+'))
    return Array.from({ length: 1 + random.below(3) }, () => drawn(part.slice(0, -1), random)).flat()
  const choices = part.split('|')
  const chosen = choices[random.below(choices.length)]!
  return chosen.split('_').map(word => {
    const values = words[word]
    return values === undefined ? word : values[random.below(values.length)]!
  })
}
