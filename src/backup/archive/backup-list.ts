/**
 * The layout of a directory of scheduled backups. Several clusters may share it.
 *
 * ```
 *  2026-12-29T03-00-00Z/        a backup, named after its start
 *  archive/CLUSTER/             the archive of a cluster (archive/names.ts)
 *    2026-12-28T17-12-09Z/      a backup of the cluster while it was empty, which only the archive needs
 * ```
 */

import { isError } from '../../base/errors.ts'
import { inParallel } from '../../base/lib/in-parallel.ts'
import { type Manifest, manifestName, readManifest } from '../format/manifest.ts'
import { hasManifest } from '../format/unfinished.ts'
import { StorageError, unless } from '../objects/ports.ts'
import type { Storage } from '../objects/storage.ts'

export interface BackupFolder {
  readonly name: string
  readonly path: string
  readonly storage: Storage
}

export interface ListedBackup extends BackupFolder {
  readonly manifest: Manifest
}

/** Each list is oldest first. */
export interface BackupList {
  /** The complete backups of the cluster. */
  readonly backups: readonly ListedBackup[]
  /** The folders without a manifest, of any cluster. */
  readonly unfinished: readonly BackupFolder[]
  readonly unreadable: readonly UnreadableBackup[]
}

/** Its manifest is damaged, of a later release or under another key, or the storage has failed. It may be of this cluster. */
export interface UnreadableBackup extends BackupFolder {
  readonly error: Error
}

const manifestsAtOnce = 8

export const archiveIn = (backups: Storage, clusterId: string) => backups.within(`archive/${clusterId}`)

/** The IDs of the clusters that have an archive in the directory. */
export const archivedClusters = async (backups: Storage) =>
  (await backups.within('archive').list()).folders.filter(name => /^[\w-]+$/.test(name)).sort()

export const backupName = (startedMs: number) =>
  new Date(startedMs).toISOString().replace(/\.\d+/, '').replaceAll(':', '-')

const isBackupName = (name: string) => /^\d{4}-\d\d-\d\dT\d\d-\d\d-\d\dZ$/.test(name)

/**
 * The path of a backup or an archive of any cluster, or null if the directory has none. It reads only names, so a backup counts
 * even if it is unfinished, damaged or under an unknown key: a cluster with data has existed in each case.
 */
export async function findAnyBackup(directory: Storage): Promise<string | null> {
  const { objects, folders } = await directory.list()
  const latest = folders.filter(isBackupName).sort().at(-1)
  if (latest !== undefined) return directory.pathOf(latest)
  const [clusterId] = await archivedClusters(directory)
  if (clusterId !== undefined) return archiveIn(directory, clusterId).path
  if (objects.some(({ name }) => name === manifestName)) return directory.path
  // `roundhouse backup` accepts any name. A folder of another user, such as lost+found, is none of this node's.
  for (const folder of folders)
    if (await hasManifest(directory.within(folder)).catch(unless('EACCES'))) return directory.pathOf(folder)
  return null
}

/** Throws the first failure of the storage. Call it before concluding that there are no other backups. */
export function requireAllRead(unreadable: readonly UnreadableBackup[]): void {
  for (const { error } of unreadable) if (error instanceof StorageError) throw error
}

/** One folder that can never be read, such as that of another user, must stop neither new backups nor restores. */
export async function listBackups(directory: Storage, clusterId: string): Promise<BackupList> {
  const folders: BackupFolder[] = []
  for (const parent of [directory, archiveIn(directory, clusterId)])
    for (const name of (await parent.list()).folders)
      if (isBackupName(name)) folders.push({ name, path: parent.pathOf(name), storage: parent.within(name) })
  folders.sort((a, b) => a.name.localeCompare(b.name))
  const found = await inParallel(folders, manifestsAtOnce, ({ storage }) =>
    readManifest(storage).catch((error: unknown) => {
      if (!isError(error)) throw error
      return error
    }),
  )
  const list = {
    backups: [] as ListedBackup[],
    unfinished: [] as BackupFolder[],
    unreadable: [] as UnreadableBackup[],
  }
  for (const [i, folder] of folders.entries()) {
    const manifest = found[i] as Manifest | Error | null
    if (manifest === null) list.unfinished.push(folder)
    else if (manifest instanceof Error) list.unreadable.push({ ...folder, error: manifest })
    else if (manifest.cluster_id === clusterId) list.backups.push({ ...folder, manifest })
  }
  return list
}
