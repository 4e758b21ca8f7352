/**
 * XREAD and XREADGROUP. They never wait here: BLOCK is validated and then ignored, as Redis does in transactions and
 * scripts. node/redis-streams/blocking-read.ts builds the wait from these commands and KEY.TAIL.
 */

import { isLastEntry, type ReadArguments, splitRead } from '../../../base/api/redis-streams/read-arguments.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keys } from '../../keyspace/keys.ts'
import { limits, readLevel, readLimits } from '../../keyspace/limits.ts'
import { type Consumer, StreamGroup } from '../../keyspace/redis-streams/group.ts'
import { type EntryId, idText, maxId, minId, nextId, previousId } from '../../keyspace/redis-streams/ids.ts'
import { advance } from '../../keyspace/redis-streams/progress.ts'
import { Stream } from '../../keyspace/redis-streams/stream.ts'
import { type GatherPart, type Reply, read, write } from '../command.ts'
import type { RedisValue } from '../redis/value.ts'
import { rejectOptions, rejectSyntax } from '../shared/errors.ts'
import { done, nested, nil } from '../shared/replies.ts'
import { countOption } from '../shared/work.ts'
import { readId, readInteger, readName, shown, wordOf } from './arguments.ts'
import { attend } from './members.ts'
import {
  array,
  bulk,
  entryValue,
  idValue,
  noArray,
  ReplySpace,
  rejectNoGroup,
  rejectReplySize,
  shardPageBytesMax,
} from './replies.ts'

export const xread = read({
  name: 'XREAD',
  summary: 'Returns the entries after the given IDs from one or more stream keys; BLOCK waits for one',
  usage: '[COUNT count] [BLOCK milliseconds] STREAMS key [key …] id [id …]',
  returns: 'custom',
  keys: 'streams',
  redis: { since: '5.0.0', group: 'stream', flags: 'blocking', reply: 'array' },
  check: (args, _database, level) => void parseRead(args, false, level),
  gather: (parts, args) =>
    gather(hasCount(args, false) ? allParts(parts, readLimits.replyBytesMax) : partsOfPage(parts), args),
  run({ keys }, args) {
    const { split, positions, count } = parseRead(args, false, keys.level)
    const space = isExact(keys, count) ? ReplySpace.ofRead(keys) : ReplySpace.ofPage(keys)
    return replyOf(split.keys, (key, i) => {
      const stream = Stream.find(keys, key)
      const position = positions[i]!
      if (stream === undefined || position === null) return null
      const after = isLastEntry(split.ids[i]!) ? (previousId(stream.topId ?? minId) ?? minId) : position
      const entries = [...entriesAfter(stream, after, count, space)]
      return entries.length === 0 ? null : entries.map(entryValue)
    })
  },
})

export const xreadgroup = write({
  name: 'XREADGROUP',
  summary: "Delivers new entries to a consumer of a group, or returns the consumer's pending entries",
  usage: 'GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key …] id [id …]',
  returns: 'custom',
  keys: 'streams',
  redis: { since: '5.0.0', group: 'stream', flags: 'blocking', keyFlags: 'RO access', reply: 'array' },
  // The group has moved past these entries, so a retry must get the same reply.
  takes: true,
  frees: 'later',
  work: countOption(Number.POSITIVE_INFINITY),
  check: (args, _database, level) => void parseRead(args, true, level),
  gather: (parts, args) => gather(hasCount(args, true) ? allParts(parts, limits.replyBytesMax) : parts, args),
  // Delivered entries cannot be left out afterwards, so the next part of a page is sent only if a full one would fit.
  // With COUNT, the parts end early only if `gather` rejects them, which aborts the transaction of all.
  isPageFull: (parts, args) =>
    bytesOfParts(parts) >
    (hasCount(args, true) ? limits.replyBytesMax : limits.pageBytesMax - shardPageBytesMax),
  preconditions(args) {
    const { split, group } = parseRead(args, true)
    return split.keys.map(key => ({ command: hasGroup.name, args: [key, group!] }))
  },
  run({ keys }, args) {
    const query = parseRead(args, true)
    const space = isExact(keys, query.count) ? new ReplySpace(limits.streamPageMax) : ReplySpace.ofPage(keys)
    return replyOf(query.split.keys, (key, i) => {
      const [stream, group] = groupToRead(keys, key, query.group!)
      const { consumer, events } = attend(group, query.consumer, keys.nowMs)
      const after = query.positions[i]!
      const entries =
        after === null
          ? deliverNew({ stream, group, consumer, query, space })
          : deliverAgain({ stream, group, consumer, query, space }, after)
      group.save(events)
      return entries
    })
  },
})

export const hasGroup = read({
  name: 'KEY.HASGROUP',
  summary: 'Fails unless XREADGROUP can read a key with this group',
  usage: 'key group',
  isInternal: true,
  run({ keys }, [key, name]) {
    groupToRead(keys, key!, name!)
    return done
  },
})

export const tail = read({
  name: 'KEY.TAIL',
  summary:
    "Returns a stream key's last generated ID, its highest existing ID and the number of entries not yet delivered to a group; used by blocking reads",
  usage: 'key [group]',
  arity: { min: 1, max: 2 },
  check: ([, name]) => void (name && readName(name)),
  run({ keys }, [key, name]) {
    const stream = Stream.find(keys, key!)
    if (stream === undefined) return nil
    const texts = [idText(stream.header.lastId), idText(stream.topId ?? minId)]
    if (name !== undefined) texts.push(String(stream.countAfter(groupToRead(keys, key!, name)[1].lastId)))
    return { kind: 'list', items: texts.map(each => ({ value: fromLatin1(each) })) }
  },
})

export interface ReadQuery {
  readonly split: ReadArguments<Bytes>
  /** For each key, the ID to read after. Null stands for `$` in XREAD and for `>` in XREADGROUP, and `+` counts as 0-0. */
  readonly positions: readonly (EntryId | null)[]
  /** The most entries per key. */
  readonly count: number
  /** 0 waits forever. */
  readonly waitMs: number
  readonly group: Bytes | null
  readonly consumer: string
  readonly isNoAck: boolean
}

export function parseRead(args: readonly Bytes[], isGroup: boolean, level = readLevel): ReadQuery {
  const hasRedis74Forms = level >= featureLevels.redis74Forms
  const split = splitRead(args)
  if (split === 'syntax') rejectSyntax('expected options, then STREAMS with keys and their IDs')
  if (split === 'unbalanced') {
    const [name, id] = !hasRedis74Forms ? ['XREAD', '$'] : isGroup ? ["'xreadgroup'", '>'] : ["'xread'", '$']
    rejectOptions(
      `Unbalanced ${name} list of streams: for each stream key an ID or '${id}' must be specified.`,
    )
  }
  const query = { count: 0, waitMs: 0, group: null as Bytes | null, consumer: '', isNoAck: false }
  for (const [name, value, consumer] of split.options) {
    if (name === 'COUNT') query.count = readInteger(value!)
    else if (name === 'BLOCK') {
      query.waitMs = readInteger(value!, 'timeout is not an integer or out of range')
      if (query.waitMs < 0) rejectOptions('timeout is negative')
    } else if (!isGroup)
      rejectOptions(`The ${name} option is only supported by XREADGROUP. You called XREAD instead.`)
    else if (name === 'NOACK') query.isNoAck = true
    else {
      readName(value!)
      query.group = value!
      query.consumer = readName(consumer!)
    }
  }
  if (isGroup && query.group === null) rejectOptions('Missing GROUP option for XREADGROUP')
  const positions = split.ids.map(id => readPosition(id, isGroup, hasRedis74Forms))
  return { ...query, split, positions, count: query.count > 0 ? query.count : Number.POSITIVE_INFINITY }
}

const hasCount = (args: readonly Bytes[], isGroup: boolean) => Number.isFinite(parseRead(args, isGroup).count)

/** A caller takes fewer entries than its COUNT for the end of the stream, so it gets them all or an error. Without COUNT it gets a page. */
const isExact = ({ level }: Keys, count: number) =>
  Number.isFinite(count) && level >= featureLevels.exactCounts

function readPosition(arg: Bytes, isGroup: boolean, hasLastEntry: boolean): EntryId | null {
  const word = wordOf(arg)
  if (word === (isGroup ? '>' : '$')) return null
  const isLast = hasLastEntry && isLastEntry(arg)
  if (isLast && !isGroup) return minId
  if (word === '$' || isLast)
    rejectOptions(
      `The ${word} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The ${word} ID would just return an empty result set.`,
    )
  if (word === '>')
    rejectOptions(
      'The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.',
    )
  return readId(arg)
}

function groupToRead(keys: Keys, key: Bytes, name: Bytes): readonly [Stream, StreamGroup] {
  const stream = Stream.find(keys, key)
  const group = stream && StreamGroup.find(stream, toLatin1(name))
  if (stream === undefined || group === undefined)
    rejectNoGroup(
      `No such key '${shown(key)}' or consumer group '${shown(name)}' in XREADGROUP with GROUP option`,
    )
  return [stream, group]
}

/** `entriesOf` returns null for a key that the reply omits. */
function replyOf(keys: readonly Bytes[], entriesOf: (key: Bytes, i: number) => RedisValue[] | null): Reply {
  const items = keys.flatMap((key, i) => {
    const entries = entriesOf(key, i)
    return entries === null ? [] : [bulk(key), array(entries)]
  })
  return items.length === 0 ? nil : nested({ kind: 'pair-map', items })
}

function* entriesAfter(stream: Stream, after: EntryId, count: number, space: ReplySpace) {
  const from = stream.countThrough(after)
  let keyBytes = stream.name.length
  for (const entry of stream.entries(from, Math.min(stream.header.length, from + count))) {
    if (!space.admit(entry.fields, keyBytes)) return
    keyBytes = 0
    yield entry
  }
}

interface Delivery {
  readonly stream: Stream
  readonly group: StreamGroup
  readonly consumer: Consumer
  readonly query: ReadQuery
  readonly space: ReplySpace
}

function deliverNew({ stream, group, consumer, query, space }: Delivery): RedisValue[] | null {
  const { nowMs } = stream.keys
  const entries = [...entriesAfter(stream, group.lastId, query.count, space)]
  if (entries.length === 0) return null
  for (const { id } of entries) {
    advance(stream, group, id)
    if (!query.isNoAck) group.assign({ id, consumer: consumer.name, deliveredMs: nowMs, deliveries: 1 })
  }
  consumer.activeMs = nowMs
  return entries.map(entryValue)
}

/** An empty list means that nothing is pending, so a key that did not fit into the reply is omitted instead. */
function deliverAgain(
  { stream, group, consumer, query, space }: Delivery,
  after: EntryId,
): RedisValue[] | null {
  const from = nextId(after)
  const values: RedisValue[] = []
  const delivered = []
  for (const pending of from === null ? [] : group.pendingIn(from, maxId, consumer.name)) {
    const entry = stream.find(pending.id)
    if (!space.admit(entry?.fields ?? [])) {
      if (values.length === 0) return null
      break
    }
    if (entry !== undefined) delivered.push(pending)
    values.push(entry === undefined ? array([idValue(pending.id), noArray]) : entryValue(entry))
    if (values.length === query.count) break
  }
  for (const pending of delivered)
    group.assign({ ...pending, deliveredMs: stream.keys.nowMs, deliveries: pending.deliveries + 1 })
  return values
}

/** At least the size of a value in any protocol. */
function bytesOf(value: RedisValue): number {
  if ('items' in value) return value.items.reduce((sum, item) => sum + bytesOf(item), 12)
  return 12 + (value.kind === 'bulk' ? value.value.length : 0)
}

const bytesOfParts = (parts: readonly GatherPart[]) =>
  parts.reduce((sum, { reply }) => sum + (reply.kind === 'nested' ? bytesOf(reply.value) : 0), 0)

/** Throws REPLY_TOO_LARGE. */
function allParts(parts: readonly GatherPart[], bytesMax: number): readonly GatherPart[] {
  if (bytesOfParts(parts) > bytesMax) rejectReplySize(bytesMax)
  return parts
}

/** Leaves the parts that do not fit to the next call. The first one with entries is always included. */
function partsOfPage(parts: readonly GatherPart[]): GatherPart[] {
  let total = 0
  return parts.filter(part => {
    const bytes = bytesOfParts([part])
    if (total > 0 && total + bytes > limits.pageBytesMax) return false
    total += bytes
    return true
  })
}

/** Merges the replies of several shards in the order of the call's keys. */
function gather(parts: readonly GatherPart[], args: readonly Bytes[]): Reply {
  const { keys } = splitRead(args) as ReadArguments<Bytes>
  const found = new Map<string, RedisValue[][]>()
  for (const { reply } of parts) {
    if (reply.kind === 'nil') continue
    assert(
      reply.kind === 'nested' && reply.value.kind === 'pair-map',
      `a ${reply.kind} for a read of streams`,
    )
    const { items } = reply.value
    for (let i = 0; i < items.length; i += 2) {
      const name = toLatin1((items[i] as RedisValue & { kind: 'bulk' | 'double' }).value)
      if (!found.has(name)) found.set(name, [])
      found.get(name)!.push(items.slice(i, i + 2))
    }
  }
  const items = keys.flatMap(key => found.get(toLatin1(key))?.shift() ?? [])
  return items.length === 0 ? nil : nested({ kind: 'pair-map', items })
}
