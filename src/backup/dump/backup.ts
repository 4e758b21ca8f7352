import { mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { hasCode, isTransient, RemoteError, RoundhouseError } from '../../base/errors.ts'
import { pause } from '../../base/lib/clock.ts'
import { sha256Hex } from '../../base/lib/digest.ts'
import { programVersion } from '../../base/lib/version.ts'
import { idleMsDefault } from '../../base/transfer/leases.ts'
import type { Part } from '../../base/transfer/parts.ts'
import type { StateStore } from '../../cluster/shard/ports.ts'
import { readHold } from '../../core/keyspace/hold.ts'
import type { RowStore } from '../../core/keyspace/rows/row-store.ts'
import { metaGroup } from '../../core/metadata/metadata.ts'
import { isRowsPart } from '../../storage/state/snapshots/snapshot-format.ts'
import { checkShards, takeOver } from '../format/checks.ts'
import {
  type BackupAges,
  copiesOf,
  filesOf,
  isPhysical,
  limitsField,
  linesFormat,
  type Manifest,
  manifestName,
  physicalFormat,
  type RangeEntry,
  type RecordedLimit,
  requireKnownLevel,
  type ShardEntry,
  type StreamEntry,
  shardName,
} from '../format/manifest.ts'
import { isOutOfSpace } from '../format/new-file.ts'
import { writeRanges } from '../format/record-ranges.ts'
import { writeLines } from '../format/shard-file.ts'
import { finishedManifest, readUnfinished, StepWriter, stepsAmong } from '../format/unfinished.ts'
import { finalNameOf } from '../objects/directory.ts'
import { StorageError } from '../objects/ports.ts'
import { isProbe, type Storage } from '../objects/storage.ts'
import type { Amounts } from '../progress.ts'
import { createTemporaryDirectory } from '../temporary-directory.ts'
import { densePartitions, dump, everything } from './dump.ts'
import { overlappingUploads } from './overlap.ts'
import type { Pace } from './pace.ts'
import { type CopyOfShard, Puller, type ReadCopy } from './pull.ts'
import { countsOf, positionOf } from './shard-facts.ts'
import { Tally } from './tally.ts'
import { maySplitTransaction } from './transactions.ts'
import { writeSnapshot } from './write-snapshot.ts'

/** What a backup needs from the cluster. */
export interface BackupSource {
  readonly clusterId: string
  shardCount(): Promise<number>
  /** Holds writes briefly to find one consistent point in all shards. */
  takeBarrier(): Promise<{ readonly shards: readonly ShardBarrier[]; readonly heldMs: number }>
  /**
   * The copy contains every write acknowledged before the call. With `barrier`, it is the shard as of that barrier. The call fails
   * unless the shard is one of `shardCount`, so a backup never mixes the shards from before and after a doubling.
   */
  copy(shard: number, barrier: ShardBarrier | null, shardCount: number): Promise<CopyOfShard>
  readonly read: ReadCopy
  /** The revision of the shard's last entry of any kind. It covers every write acknowledged before the call. */
  revisionOf(shard: number, shardCount: number): Promise<number>
  drop(copy: CopyOfShard): Promise<void>
  /** Includes every change that was acknowledged before the call. */
  streams(): Promise<readonly StreamEntry[]>
  databaseLimits?(): Promise<readonly RecordedLimit[]>
  featureLevel(): Promise<number>
}

/** A shard's position at a barrier. */
interface ShardBarrier {
  readonly node: string
  readonly index: number
}

export interface BackupRun {
  readonly storage: Storage
  /** Writes JSON lines, for which each shard is installed into such a store first. Null for a physical backup. */
  readonly openState: ((directory: string) => Promise<StateStore>) | null
  readonly signal: AbortSignal
  /**
   * Copies all shards as of one moment. Writes are held briefly, and an interrupted backup starts over. A backup that
   * meets a transaction across shards does this in any case.
   */
  readonly hasBarrier: boolean
  /** An earlier complete backup, from which unchanged shards and record files are reused. */
  readonly since: Storage | null
  /** The run of an archive that will roll this physical backup forward. */
  readonly archiveRun?: string | undefined
  readonly ages?: BackupAges
  /** The most shards that are copied at a time. */
  readonly shardsAtOnce?: number | undefined
  readonly pace: Pace
  readonly onProgress: (amounts: Amounts) => void
  /** Called with the name of each finished file, one at a time. The manifest comes last. */
  readonly onFile?: (name: string) => Promise<void>
}

interface Attempt extends BackupRun {
  readonly shardCount: number
}

interface Earlier extends Pick<Manifest, 'streams' | 'shards'> {
  readonly storage: Storage
}

/** An interrupted backup can be resumed for this long after its last progress, so that the shards of a backup are roughly the same age. */
export const resumeMsMax = 3_600_000
/** While one shard is fetched, the others write their checkpoints. */
const shardsAtOnce = 4
const workName = 'work'
/** The most barriers that one backup tries. */
const barriersMax = 3
const barrierPauseMs = 1_000
/** The most passes over the shards while restores publish streams. */
const passesMax = 3

/** A shard's copy may have only part of a transaction across shards. */
class SplitTransaction extends Error {}

/** Leaders move, shards double, and a node that restarts loses the copies that it holds. */
export const isRetriable = (error: unknown) => isTransient(error) || hasCode(error, 'NO_SUCH_TRANSFER')

export async function backUp(source: BackupSource, run: BackupRun): Promise<Manifest> {
  requireKnownLevel(run.storage.path, await source.featureLevel())
  try {
    return await writeConsistent(source, run)
  } catch (error) {
    if (!isOutOfSpace(error) || error instanceof RemoteError) throw error
    const cause = error instanceof StorageError ? error.facts.why : (error as Error).message
    const why = `there is no space for the backup (${cause}); free some and run it again`
    throw run.storage.rejection(why)
  }
}

/** Copies from different moments can disagree about a transaction across shards. The backup then starts over with a barrier. */
async function writeConsistent(source: BackupSource, run: BackupRun): Promise<Manifest> {
  if (!run.hasBarrier)
    try {
      return await writeAtOneCount(source, run)
    } catch (error) {
      if (!(error instanceof SplitTransaction)) throw error
    }
  for (let barriers = 1; ; barriers++)
    try {
      return await writeAtOneCount(source, { ...run, hasBarrier: true })
    } catch (error) {
      const isLost = hasCode(error, 'NO_SUCH_TRANSFER')
      if (!isLost && !(error instanceof SplitTransaction)) throw error
      // Two backups that have started at the same moment must not collide again.
      if (isLost) await pause(Math.random() * barrierPauseMs, run.signal)
      if (barriers < barriersMax) continue
      const why = isLost
        ? `nodes could not keep the shards as of a barrier until they were copied (${error.message}); retry when all nodes are running and the write load is lower`
        : 'transactions across shards were still in progress at each barrier; retry when all nodes are reachable'
      throw run.storage.rejection(why)
    }
}

/** A backup that meets a doubling starts over. That ends, because the count only rises. */
async function writeAtOneCount(source: BackupSource, run: BackupRun): Promise<Manifest> {
  const shardCount = await source.shardCount()
  return await writeBackup(source, { ...run, shardCount }).catch(async (error: unknown) => {
    if (!isRetriable(error) || (await source.shardCount().catch(() => 0)) <= shardCount) throw error
    return await writeAtOneCount(source, run)
  })
}

/**
 * Writes the shards one by one, each as of one committed entry. The stream catalog is read last, so
 * every partition has its stream. The manifest is written last, so a directory that has one is complete.
 */
async function writeBackup(source: BackupSource, run: Attempt, pass = 1): Promise<Manifest> {
  const { storage, shardCount: shard_count } = run
  const earlier = run.since === null ? null : await earlierOf(source, run, run.since)
  const restored = (await source.streams()).filter(each => each.restored)
  const { objects, folders } = await storage.list()
  const names = [...objects.map(({ name }) => name), ...folders]
  const { started, shards, start_revisions: resumed } = await start(source, run, names, restored)
  // Equal rows do not mean an equal position in the log, which an archive needs.
  const mayReuse = run.archiveRun === undefined && !restoredSince(earlier?.streams ?? [], restored)
  const barrier = run.hasBarrier ? await barrierOf(source, run.signal) : null
  if (barrier !== null && barrier.shards.length !== shard_count) throw new RoundhouseError('DOUBLING', {})
  const start_revisions = barrier === null ? (resumed ?? (await revisionsOf(source, shard_count))) : null
  const facts = {
    format: run.openState === null ? physicalFormat : linesFormat,
    version: programVersion,
    cluster_id: source.clusterId,
    shard_count,
    started,
    held_ms: barrier?.heldMs ?? null,
    ...(start_revisions === null ? {} : { start_revisions }),
  } as const
  const steps = new StepWriter(storage, names, { ...facts, finished: null, streams: restored })
  await steps.begin()
  await storage.remove(unusedAmong(names, shards).filter(name => stepsAmong([name]).length === 0))
  const done = new Map(shards.map(each => [each.shard, each]))
  const puller = run.openState && (await openPuller(storage, run.openState))
  const tally = new Tally(shard_count, run.onProgress)
  try {
    for (const entry of shards) tally.skip(entry)
    const waiting = Array.from({ length: shard_count }, (_, shard) => shard).filter(each => !done.has(each))
    let passing = Promise.resolve()
    const failed = new AbortController()
    const signal = AbortSignal.any([run.signal, failed.signal])
    const take = async (shard: number, onUploading: ShardRun['onUploading']) => {
      signal.throwIfAborted()
      const own = { ...run, signal, puller, earlier, mayReuse, tally, onUploading }
      const entry = await backUpShard(source, own, shard, barrier?.shards[shard], start_revisions?.[shard])
      done.set(shard, entry)
      steps.save(entry).catch((error: unknown) => failed.abort(error))
      passing = passing.then(async () => {
        for (const { file } of filesOf(entry)) await run.onFile?.(file)
      })
      await passing
    }
    // A caller that limits the shards has less memory to spare than time.
    const overlaps = storage.store.isRemote && run.shardsAtOnce === undefined
    await overlappingUploads(waiting, run.shardsAtOnce ?? shardsAtOnce, (shard, onUploading) =>
      take(shard, overlaps ? onUploading : undefined).catch((error: unknown) => {
        // The other shards stop too.
        failed.abort(error)
        throw failed.signal.reason
      }),
    )
  } catch (error) {
    // A process that takes over deletes the unfinished files of this one. The next step reports that.
    if (error instanceof StorageError && error.reason === 'ENOENT') await steps.save()
    throw error
  } finally {
    await steps.settled()
    await puller?.close()
  }
  const ofMeta = { ...run, puller, earlier: null, mayReuse: false, tally: new Tally(1, () => {}) }
  const copyMeta = () => backUpShard(source, ofMeta, metaGroup)
  const archive = run.archiveRun === undefined ? null : { run: run.archiveRun, meta: await copyMeta() }
  const finished = new Date().toISOString()
  // The level never decreases, so no copy has rows of a higher one.
  const level = run.openState === null ? { feature_level: await source.featureLevel() } : {}
  const manifest = {
    ...facts,
    ...level,
    finished,
    streams: await source.streams(),
    ...limitsField(await source.databaseLimits?.()),
    shards: [...done.values()].sort((one, other) => one.shard - other.shard),
    ...(archive && { archive }),
    ...(run.ages && { ages: run.ages }),
  }
  const missed = restoredSince(restored, manifest.streams)
  if (missed !== undefined) {
    if (pass < passesMax) return await writeBackup(source, run, pass + 1)
    const why = `a restore published the stream ${missed.name} while the shards were copied; retry when it has ended`
    throw storage.rejection(why)
  }
  // This fails if another writer has taken over, and may have replaced files.
  await steps.save()
  const written = await storage.names()
  if (run.onFile === undefined) requireAll(storage, written, copiesOf(manifest))
  await steps.complete(manifest)
  await run.onFile?.(manifestName)
  // The backup is complete, also in a bucket that forbids deletions.
  await storage.remove(unusedAmong(written, copiesOf(manifest))).catch(() => {})
  return manifest
}

/** Waits for as long as another backup is reading at its own barrier. */
async function barrierOf(source: BackupSource, signal: AbortSignal): ReturnType<BackupSource['takeBarrier']> {
  for (;;)
    try {
      return await source.takeBarrier()
    } catch (error) {
      if (!hasCode(error, 'BARRIER_IN_USE')) throw error
      await pause(barrierPauseMs, signal)
      signal.throwIfAborted()
    }
}

const fileNamesOf = (shards: readonly ShardEntry[]) => shards.flatMap(filesOf).map(({ file }) => file)

function unusedAmong(names: readonly string[], shards: readonly ShardEntry[]): string[] {
  const used = new Set([manifestName, ...fileNamesOf(shards)])
  return names.filter(name => isOurs(name) && !used.has(name))
}

function requireAll(storage: Storage, names: readonly string[], shards: readonly ShardEntry[]): void {
  const present = new Set(names)
  const lost = fileNamesOf(shards).find(name => !present.has(name))
  if (lost === undefined) return
  const why = `${lost} was deleted while the backup was being written; run it again`
  throw storage.rejection(why)
}

/** The shards are installed on the backup's own disk, unless that would leave them there unencrypted. */
async function openPuller(
  { store, keys, path }: Storage,
  openState: (directory: string) => Promise<StateStore>,
) {
  const isBeside = !store.isRemote && keys.current === null
  const work = isBeside ? join(path, workName) : await createTemporaryDirectory('backup')
  await rm(work, { recursive: true, force: true })
  await mkdir(work, { mode: 0o700 })
  return new Puller(await openState(work), work)
}

/**
 * Finds a stream that a restore has published between two readings of the catalog. Any other stream starts empty, so every
 * copy has a state that it really had. A restored one appears with its records and offsets, and only the copies that are
 * made afterward are sure to have them: an earlier one may precede the loads, and JSON lines omit a staged stream.
 */
function restoredSince(before: readonly StreamEntry[], now: readonly StreamEntry[]): StreamEntry | undefined {
  // The manifest of an earlier release marks no stream, and may lack records of one that it lists.
  const known = new Set(before.flatMap(({ id, restored }) => (restored ? [id] : [])))
  return now.find(({ id, restored }) => restored && !known.has(id))
}

function revisionsOf(source: BackupSource, shardCount: number): Promise<number[]> {
  return Promise.all(Array.from({ length: shardCount }, (_, shard) => source.revisionOf(shard, shardCount)))
}

const hasSameForm = ({ format, shard_count }: Manifest, run: Attempt) =>
  isPhysical(format) === (run.openState === null) && shard_count === run.shardCount

/** Returns null if only one of the two backups is physical, or the shards have doubled. Throws BACKUP or CORRUPT. */
async function earlierOf(source: BackupSource, run: Attempt, storage: Storage): Promise<Earlier | null> {
  const manifest = await finishedManifest(storage)
  if (manifest.cluster_id !== source.clusterId)
    throw storage.rejection('it contains a backup of another cluster')
  return hasSameForm(manifest, run) ? { ...manifest, storage } : null
}

/** A node that has gone back to an old volume issues the same revisions again, so only the content identifies a shard's state. */
function rowsDigestOf(parts: readonly Part[]): string {
  const rows = parts.flatMap(({ name, bytes, crc }) => (isRowsPart(name) ? [bytes, crc] : []))
  return sha256Hex(rows.join(), 16)
}

/** Reuses the shard's files from the earlier backup. Returns false if one of them is damaged. */
async function reuse(from: Storage, old: ShardEntry, { storage, signal }: BackupRun): Promise<boolean> {
  for (const [i, file] of filesOf(old).entries())
    if (!(await takeOver(from, file, storage, signal))) {
      await storage.remove(fileNamesOf([old]).slice(0, i))
      return false
    }
  return true
}

/** Accepts a new directory, or one with an interrupted backup of this cluster, which is resumed if it is recent. */
async function start(
  { clusterId }: BackupSource,
  run: Attempt,
  names: readonly string[],
  restored: readonly StreamEntry[],
): Promise<Pick<Manifest, 'started' | 'shards' | 'start_revisions'>> {
  const { storage, hasBarrier, signal } = run
  if (names.includes(manifestName))
    throw storage.rejection('it already contains a complete backup; choose a new directory')
  const unfinished = await readUnfinished(storage, names)
  const fresh = { started: new Date().toISOString(), shards: [] }
  if (unfinished === null) {
    if (names.some(name => name !== workName && !isOurs(name)))
      throw storage.rejection('it contains other files; choose a new directory')
    return fresh
  }
  if (unfinished.cluster_id !== clusterId)
    throw storage.rejection('it contains an unfinished backup of another cluster; choose a new directory')
  const isOld = Date.now() - Date.parse(unfinished.advanced ?? unfinished.started) > resumeMsMax
  const { started, start_revisions } = unfinished
  if (isOld || hasBarrier || start_revisions === undefined || !hasSameForm(unfinished, run)) return fresh
  if (restoredSince(unfinished.streams, restored)) return fresh
  // A damaged shard is written again.
  const damaged = await checkShards(storage, unfinished.shards, { signal })
  return { started, shards: unfinished.shards.filter(({ shard }) => !damaged.has(shard)), start_revisions }
}

/** Whether a file with this name can be part of a backup. */
export const isOurs = (name: string) =>
  isProbe(finalNameOf(name)) ||
  /^((shard-\d{4}|records(-\d+)+)\.(blocks|jsonl\.gz)|(unfinished(-\d+)?|manifest)\.json)$/.test(
    finalNameOf(name),
  )

interface ShardRun extends Attempt {
  /** Null for a physical backup. */
  readonly puller: Puller | null
  readonly earlier: Earlier | null
  /** Whether an unchanged shard is taken from the earlier backup. */
  readonly mayReuse: boolean
  readonly tally: Tally
  /** Called with the length of the shard's file when only the storage is still at work. */
  readonly onUploading?: ((fileBytes: number) => void) | undefined
}

async function backUpShard(
  source: BackupSource,
  run: ShardRun,
  shard: number,
  barrier: ShardBarrier | null = null,
  startRevision: number | null = null,
): Promise<ShardEntry> {
  const { storage, signal, pace, puller, earlier, mayReuse, tally } = run
  await pace(0)
  const copy = await source.copy(shard, barrier, run.shardCount)
  // Nothing is read while an upload waits for the bucket, and the node would discard the copy.
  const renew = () => void source.read(copy, copy.parts[0]!.name, 0, 1).catch(() => {})
  const renewing =
    storage.store.isRemote && copy.parts.length > 0 ? setInterval(renew, idleMsDefault / 3) : undefined
  let isDropped = false
  const drop = async () => {
    if (isDropped) return
    isDropped = true
    clearInterval(renewing)
    // A failure is harmless, because a node discards unread copies on its own.
    await source.drop(copy).catch(() => undefined)
  }
  const checkFacts = (rows: RowStore) => {
    // The shard may have a mix of two states.
    if (readHold(rows).isHeld) throw new RoundhouseError('RESTORING', {})
    if (maySplitTransaction(rows, startRevision)) throw new SplitTransaction()
  }
  const current_at = { index: copy.index, process_id: copy.processId ?? '' }
  const entryOf = (rows: RowStore) => ({ shard, index: copy.index, current_at, ...positionOf(rows) })
  const read: ReadCopy = async (...range) => {
    const bytes = await source.read(...range)
    tally.advance(bytes.length)
    return bytes
  }
  try {
    const old = earlier?.shards.find(each => each.shard === shard)
    const rows_digest = rowsDigestOf(copy.parts)
    // The entry of a barrier changes no data, but it advances the clock and so changes the digest. An index identifies the data
    // only within one process: a node that returns to an old volume reaches the same index and term with other writes.
    const isUnchanged =
      rows_digest === (old?.snapshot ? rowsDigestOf(old.snapshot.parts) : old?.rows_digest) ||
      (current_at.process_id !== '' &&
        old?.current_at?.process_id === current_at.process_id &&
        old.current_at.index === copy.index - (barrier === null ? 0 : 1))
    if (mayReuse && isUnchanged && (await reuse(earlier!.storage, old!, run))) {
      tally.skip(old!)
      return { ...old!, current_at }
    }
    tally.start(copy.parts)
    await pace(0)
    // The catalog is read after the copy, so it includes the stream of every partition in the copy.
    const streams = new Map((await source.streams()).map(({ id, name }) => [id, name]))
    if (puller === null) {
      const { facts, ...written } = await writeSnapshot(shard, copy, {
        storage,
        signal,
        pace,
        read,
        earlier: earlier && { storage: earlier.storage, parts: old?.snapshot?.parts ?? [] },
        onReused: bytes => tally.advance(bytes),
        checkFacts,
        async onRead(fileBytes) {
          if (run.onUploading === undefined) return
          await drop()
          run.onUploading(fileBytes)
        },
      })
      return { ...entryOf(facts), ...countsOf(facts, streams), ...written }
    }
    return await puller.with(shard, copy, read, async rows => {
      await drop()
      checkFacts(rows)
      await pace(0)
      const before = earlier && { storage: earlier.storage, ranges: old?.ranges ?? [] }
      const ranges: RangeEntry[] = []
      for (const partition of densePartitions(rows, streams))
        ranges.push(...(await writeRanges(partition, { storage, signal, pace, earlier: before })))
      const counts = { keys: 0, places: 0, records: 0, groups: 0 }
      const file = `shard-${shardName(shard)}.jsonl.gz`
      const lines = dump(rows, streams, counts, everything, ranges)
      const written = await writeLines(storage, file, lines, signal, pace)
      return { ...entryOf(rows), ...counts, ...written, ranges, rows_digest }
    })
  } finally {
    await drop()
  }
}
