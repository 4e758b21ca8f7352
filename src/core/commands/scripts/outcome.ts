/** The replies of SCRIPT.RUN. The caller's node interprets them; clients never see them. */
import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, emptyBytes, fromLatin1, fromUtf8, toLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Reply } from '../command.ts'
import type { RedisValue } from '../redis/value.ts'
import type { Message, ScriptFlush, ScriptReads } from './calls.ts'
import type { ScriptNeed } from './grants.ts'

/** The script ran to its end or to an error, and its writes were applied. */
export interface Finished {
  readonly value: RedisValue
  /** The shard did not have the script before. */
  readonly isNew: boolean
  /**
   * The call whose entry ran the script. A client's retry gets the same outcome from the session, but is another call and
   * must not publish the messages again.
   */
  readonly caller: number
  readonly messages: readonly Message[]
  readonly denied: ScriptNeed | null
  readonly flush: ScriptFlush | null
  /** Empty unless the request has asked for them. */
  readonly reads: ScriptReads
}

/** The entry changed nothing and is not stored in the session, so the node can try again in another way. */
export type RetryRequest =
  /** The shard lacks the script. */
  | { readonly kind: 'script' }
  /** The grants do not say whether this is allowed. */
  | { readonly kind: 'right'; readonly need: ScriptNeed }
  /** Another node or thread has issued this scan cursor. */
  | { readonly kind: 'cursor'; readonly id: string }
  /** The script used a key of another shard, or all keys. */
  | { readonly kind: 'across' }
  /** Like `across`, but the script had seen no data, time or random number. Wherever it runs, it starts with this key. */
  | { readonly kind: 'moved'; readonly key: Bytes }

const bulk = (value: Bytes): RedisValue => ({ kind: 'bulk', value })
const integer = (value: number): RedisValue => ({ kind: 'integer', value })
const bytesOf = (value: RedisValue | undefined) => (value?.kind === 'bulk' ? value.value : emptyBytes)
const numberOf = (value: RedisValue | undefined) => (value?.kind === 'integer' ? Number(value.value) : 0)
const needBytes = ({ action, name }: ScriptNeed) => fromLatin1(`${action} ${name}`)

function needIn(bytes: Bytes): ScriptNeed {
  const text = toLatin1(bytes)
  const space = text.indexOf(' ')
  return { action: text.slice(0, space) as ScriptNeed['action'], name: text.slice(space + 1) }
}

/**
 * An array: the value and, unless all are empty, `isNew`, `caller`, `denied`, three items for each message and two for a flush. If
 * there are `reads`, they come last: as an array, or as null for too many.
 */
export function finishedReply({ value, isNew, caller, messages, denied, flush, reads }: Finished): Reply {
  const items = [value]
  if (isNew || messages.length > 0 || denied !== null || flush !== null)
    items.push(
      integer(Number(isNew)),
      integer(caller),
      bulk(denied === null ? emptyBytes : needBytes(denied)),
    )
  for (const { channel, message, isSharded } of messages)
    items.push(bulk(channel), bulk(message), integer(Number(isSharded)))
  if (flush !== null) items.push(bulk(fromLatin1(flush.command)), integer(flush.stampMs))
  if (reads === 'too many') items.push({ kind: 'null' })
  else if (reads.length > 0) items.push({ kind: 'array', items: reads.map(key => bulk(fromLatin1(key))) })
  return { kind: 'nested', value: { kind: 'array', items } }
}

export function finishedIn(reply: Reply): Finished {
  if (reply.kind === 'success')
    throw new RoundhouseError('OUTCOME_UNKNOWN', {
      why: 'the script has run, but its reply was too large to keep for a retry',
    })
  assert(reply.kind === 'nested' && reply.value.kind === 'array', 'a script has an outcome')
  const all = reply.value.items
  const reads = all.length > 1 ? readsIn(all.at(-1)!) : null
  const items = reads === null ? all : all.slice(0, -1)
  const messages: Message[] = []
  let at = 4
  for (; at + 3 <= items.length; at += 3)
    messages.push({
      channel: bytesOf(items[at]),
      message: bytesOf(items[at + 1]),
      isSharded: numberOf(items[at + 2]) === 1,
    })
  const denied = bytesOf(items[3]).length === 0 ? null : needIn(bytesOf(items[3]))
  const flush =
    at < items.length ? { command: toLatin1(bytesOf(items[at])), stampMs: numberOf(items[at + 1]) } : null
  return {
    value: items[0]!,
    isNew: numberOf(items[1]) === 1,
    caller: numberOf(items[2]),
    messages,
    denied,
    flush,
    reads: reads ?? [],
  }
}

function readsIn(item: RedisValue): ScriptReads | null {
  if (item.kind === 'array') return item.items.map(key => toLatin1(bytesOf(key)))
  return item.kind === 'null' ? 'too many' : null
}

/** No scan produces this cursor. */
const retryRequestMark = 'detour'

function detailOf(retryRequest: RetryRequest): Bytes {
  if (retryRequest.kind === 'right') return needBytes(retryRequest.need)
  if (retryRequest.kind === 'cursor') return fromUtf8(retryRequest.id)
  return retryRequest.kind === 'moved' ? retryRequest.key : emptyBytes
}

export function retryRequestReply(retryRequest: RetryRequest): Reply {
  return {
    kind: 'list',
    items: [{ key: fromLatin1(retryRequest.kind), value: detailOf(retryRequest) }],
    cursor: fromLatin1(retryRequestMark),
  }
}

export function retryRequestIn(reply: Reply): RetryRequest | null {
  if (reply.kind !== 'list' || reply.cursor === undefined || toLatin1(reply.cursor) !== retryRequestMark)
    return null
  const { key, value = emptyBytes } = reply.items[0]!
  const kind = toLatin1(key!) as RetryRequest['kind']
  if (kind === 'cursor') return { kind, id: toUtf8(value) }
  return kind === 'right' ? { kind, need: needIn(value) } : kind === 'moved' ? { kind, key: value } : { kind }
}
