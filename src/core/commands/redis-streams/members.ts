/** Finds the groups and consumers that commands name. */

import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Keys } from '../../keyspace/keys.ts'
import { type Consumer, StreamGroup } from '../../keyspace/redis-streams/group.ts'
import { Stream } from '../../keyspace/redis-streams/stream.ts'
import { readName, shown } from './arguments.ts'
import { rejectNoGroup } from './replies.ts'

/** For commands that start with `key group`. Throws WRONG_TYPE and NO_STREAM_KEY_GROUP. */
export function requireGroup(keys: Keys, [key, name]: readonly Bytes[]): readonly [Stream, StreamGroup] {
  const stream = Stream.find(keys, key!)
  const group = stream && StreamGroup.find(stream, readName(name!))
  if (stream === undefined || group === undefined)
    rejectNoGroup(`No such key '${shown(key!)}' or consumer group '${shown(name!)}'`)
  return [stream, group]
}

/** For subcommands that start with `key group`, whose error has another text. */
export function requireGroupOf(stream: Stream, [, key, name]: readonly Bytes[]): StreamGroup {
  return (
    StreamGroup.find(stream, readName(name!)) ??
    rejectNoGroup(`No such consumer group '${shown(name!)}' for key name '${shown(key!)}'`)
  )
}

/** Records that a consumer tried to read or claim, and creates it if necessary. */
export function attend(
  group: StreamGroup,
  name: string,
  nowMs: number,
): { consumer: Consumer; events: string } {
  const consumer = group.consumer(name)
  if (consumer === undefined)
    return { consumer: group.createConsumer(name, nowMs), events: 'xgroup-createconsumer' }
  consumer.seenMs = nowMs
  return { consumer, events: '' }
}
