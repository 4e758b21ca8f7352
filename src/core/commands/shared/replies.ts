import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, copyBytes, copyOf, fromLatin1, writeLatin1 } from '../../../base/lib/bytes.ts'
import { Slices } from '../../../base/lib/slices.ts'
import { reserve, transient } from '../../../base/lib/transient.ts'
import { type ApplyLimits, limits } from '../../keyspace/limits.ts'
import type { Entry } from '../../keyspace/rows/counted-tree.ts'
import type { Cursor } from '../../keyspace/rows/cursor.ts'
import type { ScoredRange } from '../../keyspace/types/sorted-set-forms.ts'
import type { ListItem, Reply } from '../command.ts'
import { leavesOf } from '../redis/nested.ts'
import type { RedisValue } from '../redis/value.ts'
import { itemCountOf } from './encoded-list.ts'
import { scoreBytes, scoreText } from './score.ts'
import { SlicedList } from './sliced-list.ts'

export const nil: Reply = { kind: 'nil' }
export const done: Reply = { kind: 'success', success: true }
export const notDone: Reply = { kind: 'success', success: false }

export function count(value: number | bigint): Reply {
  return { kind: 'count', count: value }
}

export function nested(value: RedisValue): Reply {
  return { kind: 'nested', value }
}

/** A value, or nil for a missing one. */
export function valueOrNil(value: Bytes | undefined): Reply {
  return value === undefined ? nil : { kind: 'value', value }
}

/** A read passes the limits of its keyspace. The default is the limit of a write, whose session may have to store the reply. */
type ReplyLimit = Pick<ApplyLimits, 'replyBytesMax'>

/** Builds a list reply. If it is too long, `hint` tells the client what to request instead. Throws REPLY_TOO_LARGE. */
export function listOf<Value>(
  values: Iterable<Value>,
  itemOf: (value: Value, index: number) => ListItem,
  hint: string,
  limit?: ReplyLimit,
): Reply {
  const budget = new ReplyBudget(hint, limit)
  const items: ListItem[] = []
  for (const value of values) {
    const item = itemOf(value, items.length)
    budget.spend(item.key, item.value)
    items.push(item)
  }
  return { kind: 'list', items }
}

/** A list of fields or members without values. Throws REPLY_TOO_LARGE. */
export function nameList(names: Iterable<Bytes>, hint: string, limit?: ReplyLimit): Reply {
  return listOf(names, key => ({ key }), hint, limit)
}

/** A list of values, with an empty item for each missing one. Throws REPLY_TOO_LARGE. */
export function valueList(values: Iterable<Bytes | undefined>, hint: string, limit?: ReplyLimit): Reply {
  return listOf(values, value => (value === undefined ? {} : { value }), hint, limit)
}

/**
 * Looks up the values for a list, and retains none after the one that makes it too long. The others are still looked up, because
 * the result of an entry depends on the keys that it accesses.
 */
export function valuesFor(
  names: readonly Bytes[],
  find: (name: Bytes) => Bytes | undefined,
  { replyBytesMax }: ReplyLimit = limits,
): (Bytes | undefined)[] {
  let bytes = 0
  return names.map(name => {
    const value = find(name)
    if (value === undefined || bytes > replyBytesMax) return undefined
    bytes += value.length
    return value
  })
}

/** A list of the keys, the values or both of a cursor. Throws REPLY_TOO_LARGE. */
export function rowList(cursor: Cursor, holds: SlicedList['holds'], hint: string, limit?: ReplyLimit): Reply {
  const budget = new ReplyBudget(hint, limit)
  const slices = new Slices(cursor.expected * (holds === 'both' ? 2 : 1))
  let copiesNames = false
  for (let row = cursor.next(); row !== null; row = cursor.next()) {
    const before = slices.bytes
    // Names share their buffers with values, which the limit does not count.
    copiesNames ||= holds === 'keys' && row.valueLength > copiedReply.bytesMax
    if (copiesNames) slices.add(copyOf(row.keyBytes, row.keyAt, row.keyEnd), 0, row.keyLength)
    else if (holds !== 'values') slices.add(row.keyBytes, row.keyAt, row.keyEnd)
    if (holds !== 'keys') slices.add(row.valueBytes, row.valueAt, row.valueEnd)
    budget.spendBytes(slices.bytes - before)
  }
  return new SlicedList(apartFromRows(slices), holds)
}

/** Like `memberList`, for the members as they are stored. Throws REPLY_TOO_LARGE. */
export function scoredList(
  { members, scores }: ScoredRange,
  { isReversed, withScores }: { readonly isReversed: boolean; readonly withScores: boolean },
  level: number,
  limit?: ReplyLimit,
): Reply {
  const budget = new ReplyBudget(shorterRange, limit)
  const slices = new Slices(scores.length * (withScores ? 2 : 1))
  for (let n = 0; n < scores.length; n++) {
    const i = isReversed ? scores.length - 1 - n : n
    const before = slices.bytes
    slices.add(members.source(i), members.from(i), members.to(i))
    if (withScores) {
      const text = scoreText(scores[i]!, level)
      const at = reserve(text.length)
      slices.add(transient.bytes, at, writeLatin1(text, transient.bytes, at))
    }
    budget.spendBytes(slices.bytes - before)
  }
  return new SlicedList(apartFromRows(slices), withScores ? 'both' : 'keys')
}

/** A reply is copied if it has at most `bytesMax`, and its first source is more than `excessMax` times as long. */
const copiedReply = { bytesMax: 512, excessMax: 8 } as const

/**
 * A transaction holds its replies until it ends, and its limit counts only their own bytes. One element of a packed collection
 * must therefore not keep the whole row in memory.
 */
function apartFromRows(slices: Slices): Slices {
  const { length, bytes } = slices
  if (length === 0 || bytes > copiedReply.bytesMax) return slices
  if (slices.source(0).length <= copiedReply.excessMax * bytes) return slices
  const own = new Uint8Array(bytes)
  const copy = new Slices(length)
  for (let i = 0; i < length; i++)
    copy.add(own, copy.bytes, copyBytes(slices.source(i), slices.from(i), slices.to(i), own, copy.bytes))
  return copy
}

const shorterRange = 'ask for a shorter range'

/** Members of a sorted set, with or without their scores. Throws REPLY_TOO_LARGE. */
export function memberList(
  entries: readonly Entry[],
  withScores: boolean,
  level: number,
  limit?: ReplyLimit,
): Reply {
  const itemOf = ({ score, member }: Entry): ListItem => ({
    key: fromLatin1(member),
    ...(withScores ? { value: scoreBytes(score, level) } : {}),
  })
  return listOf(entries, itemOf, shorterRange, limit)
}

/** Counts the bytes of a list as it grows, and rejects a reply that exceeds the limit. */
export class ReplyBudget {
  private bytes = 0
  private elements = 0
  private readonly hint: string
  private readonly bytesMax: number

  /** `hint` tells the client what to request instead. Sessions store it, so rewording it needs a feature level. */
  constructor(hint: string, { replyBytesMax }: ReplyLimit = limits) {
    this.bytesMax = replyBytesMax
    this.hint = hint
  }

  /** Throws REPLY_TOO_LARGE. */
  spend(first?: Bytes, second?: Bytes): void {
    this.spendBytes((first?.length ?? 0) + (second?.length ?? 0))
  }

  /** Counts items of this total size. Throws REPLY_TOO_LARGE. */
  spendBytes(bytes: number, items = 1): void {
    // The approximate encoding overhead of an item.
    this.bytes += 8 * items + bytes
    this.elements += items
    const { bytesMax: max, hint } = this
    if (this.bytes > max) throw new RoundhouseError('REPLY_TOO_LARGE', { max, hint })
    // Below feature level 5, the limit of bytes is always reached first.
    checkReplyElements(this.elements, max, hint)
  }
}

export function elementsOf(reply: Reply): number {
  return reply.kind === 'list' ? itemCountOf(reply) : reply.kind === 'nested' ? leavesOf(reply.value) : 0
}

/** `max` is the limit of bytes, which the error also names. Throws REPLY_TOO_LARGE. */
export function checkReplyElements(elements: number, max: number, hint: string): void {
  if (elements > limits.replyElementsMax)
    throw new RoundhouseError('REPLY_TOO_LARGE', {
      max,
      hint: `it has more than ${limits.replyElementsMax} elements, ${hint}`,
    })
}
