/**
 * The limits on what a shard stores are set for 64 shards. A shard with more slots than that multiplies them, so that a cluster
 * with fewer shards holds as much.
 *
 * ```
 *  'c' scale    the factor (8), since feature level 15
 * ```
 *
 * A shard does not know the count, so its leader adds the row, once a table is in use (node/limit-scales.ts). The factor never
 * falls. The children of a doubling keep it, because each has all sessions, receipts, producers and scripts of its parent.
 */
import type { RowStore } from './rows/row-store.ts'
import { readCount, systemRows } from './rows/rows.ts'

/** The simulator lowers this count, so that its few shards reach their limits. */
export const unscaled = { shardCount: 64 }

export const scaleFor = (shardCount: number) => Math.max(1, Math.floor(unscaled.shardCount / shardCount))

export const scaleOf = (rows: Pick<RowStore, 'get'>) => Math.max(1, readCount(rows, systemRows.scale))

/** Returns the limit that applies to `count`. It reads no row while the count is below the unscaled one. */
export function scaled(rows: Pick<RowStore, 'get'>, limit: number, count: number): number {
  return count < limit ? limit : limit * scaleOf(rows)
}
