/** Decides whether a restore may start or resume, and runs its stages: keys, streams, fences. */

import { bytesOfJson } from '../../base/api/json/bytes.ts'
import { hasCode } from '../../base/errors.ts'
import type { FenceLine } from '../format/lines.ts'
import {
  bytesOf,
  databasesOf,
  isPhysical,
  type Manifest,
  type ShardEntry,
  type StreamEntry,
} from '../format/manifest.ts'
import { freeing, readRowBlocks } from '../format/snapshot-file.ts'
import type { Storage } from '../objects/storage.ts'
import { requireTemporarySpace } from '../temporary-directory.ts'
import { databasesToSkip, EvictionGuard, type EvictionsOf } from './evictions.ts'
import { fencesIn, reorderingIn, restoreFences, slotsToKeep } from './fences.ts'
import { type Choice, Filter } from './filter.ts'
import type { InstallTarget } from './image-upload.ts'
import { KeptKeys } from './kept-keys.ts'
import { type KeyHold, restoreKeys } from './keys/restore-keys.ts'
import { type Compress, withLinesAsRows } from './line-source.ts'
import type { Note, Rule } from './note.ts'
import { bitmapOf, isOf, newNote, parseNote, shardsIn } from './note.ts'
import { addToReport, emptyReport, type Report } from './report.ts'
import type { Run } from './run.ts'
import type { ChosenStream, StreamsSource, StreamsTarget } from './streams/ports.ts'
import { isOwnStream, restoreStreams, shardsOf } from './streams/restore-streams.ts'
import { restoredRetention } from './streams/retention.ts'
import type { WriteTarget } from './write-back.ts'

export interface RestoreTarget extends Pick<WriteTarget, 'run'> {
  /** The names and current IDs of all streams. */
  streams(): Promise<ReadonlyMap<string, number>>
  readonly images: InstallTarget
  readonly staged: StreamsTarget
  readonly compress: Compress
  readonly evictionsOf: EvictionsOf
  /** Throws UNSUPPORTED_RELEASE. */
  featureLevel(): Promise<number>
  auditStream(): Promise<string | undefined>
  /** The number of keys in all databases. */
  keyCount(): Promise<number>
  hasGeoObjects(): Promise<boolean>
  keysWith(prefix: string, database: number): AsyncIterable<Buffer>
  keyCountOf(database: number): Promise<number>
  /** Whether no record was ever appended to the stream. */
  isUnwritten(stream: string): Promise<boolean>
  /** The text last passed to `writeNote`. Empty if no restore is in progress. */
  readNote(): Promise<string>
  /**
   * Records the progress of a restore; an empty text ends it. With `holdsClients`, client requests are rejected until
   * then. Throws STREAM_IN_USE if a fence writes to one of the streams to be replaced. With `continues`, throws
   * RESTORE_ENDED if the restore was abandoned or replaced.
   */
  writeNote(note: {
    text: string
    restoreId: string
    continues: boolean
    holdsClients: boolean
    replaced: string[]
  }): Promise<void>
}

export interface RestoreOptions extends Pick<Run, 'onKeys' | 'onRows' | 'onPartition'>, Choice {
  /** Set by a rewind (rewind/), which starts and ends the restore itself, and by the dry run that previews one. */
  readonly rewind?: (KeyHold & { readonly note: Note }) | 'preview'
  readonly rule: Rule
  readonly isDryRun: boolean
  readonly skipsDamaged?: boolean
  /** Accepts that a fence sends an object's later events to another partition. */
  readonly mayReorderEvents?: boolean
  /** Gives each item the time to live that it had left when its shard was backed up. */
  readonly extendsTtl?: boolean
  readonly signal: AbortSignal
  /** Called with each further share of the shards' `sizeOf` that is done. */
  readonly onProgress: (bytes: number) => void
}

export interface Restored extends Report, Pick<Run, 'keptKeys' | 'recordsByStream' | 'retentionOf'> {
  readonly skippedDatabases: readonly number[]
}

/** The limit of a list in a request to the meta shard. */
const replacedPerCallMax = 1_000
/** Higher than any shard can sustain. Streams are assumed to be created at no more than one per second. */
const entriesASecondMax = 100_000
/** How far this machine's clock may be behind the clock that timed the backup. */
const clocksApartS = 86_400
/** Each save is a change of the cluster metadata. A resumed restore merges the shards again that were finished after the last save. */
const saveIntervalMs = 1_000
const advice =
  '--overwrite replaces data that is also in the backup, --keep-existing keeps it, --rewind also deletes the rest'

export async function restore(
  storage: Storage,
  manifest: Manifest,
  target: RestoreTarget,
  options: RestoreOptions,
): Promise<Restored> {
  const { rule, isDryRun, extendsTtl, rewind } = options
  const hold = rewind === 'preview' ? undefined : rewind
  const level = await target.featureLevel()
  const auditStream = await target.auditStream()
  // An image has the rows as the backup has them, so every member must be able to read those.
  if ((manifest.feature_level ?? 0) > level)
    throw storage.rejection(
      `it needs feature level ${manifest.feature_level}, and the cluster has ${level}; finish the cluster's upgrade, or use export --from and import`,
    )
  for (const name of rewind === undefined ? options.streams : [])
    if (!manifest.streams.some(each => each.name === name))
      throw storage.rejection(`it has no stream ${name}`)
  const choice = { ...options, auditStream }
  // A held shard evicts nothing, and a cache must not keep entries from the state that a rewind discards.
  const skippedDatabases =
    rewind !== undefined ? [] : await databasesToSkip(manifest, choice, target.evictionsOf)
  const filter = new Filter({ ...choice, skippedDatabases })
  const databases = [0, ...databasesOf(manifest.shards)]
    .filter(database => filter.hasKeysIn(database))
    .map(database => filter.databaseFor(database))

  const fresh = newNote(
    manifest,
    options,
    extendsTtl ? (await target.images.describe()).timeMs || Date.now() : null,
  )
  const earlier = parseNote(await target.readNote())
  const isResumed = isOf(earlier, manifest, options)
  if (earlier !== null && !isResumed && rule !== 'overwrite')
    throw storage.rejection(
      `a restore of another backup or selection (${earlier.backup ?? 'unknown'}) is unfinished on this cluster; --overwrite starts this one instead, and --give-up abandons that one`,
    )
  const note: Note = hold?.note ?? { ...fresh, ...(isResumed ? earlier : {}) }
  // What commands have written for an unfinished restore may be incomplete, and must not be kept.
  const hasRemains = note.hasStreams === true
  const conflict =
    isResumed || rule !== 'reject' ? null : await findConflict(manifest, target, filter, databases)
  if (conflict !== null) throw storage.rejection(`not restored because ${conflict}`)

  const requireOrder = async (fences: readonly FenceLine[]) => {
    if (fences.length === 0 || options.mayReorderEvents === true) return
    const why = reorderingIn(manifest, fences, {
      level,
      shardCount: (await target.images.describe()).shardCount,
    })
    if (why !== null) throw storage.rejection(`not restored because ${why}`)
  }
  // The fences of a backup in JSON lines are known only once it is converted.
  const savedFences =
    filter.isAll && isPhysical(manifest.format) ? await fencesIn({ storage, manifest }, options.signal) : []
  await requireOrder(savedFences)

  const forgetKeys = () => {
    note.evictions = {}
    if (note.images !== undefined) Object.assign(note.images, { shards: '', counts: {} })
  }
  // The shards that an earlier run has finished hold other databases than this run restores.
  if ((note.skippedDatabases ?? []).join() !== skippedDatabases.join()) forgetKeys()
  note.skippedDatabases = skippedDatabases
  note.evictions ??= {}
  const evictions = new EvictionGuard(target.evictionsOf, note.evictions)
  for (const database of rewind === undefined ? databases : []) await evictions.admit(database)

  // JSON lines become a physical backup. The size of a selection is not known.
  if (!isPhysical(manifest.format) && filter.isAll) requireTemporarySpace(bytesOf(manifest.shards))

  let saving = Promise.resolve()
  let saves = 0
  const save = (replaced: string[] = []) => {
    const write = () =>
      target.writeNote({
        text: JSON.stringify(note),
        restoreId: note.nonce,
        continues: saves++ > 0 || hold !== undefined,
        holdsClients: filter.isAll,
        replaced,
      })
    if (!isDryRun) saving = saving.then(write)
    return saving
  }
  // The cluster ignores the names of streams that it does not have. The check for fences is skipped once a resumed restore has published
  // its streams, because the fences may then be its own.
  const isChecked = rule === 'overwrite' && !note.hasStreams && note.images?.areStreamsPublished !== true
  const replaced = isChecked ? manifest.streams.flatMap(({ name }) => filter.stream(name) ?? []) : []
  // The earlier attempt may still hold off all clients.
  const explainDenial = (error: unknown) => {
    if (!isResumed || !hasCode(error, 'DENIED')) throw error
    throw storage.rejection(
      `${error.message}; the restore is unfinished: --keep-existing completes it, and --give-up abandons it`,
    )
  }
  do await save(replaced.splice(0, replacedPerCallMax)).catch(explainDenial)
  while (replaced.length > 0)

  // The lost cluster kept running after the backup, and issued more revisions and stream IDs.
  const seconds = clocksApartS + Math.max(0, Math.ceil((Date.now() - Date.parse(manifest.started)) / 1_000))
  const report = emptyReport()
  if (filter.isAll && manifest.streams.some(({ name }) => name === auditStream))
    report.skipped.push({
      what: `stream ${auditStream}`,
      why: `only the nodes write to the audit stream; --stream ${auditStream} --as NAME restores it under another name`,
    })
  for (const database of skippedDatabases)
    report.skipped.push({
      what: `database ${database}`,
      why: `it was skipped because it evicts keys; to restore it, run "roundhouse database change ${database} --max-size none", then restore with --database ${database}`,
    })
  const startedMs = Date.now()
  const streamRule = hasRemains ? 'overwrite' : rule
  const leastId = seconds + Math.max(0, ...manifest.streams.map(({ id }) => id))
  const given = {
    ...options,
    storage,
    manifest,
    filter,
    note,
    report,
    hold,
    keptKeys: new KeptKeys(),
    recordsByStream: new Map<string, number>(),
    save,
    rule: hasRemains && filter.isAll ? 'overwrite' : rule,
    leastId,
    restoreId: note.nonce,
    // A stream that is restored under another name is wanted for its old records, so its retention is extended.
    retentionOf: (stream: StreamEntry) =>
      restoredRetention(
        stream,
        manifest,
        extendsTtl === true || filter.stream(stream.name) !== stream.name,
        startedMs,
      ),
  }
  const run: Run = { ...given, streams: await chooseStreams({ ...given, rule: streamRule }, target) }
  const revision = Math.max(0, ...manifest.shards.map(each => each.revision)) + seconds * entriesASecondMax
  // Revisions are raised before the first write, so that no ETag or cursor that a client still holds can match.
  if (!isDryRun) await target.run('KEY.RAISE', [String(revision)])
  const restoreFrom = async (source: StreamsSource, all: readonly FenceLine[]) => {
    const fences = filter.isAll ? all : []
    // The shards could still double until the note was saved.
    await requireOrder(fences)
    await restoreImages(run, target, source, isDryRun ? [] : fences)
  }
  if (isPhysical(manifest.format)) await restoreFrom({ storage, manifest }, savedFences)
  else await withLinesAsRows(run, { compress: target.compress, level }, restoreFrom)
  await evictions.confirm().catch(async error => {
    if (!hasCode(error, 'EVICTING')) throw error
    // The next run must not skip the shards that have lost keys.
    forgetKeys()
    await save()
    throw error
  })
  if (!isDryRun && hold === undefined) await endRestore(target, note.nonce)
  const { keptKeys, recordsByStream, retentionOf } = run
  return { ...report, keptKeys, recordsByStream, retentionOf, skippedDatabases }
}

export const endRestore = (target: RestoreTarget, restoreId: string) =>
  target.writeNote({ text: '', restoreId, continues: true, holdsClients: false, replaced: [] })

/** Keys come first, because a shard that has a partition can no longer load them as a whole. */
async function restoreImages(
  run: Run,
  target: RestoreTarget,
  source: StreamsSource,
  fences: readonly FenceLine[],
): Promise<void> {
  const { storage, manifest } = source
  const { filter, note, report, rule, isDryRun, signal } = run
  // For a backup in JSON lines, the progress was already reported during its conversion.
  const onProgress = run.storage === storage ? run.onProgress : () => {}
  if (note.images?.rule !== rule)
    note.images = {
      rule,
      shards: '',
      counts: {},
      areStreamsPublished: note.images?.areStreamsPublished ?? false,
    }
  const progress = note.images
  const done = shardsIn(progress.shards)
  addToReport(report, progress.counts)
  const stored = { ...emptyReport(), ...progress.counts }
  const extensionOf = ({ time }: ShardEntry) => {
    // The log clock of an idle shard stands still, but no shard was copied before the backup started.
    const afterMs = Math.max(Date.parse(time), Date.parse(manifest.started))
    return note.extendedToMs === undefined
      ? undefined
      : { afterMs, byMs: Math.max(0, note.extendedToMs - afterMs) }
  }
  const sources = manifest.shards.map(shard => ({
    ...shard,
    where: run.storage.pathOf(run.manifest.shards.find(each => each.shard === shard.shard)!.file),
    extension: extensionOf(shard),
    blocks: () => freeing(readRowBlocks(storage, shard), signal),
  }))
  let savedMs = performance.now()
  const onDone = async (shard: number, part: Partial<Report>) => {
    addToReport(report, part)
    // A shard is recorded as finished only if clients are held, because they could otherwise flush it before the next run. A shard with
    // skipped items is not recorded either, so that the next run lists those items too.
    if (!(filter.isAll || run.hold !== undefined) || part.skipped!.length > 0) return
    addToReport(stored, part)
    Object.assign(progress, { shards: bitmapOf(done.add(shard)), counts: stored })
    if (performance.now() - savedMs < saveIntervalMs) return
    savedMs = performance.now()
    await run.save()
  }
  const overwrite = rule === 'overwrite'
  const ofKeys = { ...run, sources, sourceCount: manifest.shard_count, overwrite, done, onDone, onProgress }
  if (filter.hasKeys) await restoreKeys(target, ofKeys).finally(() => target.images.close())
  await run.save()
  // A client may have created its fence again, which would keep the fence's stream from being replaced.
  for (const { namespace, fence, events } of fences)
    if (report.replacedStreams.includes(events))
      await target.run('GEO.FENCE.DELETE', [bytesOfJson(namespace)!, fence])
  const streams = run.streams.map(({ entry, ...chosen }) => {
    const slots = slotsToKeep(entry, fences, manifest.shard_count)
    return { ...chosen, entry: slots === undefined ? entry : { ...entry, slots } }
  })
  addToReport(
    report,
    await restoreStreams(source, target.staged, { ...run, streams, onProgress }, run.recordsByStream),
  )
  if (!filter.isAll || isDryRun) return
  progress.areStreamsPublished = true
  await run.save()
  addToReport(report, {
    skipped: await restoreFences(fences, target, overwrite ? 'replace' : 'keep'),
  })
}

/**
 * A client that reconnects to a new cluster creates its topics again, with default settings. A full restore replaces such topics if they
 * have no records, and reports that.
 */
async function chooseStreams(run: Omit<Run, 'streams'>, target: RestoreTarget): Promise<ChosenStream[]> {
  const { storage, manifest, filter, rule, note, report } = run
  const existing = await target.streams()
  const intact = new Set(manifest.shards.map(({ shard }) => shard))
  const mayBeOwn = note.hasStreams || note.images !== undefined
  const chosen: ChosenStream[] = []
  for (const entry of manifest.streams) {
    const name = filter.stream(entry.name)
    if (name === null) continue
    const isOwn =
      existing.has(name) &&
      note.images !== undefined &&
      rule !== 'overwrite' &&
      !run.isDryRun &&
      (await isOwnStream(manifest, target.staged, run, { entry, name }))
    const exists = existing.has(name) && !isOwn
    const isWhole = note.hasStreams || shardsOf(entry, manifest).every(shard => intact.has(shard))
    const mayOverwrite = rule === 'overwrite' && isWhole
    const isUnwritten = exists && !mayOverwrite && (await target.isUnwritten(name))
    const isReplacing = mayOverwrite || (isUnwritten && (filter.isAll || rule === 'overwrite'))
    if (exists && isReplacing) report.replacedStreams.push(name)
    else if (exists && rule !== 'reject') {
      report.keptStreams.push(name)
      const why = 'the existing one is not replaced, because some of its partitions are in damaged files'
      if (rule === 'overwrite') report.skipped.push({ what: `stream ${name}`, why })
      continue
    } else if (exists && !isUnwritten && !mayBeOwn)
      throw storage.rejection(`a client has just written to the stream ${name}; ${advice}`)
    chosen.push({ entry, name, isReplacing })
  }
  return chosen
}

export async function hasKeysWith(target: RestoreTarget, prefix: string, database: number): Promise<boolean> {
  for await (const _ of target.keysWith(prefix, database)) return true
  return false
}

/** Existing data is overwritten or kept only on request. */
async function findConflict(
  manifest: Manifest,
  target: RestoreTarget,
  filter: Filter,
  databases: readonly number[],
): Promise<string | null> {
  const existing = await target.streams()
  if (filter.hasAllKeys) {
    const keys = await target.keyCount()
    let streams = 0
    for (const name of filter.isAll ? existing.keys() : [])
      if (filter.stream(name) !== null && !(await target.isUnwritten(name))) streams++
    if (keys + streams > 0) {
      const written = filter.isAll ? ` and ${streams} streams with records` : ''
      return `the cluster has ${keys} keys${written}; ${advice}, and --prefix or --stream restores a part`
    }
    if (await target.hasGeoObjects()) return `the cluster has geo objects; ${advice}`
  }
  for (const name of filter.isAll ? [] : manifest.streams.flatMap(each => filter.stream(each.name) ?? []))
    if (existing.has(name))
      return `the stream ${name} exists; ${advice}, and --as restores under another name`
  for (const database of filter.hasAllKeys ? [] : databases)
    for (const prefix of filter.newPrefixes) {
      if (!(await hasKeysWith(target, prefix, database))) continue
      const where = database === 0 ? '' : ` in database ${database}`
      return `keys with the prefix ${JSON.stringify(prefix)} exist${where}; ${advice}, and --as or --into-database restores beside it`
    }
  return null
}
