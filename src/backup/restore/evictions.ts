/**
 * Keeps a restore or import from reporting success for keys that are gone. It does not write into a database that evicts, because
 * the eviction that it causes can come after its last check. In the end, it checks that eviction was not turned on meanwhile.
 */
import { RoundhouseError } from '../../base/errors.ts'

/** The result of DATABASE.EVICTIONS: null while eviction is on. */
export type EvictionsOf = (database: number) => Promise<number | null>

export class EvictionGuard {
  private readonly evictionsOf: EvictionsOf
  /** The evictions in each database before the first write to it. */
  readonly counts: Record<number, number>

  constructor(evictionsOf: EvictionsOf, counts: Record<number, number> = {}) {
    this.evictionsOf = evictionsOf
    this.counts = counts
  }

  /** Must precede the writes to the database. Throws EVICTING. */
  async admit(database: number): Promise<void> {
    if (this.counts[database] !== undefined) return
    const count = await this.count(database)
    this.counts[database] ??= count
  }

  /** Throws EVICTING. */
  async confirm(): Promise<void> {
    for (const [number, before] of Object.entries(this.counts)) {
      const database = Number(number)
      const evicted = (await this.count(database)) - before
      if (evicted > 0) throw new RoundhouseError('EVICTING', { database, evicted })
    }
  }

  private async count(database: number): Promise<number> {
    const count = await this.evictionsOf(database)
    if (count === null) throw new RoundhouseError('EVICTING', { database, evicted: 0 })
    return count
  }
}
