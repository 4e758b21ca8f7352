import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import type { Target } from '../../../core/keyspace/watch/changes.ts'
import type { WatchOptions } from './ports.ts'

/** Resolves the options of a watch to its target, the shards that may hold it, and the start position in each. */

const braceOpen = 0x7b
const braceClose = 0x7d

/** Throws INVALID_ARGUMENT, EMPTY_KEY, TOO_LARGE. */
export function targetOf(key: Bytes | null, prefix: Bytes | null): Target {
  const given = key ?? prefix
  if (given === null || (key !== null && prefix !== null)) throw invalid('watch', 'a key or a prefix')
  if (key !== null && key.length === 0) throw new RoundhouseError('EMPTY_KEY', { command: 'WATCH' })
  if (given.length > limits.keyBytesMax)
    throw new RoundhouseError('TOO_LARGE', {
      what: key === null ? 'prefix' : 'key',
      bytes: given.length,
      max: limits.keyBytesMax,
    })
  return key === null ? { kind: 'prefix', prefix: toLatin1(given) } : { kind: 'key', key: toLatin1(given) }
}

/** All keys with a prefix that contains a complete hash tag are in one shard. */
export function shardsOf(key: Bytes | null, prefix: Bytes | null, shardCount: number): readonly number[] {
  const whole = key ?? (hasHashTag(prefix!) ? prefix : null)
  if (whole !== null) return [shardOfSlot(slotOf(whole), shardCount)]
  return Array.from({ length: shardCount }, (_, shard) => shard)
}

function hasHashTag(prefix: Bytes): boolean {
  const open = prefix.indexOf(braceOpen)
  return open !== -1 && prefix.indexOf(braceClose, open + 1) > open + 1
}

/** Throws INVALID_ARGUMENT. */
export function positionsFrom(
  from: NonNullable<WatchOptions['from']>,
  shards: readonly number[],
  shardCount: number,
): Map<number, number> {
  if (typeof from === 'number') {
    if (shards.length > 1)
      throw invalid('revision of a prefix', 'a cursor, because each shard has its own revisions')
    return new Map([[shards[0]!, from]])
  }
  for (const shard of from.keys())
    if (shard >= shardCount) throw invalid(`cursor: shard ${shard}`, `shards 0 to ${shardCount - 1}`)
  const missing = shards.find(shard => !from.has(shard))
  if (missing !== undefined)
    throw invalid(`cursor without shard ${missing}`, 'a position for every shard of the watch')
  return new Map(shards.map(shard => [shard, from.get(shard)!]))
}
