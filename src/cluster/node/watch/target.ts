import { slotOfDatabase } from '../../../base/api/databases.ts'
import { type Sharding, shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import type { Target } from '../../../core/keyspace/watch/changes.ts'
import type { WatchOptions } from './ports.ts'

/**
 * Resolves the options of a watch to its target, the shards that may hold it, and the start position in each.
 *
 * A child continues the revisions of its parent, so a position in a shard is also a position in all of its descendants. A cursor does not
 * say under which shard count it was issued. A cursor of all shards has one position for each, so its size shows the count. A watch of one
 * shard keeps the shard number with which its cursor started, because clients merge cursors and would never drop the old number.
 */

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

/** Returns the slot that decides the only shard of a watch, or null if it needs all shards. */
export function slotOfWatch(
  { key, prefix, database = 0, isSpread }: WatchOptions,
  firstShardCount: number,
): number | null {
  if (database === 'all') return null
  if (database !== 0) return slotOfDatabase(database, firstShardCount)
  // All keys with a prefix that contains a complete hash tag are in one shard.
  const whole = key ?? (isSpread !== true && hasHashTag(prefix!) ? prefix : null)
  return whole === null ? null : slotOf(whole)
}

export function shardsOf(slot: number | null, shardCount: number): readonly number[] {
  return slot === null ? [...Array(shardCount).keys()] : [shardOfSlot(slot, shardCount)]
}

function hasHashTag(prefix: Bytes): boolean {
  const open = prefix.indexOf(braceOpen)
  return open !== -1 && prefix.indexOf(braceClose, open + 1) > open + 1
}

/** Returns the position in each shard of the watch, from its `cursorFrom` under this or an earlier shard count. */
export function positionsUnder(
  cursor: ReadonlyMap<number, number>,
  slot: number | null,
  shardCount: number,
): Map<number, number> {
  if (slot !== null) return new Map([[shardOfSlot(slot, shardCount), [...cursor.values()][0]!]])
  const ancestorOf = (shard: number) => Math.floor((shard * cursor.size) / shardCount)
  return new Map(shardsOf(null, shardCount).map(shard => [shard, cursor.get(ancestorOf(shard))!]))
}

/** Returns the part of `from` that the watch needs, under the shard count at which it was issued. Throws INVALID_ARGUMENT. */
export function cursorFrom(
  from: NonNullable<WatchOptions['from']>,
  slot: number | null,
  { shardCount, shardEpoch }: Sharding,
): Map<number, number> {
  if (typeof from === 'number') {
    if (slot === null && shardCount > 1)
      throw invalid('revision of a prefix', 'a cursor, because each shard has its own revisions')
    return new Map([[shardsOf(slot, shardCount)[0]!, from]])
  }
  const numbers = [...from.keys()]
  for (const shard of numbers)
    if (shard >= shardCount) throw invalid(`cursor: shard ${shard}`, `shards 0 to ${shardCount - 1}`)
  const counts = Array.from({ length: shardEpoch + 1 }, (_, times) => shardCount >> times)
  const fits = (count: number) =>
    slot !== null && from.size === 1
      ? from.has(shardOfSlot(slot, count))
      : count === from.size && numbers.every(shard => shard < count)
  const issuedAt = counts.find(fits)
  if (issuedAt === undefined && shardEpoch > 0)
    throw invalid(
      `cursor with ${from.size} shards`,
      'a cursor that this watch or a watch of all keys has returned',
    )
  const shards = shardsOf(slot, issuedAt ?? shardCount)
  const missing = shards.find(shard => !from.has(shard))
  if (missing !== undefined)
    throw invalid(`cursor without shard ${missing}`, 'a position for every shard of the watch')
  return new Map(shards.map(shard => [shard, from.get(shard)!]))
}
