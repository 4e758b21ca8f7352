import { RoundhouseError } from '../../errors.ts'
import { limits } from '../../keyspace/limits.ts'
import type { Entry } from '../../keyspace/rows/counted-tree.ts'
import { type Bytes, fromLatin1 } from '../../lib/bytes.ts'
import type { ListItem, Reply } from '../command.ts'
import type { RedisValue } from '../redis/value.ts'
import { scoreBytes } from './score.ts'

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

/** Builds a list reply. If it is too long, `hint` tells the client what to request instead. Throws REPLY_TOO_LARGE. */
export function listOf<Value>(
  values: Iterable<Value>,
  itemOf: (value: Value, index: number) => ListItem,
  hint: string,
): Reply {
  const budget = new ReplyBudget(hint)
  const items: ListItem[] = []
  for (const value of values) {
    const item = itemOf(value, items.length)
    budget.spend(item.key, item.value)
    items.push(item)
  }
  return { kind: 'list', items }
}

/** A list of fields or members without values. Throws REPLY_TOO_LARGE. */
export function nameList(names: Iterable<Bytes>, hint: string): Reply {
  return listOf(names, key => ({ key }), hint)
}

/** A list of values, with an empty item for each missing one. Throws REPLY_TOO_LARGE. */
export function valueList(values: Iterable<Bytes | undefined>, hint: string): Reply {
  return listOf(values, value => (value === undefined ? {} : { value }), hint)
}

/** Members of a sorted set, with or without their scores. Throws REPLY_TOO_LARGE. */
export function memberList(entries: readonly Entry[], withScores: boolean): Reply {
  const itemOf = ({ score, member }: Entry): ListItem => ({
    key: fromLatin1(member),
    ...(withScores ? { value: scoreBytes(score) } : {}),
  })
  return listOf(entries, itemOf, 'ask for a shorter range')
}

/** Counts the bytes of a list as it grows, and rejects a reply that exceeds the limit. */
export class ReplyBudget {
  private bytes = 0
  private readonly hint: string

  /** `hint` tells the client what to request instead. Sessions store it, so rewording it needs a feature level. */
  constructor(hint: string) {
    this.hint = hint
  }

  /** Throws REPLY_TOO_LARGE. */
  spend(first?: Bytes, second?: Bytes): void {
    // The approximate encoding overhead of an item.
    this.bytes += 8 + (first?.length ?? 0) + (second?.length ?? 0)
    if (this.bytes > limits.replyBytesMax)
      throw new RoundhouseError('REPLY_TOO_LARGE', { max: limits.replyBytesMax, hint: this.hint })
  }
}
