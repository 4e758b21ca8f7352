/** Turns a moment of an archive into a temporary physical backup, which `restore` and `export` read like any other. */

import { pause } from '../../base/lib/clock.ts'
import { inParallel } from '../../base/lib/in-parallel.ts'
import { installCopy } from '../dump/pull.ts'
import { copiesOf, limitsField, type Manifest, sizeOf, streamEntryOf } from '../format/manifest.ts'
import { isUnreadable } from '../objects/encryption.ts'
import type { Storage } from '../objects/storage.ts'
import { copyIn, readerOf } from '../restore/backup-reader.ts'
import type { StreamsSource } from '../restore/streams/ports.ts'
import { type TemporaryShards, withTemporaryShards } from '../restore/temporary-backup.ts'
import { requireTemporarySpace } from '../temporary-directory.ts'
import { archivedClusters } from './backup-list.ts'
import { readArchive } from './catalog.ts'
import { chooseMoment, isEmpty, type Moment, type MomentRequest, timeText } from './moment.ts'
import { paceOf } from './pace.ts'
import { RollForward } from './roll-forward.ts'
import type { Headers } from './survey.ts'

export interface RolledRequest extends Omit<MomentRequest, 'directory'> {
  readonly storage: Storage
  /** Selects one of several archives. */
  readonly clusterId?: string | undefined
  readonly signal: AbortSignal
  /** Called once if the archive has not reached the moment yet. */
  readonly onWait?: (msMax: number) => void
  /** See `Storage.patient`. */
  readonly onOutage?: (why: string) => void
  /** Called before the work starts, and again if damage leads to an earlier backup. */
  readonly onMoment: (moment: Moment) => void
  /** Called with the share of the archive that has been applied. */
  readonly onProgress?: (share: number) => void
}

/** How much later than its next round a running archive may reach the moment. */
const lateMsMax = 8_500
const pollsMax = 40
/** Saving a shard mostly waits for the disk and for other threads. */
const savesAtOnce = 4
/** Cluster time differs between nodes by far less. */
const heldBackMsMax = 5_000

/** Throws BACKUP, with the nearest times that can be restored. */
export async function withRolledBackup<Result>(
  request: RolledRequest,
  use: (source: StreamsSource) => Promise<Result>,
): Promise<Result> {
  let isRolled = false
  const attempt = (moment: Moment) => {
    request.onMoment(moment)
    requireTemporarySpace(copiesOf(moment.range.base.manifest).reduce((sum, copy) => sum + sizeOf(copy), 0))
    return withTemporaryShards(
      request.signal,
      shards => roll(moment, shards, request),
      source => {
        isRolled = true
        return use(source)
      },
    )
  }
  const moment = await findMoment(request, false)
  try {
    return await attempt(moment)
  } catch (error) {
    if (isRolled || !(isUnreadable(error) || (error as NodeJS.ErrnoException).code === 'ENOENT')) throw error
    return await attempt(await findMomentAgain(request, moment))
  }
}

/** Checking every byte either shows which times are left, or finds an earlier backup that leads to the same moment. */
async function findMomentAgain(request: RolledRequest, { atMs, archive }: Moment): Promise<Moment> {
  const find = (at: RolledRequest['at']) => findMoment({ ...request, at, clusterId: archive.clusterId }, true)
  try {
    return await find(atMs)
  } catch (error) {
    // The writer may have completed a backup meanwhile, and deleted the one that was being read.
    const latest = request.at === 'latest' ? await find('latest').catch(() => null) : null
    if (latest === null || latest.atMs < atMs) throw error
    return latest
  }
}

async function findMoment(request: RolledRequest, isThorough: boolean): Promise<Moment> {
  const { storage, at, clusterId, signal } = request
  const known = await archivedClusters(storage)
  if (clusterId !== undefined && !known.includes(clusterId))
    throw storage.rejection(
      `it has no archive of the cluster ${clusterId}, only of: ${known.join(', ') || 'none'}`,
    )
  const ids = clusterId === undefined ? known : [clusterId]
  const headers = ids.map((): Headers => new Map())
  const catchUpMsMax = paceOf(storage).idleMs + lateMsMax
  const untilMs = Date.now() + catchUpMsMax
  for (let polls = 0; ; await pause(catchUpMsMax / pollsMax, signal)) {
    signal.throwIfAborted()
    const archives = await Promise.all(
      ids.map((id, i) => readArchive(storage, id, { isThorough, signal, headers: headers[i]! })),
    )
    const mayReach = archives.some(({ chains }) => {
      const endMs = chains.at(-1)?.throughMs ?? 0
      return at !== 'latest' && at > endMs && at < untilMs && Date.now() - endMs < catchUpMsMax
    })
    if (!mayReach || isThorough || Date.now() > untilMs)
      return chooseMoment(archives, { ...request, directory: storage.path })
    if (polls++ === 0 && storage.store.isRemote) request.onWait?.(catchUpMsMax)
  }
}

async function roll(
  { atMs, archive, range }: Moment,
  { store, save }: TemporaryShards,
  { storage, signal, onProgress, onOutage = () => {}, clusterId }: RolledRequest,
): Promise<Manifest> {
  const { manifest } = range.base
  const copies = copiesOf(manifest)
  const states = copies.map(({ shard }) => store.open(shard + 1))
  const base = range.base.storage.patient(onOutage)
  await inParallel([...copies.entries()], base.store.isRemote ? savesAtOnce : 1, ([log, entry]) =>
    installCopy(states[log]!, entry.shard, copyIn(entry), readerOf(base, entry, signal)),
  )
  const rolling = new RollForward({
    atMs,
    states,
    store,
    storage: archive.storage.patient(onOutage),
    files: range.files,
    signal,
    onProgress: throughMs =>
      onProgress?.(Math.min(1, Math.max(0, throughMs - range.fromMs) / (atMs - range.fromMs || 1))),
  })
  await rolling.apply()
  if (rolling.heldBackMs < atMs - heldBackMsMax)
    throw storage.rejection(
      `a transaction depends on entries that the archive lacks; the nearest time that can be restored is ${timeText(rolling.heldBackMs - 1)}`,
    )
  const { undoMs = atMs } = rolling.metadata.restore?.rewind ?? {}
  if (undoMs < atMs)
    throw storage.rejection(
      `a rewind was in progress at ${timeText(atMs)}; the last time before it is ${timeText(undoMs)}`,
    )
  await rolling.complete()
  const { streams: catalog, level, databases } = rolling.metadata
  const streams = [...catalog.values()].map(streamEntryOf)
  const shards = await inParallel([...rolling.replicas.entries()], savesAtOnce, ([shard, replica]) =>
    save(shard, streams, replica),
  )
  const { archive: _, start_revisions: __, database_limits: ___, ...facts } = manifest
  const time = timeText(atMs)
  const rolled = {
    ...facts,
    feature_level: level,
    shard_count: shards.length,
    started: time,
    finished: time,
    held_ms: null,
    ...limitsField(databases),
    streams,
    shards,
  }
  // The time may be from after the loss of the cluster that was meant.
  const others = (await archivedClusters(storage)).filter(id => id !== archive.clusterId)
  if (clusterId === undefined && others.length > 0 && isEmpty(rolled))
    throw storage.rejection(
      `the cluster ${archive.clusterId} had no data at ${time}; --cluster ID selects the archive of ${others.join(' or ')}`,
    )
  return rolled
}
