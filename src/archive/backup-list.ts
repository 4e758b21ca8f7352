/**
 * The layout of a directory of scheduled backups. Several clusters may share it.
 *
 * ```
 *  2026-12-29T03-00-00Z/        a backup, named after its start
 *  archive/CLUSTER/             the archive of a cluster (archive/format.ts)
 *    2026-12-28T17-12-09Z/      a backup of the cluster while it was empty, which only the archive needs
 * ```
 */
import { readdir } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { type Manifest, manifestName, readManifest } from '../backup/format/manifest.ts'
import { isError } from '../errors.ts'

export interface ListedBackup {
  readonly path: string
  readonly manifest: Manifest
}

export const archiveDirectory = (directory: string, clusterId = '') => join(directory, 'archive', clusterId)

export const backupName = (startedMs: number) =>
  new Date(startedMs).toISOString().replace(/\.\d+/, '').replaceAll(':', '-')

export const namesIn = (directory: string) =>
  readdir(directory).catch((error: NodeJS.ErrnoException): string[] => {
    if (error.code === 'ENOENT' || error.code === 'ENOTDIR') return []
    throw error
  })

/** The paths of the backups that may be of this cluster, complete or not, oldest first. */
export async function backupPaths(directory: string, clusterId: string): Promise<string[]> {
  const paths: string[] = []
  for (const parent of new Set([directory, archiveDirectory(directory, clusterId)]))
    for (const name of await namesIn(parent))
      if (/^\d{4}-\d\d-\d\dT\d\d-\d\d-\d\dZ$/.test(name)) paths.push(join(parent, name))
  return paths.sort((a, b) => basename(a).localeCompare(basename(b)))
}

/** The complete backups of a cluster, oldest first. `onUnreadable` gets the error of each manifest that cannot be used. */
export async function listBackups(
  directory: string,
  clusterId: string,
  onUnreadable: (error: Error) => void = () => {},
): Promise<ListedBackup[]> {
  const backups: ListedBackup[] = []
  for (const path of await backupPaths(directory, clusterId))
    try {
      const manifest = await readManifest(path, manifestName)
      if (manifest?.cluster_id === clusterId) backups.push({ path, manifest })
    } catch (error) {
      if (!isError(error)) throw error
      onUnreadable(error)
    }
  return backups
}
