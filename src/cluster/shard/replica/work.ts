import type { Reply } from '../../../core/commands/command.ts'
import { bytesOfReply } from '../../../core/commands/machine/operations.ts'
import { type RedisValue, SlicedValue } from '../../../core/commands/redis/value.ts'
import { SlicedList } from '../../../core/commands/shared/sliced-list.ts'
import { localRecordsOf } from '../../../core/commands/streams/records-reply.ts'

/** What a replica has done since node/control/load-meter.ts last collected it. */
export class Work {
  /** The calls that it has received. */
  reads = 0
  writes = 0
  /** The keys or fields that reads have named, and the elements that they have returned, stand for the rows visited. */
  readArguments = 0
  readItems = 0
  readBytes = 0
  /** The steps of scripts on the main thread. */
  steps = 0
  /** What it has applied. */
  entries = 0
  entryBytes = 0
  rows = 0

  get isEmpty(): boolean {
    return this.reads + this.writes + this.readBytes + this.steps + this.entries === 0
  }

  noteReadReply(reply: Reply, argumentCount: number): void {
    this.readArguments += argumentCount
    this.readItems += itemCountOf(reply)
    this.readBytes += bytesOfReply(reply)
  }
}

/** Avoids `items` where that would create them. */
function itemCountOf(reply: Reply): number {
  if (reply.kind === 'nested') return nestedCountOf(reply.value)
  if (reply.kind !== 'list') return 0
  return reply instanceof SlicedList ? reply.slices.length : (localRecordsOf(reply) ?? reply.items).length
}

function nestedCountOf(value: RedisValue): number {
  if (value instanceof SlicedValue) return value.slices.length
  return 'items' in value ? value.items.reduce((sum, item) => sum + nestedCountOf(item), 0) : 1
}
