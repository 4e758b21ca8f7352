/** Records the progress of a restore, and the backups that nodes make on a schedule. */

import { notReady, RoundhouseError } from '../../base/errors.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import type { Command } from '../commands/command.ts'
import { recordBackupTarget } from './backup-target.ts'
import { rejectWhileSwitching } from './doubling.ts'
import { appendEvent } from './event-log/append.ts'
import { backupEvent } from './event-log/changes.ts'
import { loadFences } from './fences.ts'
import { defineGuarded } from './late-requests.ts'
import type { BackupRecord, ClusterMetadata, ClusterRow } from './metadata.ts'
import { isNote, removeRestore } from './restore-record.ts'
import { rewindCommands } from './rewinds.ts'
import {
  define,
  flag,
  id,
  json,
  list,
  loadCluster,
  optional,
  type Shape,
  storeCluster,
  text,
} from './rows.ts'
import { StreamCatalog } from './stream-catalog.ts'

const limits = {
  /** The number of backups to record. The oldest are dropped first, but the latest successful one is always kept. */
  backupsMax: 10,
} as const

export interface RestoreRequest {
  /** Null ends the restore. */
  readonly note: string | null
  readonly holdsClients: boolean
  /** The names of the streams to replace. The request is rejected if a fence writes to one of them. */
  readonly replacedStreams: readonly string[]
  /** Streams can be staged only under this ID. */
  readonly id?: string | undefined
  /** The sender has started the restore with this ID, and must not affect any other. */
  readonly continues?: boolean | undefined
}

const restore = defineGuarded<RestoreRequest>(
  'META.RESTORE',
  () => 'restore',
  {
    note: value => value === null || isNote(value),
    holdsClients: flag,
    replacedStreams: list(text),
    id: optional(text),
    continues: optional(flag),
  },
  (keyspace, { note, holdsClients, replacedStreams, id, continues }) => {
    const { restore: before, ...cluster } = loadCluster(keyspace)
    // A restore that was replaced or abandoned may still be running. Its note would displace the current restore, and its end would admit
    // clients too early. A request to end a restore may be a retry, and a restore that started below level 7 has no ID.
    const hasEnded = before === undefined ? note !== null : (before.id ?? id) !== id
    if (keyspace.level >= featureLevels.stagedStreams && continues && hasEnded)
      throw new RoundhouseError('RESTORE_ENDED', {})
    if (before?.rewind !== undefined) {
      // Only rewinds.ts ends or replaces a rewind, because the shards must be released first.
      if (note === null || id !== before.id)
        throw new RoundhouseError('RESTORE_UNFINISHED', { isRewind: true })
      if (before.rewind.phase === 'releasing') throw new RoundhouseError('RESTORE_ENDED', {})
      const rewind = { ...before.rewind, seenMs: keyspace.nowMs }
      storeCluster(keyspace, { ...cluster, restore: { ...before, note, rewind } })
      return json({})
    }
    if (note !== null) rejectWhileSwitching(cluster)
    const fence = loadFences(keyspace).fences.find(({ stream }) => replacedStreams.includes(stream))
    if (fence !== undefined)
      throw new RoundhouseError('STREAM_IN_USE', { stream: fence.stream, fence: fence.name })
    if (note === null || id !== before?.id) new StreamCatalog(keyspace, 'staged').clear()
    if (note !== null) {
      // A new leader can still propose an entry of a lower level after an ID has been stored.
      const keepsId = keyspace.level >= featureLevels.stagedStreams || before?.id !== undefined
      const given = before?.isAwaited ? { ...before, note } : { note, holdsClients }
      // JSON omits an undefined ID.
      const restore = { ...given, id: keepsId ? id : undefined }
      storeCluster(keyspace, { ...cluster, restore })
    } else removeRestore(keyspace)
    return json({})
  },
)

/** Whether the cluster is waiting for a restore that has not started. */
export const awaitsRestore = (metadata: Pick<ClusterMetadata, 'restore'> | null) =>
  metadata?.restore?.note === ''

/** The error for clients while they are held off, or null. */
export function restoreHold(metadata: Pick<ClusterMetadata, 'restore'> | null): RoundhouseError | null {
  // A joining node does not know yet whether a restore is in progress, and would report a stream that awaits its restore as missing.
  if (metadata === null) return notReady('it does not have the cluster metadata yet')
  if (metadata.restore?.holdsClients !== true) return null
  return new RoundhouseError('RESTORING', { isAwaited: awaitsRestore(metadata) })
}

/** Returns the restore in progress, or null. This is a linearizable read, because local metadata may be stale. */
const findRestore = define<object>(
  'META.RESTORE.FIND',
  {},
  keyspace => json(loadCluster(keyspace).restore ?? null),
  'read',
)

/** The commands that a restore uses to check the cluster and to write the data. The protocols admit them only from the CLI. */
const restoreCommands: ReadonlySet<string> = new Set([
  'KEY.LOAD',
  'KEY.RAISE',
  'IMAGE.OPEN',
  'IMAGE.MERGE',
  'IMAGE.CLOSE',
  'IMAGE.EXISTING',
  'GEO.LIST',
  'SCAN',
  'GEO.SAVE',
  'GEO.FENCE.CREATE',
  'GEO.FENCE.DELETE',
  'GEO.FENCE.LIST',
  'GEO.FENCE.NAMESPACES',
  'GROUP.LIST',
  'GROUP.DELETE',
  'GROUP.LOAD',
  'GROUP.RESET',
  'STREAM.LOAD',
  'STREAM.LOADED',
  'GROUP.KAFKA.COMMIT',
  'DBSIZE',
  'DATABASE.SIZES',
  'DATABASE.EVICTIONS',
  'PING',
])

/** Throws RESTORING. During a rewind the shards reject calls themselves, so that the requests in flight at its start can finish. */
export function rejectWhileRestoring(
  metadata: Pick<ClusterMetadata, 'restore'> | null,
  command: string,
): void {
  if (metadata?.restore?.holdsClients !== true || metadata.restore.rewind !== undefined) return
  if (!restoreCommands.has(command.toUpperCase())) throw restoreHold(metadata)
}

const shape: Shape<BackupRecord> = {
  nodeId: text,
  startedMs: id,
  finishedMs: id,
  keys: id,
  records: id,
  bytes: id,
  error: text,
  restoresEnded: optional(id),
  retentionError: optional(text),
  directory: value => typeof value === 'string' && value.length <= 4_096,
}

const recordBackup = define<BackupRecord>('META.BACKUP', shape, (keyspace, backup) => {
  const cluster: ClusterRow = loadCluster(keyspace)
  const backups = [backup, ...(cluster.backups ?? [])]
  const complete = backups.find(each => each.error === '')
  const retained = backups.slice(0, limits.backupsMax)
  if (complete !== undefined && !retained.includes(complete)) retained[retained.length - 1] = complete
  storeCluster(keyspace, { ...cluster, backups: retained })
  const { nodeId, startedMs } = backup
  const event = backupEvent(backup, `it was due on ${nodeId} by backup_interval`)
  appendEvent(keyspace, { ...event, nodes: [nodeId], key: `backup ${nodeId} ${startedMs}` })
  return json({})
})

export const backupCommands: readonly Command[] = [
  restore,
  recordBackup,
  findRestore,
  recordBackupTarget,
  ...rewindCommands,
]
