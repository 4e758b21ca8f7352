/** What restores (backups.ts) and rewinds (rewinds.ts) share about their record. */

import { featureLevels } from '../../base/feature-levels.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import type { ClusterRow, RestoreRecord } from './metadata.ts'
import { loadCluster, storeCluster } from './rows.ts'

const noteMax = 16 * 1024

export const isNote = (value: unknown) => typeof value === 'string' && value.length <= noteMax

export function removeRestore(keyspace: Keyspace): void {
  const { restore: ended, ...cluster } = loadCluster(keyspace)
  if (keyspace.level >= featureLevels.awaitedRestores && outdatesBackup(ended, cluster))
    storeCluster(keyspace, { ...cluster, restoresEnded: (cluster.restoresEnded ?? 0) + 1 })
  else storeCluster(keyspace, cluster)
}

/** A backup is costly, so a series of small restores must not cause one each. */
function outdatesBackup(ended: RestoreRecord | undefined, { backups = [] }: ClusterRow): boolean {
  if (ended === undefined || ended.note === '') return false
  const latest = backups.find(({ error }) => error === '')
  return ended.holdsClients || (latest !== undefined && latest.keys + latest.records === 0)
}
