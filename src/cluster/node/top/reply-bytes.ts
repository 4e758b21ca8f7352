import type { Reply } from '../../../core/commands/command.ts'
import { type RedisValue, SlicedValue } from '../../../core/commands/redis/value.ts'
import { SlicedList } from '../../../core/commands/shared/sliced-list.ts'

/** The size of the strings in a reply, without any protocol's framing. */
export function replyBytes(reply: Reply): number {
  if (reply.kind === 'value') return reply.value.length
  if (reply.kind === 'nested') return valueBytes(reply.value)
  if (reply.kind !== 'list') return 0
  if (reply instanceof SlicedList) return reply.slices.bytes
  return reply.items.reduce((sum, { key, value }) => sum + (key?.length ?? 0) + (value?.length ?? 0), 0)
}

export function valueBytes(value: RedisValue): number {
  if (value.kind === 'bulk' || value.kind === 'double' || value.kind === 'verbatim') return value.value.length
  if (value instanceof SlicedValue) return value.slices.bytes
  return 'items' in value ? value.items.reduce((sum, item) => sum + valueBytes(item), 0) : 0
}
