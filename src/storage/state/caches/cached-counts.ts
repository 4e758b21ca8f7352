import { rankedPrefixOf } from '../../../core/keyspace/rows/database-rows.ts'
import { BlockCounts } from '../../../core/keyspace/rows/ranks.ts'
import type { RowStore } from '../../../core/keyspace/rows/row-store.ts'
import type { CacheBudget, Evictable } from './cache-budget.ts'

interface Cached extends Evictable {
  readonly counts: BlockCounts
  readonly bytes: number
}

/** The ranges of one replica that were counted for draws of feature level 9 (keyspace/rows/ranks.ts). */
export class CachedCounts {
  private readonly rows: RowStore
  private readonly budget: CacheBudget
  private readonly ranges = new Map<string, Cached>()

  constructor(rows: RowStore, budget: CacheBudget) {
    this.rows = rows
    this.budget = budget
  }

  of(prefix: string, size: number): BlockCounts {
    let cached = this.ranges.get(prefix)
    if (cached === undefined) {
      const counts = BlockCounts.of((from, to) => this.rows.range(from, to), prefix, size)
      cached = { counts, bytes: counts.bytes, evict: () => this.ranges.delete(prefix) }
      this.ranges.set(prefix, cached)
    }
    this.budget.use(cached, cached.bytes)
    return cached.counts
  }

  /** Must be called before the row is put or deleted. */
  note(key: string, isPut: boolean): void {
    const cached = this.ranges.size === 0 ? undefined : this.ranges.get(rankedPrefixOf(key))
    if (cached === undefined) return
    cached.counts.shift(key, Number(isPut) - Number(this.rows.get(key, true) !== undefined))
    if (cached.counts.isWorn) this.drop(cached)
  }

  clear(): void {
    for (const cached of this.ranges.values()) this.drop(cached)
  }

  private drop(cached: Cached): void {
    this.budget.release(cached)
    cached.evict()
  }
}
