import { parseSize } from '../lib/units.ts'
import { type Sharding, shardOfSlot, slotOf, slotsOfShard } from './slot.ts'

/**
 * Redis's numbered databases. Database 0 is spread over all shards by slot (slot.ts). Each of the others lives in one
 * shard, so any command on its keys is a single entry.
 */
export const databaseCount = 16

/** 1 to 15. */
export const singleShardDatabases: readonly number[] = Array.from(
  { length: databaseCount - 1 },
  (_, i) => i + 1,
)

export function isDatabase(number: number): boolean {
  return Number.isInteger(number) && number >= 0 && number < databaseCount
}

/**
 * Offsets into a range of slots, in sixteenths of the range. If the range is halved n times, the first 2^n offsets all fall into different
 * parts.
 */
const spread = [0, 8, 4, 12, 2, 10, 6, 14, 1, 9, 5, 13, 3, 11, 7, 15]

/**
 * Returns the slot that decides which shard holds a database other than 0. With the cluster's first shard count, the slot lies in shard
 * `database % firstShardCount`. Each doubling separates the databases that share a shard. Stored data depends on this mapping, so it must
 * never change.
 */
export function slotOfDatabase(database: number, firstShardCount: number): number {
  const { from, to } = slotsOfShard(database % firstShardCount, firstShardCount)
  return from + ((to - from) * spread[Math.floor(database / firstShardCount)]!) / databaseCount
}

/** Returns the shard of a database other than 0. */
export function shardOfDatabase(database: number, { shardCount, shardEpoch }: Sharding): number {
  if (shardEpoch === 0) return database % shardCount
  return shardOfSlot(slotOfDatabase(database, shardCount >> shardEpoch), shardCount)
}

export function shardOfKey(key: Uint8Array, database: number, sharding: Sharding): number {
  return database === 0 ? shardOfSlot(slotOf(key), sharding.shardCount) : shardOfDatabase(database, sharding)
}

export const evictionPolicies = ['noeviction', 'allkeys-lru', 'volatile-lru'] as const
export type EvictionPolicy = (typeof evictionPolicies)[number]

export interface DatabaseLimit {
  readonly database: number
  /** 0 means no limit, as in Redis. */
  readonly maxBytes: number
  readonly eviction: EvictionPolicy
  /** Increases with each change. */
  readonly revision: number
}

export const noLimit = (database: number): DatabaseLimit => ({
  database,
  maxBytes: 0,
  eviction: 'noeviction',
  revision: 0,
})

export const evicts = ({ maxBytes, eviction }: DatabaseLimit) => maxBytes > 0 && eviction !== 'noeviction'

/** Returns undefined if the text is invalid. */
export const parseMaxSize = (text: string) => (text.toLowerCase() === 'none' ? 0 : parseSize(text))

/** Returns undefined if the text is invalid. */
export const parseEviction = (text: string): EvictionPolicy | undefined =>
  evictionPolicies.find(each => each === text.toLowerCase())
