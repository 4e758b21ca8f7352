/** Deletes old scheduled backups. Everything is read before anything is deleted, so a failure of the storage deletes nothing. */

import { isError } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import type { Logger } from '../../base/lib/logger.ts'
import { isOurs, resumeMsMax } from '../dump/backup.ts'
import { type Manifest, manifestName } from '../format/manifest.ts'
import { readUnfinished, stepsAmong } from '../format/unfinished.ts'
import { StorageError } from '../objects/ports.ts'
import type { Storage } from '../objects/storage.ts'
import { type BackupPlan, hasExpired, surplusAmong } from './ages.ts'
import { type BackupFolder, type ListedBackup, listBackups, requireAllRead } from './backup-list.ts'

export interface RetentionOptions {
  readonly storage: Storage
  readonly plan: () => BackupPlan
  readonly clock: Clock
  readonly log: Logger
  /** Whether this schedule counts and deletes a backup. A node and `backup --follow` may share the directory. */
  readonly isOwn?: (manifest: Manifest) => boolean
  /** Called with the backups that remain, if it is certain that there are no others. */
  readonly onPruned?: (backups: readonly ListedBackup[]) => Promise<void>
}

export interface NewBackup {
  readonly name: string
  readonly clusterId: string
  /** The paths of the backups that this process has started and given up. */
  readonly failed: ReadonlySet<string>
}

export const ownAmong = (backups: readonly ListedBackup[], { isOwn }: RetentionOptions) =>
  backups.filter(({ manifest }) => isOwn?.(manifest) ?? true)

export async function removeOldBackups(options: RetentionOptions, latest: NewBackup): Promise<void> {
  const { storage, clock, log, onPruned } = options
  const plan = options.plan()
  const { backups, unfinished, unreadable } = await listBackups(storage, latest.clusterId)
  requireAllRead(unreadable)
  const ages = backups.find(({ name }) => name === latest.name)?.manifest.ages?.backups
  if (ages === undefined) throw new Error(`the new backup ${latest.name} is not listed`)
  const own = new Set(ownAmong(backups, options).map(({ name }) => name))
  const surplus = surplusAmong(
    ages.filter(({ name }) => own.has(name) || name === latest.name),
    plan,
  )
  const old: BackupFolder[] = backups.filter(({ name }) => surplus.includes(name))
  for (const folder of unfinished.filter(({ name }) => name < latest.name))
    if (await isAbandoned(folder, latest, clock)) old.push(folder)
  for (const folder of old) await removeBackup(folder.storage)
  const remaining = backups.filter(backup => !old.includes(backup))
  // An unreadable backup is left for the operator. If it is the oldest, it needs earlier files of the archive than the others,
  // for as long as it would have been kept.
  const isRetained = ({ name }: BackupFolder) =>
    name < remaining[0]!.name && !ages.some(age => age.name === name && hasExpired(age, plan))
  const doubtful = unreadable.find(isRetained)
  if (doubtful === undefined) await onPruned?.(remaining)
  else if (onPruned !== undefined)
    log.warn('the archive is not pruned while a backup is unreadable', { why: doubtful.error.message })
}

/** A node that has stopped leaves an unfinished backup. Another process may still be writing one, and so may another cluster. */
async function isAbandoned(
  { storage, path }: BackupFolder,
  latest: NewBackup,
  clock: Clock,
): Promise<boolean> {
  const { objects } = await storage.list()
  const isRecent = objects.some(({ createdMs }) => createdMs > clock.wall() - resumeMsMax)
  if (isRecent && !latest.failed.has(path)) return false
  const names = objects.map(({ name }) => name)
  const unfinished = await readUnfinished(storage, names).catch((error: unknown) => {
    if (error instanceof StorageError || !isError(error)) throw error
    return null
  })
  return unfinished?.cluster_id === latest.clusterId && !names.includes(manifestName)
}

/** The files that name the cluster go last, so that the next attempt completes an interrupted deletion. */
export async function removeBackup(storage: Storage): Promise<void> {
  const names = (await storage.names()).filter(isOurs)
  const isManifest = (name: string) => name === manifestName || stepsAmong([name]).length > 0
  await storage.remove(names.filter(name => !isManifest(name)))
  await storage.remove(names.filter(isManifest))
}
