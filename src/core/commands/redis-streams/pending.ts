/** The commands that acknowledge and list a group's pending entries. */
import { LimitError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Keys } from '../../keyspace/keys.ts'
import { StreamGroup } from '../../keyspace/redis-streams/group.ts'
import type { EntryId } from '../../keyspace/redis-streams/ids.ts'
import { Stream } from '../../keyspace/redis-streams/stream.ts'
import { read, write } from '../command.ts'
import type { RedisValue } from '../redis/value.ts'
import { writeOnly } from '../rights.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { count, nested } from '../shared/replies.ts'
import { readEnd, readId, readInteger, readName, readStart, wordOf } from './arguments.ts'
import { requireGroup } from './members.ts'
import { array, idValue, integer, noArray, nothing, ReplySpace, text } from './replies.ts'

export const xack = write({
  name: 'XACK',
  summary: 'Acknowledges entries that a group has delivered; returns how many were pending',
  usage: 'key group id [id …]',
  rights: writeOnly,
  redis: { since: '5.0.0', group: 'stream', flags: 'fast', keyFlags: 'RW update', reply: 'integer' },
  frees: true,
  run({ keys }, [key, name, ...ids]) {
    const stream = Stream.find(keys, key!)
    const group = stream && StreamGroup.find(stream, readName(name!))
    if (group === undefined) return count(0)
    const acknowledged = ids.filter(id => group.acknowledge(readId(id))).length
    if (acknowledged > 0) group.save('')
    return count(acknowledged)
  },
})

export const xpending = read({
  name: 'XPENDING',
  summary:
    'Returns a summary of the entries that a group has delivered but not had acknowledged, or a range of them',
  usage: 'key group [[IDLE milliseconds] start end count [consumer]]',
  returns: 'custom',
  redis: { since: '5.0.0', group: 'stream', reply: 'array' },
  check: args => void parsePending(args),
  run({ keys }, args) {
    const query = parsePending(args)
    const [, group] = requireGroup(keys, args)
    return nested(query === null ? summaryOf(keys, group) : rangeOf(keys, group, query))
  },
})

interface PendingQuery {
  readonly idleMsMin: number
  readonly count: number
  readonly start: EntryId
  readonly end: EntryId
  readonly consumer: string | undefined
}

/** Returns null for the summary form. */
function parsePending(args: readonly Bytes[]): PendingQuery | null {
  if (args.length === 2) return null
  const hasIdle = wordOf(args[2]) === 'IDLE'
  const [start, end, max, consumer, extra] = args.slice(hasIdle ? 4 : 2)
  if (max === undefined || extra !== undefined)
    rejectSyntax('expected [IDLE milliseconds] start end count [consumer]')
  return {
    idleMsMin: hasIdle ? readInteger(args[3]!) : 0,
    count: readInteger(max),
    start: readStart(start!),
    end: readEnd(end!),
    consumer: consumer && readName(consumer),
  }
}

function summaryOf(keys: Keys, group: StreamGroup): RedisValue {
  const bounds = group.pendingBounds()
  if (bounds === null) return array([integer(0), nothing, nothing, noArray])
  keys.checkReplySize(group.consumerCount, 'the group', 'delete unused consumers')
  const space = ReplySpace.ofWhole(keys)
  const owners: RedisValue[] = []
  for (const { name, pending } of group.consumers()) {
    if (pending === 0) continue
    space.require([], name.length)
    owners.push(array([text(name), text(String(pending))]))
  }
  return array([integer(group.pendingCount), ...bounds.map(idValue), array(owners)])
}

function rangeOf(keys: Keys, group: StreamGroup, query: PendingQuery): RedisValue {
  const space = ReplySpace.ofWhole(keys)
  const found: RedisValue[] = []
  let visited = 0
  for (const { id, consumer, deliveredMs, deliveries } of group.pendingIn(
    query.start,
    query.end,
    query.consumer,
  )) {
    if (found.length >= query.count) break
    if (++visited > keys.limits.rowsVisitedMax)
      throw new LimitError('INVALID_ARGUMENT', {
        what: `search in ${group.pendingCount} pending entries`,
        accepted: `a range of at most ${keys.limits.rowsVisitedMax}`,
      })
    const idleMs = Math.max(0, keys.nowMs - deliveredMs)
    if (idleMs < query.idleMsMin) continue
    space.require([], consumer.length)
    found.push(array([idValue(id), text(consumer), integer(idleMs), integer(deliveries)]))
  }
  return array(found)
}
