import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Command, ListItem, Reply } from '../command.ts'
import { EncodedList, type ListReply } from '../shared/encoded-list.ts'
import { SlicedList } from '../shared/sliced-list.ts'
import { itemwise } from './itemwise.ts'
import { type Aggregate, type RedisValue, type ReplyShape, SlicedValue } from './value.ts'

const nil: RedisValue = { kind: 'null' }
const nilArray: RedisValue = { kind: 'null-array' }
const ok: RedisValue = { kind: 'status', text: 'OK' }

/** Returns the shape of a reply. For a command that Redis does not have, it is the closest match. */
export function shapeOf({ redis }: Command, args: readonly Bytes[], reply: Reply): ReplyShape {
  if (redis !== undefined) return typeof redis.reply === 'function' ? redis.reply(args) : redis.reply
  if (reply.kind === 'success') return 'ok'
  if (reply.kind === 'list') return reply.cursor === undefined ? 'array' : 'page'
  return reply.kind === 'count' ? 'integer' : 'bulk'
}

export function redisValue(command: Command, args: readonly Bytes[], reply: Reply): RedisValue {
  return command.redis?.value?.(reply, args) ?? shaped(reply, shapeOf(command, args, reply))
}

function shaped(reply: Reply, shape: ReplyShape): RedisValue {
  switch (reply.kind) {
    case 'nil':
      return isArray(shape) ? nilArray : nil
    case 'count':
      return { kind: 'integer', value: reply.count }
    case 'success':
      if (shape === 'integer') return { kind: 'integer', value: reply.integer ?? (reply.success ? 1 : 0) }
      return reply.success ? ok : nil
    case 'value':
      if (shape === 'status') return { kind: 'status', text: toLatin1(reply.value) }
      return { kind: shape === 'double' ? 'double' : 'bulk', value: reply.value }
    case 'list':
      return listed(reply, shape)
    case 'nested':
      return reply.value
  }
}

function isArray(shape: ReplyShape): boolean {
  return !['ok', 'status', 'integer', 'bulk', 'double'].includes(shape)
}

/** The shapes that treat the first item or the cursor specially, and so cannot be converted item by item. */
const wholeShapes: ReadonlySet<ReplyShape> = new Set(['page', 'popped', 'popped-pairs'])

function listed(reply: ListReply, shape: ReplyShape): Aggregate {
  if (reply instanceof EncodedList && !wholeShapes.has(shape))
    return itemwise(reply, page => listed(page, shape))
  if (reply instanceof SlicedList) {
    if (shape === 'field-pairs') return new SlicedValue('pairs', reply.slices, false)
    if (shape === 'array' || shape === 'set' || shape === 'map' || shape === 'pairs')
      return new SlicedValue(shape, reply.slices, shape === 'pairs')
  }
  const { items, cursor } = reply
  switch (shape) {
    case 'integers':
      return { kind: 'array', items: items.map(item => integer(textsOf(item)[0])) }
    case 'doubles':
      return { kind: 'array', items: items.map(item => text(textsOf(item)[0], 'double')) }
    case 'set':
    case 'map':
      return { kind: shape, items: texts(items) }
    case 'field-pairs':
      return { kind: 'pairs', items: texts(items) }
    case 'pairs':
      return { kind: 'pairs', items: items.flatMap(scored) }
    case 'score':
      return { kind: 'array', items: items.flatMap(scored) }
    case 'page':
      return array([
        text(cursor ?? fromLatin1('0')),
        array(items[0]?.facts === undefined ? texts(items) : items.map(described)),
      ])
    case 'popped':
      return array([text(textsOf(items[0]!)[0]), array(texts(items.slice(1)))])
    case 'popped-pairs':
      return array([text(textsOf(items[0]!)[0]), array(items.slice(1).map(item => array(scored(item))))])
    default:
      return array(texts(items))
  }
}

const array = (items: readonly RedisValue[]): Aggregate => ({ kind: 'array', items })

/** An item has a name, a value or both. An item with neither is a missing value. */
function textsOf({ key, value }: ListItem): readonly (Bytes | undefined)[] {
  if (key === undefined) return [value]
  return value === undefined ? [key] : [key, value]
}

function texts(items: readonly ListItem[]): RedisValue[] {
  const found: RedisValue[] = []
  for (const { key, value } of items) {
    if (key !== undefined) found.push(text(key))
    if (value !== undefined || key === undefined) found.push(text(value))
  }
  return found
}

/** A key of KEY.LIST. As with PEXPIRETIME, -1 means that it does not expire. */
function described({ key, value, facts }: ListItem): RedisValue {
  const { type, revision, expiresAtMs } = facts!
  return array([
    text(key),
    text(value),
    { kind: 'status', text: type },
    { kind: 'integer', value: revision },
    { kind: 'integer', value: expiresAtMs ?? -1 },
  ])
}

function scored({ key, value }: ListItem): RedisValue[] {
  assert(key !== undefined && value !== undefined, 'a member with its score')
  return [text(key), text(value, 'double')]
}

function text(value: Bytes | undefined, kind: 'bulk' | 'double' = 'bulk'): RedisValue {
  return value === undefined ? nil : { kind, value }
}

function integer(value: Bytes | undefined): RedisValue {
  if (value === undefined) return nil
  const exact = BigInt(toLatin1(value))
  return { kind: 'integer', value: Number.isSafeInteger(Number(exact)) ? Number(exact) : exact }
}
