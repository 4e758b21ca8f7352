/** The typed methods for stream keys whose parameters do not follow from the usage of their commands. */
import { type Fields, pairs } from '../commands/arguments.ts'
import { method } from '../commands/method.ts'
import type { Duration, Input } from '../core/input.ts'
import {
  type AnyCase,
  amount,
  any,
  flag,
  integer,
  type Options,
  optionsOf,
  text,
  wordsOf,
} from '../core/options.ts'

export type XtrimOptions = AnyCase<{
  /** Keep this many of the newest entries. */
  readonly maxLen?: number | undefined
  /** Keep the entries with this ID or a higher one. */
  readonly minId?: string | undefined
  /** Trim only in blocks of 100 entries. */
  readonly approximate?: boolean | undefined
}>

export type XaddOptions = XtrimOptions &
  AnyCase<{
    /** Do not create the key; the result is then null. */
    readonly noMkStream?: boolean | undefined
  }>

export type XrangeOptions = AnyCase<{ readonly count?: number | undefined }>

export type XreadOptions = XrangeOptions &
  AnyCase<{
    /** Wait this long for an entry. A number is in milliseconds, and 0 waits forever. */
    readonly block?: Duration | undefined
  }>

export type XreadgroupOptions = XreadOptions &
  AnyCase<{
    /** Do not keep the entries pending. */
    readonly noAck?: boolean | undefined
  }>

export type XgroupCreateOptions = AnyCase<{
  /** Create the key if it is missing. */
  readonly mkStream?: boolean | undefined
}>

export type XpendingOptions = AnyCase<{
  /** Only entries that have been idle this long. A number is in milliseconds. */
  readonly idle?: Duration | undefined
  readonly consumer?: Input | undefined
}>

const countOption = { count: any() }
const readOptions = { ...countOption, block: amount(1) }
const trimOptions = { maxLen: integer(0), minId: text, approximate: flag }

function trimWords({ maxLen, minId, approximate }: Options<typeof trimOptions>): Input[] {
  const sign = approximate === true ? '~' : '='
  return [
    ...(maxLen === undefined ? [] : ['MAXLEN', sign, maxLen]),
    ...(minId === undefined ? [] : ['MINID', sign, minId]),
  ]
}

/** `positions` maps each key to an ID. */
function streamWords(command: string, positions: Fields): Input[] {
  const all = pairs(command, positions)
  return ['STREAMS', ...all.filter((_, i) => i % 2 === 0), ...all.filter((_, i) => i % 2 === 1)]
}

export const redisStreamMethods = {
  /** Appends an entry to a stream key and returns its ID. An `id` of `*` takes it from the clock. */
  xadd: method('XADD', 'maybeText', (key: Input, id: string, fields: Fields, options?: XaddOptions) => {
    const { noMkStream, ...trim } = optionsOf(options, { ...trimOptions, noMkStream: flag }, 'XADD')
    return [
      key,
      ...(noMkStream === true ? ['NOMKSTREAM'] : []),
      ...trimWords(trim),
      id,
      ...pairs('XADD', fields),
    ]
  }),
  /** Removes the oldest entries of a stream key; returns how many. */
  xtrim: method('XTRIM', 'integer', (key: Input, options: XtrimOptions) => [
    key,
    ...trimWords(optionsOf(options, trimOptions, 'XTRIM')),
  ]),
  /** Returns the entries in a range of IDs, oldest first. `-` and `+` are the two ends. */
  xrange: method(
    'XRANGE',
    'streamEntries',
    (key: Input, start: string, end: string, ...options: [options?: XrangeOptions]) => [
      key,
      start,
      end,
      ...wordsOf(options, countOption, 'XRANGE'),
    ],
  ),
  /** Returns the entries in a range of IDs, newest first. */
  xrevrange: method(
    'XREVRANGE',
    'streamEntries',
    (key: Input, end: string, start: string, ...options: [options?: XrangeOptions]) => [
      key,
      end,
      start,
      ...wordsOf(options, countOption, 'XREVRANGE'),
    ],
  ),
  /** Returns the entries after the ID given for each key. `$` is the current end. */
  xread: method('XREAD', 'streamReads', (positions: Fields, ...options: [options?: XreadOptions]) => [
    ...wordsOf(options, readOptions, 'XREAD'),
    ...streamWords('XREAD', positions),
  ]),
  /** Delivers the new entries of each key whose ID is `>`. For any other ID, returns the consumer's pending entries after it. */
  xreadgroup: method(
    'XREADGROUP',
    'streamReads',
    (group: Input, consumer: Input, positions: Fields, ...options: [options?: XreadgroupOptions]) => [
      'GROUP',
      group,
      consumer,
      ...wordsOf(options, { ...readOptions, noAck: flag }, 'XREADGROUP'),
      ...streamWords('XREADGROUP', positions),
    ],
  ),

  /** Creates a consumer group that delivers the entries after `id`. `$` is the current end. */
  xgroupCreate: method(
    'XGROUP',
    'done',
    (key: Input, group: Input, id: string, ...options: [options?: XgroupCreateOptions]) => [
      'CREATE',
      key,
      group,
      id,
      ...wordsOf(options, { mkStream: flag }, 'XGROUP'),
    ],
  ),
  /** Makes a group continue after `id`. */
  xgroupSetid: method('XGROUP', 'done', (key: Input, group: Input, id: string) => ['SETID', key, group, id]),
  /** Deletes a group; returns whether it existed. */
  xgroupDestroy: method('XGROUP', 'boolean', (key: Input, group: Input) => ['DESTROY', key, group]),
  /** Deletes a consumer and its pending entries; returns their number. */
  xgroupDelconsumer: method('XGROUP', 'integer', (key: Input, group: Input, consumer: Input) => [
    'DELCONSUMER',
    key,
    group,
    consumer,
  ]),

  /** Summarizes the entries that a group has delivered and that are not yet acknowledged. */
  xpending: method('XPENDING', 'pendingSummary', (key: Input, group: Input) => [key, group]),
  /** Returns up to `count` pending entries in a range of IDs. */
  xpendingRange: method(
    'XPENDING',
    'pendingEntries',
    (key: Input, group: Input, start: string, end: string, count: number, options?: XpendingOptions) => {
      const { idle, consumer } = optionsOf(options, { idle: amount(1), consumer: any<Input>() }, 'XPENDING')
      return [
        key,
        group,
        ...(idle === undefined ? [] : ['IDLE', idle]),
        start,
        end,
        count,
        ...(consumer === undefined ? [] : [consumer]),
      ]
    },
  ),
  /** Moves pending entries that have been idle for `idleMs` to a consumer, and returns them. */
  xclaim: method(
    'XCLAIM',
    'streamEntries',
    (key: Input, group: Input, consumer: Input, idleMs: number, ...ids: string[]) => [
      key,
      group,
      consumer,
      idleMs,
      ...ids,
    ],
  ),
  /** Like `xclaim`, for the pending entries from `start` on. */
  xautoclaim: method(
    'XAUTOCLAIM',
    'claimedEntries',
    (
      key: Input,
      group: Input,
      consumer: Input,
      idleMs: number,
      start: string,
      ...options: [options?: XrangeOptions]
    ) => [key, group, consumer, idleMs, start, ...wordsOf(options, countOption, 'XAUTOCLAIM')],
  ),

  /** Describes a stream key. */
  xinfoStream: method('XINFO', 'streamInfo', (key: Input) => ['STREAM', key]),
  /** Lists the consumer groups of a stream key. */
  xinfoGroups: method('XINFO', 'streamGroups', (key: Input) => ['GROUPS', key]),
  /** Lists the consumers of a group. */
  xinfoConsumers: method('XINFO', 'streamConsumers', (key: Input, group: Input) => ['CONSUMERS', key, group]),
}
