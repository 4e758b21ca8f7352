/** What a directory of continuous backups can restore. It may have the archives of several clusters. */
import { checkShards } from '../format/checks.ts'
import { copiesOf } from '../format/manifest.ts'
import type { Storage } from '../objects/storage.ts'
import { archiveIn, type ListedBackup, listBackups, type UnreadableBackup } from './backup-list.ts'
import { type BackupBase, basesAmong } from './bases.ts'
import { type Range, rangesOf } from './ranges.ts'
import { type Survey, type SurveyOptions, survey } from './survey.ts'

export interface ClusterArchive extends Survey {
  readonly clusterId: string
  readonly storage: Storage
  /** The cluster's intact backups, oldest first. */
  readonly backups: readonly ListedBackup[]
  readonly unreadable: readonly UnreadableBackup[]
  readonly ranges: readonly Range<BackupBase>[]
}

/** With `isThorough`, it reads every byte of the archive and the backups, and leaves out what is damaged. */
export async function readArchive(
  directory: Storage,
  clusterId: string,
  options: SurveyOptions & { readonly signal: AbortSignal },
): Promise<ClusterArchive> {
  const storage = archiveIn(directory, clusterId)
  const listed = await listBackups(directory, clusterId)
  const { unreadable } = listed
  const problems = unreadable.map(({ error }) => error.message)
  const backups: ListedBackup[] = []
  for (const backup of listed.backups) {
    const checked = options.isThorough ? copiesOf(backup.manifest) : []
    const damaged = await checkShards(backup.storage, checked, options)
    if (damaged.size === 0) backups.push(backup)
    problems.push(...damaged.values())
  }
  const found = await survey(storage, clusterId, { ...options, bases: basesAmong(listed.backups) })
  const ranges = rangesOf(found.chains, basesAmong(backups))
  return {
    ...found,
    clusterId,
    storage,
    backups,
    unreadable,
    ranges,
    problems: [...problems, ...found.problems],
  }
}
