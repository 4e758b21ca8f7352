/**
 * The options of each Redis command. `_` marks where they go in the call, and commas separate them. An option with a value is
 * listed with two values, which shows which of them counts.
 */
export type OptionForm = readonly [call: string, options: string]

/** The keys that the calls use. `{k}d` is the destination, and missing. */
export const fixtures: Readonly<Record<string, readonly string[]>> = {
  '{k}s': ['SET {k}s ohmytext EX 15000'],
  '{k}t': ['SET {k}t mynewtext'],
  '{k}h': ['HSET {k}h a 1 b 2', 'HEXPIRE {k}h 15000 FIELDS 1 a'],
  '{k}l': ['RPUSH {k}l 3 1 20 1 1'],
  '{k}e': ['SADD {k}e 1 2 3'],
  '{k}z': ['ZADD {k}z 1 a 2 b 3 c'],
  '{k}g': ['GEOADD {k}g 10 50 a 10.1 50 b 10.3 50 c'],
  '{k}x': [
    ...[1, 2, 3].map(id => `XADD {k}x ${id} f v`),
    'XGROUP CREATE {k}x g 0',
    'XGROUP CREATE {k}x h 1',
    'XREADGROUP GROUP g c COUNT 2 STREAMS {k}x >',
  ],
}

const each = (names: string, rest: string, options: string) =>
  names.split(' ').map((name): OptionForm => [`${name} ${rest}`, options])

const expiries =
  'EX 10000, EX 20000, EX x, EX 0, PX 30000000, PX 40000000, EXAT 4102444800, PXAT 4202444800000'
const conditions = 'NX, XX, GT, LT'
const counts = 'COUNT 1, COUNT 2, COUNT 0, COUNT x'
const scans = 'MATCH a, MATCH 1, COUNT 100, COUNT 0'
const limits = 'LIMIT 0 1, LIMIT 1 2, LIMIT 1 -1, LIMIT x 1'
const sorts = `${limits}, ASC, DESC, ALPHA, BY nosort, BY {k}w*, GET #, GET {k}v*`
const weights = 'WEIGHTS 1 2, WEIGHTS 3 4, WEIGHTS x 1, AGGREGATE MIN, AGGREGATE MAX, AGGREGATE x'
const trims = 'MAXLEN 1, MAXLEN = 2, MINID 2, MINID 3, LIMIT 5'
const geoResults = 'DESC, ASC, COUNT 1, COUNT 2, COUNT 9 ANY, ANY, WITHDIST, WITHHASH'
const centers = 'FROMMEMBER a, FROMMEMBER c, FROMLONLAT 10 50, FROMLONLAT 10.3 50'
const shapes = 'BYRADIUS 10 km, BYRADIUS 100 m, BYBOX 20 20 km, BYBOX 1 1 mi'
const geoSearches = (start: string, more: string): OptionForm[] => [
  [`${start} _ BYRADIUS 10 km ASC`, centers],
  [`${start} FROMMEMBER b _ ASC`, shapes],
  [`${start} FROMMEMBER a BYRADIUS 50 km ASC _`, geoResults + more],
]
const stores = 'STORE {k}d, STORE {k}t, STOREDIST {k}d, STOREDIST {k}t'

export const optionForms: readonly OptionForm[] = [
  ...each('FLUSHALL FLUSHDB', '_', 'SYNC, ASYNC'),
  ['SCRIPT FLUSH _', 'SYNC, ASYNC'],
  ['SCAN 0 _', 'MATCH none, MATCH other, COUNT 1000, COUNT 0, TYPE hash, TYPE list'],
  ...each('EXPIRE', '{k}s 20000 _', conditions),
  ...each('PEXPIRE', '{k}s 20000000 _', conditions),
  ...each('EXPIREAT', '{k}s 4102444800 _', conditions),
  ...each('PEXPIREAT', '{k}s 4102444800000 _', conditions),
  ['COPY {k}s {k}t _', 'REPLACE, DB 0, DB x'],
  ['MEMORY USAGE {k}s _', 'SAMPLES 1, SAMPLES 2'],
  ['SORT {k}l _', `${sorts}, STORE {k}d, STORE {k}t`],
  ['SORT_RO {k}l _', sorts],

  ['SET {k}s new _', `${expiries}, KEEPTTL, NX, XX, GET`],
  ['GETEX {k}s _', `${expiries}, PERSIST`],
  ['LCS {k}s {k}t _', 'LEN, IDX, WITHMATCHLEN'],
  ['LCS {k}s {k}t IDX _', 'MINMATCHLEN 1, MINMATCHLEN 4, MINMATCHLEN x, WITHMATCHLEN'],
  ['BITCOUNT {k}s 0 3 _', 'BYTE, BIT'],
  ['BITPOS {k}s 1 2 9 _', 'BYTE, BIT'],
  ['BITFIELD {k}s _ INCRBY u8 0 200', 'OVERFLOW SAT, OVERFLOW FAIL, GET u8 0, SET u8 0 99'],
  ['BITFIELD_RO {k}s _', 'GET u8 0, GET u8 8, OVERFLOW SAT'],

  ['HSCAN {k}h 0 _', `${scans}, NOVALUES`],
  ['HRANDFIELD {k}h 0 _', 'WITHVALUES'],
  ...each('HEXPIRE', '{k}h 20000 _ FIELDS 1 a', conditions),
  ...each('HPEXPIRE', '{k}h 20000000 _ FIELDS 1 a', conditions),
  ...each('HEXPIREAT', '{k}h 4102444800 _ FIELDS 1 a', conditions),
  ...each('HPEXPIREAT', '{k}h 4102444800000 _ FIELDS 1 a', conditions),
  ...each('HTTL HPTTL HEXPIRETIME HPEXPIRETIME HPERSIST', '{k}h _', 'FIELDS 1 b'),

  ['LPOS {k}l 1 _', `${counts}, RANK 2, RANK -1, RANK 0, MAXLEN 2, MAXLEN 4`],
  ['LMPOP 1 {k}l LEFT _', counts],
  ['BLMPOP 1 1 {k}l LEFT _', counts],
  ['SSCAN {k}e 0 _', scans],
  ['SINTERCARD 1 {k}e _', 'LIMIT 1, LIMIT 2'],

  ['ZADD {k}z _ 5 a', `${conditions}, CH, INCR`],
  ['ZSCAN {k}z 0 _', scans],
  ...each('ZRANK ZREVRANK', '{k}z a _', 'WITHSCORE'),
  ['ZRANDMEMBER {k}z 0 _', 'WITHSCORES'],
  ...each('ZRANGE ZREVRANGE ZRANGEBYSCORE', '{k}z 0 5 _', `${limits}, WITHSCORES, BYSCORE, REV`),
  ['ZREVRANGEBYSCORE {k}z 5 0 _', `${limits}, WITHSCORES, BYSCORE, REV`],
  ...each('ZRANGE ZRANGEBYLEX', '{k}z - + _', `${limits}, BYLEX, REV`),
  ['ZREVRANGEBYLEX {k}z + - _', `${limits}, BYLEX, REV`],
  ['ZRANGE {k}z 0 5 BYSCORE _', limits],
  ['ZRANGESTORE {k}d {k}z 0 5 _', `${limits}, BYSCORE, REV`],
  ['ZRANGESTORE {k}d {k}z 0 5 BYSCORE _', limits],
  ['ZMPOP 1 {k}z MIN _', counts],
  ['BZMPOP 1 1 {k}z MIN _', counts],
  ...each('ZUNION ZINTER', '2 {k}z {k}z _ WITHSCORES', `${weights}, WITHSCORES`),
  ...each('ZUNIONSTORE ZINTERSTORE', '{k}d 2 {k}z {k}z _', weights),
  ['ZDIFF 1 {k}z _', 'WITHSCORES'],
  ['ZINTERCARD 1 {k}z _', 'LIMIT 1, LIMIT 2'],

  ['XADD {k}x _ 9 f v', `${trims}, NOMKSTREAM`],
  ['XADD {k}x MAXLEN ~ 9 _ 9 f v', 'LIMIT 5, LIMIT 0, LIMIT -1'],
  ['XTRIM {k}x _', trims],
  ['XTRIM {k}x MAXLEN ~ 9 _', 'LIMIT 5, LIMIT 0, LIMIT -1'],
  ['XRANGE {k}x - + _', counts],
  ['XREVRANGE {k}x + - _', counts],
  [
    'XSETID {k}x 9 _',
    'ENTRIESADDED 4, ENTRIESADDED 5, ENTRIESADDED -1, MAXDELETEDID 4, MAXDELETEDID 5, MAXDELETEDID 10',
  ],
  ['XINFO STREAM {k}x _', 'FULL, FULL COUNT 1, COUNT 2'],
  ['XREAD _ STREAMS {k}x 0', `${counts}, BLOCK 1, BLOCK 2, BLOCK -1`],
  ['XREADGROUP GROUP g c _ STREAMS {k}x >', `${counts}, BLOCK 1, BLOCK -1, NOACK, GROUP h d`],
  ['XGROUP CREATE {k}x new 1 _', 'MKSTREAM, ENTRIESREAD 1, ENTRIESREAD 2'],
  ['XGROUP SETID {k}x g 1 _', 'ENTRIESREAD 1, ENTRIESREAD 2'],
  ['XPENDING {k}x g _ - + 9', 'IDLE 0, IDLE 99999999'],
  [
    'XCLAIM {k}x g d 0 1 3 _',
    'IDLE 1, IDLE x, TIME 1, RETRYCOUNT 5, RETRYCOUNT 6, FORCE, JUSTID, LASTID 7, LASTID 5',
  ],
  ['XAUTOCLAIM {k}x g d 0 0 _', `${counts}, JUSTID`],

  ['GEOADD {k}g _ 11 51 a', 'NX, XX, CH'],
  ['GEODIST {k}g a b _', 'km, mi'],
  ...geoSearches('GEOSEARCH {k}g', ''),
  ...geoSearches('GEOSEARCHSTORE {k}d {k}g', ', STOREDIST'),
  ['GEORADIUS {k}g 10 50 50 km ASC _', `${geoResults}, ${stores}`],
  ['GEORADIUSBYMEMBER {k}g a 50 km ASC _', `${geoResults}, ${stores}`],
  ['GEORADIUS_RO {k}g 10 50 50 km ASC _', geoResults],
  ['GEORADIUSBYMEMBER_RO {k}g a 50 km ASC _', geoResults],

  ['HELLO 2 _', 'SETNAME a, SETNAME b, AUTH default x'],
  [
    'CLIENT KILL ID 999999 _',
    'ID 999998, TYPE normal, TYPE pubsub, SKIPME yes, SKIPME no, ADDR a:1, MAXAGE 9',
  ],
  ['CLIENT LIST _', 'TYPE pubsub, ID 999999'],
  ['CLIENT TRACKING ON _', 'BCAST, OPTIN, OPTOUT, NOLOOP, REDIRECT 999999'],
  ['CLIENT TRACKING ON BCAST _', 'PREFIX a'],
  ['CLIENT UNBLOCK 999999 _', 'TIMEOUT, ERROR'],
  ['COMMAND LIST _', 'FILTERBY PATTERN get, FILTERBY PATTERN set'],
]
