import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { StreamGroup } from '../../keyspace/redis-streams/group.ts'
import type { EntryId } from '../../keyspace/redis-streams/ids.ts'
import { limitEntriesRead } from '../../keyspace/redis-streams/progress.ts'
import { Stream } from '../../keyspace/redis-streams/stream.ts'
import { type Reply, write } from '../command.ts'
import { rejectOptions } from '../shared/errors.ts'
import { count, done } from '../shared/replies.ts'
import {
  readId,
  readIdOrEnd,
  readInteger,
  readName,
  readSubcommand,
  rejectSubcommandOptions,
  type Subcommands,
  wordOf,
} from './arguments.ts'
import { requireGroupOf } from './members.ts'
import { rejectState } from './replies.ts'

export const xgroupSubcommands: Subcommands = {
  CREATE: [4, Number.POSITIVE_INFINITY, 'key group id | $ [MKSTREAM] [ENTRIESREAD count]'],
  SETID: [4, Number.POSITIVE_INFINITY, 'key group id | $ [ENTRIESREAD count]'],
  DESTROY: [3, 3, 'key group'],
  CREATECONSUMER: [4, 4, 'key group consumer'],
  DELCONSUMER: [4, 4, 'key group consumer'],
}

export const xgroup = write({
  name: 'XGROUP',
  summary: 'Creates, moves or deletes a consumer group of a stream key, or creates or deletes a consumer',
  usage:
    'CREATE | SETID | DESTROY | CREATECONSUMER | DELCONSUMER key group [id | $ | consumer] [MKSTREAM] [ENTRIESREAD count]',
  returns: 'custom',
  keys: 'second',
  redis: {
    since: '5.0.0',
    group: 'stream',
    reply: 'ok',
    arity: { min: 1, max: Number.POSITIVE_INFINITY },
    subcommands: Object.keys(xgroupSubcommands),
    check: args => void readSubcommand('XGROUP', xgroupSubcommands, args),
  },
  work: 'unbounded',
  frees: 'later',
  check: args => void parseGroupCall(args),
  run({ keys }, args) {
    const call = parseGroupCall(args)
    const stream = call.mayCreate ? Stream.findOrCreate(keys, args[1]!) : Stream.find(keys, args[1]!)
    if (stream === undefined)
      rejectState(
        'The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.',
      )
    const exists = StreamGroup.find(stream, call.group) !== undefined
    if (call.subcommand === 'DESTROY' && !exists) return count(0)
    if (call.subcommand !== 'CREATE') return change(stream, requireGroupOf(stream, args), call)
    if (exists) throw new RoundhouseError('STREAM_KEY_GROUP_EXISTS', {})
    return change(stream, StreamGroup.create(stream, call.group), call)
  },
})

interface GroupCall {
  readonly subcommand: string
  readonly group: string
  consumer: string
  /** Null stands for `$`, the end of the stream. */
  id: EntryId | null
  entriesRead: number | null
  mayCreate: boolean
}

function parseGroupCall(args: readonly Bytes[]): GroupCall {
  const subcommand = readSubcommand('XGROUP', xgroupSubcommands, args)
  const group = readName(args[2]!)
  const call: GroupCall = { subcommand, group, consumer: '', id: null, entriesRead: null, mayCreate: false }
  if (subcommand.endsWith('CONSUMER')) call.consumer = readName(args[3]!)
  if (subcommand !== 'CREATE' && subcommand !== 'SETID') return call
  for (let at = 4; at < args.length; at++) {
    const word = wordOf(args[at])
    if (word === 'MKSTREAM' && subcommand === 'CREATE') call.mayCreate = true
    else if (word === 'ENTRIESREAD' && at + 1 < args.length) {
      const entriesRead = readInteger(args[++at]!)
      if (entriesRead < -1) rejectOptions('value for ENTRIESREAD must be positive or -1')
      call.entriesRead = entriesRead === -1 ? null : entriesRead
    } else rejectSubcommandOptions('XGROUP', args)
  }
  if (wordOf(args[3]) !== '$') call.id = subcommand === 'CREATE' ? readId(args[3]!) : readIdOrEnd(args[3]!)
  return call
}

function change(stream: Stream, group: StreamGroup, call: GroupCall): Reply {
  const event = `xgroup-${call.subcommand.toLowerCase()}`
  switch (call.subcommand) {
    case 'DESTROY':
      group.destroy()
      stream.save(event)
      return count(1)
    case 'CREATECONSUMER':
      if (group.consumer(call.consumer) !== undefined) return count(0)
      group.createConsumer(call.consumer, stream.keys.nowMs)
      group.save(event)
      return count(1)
    case 'DELCONSUMER': {
      const consumer = group.consumer(call.consumer)
      if (consumer === undefined) return count(0)
      const { pending } = consumer
      group.deleteConsumer(consumer)
      group.save(event)
      return count(pending)
    }
    default:
      group.lastId = call.id ?? stream.header.lastId
      group.entriesRead = call.entriesRead
      limitEntriesRead(stream, group)
      group.save(event)
      return done
  }
}
