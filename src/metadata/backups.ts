import type { Command } from '../commands/command.ts'
import { RoundhouseError } from '../errors.ts'
import type { BackupRecord } from '../node/ports.ts'
import { loadFences } from './fences.ts'
import type { Register } from './metadata.ts'
import {
  type ClusterRow,
  define,
  flag,
  id,
  json,
  list,
  loadCluster,
  ofLevel3,
  type Shape,
  storeCluster,
  text,
} from './rows.ts'

/**
 * What the cluster knows of its backups: how far a restore is, which another machine may go on with, and which backups its
 * nodes made by themselves. Since feature level 3.
 */
export interface RestoreRecord {
  /** What the client that restores has done already. */
  readonly note: string
  /** Until the restore is over clients are refused: they would take half of the data for all of it. */
  readonly holdsClients: boolean
}

const limits = {
  noteMax: 16 * 1024,
  /** Later ones take the place of the oldest; the last complete one stays. */
  backupsMax: 10,
} as const

export interface RestoreRequest {
  /** null: it is over. */
  readonly note: string | null
  readonly holdsClients: boolean
  /** Names of streams that are to be replaced: not where a fence writes to one of them. */
  readonly replacedStreams: readonly string[]
}

const restore = define<RestoreRequest>(
  'META.RESTORE',
  {
    note: value => value === null || (typeof value === 'string' && value.length <= limits.noteMax),
    holdsClients: flag,
    replacedStreams: list(text),
  },
  (keyspace, { note, holdsClients, replacedStreams }) => {
    const fence = loadFences(keyspace).fences.find(({ stream }) => replacedStreams.includes(stream))
    if (fence !== undefined)
      throw new RoundhouseError('STREAM_IN_USE', { stream: fence.stream, fence: fence.name })
    const { restore: _, ...cluster } = loadCluster(keyspace)
    storeCluster(keyspace, note === null ? cluster : { ...cluster, restore: { note, holdsClients } })
    return json({})
  },
)

/** Answers the restore that is under way, or null: copies of the register are not used for that, because they may be old. */
const findRestore = define<object>(
  'META.RESTORE.FIND',
  {},
  keyspace => json(loadCluster(keyspace).restore ?? null),
  'read',
)

/** What writes a backup back, and what looks whether there is room for one. */
const restoring: ReadonlySet<string> = new Set([
  'KEY.LOAD',
  'KEY.RAISE',
  'GEO.SAVE',
  'GEO.FENCE.CREATE',
  'GEO.FENCE.DELETE',
  'GROUP.RESET',
  'DBSIZE',
  'PING',
])

/** Throws RESTORING. */
export function refuseWhileRestoring(register: Pick<Register, 'restore'> | null, command: string): void {
  if (register?.restore?.holdsClients === true && !restoring.has(command.toUpperCase()))
    throw new RoundhouseError('RESTORING', {})
}

const shape: Shape<BackupRecord> = {
  ...{ nodeId: text, startedMs: id, finishedMs: id, keys: id, records: id, bytes: id, error: text },
  directory: value => typeof value === 'string' && value.length <= 4_096,
}

const noteBackup = define<BackupRecord>('META.BACKUP', shape, (keyspace, backup) => {
  const cluster: ClusterRow = loadCluster(keyspace)
  const backups = [backup, ...(cluster.backups ?? [])]
  const complete = backups.find(each => each.error === '')
  const kept = backups.slice(0, limits.backupsMax)
  if (complete !== undefined && !kept.includes(complete)) kept[kept.length - 1] = complete
  storeCluster(keyspace, { ...cluster, backups: kept })
  return json({})
})

export const backupCommands: readonly Command[] = [...[restore, noteBackup].map(ofLevel3), findRestore]
