/** Commands on keys of Redis's stream type. The partitioned streams are in ../streams. */

import { featureLevels } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { StreamGroup } from '../../keyspace/redis-streams/group.ts'
import { type EntryId, minId } from '../../keyspace/redis-streams/ids.ts'
import { limitEntriesRead } from '../../keyspace/redis-streams/progress.ts'
import { Stream } from '../../keyspace/redis-streams/stream.ts'
import { type Command, read, write } from '../command.ts'
import { writeOnly } from '../rights.ts'
import { rejectNoSuchKey, rejectOptions, rejectSyntax } from '../shared/errors.ts'
import { count, done, nested, nil } from '../shared/replies.ts'
import { readEnd, readId, readInteger, readStart, wordOf } from './arguments.ts'
import { xautoclaim, xclaim } from './claim.ts'
import { xack, xpending } from './pending.ts'
import { array, ReplySpace, rejectState } from './replies.ts'
import { TrimOptions } from './trim.ts'
import { xadd } from './xadd.ts'
import { xgroup } from './xgroup.ts'
import { xinfo } from './xinfo.ts'
import { hasGroup, tail, xread, xreadgroup } from './xread.ts'

const xlen = read({
  name: 'XLEN',
  summary: 'Returns the number of entries in a stream key',
  usage: 'key',
  redis: { since: '5.0.0', group: 'stream', flags: 'fast', keyFlags: 'RO', reply: 'integer' },
  run: ({ keys }, [key]) => count(Stream.find(keys, key!)?.header.length ?? 0),
})

function rangeCommand(name: string, isReversed: boolean): Command {
  const parse = ([, first, second, ...options]: readonly Bytes[]) => {
    const start = readStart(isReversed ? second! : first!)
    const end = readEnd(isReversed ? first! : second!)
    let max = Number.POSITIVE_INFINITY
    for (let at = 0; at < options.length; at += 2) {
      if (wordOf(options[at]) !== 'COUNT' || at + 1 === options.length)
        rejectSyntax('the only option is COUNT')
      max = readInteger(options[at + 1]!)
    }
    return { start, end, max }
  }
  return read({
    name,
    summary: `Returns the entries of a stream key in a range of IDs, ${isReversed ? 'newest' : 'oldest'} first`,
    usage: `key ${isReversed ? 'end start' : 'start end'} [COUNT count]`,
    returns: 'custom',
    redis: { since: '5.0.0', group: 'stream', reply: 'array' },
    check: args => void parse(args),
    run({ keys }, args) {
      const { start, end, max } = parse(args)
      const stream = Stream.find(keys, args[0]!)
      if (stream === undefined) return nested(array([]))
      if (max <= 0) return nil
      let [from, to] = [stream.countBefore(start), stream.countThrough(end)]
      if (isReversed) from = Math.max(from, to - max)
      else to = Math.min(to, from + max)
      const space = ReplySpace.ofRead(keys)
      return nested(array(Array.from(stream.entries(from, to, isReversed), entry => space.entry(entry))))
    },
  })
}

const xdel = write({
  name: 'XDEL',
  summary: 'Deletes entries from a stream key; returns how many existed',
  usage: 'key id [id …]',
  rights: writeOnly,
  redis: { since: '5.0.0', group: 'stream', flags: 'fast', reply: 'integer' },
  frees: true,
  run({ keys }, [key, ...ids]) {
    const stream = Stream.find(keys, key!)
    if (stream === undefined) return count(0)
    const deleted = ids.filter(id => stream.delete(readId(id))).length
    if (deleted > 0) stream.save('xdel')
    return count(deleted)
  },
})

const xtrim = write({
  name: 'XTRIM',
  summary: 'Removes the oldest entries of a stream key, by length or by ID; returns how many',
  usage: 'key MAXLEN | MINID [= | ~] threshold [LIMIT count]',
  returns: 'custom',
  rights: writeOnly,
  redis: { since: '5.0.0', group: 'stream', reply: 'integer' },
  frees: true,
  check: args => void parseTrim(args),
  run({ keys }, args) {
    const trim = parseTrim(args)
    const stream = Stream.find(keys, args[0]!)
    if (stream === undefined) return count(0)
    const removed = trim.apply(stream)
    if (removed > 0) stream.save('xtrim')
    return count(removed)
  },
})

function parseTrim(args: readonly Bytes[]): TrimOptions {
  const trim = new TrimOptions()
  for (let at = 1; at < args.length; )
    at += trim.take(args, at) || rejectSyntax('the options are MAXLEN, MINID and LIMIT')
  trim.check(true)
  return trim
}

const xsetid = write({
  name: 'XSETID',
  summary: 'Sets the last generated ID of a stream key',
  usage: 'key id [ENTRIESADDED count] [MAXDELETEDID id]',
  rights: writeOnly,
  redis: { since: '5.0.0', group: 'stream', flags: 'denyoom fast', reply: 'ok' },
  check: args => void parseSetId(args),
  run({ keys }, args) {
    const { id, entriesAdded, maxDeletedId } = parseSetId(args)
    const stream = Stream.find(keys, args[0]!) ?? rejectNoSuchKey(args[0]!)
    const { header } = stream
    if (keys.level >= featureLevels.streamKeyCounters && id < header.maxDeletedId)
      rejectState('The ID specified in XSETID is smaller than current max_deleted_entry_id')
    if (id < (stream.topId ?? minId))
      rejectState('The ID specified in XSETID is smaller than the target stream top item')
    if (entriesAdded !== null && entriesAdded < header.length)
      rejectState('The entries_added specified in XSETID is smaller than the target stream length')
    header.lastId = id
    const isLowered =
      keys.level >= featureLevels.streamKeyCounters &&
      entriesAdded !== null &&
      entriesAdded < header.entriesAdded
    header.entriesAdded = entriesAdded ?? header.entriesAdded
    if (isLowered)
      for (const group of [...StreamGroup.all(stream)]) if (limitEntriesRead(stream, group)) group.flush()
    if (maxDeletedId !== minId) header.maxDeletedId = maxDeletedId
    stream.save('xsetid')
    return done
  },
})

function parseSetId(args: readonly Bytes[]): {
  id: EntryId
  entriesAdded: number | null
  maxDeletedId: EntryId
} {
  const id = readId(args[1]!)
  let entriesAdded: number | null = null
  let maxDeletedId = minId
  for (let at = 2; at < args.length; at += 2) {
    const word = at + 1 < args.length ? wordOf(args[at]) : ''
    if (word === 'ENTRIESADDED') {
      entriesAdded = readInteger(args[at + 1]!)
      if (entriesAdded < 0) rejectOptions('entries_added must be positive')
    } else if (word === 'MAXDELETEDID') {
      maxDeletedId = readId(args[at + 1]!)
      if (id < maxDeletedId)
        rejectOptions('The ID specified in XSETID is smaller than the provided max_deleted_entry_id')
    } else rejectSyntax('the options are ENTRIESADDED and MAXDELETEDID')
  }
  return { id, entriesAdded, maxDeletedId }
}

export const redisStreamCommands = [
  xadd,
  xlen,
  rangeCommand('XRANGE', false),
  rangeCommand('XREVRANGE', true),
  xdel,
  xtrim,
  xsetid,
  xinfo,
  xread,
  xgroup,
  xreadgroup,
  xack,
  xpending,
  xclaim,
  xautoclaim,
  tail,
  hasGroup,
]
