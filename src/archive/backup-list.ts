/**
 * The layout of a directory of scheduled backups. Several clusters may share it.
 *
 * ```
 *  2026-12-29T03-00-00Z/        a backup, named after its start
 *  archive/CLUSTER/             the archive of a cluster (archive/names.ts)
 *    2026-12-28T17-12-09Z/      a backup of the cluster while it was empty, which only the archive needs
 * ```
 */
import { type Manifest, readManifest } from '../backup/format/manifest.ts'
import { isError } from '../errors.ts'
import { inParallel } from '../lib/in-parallel.ts'
import { StorageError } from '../objects/ports.ts'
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
  /** Their manifests are damaged, of a later release, or under another key. They may be of this cluster. */
  readonly unreadable: readonly (BackupFolder & { readonly why: string })[]
}

const manifestsAtOnce = 8

export const archiveIn = (backups: Storage, clusterId: string) => backups.within(`archive/${clusterId}`)

/** The IDs of the clusters that have an archive in the directory. */
export const archivedClusters = async (backups: Storage) =>
  (await backups.within('archive').list()).folders.filter(name => /^[\w-]+$/.test(name)).sort()

export const backupName = (startedMs: number) =>
  new Date(startedMs).toISOString().replace(/\.\d+/, '').replaceAll(':', '-')

/** Throws StorageError instead of leaving out a backup that the storage has failed to return. */
export async function listBackups(directory: Storage, clusterId: string): Promise<BackupList> {
  const folders: BackupFolder[] = []
  for (const parent of [directory, archiveIn(directory, clusterId)])
    for (const name of (await parent.list()).folders)
      if (/^\d{4}-\d\d-\d\dT\d\d-\d\d-\d\dZ$/.test(name))
        folders.push({ name, path: parent.pathOf(name), storage: parent.within(name) })
  folders.sort((a, b) => a.name.localeCompare(b.name))
  const found = await inParallel(folders, manifestsAtOnce, ({ storage }) =>
    readManifest(storage).catch((error: unknown) => {
      if (error instanceof StorageError || !isError(error)) throw error
      return error.message
    }),
  )
  const list = {
    backups: [] as ListedBackup[],
    unfinished: [] as BackupFolder[],
    unreadable: [] as BackupList['unreadable'][number][],
  }
  for (const [i, folder] of folders.entries()) {
    const manifest = found[i] as Manifest | string | null
    if (manifest === null) list.unfinished.push(folder)
    else if (typeof manifest === 'string') list.unreadable.push({ ...folder, why: manifest })
    else if (manifest.cluster_id === clusterId) list.backups.push({ ...folder, manifest })
  }
  return list
}
