/**
 * Keeps a restore or import from reporting success for keys that are gone. It does not write into a database that evicts, because
 * the eviction that it causes can come after its last check. In the end, it checks that eviction was not turned on meanwhile.
 */
import { RoundhouseError } from '../../base/errors.ts'
import { databasesOf, type Manifest } from '../format/manifest.ts'
import { type Choice, Filter } from './filter.ts'

/** The result of DATABASE.EVICTIONS: null while eviction is on. */
export type EvictionsOf = (database: number) => Promise<number | null>

/**
 * The databases that a restore leaves out, so that a cache does not keep durable data from coming back. None is left out if it
 * was selected by name, or if nothing else would be restored. The guard then fails the restore.
 */
export async function databasesToSkip(
  { shards, streams }: Manifest,
  choice: Choice,
  evictionsOf: EvictionsOf,
): Promise<number[]> {
  const filter = new Filter(choice)
  if (!filter.hasKeys || choice.database !== undefined) return []
  const databases = [0, ...databasesOf(shards)].sort((a, b) => a - b)
  const evicting: number[] = []
  for (const database of databases) if ((await evictionsOf(database)) === null) evicting.push(database)
  const hasOtherData =
    evicting.length < databases.length ||
    streams.some(({ name }) => filter.stream(name) !== null) ||
    (filter.hasAllKeys && shards.some(({ places }) => places > 0))
  return hasOtherData ? evicting : []
}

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
