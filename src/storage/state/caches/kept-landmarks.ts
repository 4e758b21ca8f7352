import type { Landmarks, RankSearch } from '../../../keyspace/rows/landmarks.ts'
import { RankedRanges } from '../../../keyspace/rows/ranks.ts'
import type { RowStore } from '../../../keyspace/rows/row-store.ts'
import type { CacheBudget, Evictable } from './cache-budget.ts'

/** After this many writes without a draw, a range stops paying for its landmarks. It also bounds the rows between two of them. */
const idleWritesMax = 65_536

interface Kept extends Evictable {
  readonly landmarks: Landmarks
  idleWrites: number
}

/** The landmarks (keyspace/rows/landmarks.ts) of the ranges in one replica from which elements were recently drawn. */
export class KeptLandmarks {
  private readonly rows: RowStore
  private readonly budget: CacheBudget
  private readonly ranges = new RankedRanges()
  private readonly kept = new Map<string, Kept>()

  constructor(rows: RowStore, budget: CacheBudget) {
    this.rows = rows
    this.budget = budget
  }

  near(prefix: string, search: RankSearch): Landmarks {
    const kept = this.kept.get(prefix) ?? this.keep(prefix)
    const { landmarks } = kept
    kept.idleWrites = 0
    try {
      return landmarks.approach((from, to) => this.rows.range(from, to), prefix, search)
    } finally {
      this.budget.use(kept, landmarks.bytes)
    }
  }

  /** Must be called before the row is put or deleted. */
  note(key: string, isPut: boolean): void {
    const prefix = this.ranges.note(this.rows, key, isPut)
    if (prefix !== null && ++this.kept.get(prefix)!.idleWrites > idleWritesMax) this.drop(prefix)
  }

  clear(): void {
    for (const prefix of this.kept.keys()) this.drop(prefix)
  }

  private keep(prefix: string): Kept {
    const kept = { landmarks: this.ranges.of(prefix), idleWrites: 0, evict: () => this.drop(prefix) }
    this.kept.set(prefix, kept)
    return kept
  }

  private drop(prefix: string): void {
    this.budget.release(this.kept.get(prefix)!)
    this.kept.delete(prefix)
    this.ranges.delete(prefix)
  }
}
