// Generated from the definitions in src/core/commands by `npm run generate`. Do not edit.

import type { Duration, Input } from '../../core/input.ts'
import type { Limit } from '../arguments.ts'

/** `FLUSHALL [ASYNC | SYNC]` */
export interface FlushallOptions {
  readonly async?: boolean | undefined
  readonly ASYNC?: boolean | undefined
  readonly sync?: boolean | undefined
  readonly SYNC?: boolean | undefined
}

/** `FLUSHDB [ASYNC | SYNC]` */
export interface FlushdbOptions extends FlushallOptions {}

/** `DELEX key [IFEQ value | IFREV revision]` */
export interface DelexOptions {
  readonly ifEqual?: Input | undefined
  readonly IFEQUAL?: Input | undefined
  readonly IFEQ?: Input | undefined
  readonly ifRevision?: number | undefined
  readonly IFREVISION?: number | undefined
  readonly IFREV?: number | undefined
}

/** `EXPIRE key seconds [NX | XX | GT | LT]` */
export interface ExpireOptions {
  readonly nx?: boolean | undefined
  readonly NX?: boolean | undefined
  readonly xx?: boolean | undefined
  readonly XX?: boolean | undefined
  readonly gt?: boolean | undefined
  readonly GT?: boolean | undefined
  readonly lt?: boolean | undefined
  readonly LT?: boolean | undefined
}

/** `PEXPIRE key milliseconds [NX | XX | GT | LT]` */
export interface PexpireOptions extends ExpireOptions {}

/** `EXPIREAT key unix-time-seconds [NX | XX | GT | LT]` */
export interface ExpireatOptions extends ExpireOptions {}

/** `PEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT]` */
export interface PexpireatOptions extends ExpireOptions {}

/** `COPY source destination [DB 0] [REPLACE]` */
export interface CopyOptions {
  readonly replace?: boolean | undefined
  readonly REPLACE?: boolean | undefined
}

/** `MEMORY USAGE key [SAMPLES count]` */
export interface MemoryUsageOptions {
  readonly samples?: number | undefined
  readonly SAMPLES?: number | undefined
}

/** `SORT key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern …]] [ASC | DESC] [ALPHA] [STORE destination]` */
export interface SortOptions {
  readonly by?: Input | undefined
  readonly BY?: Input | undefined
  readonly limit?: Limit | undefined
  readonly LIMIT?: Limit | undefined
  readonly get?: readonly Input[] | undefined
  readonly GET?: readonly Input[] | undefined
  readonly asc?: boolean | undefined
  readonly ASC?: boolean | undefined
  readonly desc?: boolean | undefined
  readonly DESC?: boolean | undefined
  readonly alpha?: boolean | undefined
  readonly ALPHA?: boolean | undefined
}

/** `SORT_RO key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern …]] [ASC | DESC] [ALPHA]` */
export interface SortRoOptions extends SortOptions {}

/** `SET key value [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL] [NX | XX | IFEQ value | IFREV revision] [GET]` */
export interface SetOptions {
  readonly ex?: Duration | undefined
  readonly EX?: Duration | undefined
  readonly px?: Duration | undefined
  readonly PX?: Duration | undefined
  readonly exAt?: number | Date | undefined
  readonly EXAT?: number | Date | undefined
  readonly pxAt?: number | Date | undefined
  readonly PXAT?: number | Date | undefined
  readonly keepTtl?: boolean | undefined
  readonly KEEPTTL?: boolean | undefined
  readonly nx?: boolean | undefined
  readonly NX?: boolean | undefined
  readonly xx?: boolean | undefined
  readonly XX?: boolean | undefined
  readonly ifEqual?: Input | undefined
  readonly IFEQUAL?: Input | undefined
  readonly IFEQ?: Input | undefined
  readonly ifRevision?: number | undefined
  readonly IFREVISION?: number | undefined
  readonly IFREV?: number | undefined
}

/** `GETEX key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]` */
export interface GetexOptions {
  readonly ex?: Duration | undefined
  readonly EX?: Duration | undefined
  readonly px?: Duration | undefined
  readonly PX?: Duration | undefined
  readonly exAt?: number | Date | undefined
  readonly EXAT?: number | Date | undefined
  readonly pxAt?: number | Date | undefined
  readonly PXAT?: number | Date | undefined
  readonly persist?: boolean | undefined
  readonly PERSIST?: boolean | undefined
}

/** `LCS key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]` */
export interface LcsOptions {
  readonly minMatchLen?: number | undefined
  readonly MINMATCHLEN?: number | undefined
}

/** `HEXPIRE key seconds [NX | XX | GT | LT] FIELDS numfields field [field …]` */
export interface HexpireOptions extends ExpireOptions {}

/** `HPEXPIRE key milliseconds [NX | XX | GT | LT] FIELDS numfields field [field …]` */
export interface HpexpireOptions extends ExpireOptions {}

/** `HEXPIREAT key unix-time-seconds [NX | XX | GT | LT] FIELDS numfields field [field …]` */
export interface HexpireatOptions extends ExpireOptions {}

/** `HPEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT] FIELDS numfields field [field …]` */
export interface HpexpireatOptions extends ExpireOptions {}

/** `HGETEX key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] FIELDS numfields field [field …]` */
export interface HgetexOptions extends GetexOptions {}

/** `HSETEX key [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL] FIELDS numfields field value [field value …]` */
export interface HsetexFieldsOptions {
  readonly fnx?: boolean | undefined
  readonly FNX?: boolean | undefined
  readonly fxx?: boolean | undefined
  readonly FXX?: boolean | undefined
  readonly ex?: Duration | undefined
  readonly EX?: Duration | undefined
  readonly px?: Duration | undefined
  readonly PX?: Duration | undefined
  readonly exAt?: number | Date | undefined
  readonly EXAT?: number | Date | undefined
  readonly pxAt?: number | Date | undefined
  readonly PXAT?: number | Date | undefined
  readonly keepTtl?: boolean | undefined
  readonly KEEPTTL?: boolean | undefined
}

/** `LPOS key element [RANK rank] [COUNT count] [MAXLEN length]` */
export interface LposOptions {
  readonly rank?: number | undefined
  readonly RANK?: number | undefined
  readonly maxLen?: number | undefined
  readonly MAXLEN?: number | undefined
}

/** `LMPOP numkeys key [key …] LEFT | RIGHT [COUNT count]` */
export interface LmpopOptions {
  readonly count?: number | undefined
  readonly COUNT?: number | undefined
}

/** `SINTERCARD numkeys key [key …] [LIMIT limit]` */
export interface SintercardOptions {
  readonly limit?: number | undefined
  readonly LIMIT?: number | undefined
}

/** `ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]` */
export interface ZrangebyscoreOptions {
  readonly limit?: Limit | undefined
  readonly LIMIT?: Limit | undefined
}

/** `ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]` */
export interface ZrevrangebyscoreOptions extends ZrangebyscoreOptions {}

/** `ZRANGEBYLEX key min max [LIMIT offset count]` */
export interface ZrangebylexOptions extends ZrangebyscoreOptions {}

/** `ZREVRANGEBYLEX key max min [LIMIT offset count]` */
export interface ZrevrangebylexOptions extends ZrangebyscoreOptions {}

/** `ZMPOP numkeys key [key …] MIN | MAX [COUNT count]` */
export interface ZmpopOptions extends LmpopOptions {}

/** `ZUNION numkeys key [key …] [WEIGHTS weight [weight …]] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]` */
export interface ZunionOptions {
  readonly weights?: readonly number[] | undefined
  readonly WEIGHTS?: readonly number[] | undefined
  readonly aggregate?: 'SUM' | 'MIN' | 'MAX' | undefined
  readonly AGGREGATE?: 'SUM' | 'MIN' | 'MAX' | undefined
}

/** `ZINTER numkeys key [key …] [WEIGHTS weight [weight …]] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]` */
export interface ZinterOptions extends ZunionOptions {}

/** `ZUNIONSTORE destination numkeys key [key …] [WEIGHTS weight [weight …]] [AGGREGATE SUM | MIN | MAX]` */
export interface ZunionstoreOptions extends ZunionOptions {}

/** `ZINTERSTORE destination numkeys key [key …] [WEIGHTS weight [weight …]] [AGGREGATE SUM | MIN | MAX]` */
export interface ZinterstoreOptions extends ZunionOptions {}

/** `ZINTERCARD numkeys key [key …] [LIMIT limit]` */
export interface ZintercardOptions extends SintercardOptions {}

/** `XSETID key id [ENTRIESADDED count] [MAXDELETEDID id]` */
export interface XsetidOptions {
  readonly entriesadded?: number | undefined
  readonly ENTRIESADDED?: number | undefined
  readonly maxdeletedid?: Input | undefined
  readonly MAXDELETEDID?: Input | undefined
}

/** `GEORADIUS key longitude latitude radius M | KM | FT | MI [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]` */
export interface GeoradiusOptions {
  readonly count?: number | undefined
  readonly COUNT?: number | undefined
  readonly any?: boolean | undefined
  readonly ANY?: boolean | undefined
  readonly asc?: boolean | undefined
  readonly ASC?: boolean | undefined
  readonly desc?: boolean | undefined
  readonly DESC?: boolean | undefined
}

/** `GEORADIUSBYMEMBER key member radius M | KM | FT | MI [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC] [STORE key | STOREDIST key]` */
export interface GeoradiusbymemberOptions extends GeoradiusOptions {}

/** `GEORADIUS_RO key longitude latitude radius M | KM | FT | MI [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC]` */
export interface GeoradiusRoOptions extends GeoradiusOptions {}

/** `GEORADIUSBYMEMBER_RO key member radius M | KM | FT | MI [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC]` */
export interface GeoradiusbymemberRoOptions extends GeoradiusOptions {}
