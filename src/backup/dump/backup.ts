import { mkdir, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { hasCode, isError, RoundhouseError } from '../../errors.ts'
import { programVersion } from '../../lib/version.ts'
import type { StateStore } from '../../shard/ports.ts'
import {
  filesOf,
  finishedManifest,
  type Manifest,
  manifestName,
  type RangeEntry,
  readManifest,
  type ShardEntry,
  type StreamEntry,
  unfinishedName,
  writeManifest,
} from '../format/manifest.ts'
import { writeRanges } from '../format/record-ranges.ts'
import { checkFiles, takeOver, writeLines } from '../format/shard-file.ts'
import { clockOf, densePartitions, dump, everything, revisionOf } from './dump.ts'
import type { Pace } from './pace.ts'
import { type CopyOfShard, Puller, type ReadCopy } from './pull.ts'
import { maySplitTransaction } from './transactions.ts'

/** What a backup needs from the cluster. */
export interface BackupSource {
  readonly clusterId: string
  readonly shardCount: number
  /** Holds writes briefly to find one consistent point in all shards. */
  takeBarrier(): Promise<{ readonly shards: readonly ShardBarrier[]; readonly heldMs: number }>
  /** The copy contains every write acknowledged before the call. With `barrier`, it is the shard as of that barrier. */
  copy(shard: number, barrier: ShardBarrier | null): Promise<CopyOfShard>
  readonly read: ReadCopy
  /** The revision of the shard's last entry of any kind. It covers every write acknowledged before the call. */
  revisionOf(shard: number): Promise<number>
  drop(copy: CopyOfShard): Promise<void>
  streams(): Promise<readonly StreamEntry[]>
}

/** A shard's position at a barrier. */
interface ShardBarrier {
  readonly node: string
  readonly index: number
}

export interface BackupRun {
  readonly directory: string
  readonly openState: (directory: string) => Promise<StateStore>
  readonly signal: AbortSignal
  /**
   * Copies all shards as of one moment. Writes are held briefly, and an interrupted backup starts over. A backup that
   * meets a transaction across shards does this in any case.
   */
  readonly hasBarrier: boolean
  /** An earlier complete backup, from which unchanged shards and record files are reused. */
  readonly since: string | null
  /** A local directory for the shard copies being read. Defaults to a subdirectory of `directory`. */
  readonly work?: string
  readonly pace: Pace
  readonly onProgress: (shards: readonly ShardEntry[]) => void
  /** Called with the name of each finished file, one at a time. The manifest comes last. */
  readonly onFile?: (name: string) => Promise<void>
}

interface Earlier {
  readonly directory: string
  readonly shards: ReadonlyMap<number, ShardEntry>
}

/** An interrupted backup can be resumed for this long, so that the shards of a backup are roughly the same age. */
const resumeMsMax = 3_600_000
/** While one shard is fetched, the others write their checkpoints. */
const shardsAtOnce = 4
const workName = 'work'
/** The most barriers that one backup tries. */
const barriersMax = 3

/** A shard's copy may have only part of a transaction across shards. */
class SplitTransaction extends Error {}

/**
 * Writes a backup into a directory. Copies from different moments can disagree about a transaction across shards, so a
 * backup that meets one starts over with a barrier.
 */
export async function backUp(source: BackupSource, run: BackupRun): Promise<Manifest> {
  if (!run.hasBarrier)
    try {
      return await writeBackup(source, run)
    } catch (error) {
      if (!(error instanceof SplitTransaction)) throw error
    }
  for (let barriers = 1; ; barriers++)
    try {
      return await writeBackup(source, { ...run, hasBarrier: true })
    } catch (error) {
      const isLost = hasCode(error, 'NO_SUCH_TRANSFER')
      if (!isLost && !(error instanceof SplitTransaction)) throw error
      if (barriers < barriersMax) continue
      const why = isLost
        ? `nodes could not keep the shards as of a barrier until they were copied (${error.message}); retry when the write load is lower`
        : 'transactions across shards were still in progress at each barrier; retry when all nodes are reachable'
      throw new RoundhouseError('BACKUP', { directory: run.directory, why })
    }
}

/**
 * Writes the shards one by one, each as of one committed entry. The stream catalog is read last, so
 * every partition has its stream. The manifest is written last, so a directory that has one is complete.
 */
async function writeBackup(source: BackupSource, run: BackupRun): Promise<Manifest> {
  const { directory, signal } = run
  const earlier = run.since === null ? null : await earlierOf(source, run.since)
  const { started, shards, start_revisions: resumed } = await start(source, directory, run.hasBarrier)
  const barrier = run.hasBarrier ? await source.takeBarrier() : null
  const start_revisions = barrier === null ? (resumed ?? (await revisionsOf(source))) : null
  const { clusterId: cluster_id, shardCount: shard_count } = source
  const facts = {
    format: 2,
    version: programVersion(),
    cluster_id,
    shard_count,
    started,
    held_ms: barrier?.heldMs ?? null,
    ...(start_revisions === null ? {} : { start_revisions }),
  } as const
  const done = new Map(shards.map(each => [each.shard, each]))
  const inOrder = () => [...done.values()].sort((one, other) => one.shard - other.shard)
  const { work = join(directory, workName) } = run
  await rm(work, { recursive: true, force: true })
  await mkdir(work, { recursive: true, mode: 0o700 })
  const puller = new Puller(await run.openState(work), work)
  try {
    run.onProgress(inOrder())
    const waiting = Array.from({ length: shard_count }, (_, shard) => shard).filter(each => !done.has(each))
    // Progress is written sequentially, so a later list always includes an earlier one.
    let noting = Promise.resolve()
    const failed = new AbortController()
    const either = AbortSignal.any([signal, failed.signal])
    const ofAll = { ...run, signal: either }
    const take = async () => {
      for (let shard = waiting.shift(); shard !== undefined; shard = waiting.shift()) {
        either.throwIfAborted()
        const moment = {
          barrier: barrier?.shards[shard] ?? null,
          startRevision: start_revisions?.[shard] ?? null,
        }
        const entry =
          (barrier === null ? await unchanged(source, earlier, shard, ofAll) : null) ??
          (await backUpShard(source, puller, ofAll, shard, moment, earlier))
        done.set(shard, entry)
        run.onProgress(inOrder())
        noting = noting.then(async () => {
          const shards = inOrder()
          await writeManifest(directory, unfinishedName, { ...facts, finished: null, streams: [], shards })
          for (const { file } of filesOf(entry)) await run.onFile?.(file)
        })
        await noting
      }
    }
    const takers = Array.from({ length: shardsAtOnce }, () =>
      take().catch(error => {
        if (!failed.signal.aborted) failed.abort(error)
      }),
    )
    await Promise.all(takers)
    if (failed.signal.aborted) throw failed.signal.reason
  } finally {
    await puller.close()
  }
  const finished = new Date().toISOString()
  const manifest = { ...facts, finished, streams: await source.streams(), shards: inOrder() }
  // An interrupted run may have split a shard's records at different offsets.
  const retained = new Set([unfinishedName, ...manifest.shards.flatMap(filesOf).map(({ file }) => file)])
  for (const name of await readdir(directory))
    if (isOurs(name) && !retained.has(name)) await rm(join(directory, name))
  await writeManifest(directory, manifestName, manifest)
  await run.onFile?.(manifestName)
  await rm(join(directory, unfinishedName), { force: true })
  return manifest
}

function revisionsOf(source: BackupSource): Promise<number[]> {
  return Promise.all(Array.from({ length: source.shardCount }, (_, shard) => source.revisionOf(shard)))
}

/** Throws BACKUP or CORRUPT. */
async function earlierOf({ clusterId, shardCount }: BackupSource, directory: string): Promise<Earlier> {
  const { cluster_id, shard_count, shards } = await finishedManifest(directory)
  if (cluster_id !== clusterId || shard_count !== shardCount)
    throw new RoundhouseError('BACKUP', { directory, why: 'it contains a backup of another cluster' })
  return { directory, shards: new Map(shards.map(each => [each.shard, each])) }
}

/** Reuses the shard's files from the earlier backup. Returns null if the shard has changed or a file is damaged. */
async function unchanged(
  source: BackupSource,
  earlier: Earlier | null,
  shard: number,
  { directory, signal }: BackupRun,
): Promise<ShardEntry | null> {
  const old = earlier?.shards.get(shard)
  if (old === undefined || (await source.revisionOf(shard)) !== old.revision) return null
  for (const file of filesOf(old))
    if (!(await takeOver(earlier!.directory, file, directory, signal))) return null
  return old
}

/** Accepts a new directory, or one with an interrupted backup of this cluster, which is resumed if it is recent. */
async function start(
  { clusterId, shardCount }: BackupSource,
  directory: string,
  hasBarrier: boolean,
): Promise<Pick<Manifest, 'started' | 'shards' | 'start_revisions'>> {
  const reject = (why: string) => new RoundhouseError('BACKUP', { directory, why })
  await mkdir(directory, { recursive: true, mode: 0o700 }).catch((error: Error) => {
    throw reject(error.message)
  })
  const names = await readdir(directory)
  if (names.includes(manifestName))
    throw reject('it already contains a complete backup; choose a new directory')
  const unfinished = await readManifest(directory, unfinishedName).catch((error: unknown) => {
    if (isError(error, 'CORRUPT')) return null
    throw error
  })
  const fresh = { started: new Date().toISOString(), shards: [] }
  if (unfinished === null) {
    if (names.some(name => name !== workName && !isOurs(name)))
      throw reject('it contains other files; choose a new directory')
    return fresh
  }
  if (unfinished.cluster_id !== clusterId || unfinished.shard_count !== shardCount)
    throw reject('it contains an unfinished backup of another cluster; choose a new directory')
  const isOld = Date.now() - Date.parse(unfinished.started) > resumeMsMax
  const { started, start_revisions } = unfinished
  if (isOld || hasBarrier || start_revisions === undefined) return fresh
  const signal = new AbortController().signal
  const retained: ShardEntry[] = []
  for (const shard of unfinished.shards)
    await checkFiles(directory, shard, signal).then(
      () => retained.push(shard),
      // A damaged shard is written again.
      () => undefined,
    )
  return { started, shards: retained, start_revisions }
}

/** Whether a file with this name can be part of a backup. */
export const isOurs = (name: string) =>
  /^((shard-\d{4}|records(-\d+){3})\.jsonl\.gz|unfinished\.json|manifest\.json)(\.new)?$/.test(name)

async function backUpShard(
  source: BackupSource,
  puller: Puller,
  { directory, signal, pace }: BackupRun,
  shard: number,
  {
    barrier,
    startRevision,
  }: { readonly barrier: ShardBarrier | null; readonly startRevision: number | null },
  since: Earlier | null,
): Promise<ShardEntry> {
  await pace(0)
  const copy = await source.copy(shard, barrier)
  await pace(0)
  // The catalog is read after the copy, so it includes the stream of every partition in the copy.
  const streams = new Map((await source.streams()).map(({ id, name }) => [id, name]))
  const file = `shard-${String(shard).padStart(4, '0')}.jsonl.gz`
  let isDropped = false
  const drop = async () => {
    if (isDropped) return
    isDropped = true
    // A failure is harmless, because a node discards unread copies on its own.
    await source.drop(copy).catch(() => undefined)
  }
  try {
    return await puller.with(shard, copy, source.read, async rows => {
      await drop()
      if (maySplitTransaction(rows, startRevision)) throw new SplitTransaction()
      await pace(0)
      const earlier = since && { directory: since.directory, ranges: since.shards.get(shard)?.ranges ?? [] }
      const ranges: RangeEntry[] = []
      for (const partition of densePartitions(rows, streams))
        ranges.push(...(await writeRanges(partition, { directory, signal, pace, earlier })))
      const counts = { keys: 0, places: 0, records: 0, groups: 0 }
      const written = await writeLines(
        directory,
        file,
        dump(rows, streams, counts, everything, ranges),
        signal,
        pace,
      )
      const time = new Date(clockOf(rows)).toISOString()
      return {
        shard,
        file,
        ...written,
        index: copy.index,
        revision: revisionOf(rows),
        time,
        ...counts,
        ranges,
      }
    })
  } finally {
    await drop()
  }
}

/** Returns the error of each shard that has a damaged file. */
export async function verifyBackup(
  directory: string,
  manifest: Manifest,
  signal: AbortSignal,
  onProgress: (done: number) => void,
): Promise<ReadonlyMap<number, string>> {
  const damaged = new Map<number, string>()
  for (const [i, entry] of manifest.shards.entries()) {
    onProgress(i)
    await checkFiles(directory, entry, signal).catch((error: Error) => {
      signal.throwIfAborted()
      damaged.set(entry.shard, error.message)
    })
  }
  return damaged
}
