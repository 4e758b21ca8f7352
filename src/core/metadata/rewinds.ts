/**
 * The phases of a rewind, which is a restore that also deletes what its backup lacks (docs/internals/rewind.md).
 *
 * Invariant: a shard is held only while the metadata has a rewind with its number or a higher one, so `status` can always tell why
 * clients are rejected. A rewind therefore starts here before any shard is held, and ends here after all are released.
 */
import { RoundhouseError } from '../../base/errors.ts'
import type { Command } from '../commands/command.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { rejectWhileSwitching } from './doubling.ts'
import { pastLostIds } from './lost-ids.ts'
import type { RewindRecord } from './metadata.ts'
import { isNote, removeRestore } from './restore-record.ts'
import { define, flag, id, json, list, loadCluster, optional, storeCluster, text } from './rows.ts'
import { StreamCatalog } from './stream-catalog.ts'

export interface StartRewind extends Pick<RewindRecord, 'selection' | 'resumeCommand'> {
  readonly restoreId: string
  readonly note: string
}

export interface ChangeRewind extends Pick<RewindRecord, 'undoCommand'> {
  readonly restoreId: string
  readonly undoMs: number
}

export interface EndRewind {
  readonly restoreId: string
  /** The request must fail while the rewind is changing data. */
  readonly ifUnchanged: boolean
}

const isCommand = list(isNote)

/** Returns the rewind. One that has changed data can be replaced only by a rewind of the same data, such as its undo. */
const start = define<StartRewind>(
  'META.REWIND.START',
  { restoreId: text, note: isNote, selection: text, resumeCommand: isCommand },
  (keyspace, { restoreId, note, selection, resumeCommand }) => {
    const cluster = loadCluster(keyspace)
    const earlier = cluster.restore?.rewind
    if (earlier !== undefined && cluster.restore!.id === restoreId) return json(earlier)
    rejectWhileSwitching(cluster)
    const isChanging = earlier?.phase === 'changing'
    // Canceling the rewind would expose what that restore has left.
    if (cluster.restore !== undefined && earlier === undefined)
      throw new RoundhouseError('RESTORE_UNFINISHED', { isRewind: false })
    if (earlier?.phase === 'releasing' || (isChanging && earlier.selection !== selection))
      throw new RoundhouseError('RESTORE_UNFINISHED', { isRewind: true })
    new StreamCatalog(keyspace, 'staged').clear()
    const number = pastLostIds(keyspace, (cluster.rewinds ?? 0) + 1)
    // The state at this moment is a mix, so the time that undoes the earlier rewind must undo this one too.
    const kept = isChanging ? earlier : { phase: 'holding' as const }
    const rewind: RewindRecord = { ...kept, number, selection, resumeCommand, seenMs: keyspace.nowMs }
    const restore = { note, holdsClients: true, id: restoreId, rewind }
    storeCluster(keyspace, { ...cluster, rewinds: number, restore })
    return json(rewind)
  },
)

/** Returns the rewind. The first request decides the time that undoes it. */
const change = define<ChangeRewind>(
  'META.REWIND.CHANGE',
  { restoreId: text, undoMs: id, undoCommand: optional(isCommand) },
  (keyspace, { restoreId, undoMs, undoCommand }) => {
    const rewind = loadRewind(keyspace, restoreId)
    // A rewind that was canceled must not start to delete: some shards may serve clients already.
    if (rewind === undefined || rewind.phase === 'releasing') throw new RoundhouseError('RESTORE_ENDED', {})
    if (rewind.phase === 'changing') return json(rewind)
    // A roll-forward to that time must leave out the streams that the rewind publishes and deletes.
    if (keyspace.nowMs <= undoMs)
      throw new RoundhouseError('NOT_READY', { why: 'the clock of the meta shard is behind' })
    return json(storeRewind(keyspace, { ...rewind, phase: 'changing', undoMs, undoCommand }))
  },
)

/** Returns the number whose holds must be released, or 0. From here on, the rewind changes nothing, and no other replaces it. */
const release = define<EndRewind>(
  'META.REWIND.RELEASE',
  { restoreId: text, ifUnchanged: flag },
  (keyspace, { restoreId, ifUnchanged }) => {
    // A forced recovery may have lost the record of a rewind that holds the shards.
    if (loadCluster(keyspace).restore?.rewind === undefined)
      return json(Math.max(0, pastLostIds(keyspace, 0) - 1))
    const rewind = loadRewind(keyspace, restoreId)
    if (rewind === undefined) throw new RoundhouseError('RESTORE_ENDED', {})
    if (ifUnchanged && rewind.phase === 'changing')
      throw new RoundhouseError('RESTORE_UNFINISHED', { isRewind: true })
    new StreamCatalog(keyspace, 'staged').clear()
    return json(storeRewind(keyspace, { ...rewind, phase: 'releasing' }).number)
  },
)

const end = define<EndRewind>(
  'META.REWIND.END',
  { restoreId: text, ifUnchanged: flag },
  (keyspace, { restoreId }) => {
    if (loadRewind(keyspace, restoreId)?.phase === 'releasing') removeRestore(keyspace)
    return json({})
  },
)

function loadRewind(keyspace: Keyspace, restoreId: string): RewindRecord | undefined {
  const { restore } = loadCluster(keyspace)
  return restore?.id === restoreId ? restore.rewind : undefined
}

function storeRewind(keyspace: Keyspace, rewind: RewindRecord): RewindRecord {
  const cluster = loadCluster(keyspace)
  storeCluster(keyspace, { ...cluster, restore: { ...cluster.restore!, rewind } })
  return rewind
}

export const rewindCommands: readonly Command[] = [start, change, release, end].map(command => ({
  ...command,
}))
