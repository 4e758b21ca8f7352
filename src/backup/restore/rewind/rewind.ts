/**
 * Makes the selected data exactly what a backup has: a restore with `--overwrite` that also deletes the rest, while all clients
 * are held. docs/internals/rewind.md has the steps and the safety argument. Every step can be repeated.
 */
import { archiveLagMsMax, archiveText } from '../../../base/api/health/archives.ts'
import { rewindRenewalMs } from '../../../base/api/health/rewinds.ts'
import { bytesOfJson } from '../../../base/api/json/bytes.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { fromLatin1 } from '../../../base/lib/bytes.ts'
import { pause } from '../../../base/lib/clock.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { Filter } from '../filter.ts'
import { digestOf, isOf, type Note, newNote, parseNote } from '../note.ts'
import { type Restored, type RestoreOptions, restore } from '../restore.ts'
import type { StreamsSource } from '../streams/ports.ts'
import type { Archive, Held, RewindTarget, Undo } from './ports.ts'

export interface RewindOptions extends RestoreOptions {
  /** The arguments of the command that resumes this rewind. */
  readonly resumeCommand: readonly string[]
  /** The archives that must have the moment before the first change. If there are none, the rewind cannot be undone. */
  readonly archives: readonly Archive[]
  /** Returns the arguments of the command that rewinds the same data to that moment. */
  readonly undoCommandOf: (undoMs: number) => string[]
  /** Called while the clients are held and no run has changed anything. It cancels the rewind by throwing. */
  readonly check: () => Promise<void>
  /** Called before this run changes anything. */
  readonly onConfirmed: (undo: Undo) => void
}

export interface Rewound {
  readonly report: Restored
  readonly deletedStreams: readonly string[]
  readonly undo: Undo
}

/** Clients wait meanwhile. An archive that works needs a few seconds. */
const archiveWaitMsMax = 30_000
const pollMs = 100
const callsAtOnce = 8

/** The archives from which the present will be restorable. */
export const workingArchives = (archives: readonly Archive[]) =>
  archives.filter(({ state, lagMs, error }) => state === 'covered' && lagMs < archiveLagMsMax && error === '')

/** Identifies the data that a rewind changes. */
export const selectionOf = ({ prefixes, streams, database, hasKeys = false }: RestoreOptions) =>
  digestOf([prefixes.toSorted(), streams.toSorted(), database ?? null, hasKeys])

/** Whether the cluster's note is that of this rewind. */
export const isNoteOf = (text: string, { manifest }: StreamsSource, options: RestoreOptions) =>
  isOf(parseNote(text), manifest, { ...options, isRewind: true })

export async function rewind(
  source: StreamsSource,
  target: RewindTarget,
  options: RewindOptions,
): Promise<Rewound> {
  const { storage, manifest } = source
  const earlier = await target.readNote()
  const extendedToMs = options.extendsTtl ? (await target.images.describe()).timeMs || Date.now() : null
  const note: Note = {
    ...newNote(manifest, { ...options, isRewind: true }, extendedToMs),
    ...(isNoteOf(earlier, source, options) ? parseNote(earlier) : {}),
  }
  const restoreId = note.nonce
  const filter = new Filter({ ...options, auditStream: await target.auditStream() })
  /** Throws RESTORE_ENDED once the rewind is canceled, replaced, or completed by another run. */
  const renew = () =>
    target.writeNote({
      text: JSON.stringify(note),
      restoreId,
      continues: true,
      holdsClients: true,
      replaced: [],
    })
  // `status` tells a running rewind from an interrupted one by these writes.
  const renewing = setInterval(() => renew().catch(() => {}), rewindRenewalMs)
  // No hold guards these deletions, and a run that was suspended must not delete what clients have created since the release.
  const deleteEach = <Item>(items: readonly Item[], remove: (item: Item) => Promise<unknown>) =>
    inParallel(items, 1, item => renew().then(() => remove(item)))
  try {
    const { held, confirmed } = await prepare(source, target, options, note, filter).catch(async error => {
      // This fails if a run has changed anything, and the clients then stay held.
      await target.endRewind(restoreId, true).catch(() => {})
      throw error
    })
    options.onConfirmed(confirmed)
    // The restore creates the backup's fences once the geo objects and streams are in place.
    await deleteEach(filter.isAll ? await target.fences() : [], ({ namespace, fence }) =>
      target.run('GEO.FENCE.DELETE', [bytesOfJson(namespace)!, fence]),
    )
    const saved = new Set(manifest.streams.map(({ name }) => name))
    const deletedStreams = (await selectedStreams(target, filter)).filter(name => !saved.has(name))
    await deleteEach(deletedStreams, name => target.deleteStream(name))
    const report = await restore(storage, manifest, target, {
      ...options,
      rule: 'overwrite',
      rewind: { note, number: Number(held.number), databases: held.databases },
    })
    const unused = filter.isAll ? await unusedGroups(target) : []
    await renew()
    await inParallel(unused, callsAtOnce, name => target.run('GROUP.DELETE', [fromLatin1(name), 'FORCE']))
    await target.endRewind(restoreId, false)
    return { report, deletedStreams, undo: confirmed }
  } finally {
    clearInterval(renewing)
  }
}

/** Holds the clients, and checks all that can make the rewind fail, before anything is changed. */
async function prepare(
  { storage, manifest }: StreamsSource,
  target: RewindTarget,
  options: RewindOptions,
  note: Note,
  filter: Filter,
): Promise<{ held: Held; confirmed: Undo }> {
  const restoreId = note.nonce
  const held = await target.startRewind({
    restoreId,
    note: JSON.stringify(note),
    selection: selectionOf(options),
    resumeCommand: [...options.resumeCommand],
  })
  const isUnchanged = held.rewind!.phase === 'holding'
  if (isUnchanged) await options.check()
  const hasUndo = options.archives.length > 0 && isUnchanged
  const behind = hasUndo ? await awaitArchives(target, options, held.timeMs) : null
  if (behind !== null)
    throw new RoundhouseError('BACKUP', {
      directory: storage.path,
      why: `nothing was changed, because the archive ${behind.archiveId} has not reached the present (${archiveText(behind)}), so the rewind could not be undone`,
    })
  const saved = manifest.streams.flatMap(({ name }) => filter.stream(name) ?? [])
  const confirmed = await target.confirmRewind({
    restoreId,
    undoMs: held.timeMs,
    undoCommand: hasUndo ? options.undoCommandOf(Number(held.timeMs)) : [],
    databases: held.databases.filter(each => filter.hasKeysIn(each)),
    geoObjects: filter.hasAllKeys,
    // The list omits the streams on which the caller has no right.
    streams: [
      ...new Set([...(filter.isAll ? ['*'] : []), ...saved, ...(await selectedStreams(target, filter))]),
    ],
  })
  return { held, confirmed }
}

/** A group that is newer than the backup has lost its offsets with the old streams. */
async function unusedGroups(target: RewindTarget): Promise<string[]> {
  const list = async (...stream: string[]) =>
    ((await target.run('GROUP.LIST', stream)) as Buffer[][]).map(([name]) => name!.toString('latin1'))
  const ids = [...(await target.streams()).values()]
  const used = new Set((await inParallel(ids, callsAtOnce, id => list(String(id)))).flat())
  return (await list()).filter(name => !used.has(name))
}

async function selectedStreams(target: RewindTarget, filter: Filter): Promise<string[]> {
  return [...(await target.streams()).keys()].filter(name => filter.stream(name) !== null)
}

/** Returns an archive that has not stored everything through this time soon enough, or null. */
async function awaitArchives(
  target: RewindTarget,
  { archives, signal }: RewindOptions,
  timeMs: bigint,
): Promise<Archive | null> {
  const untilMs = performance.now() + archiveWaitMsMax
  for (; ; await pause(pollMs, signal)) {
    signal.throwIfAborted()
    const current = await target.archives()
    const behind = archives
      .map(before => current.find(({ archiveId }) => archiveId === before.archiveId) ?? before)
      .find(({ state, throughMs = 0n }) => state !== 'covered' || throughMs <= timeMs)
    if (behind === undefined || performance.now() > untilMs) return behind ?? null
  }
}
