/** The commands that move pending entries to another consumer. Both drop pending entries that were deleted. */

import type { Bytes } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import type { PendingEntry } from '../../keyspace/redis-streams/group.ts'
import { type EntryId, maxId, minId } from '../../keyspace/redis-streams/ids.ts'
import { write } from '../command.ts'
import type { RedisValue } from '../redis/value.ts'
import { rejectOptions, rejectSyntax } from '../shared/errors.ts'
import { int64Max, parseInt64 } from '../shared/integer.ts'
import { nested } from '../shared/replies.ts'
import { countOption } from '../shared/work.ts'
import { findId, readId, readInteger, readName, readStart, shown, wordOf } from './arguments.ts'
import { attend, requireGroup } from './members.ts'
import { array, entryValue, idValue, ReplySpace } from './replies.ts'

export const xclaim = write({
  name: 'XCLAIM',
  summary: 'Moves pending entries that have been idle long enough to another consumer, and returns them',
  usage:
    'key group consumer min-idle-time id [id …] [IDLE milliseconds] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]',
  returns: 'custom',
  redis: { since: '5.0.0', group: 'stream', flags: 'fast', keyFlags: 'RW update', reply: 'array' },
  takes: true,
  frees: 'later',
  run({ keys }, args) {
    const { nowMs } = keys
    const [stream, group] = requireGroup(keys, args)
    const claim = parseClaim(args, nowMs)
    if (claim.lastId > group.lastId) group.lastId = claim.lastId
    const { consumer, events } = attend(group, readName(args[2]!), nowMs)
    const space = ReplySpace.ofWhole(keys)
    const claimed: RedisValue[] = []
    for (const id of claim.ids) {
      const pending = group.pending(id)
      if (!stream.has(id)) group.acknowledge(id)
      else if (pending === undefined ? claim.isForced : isIdle(pending, claim.idleMsMin, nowMs)) {
        const counted = (pending?.deliveries ?? 1) + (claim.isJustId ? 0 : 1)
        const deliveries = claim.deliveries >= 0 ? claim.deliveries : counted
        group.assign({ id, consumer: consumer.name, deliveredMs: claim.deliveredMs, deliveries })
        consumer.activeMs = nowMs
        claimed.push(claim.isJustId ? idValue(id) : space.entry(stream.find(id)!))
      }
    }
    group.save(events)
    return nested(array(claimed))
  },
})

function isIdle({ deliveredMs }: PendingEntry, idleMsMin: number, nowMs: number): boolean {
  return Math.max(0, nowMs - deliveredMs) >= idleMsMin
}

function parseClaim(args: readonly Bytes[], nowMs: number) {
  const idleMsMin = readInteger(args[3]!, 'Invalid min-idle-time argument for XCLAIM')
  const ids: EntryId[] = []
  let at = 4
  for (; at < args.length; at++) {
    const id = findId(args[at]!)
    if (id === null) break
    ids.push(id)
  }
  const claim = {
    idleMsMin,
    ids,
    deliveredMs: nowMs,
    deliveries: -1,
    lastId: minId,
    isForced: false,
    isJustId: false,
  }
  for (; at < args.length; at++) {
    const word = wordOf(args[at])
    const hasValue = at + 1 < args.length
    const value = () => readInteger(args[++at]!, `Invalid ${word} option argument for XCLAIM`)
    if (word === 'FORCE') claim.isForced = true
    else if (word === 'JUSTID') claim.isJustId = true
    else if (word === 'IDLE' && hasValue) claim.deliveredMs = nowMs - value()
    else if (word === 'TIME' && hasValue) claim.deliveredMs = value()
    else if (word === 'RETRYCOUNT' && hasValue) claim.deliveries = value()
    else if (word === 'LASTID' && hasValue) claim.lastId = readId(args[++at]!)
    else rejectOptions(`Unrecognized XCLAIM option '${shown(args[at]!)}'`)
  }
  if (claim.deliveredMs < 0 || claim.deliveredMs > nowMs) claim.deliveredMs = nowMs
  return claim
}

/** XAUTOCLAIM examines this many pending entries for each one that it may return. */
const attemptsPerEntry = 10

export const xautoclaim = write({
  name: 'XAUTOCLAIM',
  summary:
    'Claims idle pending entries from an ID on; returns the ID to continue at, the entries and the IDs of deleted ones',
  usage: 'key group consumer min-idle-time start [COUNT count] [JUSTID]',
  returns: 'custom',
  redis: { since: '6.2.0', group: 'stream', flags: 'fast', keyFlags: 'RW delete', reply: 'array' },
  takes: true,
  frees: 'later',
  check: args => void parseAutoclaim(args),
  work: countOption(0),
  run({ keys }, args) {
    const { nowMs } = keys
    const { idleMsMin, start, count, isJustId } = parseAutoclaim(args)
    const [stream, group] = requireGroup(keys, args)
    const { consumer, events } = attend(group, readName(args[2]!), nowMs)
    const space = ReplySpace.ofPage(keys)
    const claimed: PendingEntry[] = []
    const values: RedisValue[] = []
    const deleted: EntryId[] = []
    let attempts = count * attemptsPerEntry
    let cursor = minId
    for (const pending of group.pendingIn(start, maxId)) {
      const { id } = pending
      cursor = id
      if (attempts-- === 0 || claimed.length + deleted.length === count) break
      if (!stream.has(id)) deleted.push(id)
      else if (isIdle(pending, idleMsMin, nowMs)) {
        const entry = isJustId ? undefined : stream.find(id)
        if (!space.take(entry?.fields ?? [])) break
        claimed.push(pending)
        values.push(entry === undefined ? idValue(id) : entryValue(entry))
      }
      cursor = minId
    }
    for (const id of deleted) group.acknowledge(id)
    for (const { id, deliveries } of claimed)
      group.assign({
        id,
        consumer: consumer.name,
        deliveredMs: nowMs,
        deliveries: deliveries + (isJustId ? 0 : 1),
      })
    if (claimed.length > 0) consumer.activeMs = nowMs
    group.save(events)
    return nested(array([idValue(cursor), array(values), array(deleted.map(idValue))]))
  },
})

function parseAutoclaim(args: readonly Bytes[]) {
  const idleMsMin = readInteger(args[3]!, 'Invalid min-idle-time argument for XAUTOCLAIM')
  const query = { idleMsMin, start: readStart(args[4]!), count: 100, isJustId: false }
  for (let at = 5; at < args.length; at++) {
    const word = wordOf(args[at])
    if (word === 'JUSTID') query.isJustId = true
    else if (word === 'COUNT' && at + 1 < args.length) {
      const count = parseInt64(args[++at]!) ?? 0n
      // The upper bound is Redis's.
      if (count < 1n || count > int64Max / 16n) rejectOptions('COUNT must be > 0')
      query.count = Math.min(Number(count), limits.streamPageMax)
    } else rejectSyntax('the options are COUNT and JUSTID')
  }
  return query
}
