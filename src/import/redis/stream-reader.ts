/** Reads a stream from Redis, with its consumer groups and their pending entries, as items (keyspace/redis-streams/items.ts). */
import { idText, nextId, parseId } from '../../keyspace/redis-streams/ids.ts'
import { itemOf, type StreamItem } from '../../keyspace/redis-streams/items.ts'
import type { RedisCommand, RedisConnection } from './connection.ts'
import { ErrorReply, type RedisReply } from './replies.ts'

type Source = Pick<RedisConnection, 'send' | 'rejection'>

/** The key or one of its groups was deleted while it was read. */
export class StreamChanged extends Error {}

const pageCounts = { first: 10, max: 1_000 }
const pageBytes = 512 * 1024

/**
 * Yields pages of items. There is no snapshot, so the order matters if the stream is in use: a group's position is read
 * before its pending entries. An entry that is delivered in between is then delivered again instead of being skipped.
 * Throws StreamChanged.
 */
export async function* streamItemsOf(source: Source, key: Buffer): AsyncGenerator<StreamItem[]> {
  const call = async (...command: RedisCommand) => {
    const [reply, type] = await source.send([command, ['TYPE', key]])
    if (!(reply instanceof ErrorReply)) return reply as RedisReply[]
    const isChanged = ['WRONGTYPE', 'NOGROUP'].includes(reply.code) || String(type) !== 'stream'
    throw isChanged ? new StreamChanged() : source.rejection(reply)
  }
  const state = fieldsOf(await call('XINFO', 'STREAM', key))
  const lastId = state.get('last-generated-id')!
  let length = 0
  for await (const page of pagesOf((from, count) => call('XRANGE', key, from, lastId, 'COUNT', count))) {
    length += page.length
    yield page.map(([id, fields]) => [...itemOf('entry', textOf(id)), ...(fields as Buffer[])])
  }
  // Redis has counted entries only since 7.0.
  const added = Math.max(length, Number(state.get('entries-added') ?? 0))
  yield [itemOf('state', lastId, added, state.get('max-deleted-entry-id') ?? '0-0')]
  for (const group of (await call('XINFO', 'GROUPS', key)).map(fieldsOf)) {
    const name = group.get('name')!
    const nameBytes = Buffer.from(name, 'latin1')
    yield [itemOf('group', name, group.get('last-delivered-id')!, group.get('entries-read') ?? null)]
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
