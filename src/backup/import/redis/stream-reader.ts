/** Reads a stream from Redis, with its consumer groups and their pending entries, as items (keyspace/redis-streams/items.ts). */
import { idText, nextId, parseId } from '../../../core/keyspace/redis-streams/ids.ts'
import { itemOf, type StreamItem } from '../../../core/keyspace/redis-streams/items.ts'
import type { RedisCommand, RedisConnection } from './connection.ts'
import { ErrorReply, type RedisReply } from './replies.ts'

type Source = Pick<RedisConnection, 'send' | 'rejection'>

/** The key or one of its groups was deleted while it was read. */
export class StreamChanged extends Error {}

/** The reply of XINFO, for which Redis has no error code. */
export const isNoSuchKey = ({ text }: ErrorReply) => text.startsWith('ERR no such key')

const pageCounts = { first: 10, max: 2_500 }
const pageBytes = 512 * 1024

/**
 * Yields pages of items. There is no snapshot, so the order matters if the stream is in use: a group's position is read
 * before its pending entries. An entry that is delivered in between is then delivered again instead of being skipped.
 * Throws StreamChanged.
 */
export async function* streamItemsOf(source: Source, key: Buffer): AsyncGenerator<StreamItem[]> {
  const call = async (...command: RedisCommand) => {
    const [reply] = await source.send([command])
    if (!(reply instanceof ErrorReply)) return reply as RedisReply[]
    const isChanged = isNoSuchKey(reply) || ['WRONGTYPE', 'NOGROUP'].includes(reply.code)
    throw isChanged ? new StreamChanged() : source.rejection(reply)
  }
  const state = fieldsOf(await call('XINFO', 'STREAM', key))
  const lastId = state.get('last-generated-id')!
  let length = 0
  for await (const page of pagesOf((from, count) => call('XRANGE', key, from, lastId, 'COUNT', count))) {
    length += page.length
    yield page.map(entryItem)
  }
  yield [stateItem(state, length)]
  for (const group of (await call('XINFO', 'GROUPS', key)).map(fieldsOf)) {
    const name = group.get('name')!
    const nameBytes = Buffer.from(name, 'latin1')
    yield [groupItem(group)]
    yield (await call('XINFO', 'CONSUMERS', key, nameBytes)).map(fieldsOf).map(consumer => {
      const inactive = consumer.get('inactive') ?? consumer.get('idle')
      const activeMs = inactive === '-1' ? null : ago(inactive)
      return itemOf('consumer', name, consumer.get('name')!, ago(consumer.get('idle')), activeMs)
    })
    for await (const page of pagesOf((from, count) => call('XPENDING', key, nameBytes, from, '+', count)))
      yield page.map(([id, consumer, idleMs, deliveries]) =>
        itemOf('pending', name, textOf(id), textOf(consumer), ago(idleMs), textOf(deliveries)),
      )
  }
}

/** Converts the reply of XINFO STREAM FULL. Returns null if its COUNT has truncated a list. */
export function wholeStreamOf(reply: RedisReply): { items: StreamItem[]; hasGroups: boolean } | null {
  const state = fieldsOf(reply)
  const items: StreamItem[] = listIn(reply, 'entries').map(entryItem)
  if (items.length < Number(state.get('length'))) return null
  items.push(stateItem(state, items.length))
  const groups = listIn(reply, 'groups')
  for (const each of groups) {
    const group = fieldsOf(each)
    const name = group.get('name')!
    const pending = listIn(each, 'pending')
    if (pending.length < Number(group.get('pel-count'))) return null
    items.push(groupItem(group))
    for (const consumer of listIn(each, 'consumers').map(fieldsOf)) {
      const seenMs = consumer.get('seen-time')!
      const activeMs = consumer.get('active-time') ?? seenMs
      items.push(itemOf('consumer', name, consumer.get('name')!, seenMs, activeMs === '-1' ? null : activeMs))
    }
    for (const entry of pending) items.push(itemOf('pending', name, ...entry.slice(0, 4).map(textOf)))
  }
  return { items, hasGroups: groups.length > 0 }
}

const entryItem = ([id, fields]: RedisReply[]) => [...itemOf('entry', textOf(id)), ...(fields as Buffer[])]

const groupItem = (group: Map<string, string>) =>
  itemOf('group', group.get('name')!, group.get('last-delivered-id')!, group.get('entries-read') ?? null)

function stateItem(state: Map<string, string>, length: number): StreamItem {
  // Redis has counted entries only since 7.0.
  const added = Math.max(length, Number(state.get('entries-added') ?? 0))
  return itemOf('state', state.get('last-generated-id')!, added, state.get('max-deleted-entry-id') ?? '0-0')
}

/** Returns a field of an XINFO reply that is a list of lists. */
function listIn(reply: RedisReply, field: string): RedisReply[][] {
  const items = reply as RedisReply[]
  return items[items.findIndex((item, i) => i % 2 === 0 && textOf(item) === field) + 1] as RedisReply[][]
}

/** Pages through a range whose items start with their ID. */
async function* pagesOf(
  read: (from: string, count: string) => Promise<RedisReply[]>,
): AsyncGenerator<RedisReply[][]> {
  let from = '-'
  for (let count = pageCounts.first; ; ) {
    const page = (await read(from, String(count))) as RedisReply[][]
    yield page
    const next = page.length < count ? null : nextId(parseId(textOf(page.at(-1)![0]))!)
    if (next === null) return
    from = idText(next)
    count = Math.min(pageCounts.max, Math.ceil((pageBytes * page.length) / sizeOf(page)))
  }
}

function sizeOf(reply: RedisReply): number {
  if (Array.isArray(reply)) return reply.reduce((sum: number, each: RedisReply) => sum + sizeOf(each), 0)
  return Buffer.isBuffer(reply) ? 8 + reply.length : 8
}

const textOf = (reply: unknown) => (Buffer.isBuffer(reply) ? reply.toString('latin1') : String(reply))

const ago = (ms: unknown) => Math.max(0, Date.now() - Number(ms))

/** Returns the scalar fields of an XINFO reply that are not nil. */
function fieldsOf(reply: RedisReply): Map<string, string> {
  const fields = new Map<string, string>()
  const items = reply as RedisReply[]
  for (let i = 0; i < items.length; i += 2)
    if (items[i + 1] !== null && !Array.isArray(items[i + 1]))
      fields.set(textOf(items[i]), textOf(items[i + 1]))
  return fields
}
