/** The options of `client.consume`, and the arguments of a consumer's methods. */
import type { CallError } from '../core/call-error.ts'
import type { Duration } from '../core/input.ts'
import {
  any,
  duration,
  flag,
  integer,
  type Kind,
  oneOf,
  optionsOf,
  orInfinity,
  text,
} from '../core/options.ts'
import { nameOf } from './partitions.ts'

/** The next offset, by partition: `{ 0: 7 }`. For an array of streams, the keys also name the stream: `{ 'orders/0': 7 }`. */
export type Positions = Readonly<Record<number | string, number>>

/** The first retained record, after the last record, an offset, or the first record at or after a time. */
export type Position = 'earliest' | 'latest' | number | Date

/** A callback for the partitions of one stream. A consumer of several streams calls it once for each that is affected. */
export type PartitionsCallback = (partitions: readonly number[], stream: string) => unknown

export interface Skip {
  readonly stream: string
  readonly partition: number
  /** The error that the skip replaces. It is null if `from` is an offset that only some of the partitions have. */
  readonly error: CallError | null
}

export interface ConsumeOptions {
  /**
   * Where to start: a position (`earliest` by default), or the positions of an earlier consumer (other partitions start at
   * their first record). In a group it applies to partitions without an offset, and the first member decides for all.
   */
  readonly from?: Position | Positions | undefined
  /** Keep waiting for new records. By default the consumer stops at the end of each partition. */
  readonly follow?: boolean | undefined
  /** Read only this partition. */
  readonly partition?: number | undefined
  /** Share the partitions with the other members of this group, and resume at the group's committed offsets. */
  readonly group?: string | undefined
  /** How the group assigns partitions: `sticky` (the default) moves the fewest, and `range` keeps neighbors together. */
  readonly assign?: 'sticky' | 'range' | undefined
  /** With false, the group's offsets advance only through `commit` and transactions. */
  readonly autoCommit?: boolean | undefined
  /**
   * A member that spends longer than this on one record or batch leaves its group, and the loop then fails with
   * PROCESSING_TIMEOUT. The default is `5m`.
   */
  readonly processingTimeout?: Duration | undefined
  /** Called and awaited before the first record of partitions that the member has received. It may `seek`. */
  readonly onAssign?: PartitionsCallback | undefined
  /**
   * Called and awaited before the consumer gives up partitions, in a rebalance or when it closes. This is the last chance to
   * commit them. The member sends no heartbeats meanwhile, so the callback must finish within a few seconds.
   */
  readonly onRevoke?: PartitionsCallback | undefined
  /**
   * Called as soon as the member finds that it has lost its partitions without a final commit, even during a record. With
   * this callback, a member that exceeds `processingTimeout` joins again instead of failing.
   */
  readonly onLost?: PartitionsCallback | undefined
  /**
   * Allows the consumer to skip records that were deleted before it read them, and is called with a description of each gap.
   * Without it, such a consumer fails with OFFSET_OUT_OF_RANGE.
   */
  readonly onSkip?: ((text: string, skip: Skip) => void) | undefined
  readonly signal?: AbortSignal | undefined
}

/** Selects partitions of a consumer. An absent field selects all. A record selects its own partition. */
export interface PartitionSelector {
  readonly stream?: string | undefined
  readonly partition?: number | undefined
}

export interface SeekTarget extends PartitionSelector {
  readonly offset: Position
}

export interface BatchOptions {
  /** The most records in a batch. The default is 500. */
  readonly size?: number | undefined
}

const name = 'CONSUME'
/** The longest delay of a timer. */
const timerMsMax = 2 ** 31 - 1

function callback<Value>(): Kind<Value> {
  return {
    accepted: 'a function',
    read: value => (typeof value === 'function' ? (value as Value) : undefined),
  }
}

const ofGroups = {
  autoCommit: flag,
  processingTimeout: orInfinity(duration(1, 1, timerMsMax)),
  onAssign: callback<PartitionsCallback>(),
  onRevoke: callback<PartitionsCallback>(),
  onLost: callback<PartitionsCallback>(),
}
const known = {
  from: any<unknown>(),
  follow: flag,
  partition: integer(0),
  group: text,
  assign: oneOf('sticky', 'range'),
  ...ofGroups,
  onSkip: callback<NonNullable<ConsumeOptions['onSkip']>>(),
  signal: any<AbortSignal>(),
}

export const isIndex = (value: unknown): value is number =>
  Number.isSafeInteger(value) && (value as number) >= 0

export const isPosition = (value: unknown): value is Position =>
  value === 'earliest' ||
  value === 'latest' ||
  isIndex(value) ||
  (value instanceof Date && value.getTime() >= 0)

export const isPlainObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !(value instanceof Date) && !(Symbol.iterator in value)

/** Returns null for a key of another form than `Positions` has with this kind of consumer. */
export function parsePositionKey(
  key: string,
  isList: boolean,
): [stream: string | undefined, partition: number] | null {
  const [, stream, partition] = /^(?:(.+)\/)?(\d+)$/.exec(key) ?? []
  return partition === undefined || isList !== (stream !== undefined) ? null : [stream, Number(partition)]
}

export type CheckedOptions = ReturnType<typeof checkedOptions>

/** `starts` has the `from` of each stream, in the given order. Throws TypeError. */
export function checkedOptions(streams: string | readonly string[], given: unknown) {
  const { from = 'earliest', ...options } = optionsOf(given, known, name)
  const isList = Array.isArray(streams)
  const list: readonly unknown[] = isList ? streams : [streams]
  if (list.length === 0 || !list.every(each => typeof each === 'string'))
    throw new TypeError(`${name}: expected the name of a stream, or an array of at least one name`)
  const starts = new Map(list.map(nameOf).map(stream => [stream, startIn(from, stream, isList)]))
  if (options.group !== undefined && options.partition !== undefined)
    throw new TypeError(
      `${name}: partition cannot be combined with group, because the group assigns the partitions`,
    )
  if (options.group === undefined && Object.keys(ofGroups).some(each => each in options))
    throw new TypeError(`${name}: ${Object.keys(ofGroups).join(', ')} require a group`)
  return { ...options, starts, isList }
}

/** Returns the position, or the offsets of this stream by partition. */
function startIn(from: unknown, stream: string, isList: boolean): Position | Positions {
  if (isPosition(from)) return from
  const invalid = () =>
    new TypeError(
      `from: expected earliest, latest, an offset, a Date or a consumer's positions, got ${JSON.stringify(from)}`,
    )
  if (!isPlainObject(from) && !Array.isArray(from)) throw invalid()
  const offsets: Record<number, number> = {}
  for (const [key, offset] of Object.entries(from)) {
    const parsed = parsePositionKey(key, isList)
    if (parsed === null || !isIndex(offset)) throw invalid()
    const [owner = stream, partition] = parsed
    if (owner === stream) offsets[partition] = offset
  }
  return offsets
}
