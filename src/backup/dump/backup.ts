import { mkdir, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { isError, RoundhouseError } from '../../errors.ts'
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

/** The cluster, as a backup needs it. */
export interface BackupSource {
  readonly clusterId: string
  readonly shardCount: number
  /** One moment for all shards. */
  cut(): Promise<{ readonly shards: readonly ShardCut[]; readonly heldMs: number }>
  /** All that was acknowledged before the call is in the copy; with `cut` the shard is as it was then. */
  copy(shard: number, cut: ShardCut | null): Promise<CopyOfShard>
  readonly read: ReadCopy
  /** That of the last entry of a shard, whatever it was; all that was acknowledged before the call counts. */
  revisionOf(shard: number): Promise<number>
  drop(copy: CopyOfShard): Promise<void>
  streams(): Promise<readonly StreamEntry[]>
}

/** As the cluster names it. */
interface ShardCut {
  readonly node: string
  readonly index: number
}

export interface BackupRun {
  readonly directory: string
  readonly openState: (directory: string) => Promise<StateStore>
  readonly signal: AbortSignal
  /** All shards as of one moment: writes are held for it, and an interrupted backup starts over. */
  readonly isCut: boolean
  /** A complete backup: files of shards that have not changed since, and of records, are taken from there. null: there is none. */
  readonly since: string | null
  /** For copies of shards that are being read, on a disk of this machine; absent: in `directory`. */
  readonly work?: string
  readonly pace: Pace
  readonly onProgress: (shards: readonly ShardEntry[]) => void
  /** Gets the name of each file that is finished, the manifest's last, one after another. */
  readonly onFile?: (name: string) => Promise<void>
}

interface Earlier {
  readonly directory: string
  readonly shards: ReadonlyMap<number, ShardEntry>
}

/** Shards done by a run that was interrupted are kept for so long: what is in a backup should be of one time, about. */
const resumeMsMax = 3_600_000
/** While one is fetched, others make their checkpoints. */
const shardsAtOnce = 4
const workName = 'work'

/**
 * Writes a backup into a directory, shard by shard, each as of one committed entry. The catalogue of streams is taken last, so
 * that no partition is without its stream; and the manifest is written last, so that a directory with one is whole.
 */
export async function backUp(source: BackupSource, run: BackupRun): Promise<Manifest> {
  const { directory, signal } = run
  const earlier = run.since === null ? null : await earlierOf(source, run.since)
  const { started, shards } = await begin(source, directory, run.isCut)
  const cut = run.isCut ? await source.cut() : null
  const { clusterId: cluster_id, shardCount: shard_count } = source
  const facts = {
    format: 2,
    version: programVersion(),
    cluster_id,
    shard_count,
    started,
    held_ms: cut?.heldMs ?? null,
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
    // One after the other: a later list has all that an earlier one had.
    let noting = Promise.resolve()
    const failed = new AbortController()
    const either = AbortSignal.any([signal, failed.signal])
    const ofAll = { ...run, signal: either }
    const take = async () => {
      for (let shard = waiting.shift(); shard !== undefined; shard = waiting.shift()) {
        either.throwIfAborted()
        const entry =
          (await unchanged(source, earlier, shard, ofAll)) ??
          (await backUpShard(source, puller, ofAll, shard, cut?.shards[shard] ?? null, earlier))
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
  // An interrupted run may have cut the records of a shard at other offsets.
  const kept = new Set([unfinishedName, ...manifest.shards.flatMap(filesOf).map(({ file }) => file)])
  for (const name of await readdir(directory))
    if (isOurs(name) && !kept.has(name)) await rm(join(directory, name))
  await writeManifest(directory, manifestName, manifest)
  await run.onFile?.(manifestName)
  await rm(join(directory, unfinishedName), { force: true })
  return manifest
}

/** Throws BACKUP, CORRUPT. */
async function earlierOf({ clusterId, shardCount }: BackupSource, directory: string): Promise<Earlier> {
  const { cluster_id, shard_count, shards } = await finishedManifest(directory)
  if (cluster_id !== clusterId || shard_count !== shardCount)
    throw new RoundhouseError('BACKUP', { directory, why: 'it has a backup of another cluster' })
  return { directory, shards: new Map(shards.map(each => [each.shard, each])) }
}

/** The shard as the earlier backup has it, with its files taken over; null: it has changed, or one of them is damaged. */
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

/** A new directory, or one that an interrupted backup of this cluster left less than an hour ago. */
async function begin(
  { clusterId, shardCount }: BackupSource,
  directory: string,
  isCut: boolean,
): Promise<Pick<Manifest, 'started' | 'shards'>> {
  const refuse = (why: string) => new RoundhouseError('BACKUP', { directory, why })
  await mkdir(directory, { recursive: true, mode: 0o700 }).catch((error: Error) => {
    throw refuse(error.message)
  })
  const names = await readdir(directory)
  if (names.includes(manifestName)) throw refuse('it has a whole backup already: name a new directory')
  const unfinished = await readManifest(directory, unfinishedName).catch((error: unknown) => {
    if (isError(error, 'CORRUPT')) return null
    throw error
  })
  const fresh = { started: new Date().toISOString(), shards: [] }
  if (unfinished === null) {
    if (names.some(name => name !== workName && !isOurs(name)))
      throw refuse('it has other files: name a new directory')
    return fresh
  }
  if (unfinished.cluster_id !== clusterId || unfinished.shard_count !== shardCount)
    throw refuse('it has an unfinished backup of another cluster: name a new directory')
  const isOld = Date.now() - Date.parse(unfinished.started) > resumeMsMax
  if (isOld || isCut || unfinished.held_ms !== null) return fresh
  const signal = new AbortController().signal
  const kept: ShardEntry[] = []
  for (const shard of unfinished.shards)
    await checkFiles(directory, shard, signal).then(
      () => kept.push(shard),
      // It is written again.
      () => undefined,
    )
  return { started: unfinished.started, shards: kept }
}

/** Whether a backup may have a file of that name. */
export const isOurs = (name: string) =>
  /^((shard-\d{4}|records(-\d+){3})\.jsonl\.gz|unfinished\.json|manifest\.json)(\.new)?$/.test(name)

async function backUpShard(
  source: BackupSource,
  puller: Puller,
  { directory, signal, pace }: BackupRun,
  shard: number,
  cut: ShardCut | null,
  since: Earlier | null,
): Promise<ShardEntry> {
  await pace(0)
  const copy = await source.copy(shard, cut)
  await pace(0)
  // After the copy: whatever stream has a partition in it was in the catalogue before.
  const streams = new Map((await source.streams()).map(({ id, name }) => [id, name]))
  const file = `shard-${String(shard).padStart(4, '0')}.jsonl.gz`
  let isDropped = false
  const drop = async () => {
    if (isDropped) return
    isDropped = true
    // A node drops unread copies by itself.
    await source.drop(copy).catch(() => undefined)
  }
  try {
    return await puller.with(shard, copy, source.read, async rows => {
      await drop()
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

/** What is wrong with the files that are damaged, by shard. */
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
