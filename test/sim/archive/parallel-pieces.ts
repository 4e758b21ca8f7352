/** Follows the pieces of parallel commits through a roll-forward, which must complete exactly those that have all of them. */
import type { RowStore } from '../../../src/core/keyspace/rows/row-store.ts'
import { prefixes } from '../../../src/core/keyspace/rows/rows.ts'
import {
  decodePrepared,
  type Outcome,
  pieceSteps,
  preparedIn,
} from '../../../src/core/keyspace/transactions/rows.ts'

export class ParallelPieces {
  /** By shard, the transactions of which it has had a piece. */
  private readonly seen = new Map<RowStore, Set<string>>()

  watch(rows: RowStore): void {
    const ids = new Set(heldIn(rows).keys())
    this.seen.set(rows, ids)
    const put = rows.put.bind(rows)
    rows.put = (row, value) => {
      if (row[0] === prefixes.prepared && decodePrepared(value).step === pieceSteps.parallel)
        ids.add(row.slice(1))
      put(row, value)
    }
  }

  /** Runs the completion. `outcomes` has those of each shard. Returns what is wrong, or null. */
  async check(
    shards: readonly RowStore[],
    outcomes: readonly Map<string, Outcome>[],
    complete: () => Promise<void>,
  ): Promise<string | null> {
    const before = shards.map(heldIn)
    await complete()
    for (const [primary, held] of before.entries())
      for (const [id, others] of held) {
        if (others.length === 0 || outcomes[primary]!.has(id)) continue
        const isApplied = !heldIn(shards[primary]!).has(id)
        if (isApplied && !others.every(shard => this.seen.get(shards[shard]!)!.has(id)))
          return `shard ${primary} has applied a parallel commit that lacks a piece`
        const isPartly = others.some(shard => outcomes[shard]!.get(id)?.isCommitted === true)
        if (!isApplied && (isPartly || others.every(shard => before[shard]!.has(id))))
          return `shard ${primary} has not applied a parallel commit that has committed`
      }
    return null
  }
}

/** Maps each transaction to the other shards that its piece lists. */
function heldIn(rows: RowStore): Map<string, readonly number[]> {
  const pieces = [...preparedIn(rows)].filter(([, { step }]) => step === pieceSteps.parallel)
  return new Map(pieces.map(([id, { shards }]) => [id, shards]))
}
