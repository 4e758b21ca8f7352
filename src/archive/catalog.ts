/** What a directory of continuous backups can restore. It may have the archives of several clusters. */
import { verifyBackup } from '../backup/dump/backup.ts'
import { copiesOf } from '../backup/format/manifest.ts'
import { archiveDirectory, type ListedBackup, listBackups, namesIn } from './backup-list.ts'
import { type BackupBase, basesAmong } from './bases.ts'
import { ArchiveDirectory } from './directory.ts'
import type { ArchiveStorage } from './ports.ts'
import { type Range, rangesOf, type Survey, survey } from './ranges.ts'

export interface ClusterArchive extends Survey {
  readonly clusterId: string
  readonly storage: ArchiveStorage
  /** The cluster's intact backups, oldest first. */
  readonly backups: readonly ListedBackup[]
  readonly ranges: readonly Range<BackupBase>[]
}

/** The IDs of the clusters that have an archive in the directory. */
export const archivedClusters = async (directory: string) =>
  (await namesIn(archiveDirectory(directory))).filter(name => /^[\w-]+$/.test(name)).sort()

/** With `isThorough`, it reads every byte of the archive and the backups, and leaves out what is damaged. */
export async function readArchive(
  directory: string,
  clusterId: string,
  isThorough: boolean,
  signal: AbortSignal,
): Promise<ClusterArchive> {
  const storage = new ArchiveDirectory(directory, clusterId)
  const problems: string[] = []
  const backups: ListedBackup[] = []
  for (const backup of await listBackups(directory, clusterId, ({ message }) => problems.push(message))) {
    const { path, manifest } = backup
    const whole = { ...manifest, shards: copiesOf(manifest) }
    const damaged = isThorough ? [...(await verifyBackup(path, whole, signal, () => {})).values()] : []
    if (damaged.length === 0) backups.push(backup)
    problems.push(...damaged)
  }
  const found = await survey(storage, clusterId, isThorough, signal)
  const ranges = rangesOf(found.spans, basesAmong(backups))
  return { ...found, clusterId, storage, backups, ranges, problems: [...problems, ...found.problems] }
}
