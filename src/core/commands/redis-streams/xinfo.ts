import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Consumer, StreamGroup } from '../../keyspace/redis-streams/group.ts'
import { maxId, minId } from '../../keyspace/redis-streams/ids.ts'
import { lagOf } from '../../keyspace/redis-streams/progress.ts'
import { Stream } from '../../keyspace/redis-streams/stream.ts'
import { read } from '../command.ts'
import type { RedisValue } from '../redis/value.ts'
import { rejectNoSuchKey } from '../shared/errors.ts'
import { nested } from '../shared/replies.ts'
import {
  readInteger,
  readSubcommand,
  rejectSubcommandOptions,
  type Subcommands,
  wordOf,
} from './arguments.ts'
import { requireGroupOf } from './members.ts'
import { array, idValue, integer, map, nothing, ReplySpace, text } from './replies.ts'
import { blockEntries } from './trim.ts'

export const xinfoSubcommands: Subcommands = {
  STREAM: [2, Number.POSITIVE_INFINITY, 'key [FULL [COUNT count]]'],
  GROUPS: [2, 2, 'key'],
  CONSUMERS: [3, 3, 'key group'],
}

export const xinfo = read({
  name: 'XINFO',
  summary: 'Describes a stream key, its consumer groups or the consumers of one group',
  usage: 'STREAM | GROUPS | CONSUMERS key [FULL [COUNT count] | group]',
  returns: 'custom',
  keys: 'second',
  redis: {
    since: '5.0.0',
    group: 'stream',
    reply: 'map',
    arity: { min: 1, max: Number.POSITIVE_INFINITY },
    subcommands: Object.keys(xinfoSubcommands),
    check: args => void readSubcommand('XINFO', xinfoSubcommands, args),
  },
  check: args => void readSubcommand('XINFO', xinfoSubcommands, args),
  run({ keys }, args) {
    const subcommand = readSubcommand('XINFO', xinfoSubcommands, args)
    const stream = Stream.find(keys, args[1]!) ?? rejectNoSuchKey(args[1]!)
    const report = new Report(stream)
    if (subcommand === 'GROUPS') return nested(report.groups())
    if (subcommand === 'CONSUMERS') return nested(report.consumers(requireGroupOf(stream, args)))
    return nested(args.length === 2 ? report.summary() : report.full(fullCount(args)))
  },
})

const fullCountDefault = 10

/** Returns the most items in each list of XINFO STREAM FULL. */
function fullCount(args: readonly Bytes[]): number {
  const hasCount = args.length === 5 && wordOf(args[3]) === 'COUNT'
  if (wordOf(args[2]) !== 'FULL' || (args.length > 3 && !hasCount)) rejectSubcommandOptions('XINFO', args)
  const count = hasCount ? readInteger(args[4]!) : -1
  return count < 0 ? fullCountDefault : count || Number.POSITIVE_INFINITY
}

/** The approximate size of the field names that describe a group or a consumer. */
const labelBytes = 192

/** Builds one reply. Every method throws REPLY_TOO_LARGE. */
class Report {
  private readonly stream: Stream
  private readonly space: ReplySpace

  constructor(stream: Stream) {
    this.stream = stream
    this.space = ReplySpace.ofWhole(stream.keys)
  }

  summary(): RedisValue {
    const { length, groups } = this.stream.header
    const entryAt = (index: number) => (length === 0 ? nothing : this.entries(index, index + 1)[0]!)
    return map({
      ...this.state(),
      groups: integer(groups),
      'first-entry': entryAt(0),
      'last-entry': entryAt(length - 1),
    })
  }

  full(count: number): RedisValue {
    const { stream } = this
    return map({
      ...this.state(),
      entries: array(this.entries(0, Math.min(count, stream.header.length))),
      groups: this.named(StreamGroup.all(stream), group => ({
        ...this.progress(group),
        'pel-count': integer(group.pendingCount),
        pending: this.pending(group, count),
        consumers: this.named(group.consumers(), consumer => ({
          'seen-time': integer(consumer.seenMs),
          'active-time': integer(consumer.activeMs ?? -1),
          'pel-count': integer(consumer.pending),
          pending: this.pending(group, count, consumer),
        })),
      })),
    })
  }

  groups(): RedisValue {
    return this.named(StreamGroup.all(this.stream), group => ({
      consumers: integer(group.consumerCount),
      pending: integer(group.pendingCount),
      ...this.progress(group),
    }))
  }

  consumers(group: StreamGroup): RedisValue {
    const since = (ms: number) => Math.max(0, this.stream.keys.nowMs - ms)
    return this.named(group.consumers(), ({ pending, seenMs, activeMs }) => ({
      pending: integer(pending),
      idle: integer(since(seenMs)),
      inactive: integer(activeMs === null ? -1 : since(activeMs)),
    }))
  }

  private state(): Record<string, RedisValue> {
    const { length, lastId, maxDeletedId, entriesAdded } = this.stream.header
    // There is no radix tree, but clients require these two fields. They count the blocks of an approximate trim.
    const blocks = integer(Math.ceil(length / blockEntries))
    return {
      length: integer(length),
      'radix-tree-keys': blocks,
      'radix-tree-nodes': blocks,
      'last-generated-id': idValue(lastId),
      'max-deleted-entry-id': idValue(maxDeletedId),
      'entries-added': integer(entriesAdded),
      'recorded-first-entry-id': idValue(this.stream.firstId ?? minId),
    }
  }

  private progress(group: StreamGroup): Record<string, RedisValue> {
    return {
      'last-delivered-id': idValue(group.lastId),
      'entries-read': integer(group.entriesRead),
      lag: integer(lagOf(this.stream, group)),
    }
  }

  private entries(from: number, to: number): RedisValue[] {
    return Array.from(this.stream.entries(from, to), entry => this.space.entry(entry))
  }

  private named<Item extends { readonly name: string }>(
    items: Iterable<Item>,
    fieldsOf: (item: Item) => Record<string, RedisValue>,
  ): RedisValue {
    const values = Array.from(items, item => {
      this.space.require([], labelBytes + item.name.length)
      return map({ name: text(item.name), ...fieldsOf(item) })
    })
    return array(values)
  }

  private pending(group: StreamGroup, count: number, of?: Consumer): RedisValue {
    const values: RedisValue[] = []
    for (const { id, consumer, deliveredMs, deliveries } of group.pendingIn(minId, maxId, of?.name)) {
      this.space.require([], consumer.length)
      const owner = of === undefined ? [text(consumer)] : []
      if (values.push(array([idValue(id), ...owner, integer(deliveredMs), integer(deliveries)])) === count)
        break
    }
    return array(values)
  }
}
