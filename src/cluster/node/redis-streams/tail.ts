/** Decides which blocked readers of a stream key to wake, from one KEY.TAIL call for all of them. */

import { type Bytes, equalBytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { type EntryId, parseId } from '../../../core/keyspace/redis-streams/ids.ts'

/** What a blocked reader waits for: an entry after the ID given for each key, or up to `count` that are new to a group. */
export type StreamReader =
  | { readonly group: null; readonly after: readonly EntryId[] }
  | { readonly group: Bytes; readonly count: number }

export interface Tail {
  readonly lastId: EntryId
  /** The highest ID that still exists, or 0-0. */
  readonly topId: EntryId
  /** 0 if no group was named. */
  readonly undelivered: number
}

export function tailCall(
  key: Bytes,
  group: Bytes | null,
): readonly [command: string, args: readonly Bytes[]] {
  return ['KEY.TAIL', group === null ? [key] : [key, group]]
}

/** Returns null if the key is missing. */
export function tailIn(reply: Reply): Tail | null {
  if (reply.kind !== 'list') return null
  const [lastId, topId, undelivered = '0'] = reply.items.map(({ value }) => toLatin1(value!))
  return { lastId: parseId(lastId!)!, topId: parseId(topId!)!, undelivered: Number(undelivered) }
}

interface Blocked {
  readonly request: { readonly keys: readonly Bytes[]; readonly reader?: StreamReader }
}

/**
 * `waiters` are those of one key and group, oldest first. `tail` is null if the stream or the group is gone: a plain
 * reader then keeps waiting, and a group's readers are woken to receive the error.
 */
export function readersToWake<Waiter extends Blocked>(
  key: Bytes,
  tail: Tail | null,
  waiters: Iterable<Waiter>,
  claimed: number,
): Waiter[] {
  const woken: Waiter[] = []
  let left = (tail?.undelivered ?? 0) - claimed
  for (const waiter of waiters) {
    const { keys, reader } = waiter.request
    if (reader!.group === null) {
      const { after } = reader!
      if (tail !== null && keys.some((each, i) => tail.topId > after[i]! && equalBytes(each, key)))
        woken.push(waiter)
      continue
    }
    if (tail !== null && left <= 0) break
    woken.push(waiter)
    left -= reader!.count
  }
  return woken
}
