/** Gives restored databases the size limits of the backup. They are set last, because a cache would evict keys during the restore. */
import type { Manifest, RecordedLimit } from '../../../backup/format/manifest.ts'
import type { Filter } from '../../../backup/restore/filter.ts'
import type { RestoreTarget } from '../../../backup/restore/restore.ts'
import { hasCode } from '../../../base/errors.ts'
import type { Nodes } from '../core/connection.ts'

/**
 * The limits for the databases that will hold exactly the keys of the backup. Call it before the restore. In any other database,
 * a limit could evict or reject data that it was never meant for.
 */
export async function limitsToRestore(
  { database_limits: limits = [] }: Manifest,
  filter: Filter,
  target: Pick<RestoreTarget, 'keyCountOf'>,
  /** The restore succeeds only if the cluster was empty when its first attempt started. */
  needsEmptyCluster: boolean,
): Promise<RecordedLimit[]> {
  const found: RecordedLimit[] = []
  if (!filter.newPrefixes.includes('')) return found
  for (const { database: original, max_bytes: maxBytes, eviction } of limits) {
    const database = filter.databaseFor(original)
    if (filter.hasKeysIn(original) && (needsEmptyCluster || (await target.keyCountOf(database)) === 0))
      found.push({ database, maxBytes, eviction })
  }
  return found
}

/**
 * Sets those of `wanted` whose databases have no limit, and returns all limits that the cluster then has. The restore has
 * succeeded by now, so a failure only makes its report name the limits that may be missing.
 */
export async function setLimits(
  nodes: Nodes,
  wanted: readonly RecordedLimit[],
): Promise<{ current: RecordedLimit[]; added: RecordedLimit[] }> {
  const current: RecordedLimit[] = []
  const added: RecordedLimit[] = []
  try {
    const { databases } = await nodes.admin('listDatabases', { limitsOnly: true })
    current.push(...databases.filter(({ maxBytes }) => maxBytes > 0n))
    for (const limit of wanted) {
      if (current.some(({ database }) => database === limit.database)) continue
      await nodes.admin('changeDatabase', { ...limit, maxBytes: BigInt(limit.maxBytes) })
      current.push(limit)
      added.push(limit)
    }
  } catch (error) {
    if (!hasCode(error) && !nodes.signal.aborted) throw error
  }
  return { current, added }
}
