import { createHash, randomBytes } from 'node:crypto'
import { bytesOfJson } from '../../api/json/bytes.ts'
import type { Compression } from '../../api/streams/compression.ts'
import type { Partitioner } from '../../api/streams/partitioner.ts'
import { RoundhouseError } from '../../errors.ts'
import type { Outcome } from '../../keyspace/groups/kafka/messages.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { slotsByName } from '../../metadata/partition-slots.ts'
import type { TopicConfigs } from '../../metadata/topic-configs.ts'
import type { DumpChoice } from '../dump/dump.ts'
import type { FenceLine, GroupLine } from '../format/lines.ts'
import {
  databasesOf,
  type Manifest,
  physicalFormat,
  type ShardEntry,
  type StreamEntry,
  sizeOf,
} from '../format/manifest.ts'
import { BackupReader } from './backup-reader.ts'
import { Installer, type InstallTarget } from './install.ts'
import { reshard } from './reshard.ts'
import { type Selection, WriteBack, type WriteTarget, type WrittenCounts } from './write-back.ts'

export interface RestoreTarget extends WriteTarget {
  readonly images: InstallTarget
  /** The names and current IDs of all streams. */
  streams(): Promise<ReadonlyMap<string, number>>
  restoreRetention(stream: StreamEntry): Promise<void>
  /** Creates a stream without retention, so that old records are not deleted before they can be read. Returns its ID. */
  createStream(stream: StreamToRestore): Promise<number>
  deleteStream(name: string): Promise<void>
  /** The number of keys in all databases. */
  keyCount(): Promise<number>
  hasGeoObjects(): Promise<boolean>
  hasKeysWith(prefix: string, database: number): Promise<boolean>
  /** The text last passed to `writeNote`. Empty if no restore is in progress. */
  readNote(): Promise<string>
  /**
   * Records the progress of a restore; an empty text ends it. With `holdsClients`, client requests are rejected until
   * then. Throws STREAM_IN_USE if a fence writes to one of the streams to be replaced.
   */
  writeNote(text: string, holdsClients: boolean, replacedStreams?: readonly string[]): Promise<void>
}

export interface StreamToRestore {
  readonly name: string
  readonly partitions: number
  readonly compactAfterMs: number | null
  readonly partitioner?: Partitioner | undefined
  readonly compression?: Compression | undefined
  readonly kafkaConfigs?: TopicConfigs | undefined
  /** The lowest acceptable ID, so that readers with positions in the old stream cannot mistake the new one for it. */
  readonly leastId: number
  /** Present if the partitions must stay in their shards. */
  readonly slots?: readonly number[] | undefined
}

/** Selects what to restore. If nothing is selected, everything is restored. */
export interface RestoreOptions {
  /** Restores keys of this database only: those with one of the prefixes, or all if there are none. */
  readonly database?: number | undefined
  readonly prefixes: readonly string[]
  readonly streams: readonly string[]
  /** A new name for the single selected prefix or stream, or null to keep the names. */
  readonly as: string | null
  readonly overwrite: boolean
  readonly signal: AbortSignal
  /** Called with each further share of the shards' `sizeOf` that is done. */
  readonly onProgress: (bytes: number) => void
}

/**
 * The progress that the cluster stores during a restore: the backup, the selection and the finished files. With it, an
 * interrupted restore can resume from any machine, and the data it wrote is not mistaken for users' data.
 */
interface Note {
  readonly backup: string
  readonly choice: string
  /** A bitmap of the finished shards, as one hexadecimal digit per four shards. */
  readonly shards: string
  /** The streams have been created, so existing streams with these names belong to this restore. */
  readonly hasStreams: boolean
  /** Tells this restore's images from those of an earlier one of the same backup. Absent in earlier releases. */
  readonly nonce?: string
}

const filesAtOnce = 8
/** The limit of a list in a request to the meta shard. */
const replacedPerCallMax = 1_000
/** Higher than any shard can sustain. Streams are assumed to be created at no more than one per second. */
const entriesASecondMax = 100_000
/** How far this machine's clock may be behind the clock that timed the backup. */
const clocksApartS = 86_400

export async function restore(
  directory: string,
  manifest: Manifest,
  target: RestoreTarget,
  options: RestoreOptions,
): Promise<WrittenCounts> {
  const { signal, overwrite } = options
  const wanted = new Wanted(options)
  const streams = manifest.streams.filter(({ name }) => wanted.streamName(name) !== null)
  for (const name of options.streams)
    if (!streams.some(each => each.name === name)) throw rejection(directory, `it has no stream ${name}`)

  const databases = [0, ...databasesOf(manifest.shards)].filter(database => wanted.hasKeysIn(database))
  // This fails before anything is written if the cluster does not support databases yet.
  for (const database of databases) if (database !== 0) await target.inDatabase?.(database)

  const backup = `${manifest.cluster_id} ${manifest.started}`
  const choice = digestOf(
    JSON.stringify([
      options.prefixes,
      options.streams,
      options.as,
      ...(options.database === undefined ? [] : [options.database]),
    ]),
  )
  const earlier = parseNote(await target.readNote())
  const isResumed = earlier?.backup === backup && earlier.choice === choice
  if (earlier !== null && !isResumed && !overwrite)
    throw rejection(
      directory,
      `a restore of another backup (${earlier.backup}) is unfinished on this cluster; --overwrite starts this one instead`,
    )
  if (!isResumed && !overwrite) await requireNoConflicts(directory, streams, target, wanted, databases)
  const done = shardsIn(isResumed ? earlier.shards : '')
  let hasStreams = isResumed && earlier.hasStreams
  const nonce = (isResumed ? earlier.nonce : undefined) ?? randomBytes(8).toString('hex')
  const note = (replaced: readonly string[] = []) => {
    const text: Note = { backup, choice, shards: shardsText(done), hasStreams, nonce }
    return target.writeNote(JSON.stringify(text), wanted.isAll, replaced)
  }
  // The cluster ignores the names of streams that it does not have.
  const replaced = hasStreams ? [] : streams.map(({ name }) => wanted.streamName(name)!)
  do await note(replaced.splice(0, replacedPerCallMax))
  while (replaced.length > 0)
  // Revisions are raised before the first write, so that no ETag or cursor that a client still holds can match.
  const revision = Math.max(0, ...manifest.shards.map(each => each.revision))
  // The lost cluster kept running after the backup and issued more revisions.
  const seconds = clocksApartS + Math.max(0, Math.ceil((Date.now() - Date.parse(manifest.started)) / 1_000))
  await target.run('KEY.RAISE', [String(revision + seconds * entriesASecondMax)])
  const leastId = seconds + Math.max(0, ...manifest.streams.map(({ id }) => id))
  const { shard_count: shardCount } = manifest
  const usesImages = wanted.isAll && manifest.format === physicalFormat
  const keepsShards = usesImages && (await target.images.describe()).shardCount === shardCount
  const ids = await createStreams(streams, target, wanted, {
    isNew: !hasStreams,
    leastId,
    keepsSlots: keepsShards,
  })
  hasStreams = true
  await note()

  const selection = { ...selectionOf(streams, wanted), keepsGeoObjects: !overwrite }
  const counts = { keys: 0, places: 0, records: 0, expired: 0, kept: 0 }
  const groups: GroupLine[] = []
  const fences: FenceLine[] = []
  const ends = new Map<string, number>()
  // Finished files are read again, but only for their groups and partition ends.
  const files = [...manifest.shards]
  const reader = new BackupReader(directory, signal)
  const names = new Map(streams.map(({ id, name }) => [id, name]))
  const reachedBytes = new Map<ShardEntry, number>()
  const reached = (shard: ShardEntry, bytes: number) => {
    const before = reachedBytes.get(shard) ?? 0
    if (bytes <= before) return
    reachedBytes.set(shard, bytes)
    options.onProgress(bytes - before)
  }
  // Images come first, because a shard that has any key or record no longer accepts one.
  const keysLeft =
    usesImages && !keepsShards
      ? await reshard(target.images, { directory, manifest, nonce, counts, signal, onRead: reached }).finally(
          () => target.images.close(),
        )
      : wanted.keys
  const wantedData = { ...keysLeft, hasOthers: wanted.isAll }
  const othersOnly = { ...wantedData, skips: 'keys' } as const
  const renumbered = new Map(streams.map(({ id, name }) => [id, { name, id: ids.get(name)! }]))
  const installer = keepsShards
    ? new Installer(target.images, { directory, shardCount, nonce, streams: renumbered, signal })
    : null
  let noting = Promise.resolve()
  let failure: unknown = null
  const take = async () => {
    for (let next = files.shift(); next !== undefined && failure === null; next = files.shift()) {
      signal.throwIfAborted()
      const { shard } = next
      const isDone = done.has(shard)
      const writer = new WriteBack(
        target,
        isDone ? { ...selection, key: () => null, hasGeoObjects: false } : selection,
        // During a partial restore clients keep writing, and their values are newer.
        overwrite || wanted.isAll ? 'replace' : 'new',
        counts,
      )
      const onRead = reached.bind(null, next)
      const installed = (await installer?.install(next, onRead)) ?? null
      if (installed === null)
        await reader.writeBack(next, names, isDone ? othersOnly : wantedData, writer, onRead)
      else {
        if (!isDone)
          for (const name of ['keys', 'records', 'expired'] as const) counts[name] += installed.counts[name]
        for (const [partition, end] of installed.ends) ends.set(partition, end)
        await writer.write(installed.lines)
      }
      onRead(sizeOf(next))
      groups.push(...writer.groups)
      fences.push(...writer.fences)
      for (const [partition, end] of writer.ends) ends.set(partition, end)
      if (isDone) continue
      done.add(shard)
      noting = noting.then(() => note())
      await noting
    }
  }
  await Promise.all(
    Array.from({ length: filesAtOnce }, () =>
      take().catch((error: unknown) => {
        failure ??= error
      }),
    ),
  )
  target.images.close()
  await reader.close()
  if (failure !== null) throw failure
  for (const group of groups) await restoreGroup(group, target, ids, ends)
  await restoreFences(fences, target, true)
  if (wanted.isAll)
    for (const stream of streams)
      if (regainsRetention(stream, manifest)) await target.restoreRetention(stream)
  await target.writeNote('', false)
  return counts
}

/**
 * Whether the restore of a whole cluster turns the stream's retention back on. A topic's configs must read back as they were
 * set. That deletes only what the original cluster would have deleted by now, unless that is every record of the backup.
 */
export function regainsRetention(
  { kafka_configs: configs = {}, retention_ms, retention_bytes }: StreamEntry,
  { started }: Manifest,
): boolean {
  if (!('retention.ms' in configs || 'retention.bytes' in configs)) return false
  return retention_ms === null ? retention_bytes !== null : Date.now() < Date.parse(started) + retention_ms
}

/** The selected keys and streams, and their names in the target cluster. */
class Wanted {
  readonly isAll: boolean
  private readonly database: number | undefined
  private readonly prefixes: readonly Buffer[]
  private readonly streams: readonly string[]
  private readonly as: string | null

  constructor({ database, prefixes, streams, as }: RestoreOptions) {
    this.isAll = prefixes.length === 0 && streams.length === 0 && database === undefined
    this.database = database
    this.prefixes = (database !== undefined && prefixes.length === 0 ? [''] : prefixes).map(each =>
      Buffer.from(each),
    )
    this.streams = streams
    this.as = as
  }

  hasKeysIn(database: number): boolean {
    return this.isAll || (this.prefixes.length > 0 && (this.database ?? database) === database)
  }

  key(name: Buffer, database: number): Buffer | null {
    if (this.isAll) return name
    const prefix = this.prefixOf(name, database)
    if (prefix === undefined) return null
    return this.as === null ? name : Buffer.concat([Buffer.from(this.as), name.subarray(prefix.length)])
  }

  get keys(): Omit<DumpChoice, 'hasOthers'> {
    if (this.isAll) return { hasKey: () => true }
    if (this.prefixes.length === 0) return { hasKey: () => false, skips: 'keys' }
    return { hasKey: (name, database) => this.prefixOf(name, database) !== undefined }
  }

  private prefixOf(name: Bytes, database: number): Buffer | undefined {
    if (!this.hasKeysIn(database)) return undefined
    return this.prefixes.find(prefix => startsWith(name, prefix))
  }

  streamName(name: string): string | null {
    if (this.isAll) return name
    return this.streams.includes(name) ? (this.as ?? name) : null
  }

  /** The prefixes of the restored keys. */
  get newPrefixes(): readonly string[] {
    return this.as === null ? this.prefixes.map(String) : [this.as]
  }
}

function startsWith(name: Bytes, prefix: Bytes): boolean {
  for (let i = 0; i < prefix.length; i++) if (name[i] !== prefix[i]) return false
  return true
}

function selectionOf(streams: readonly StreamEntry[], wanted: Wanted): Selection {
  const ids = new Map(streams.map(({ name, id }) => [name, id]))
  return {
    key: (name, database) => wanted.key(name, database),
    stream: (name, id) => (ids.get(name) === id ? wanted.streamName(name) : null),
    hasGeoObjects: wanted.isAll,
    hasGroups: wanted.isAll,
  }
}

/** Existing data is overwritten only on request. */
async function requireNoConflicts(
  directory: string,
  streams: readonly StreamEntry[],
  target: RestoreTarget,
  wanted: Wanted,
  databases: readonly number[],
): Promise<void> {
  const existing = await target.streams()
  const advice = '--overwrite replaces data that is also in the backup'
  if (wanted.isAll) {
    const keys = await target.keyCount()
    if (keys > 0 || existing.size > 0)
      throw rejection(
        directory,
        `not restored because the cluster has ${keys} keys and ${existing.size} streams; ${advice}, and --prefix or --stream restores a part`,
      )
    if (await target.hasGeoObjects())
      throw rejection(directory, `not restored because the cluster has geo objects; ${advice}`)
  }
  for (const { name } of streams)
    if (existing.has(wanted.streamName(name)!))
      throw rejection(
        directory,
        `not restored because the stream ${wanted.streamName(name)} exists; ${advice}, and --as restores under another name`,
      )
  if (wanted.isAll) return
  for (const database of databases)
    for (const prefix of wanted.newPrefixes) {
      if (!(await target.hasKeysWith(prefix, database))) continue
      const where = database === 0 ? '' : ` in database ${database}`
      throw rejection(
        directory,
        `not restored because keys with the prefix ${JSON.stringify(prefix)} exist${where}; ${advice}, and --as restores under another prefix`,
      )
    }
}

/** Returns the streams' IDs by their new names. With `isNew`, existing streams with those names are deleted first. */
async function createStreams(
  streams: readonly StreamEntry[],
  target: RestoreTarget,
  wanted: Wanted,
  { isNew, leastId, keepsSlots }: { isNew: boolean; leastId: number; keepsSlots: boolean },
): Promise<ReadonlyMap<string, number>> {
  const existing = await target.streams()
  const ids = new Map<string, number>()
  for (const {
    name: old,
    partitions,
    partitioner,
    compression,
    kafka_configs: kafkaConfigs,
    compact_after_ms: compactAfterMs,
    slots,
  } of streams) {
    const name = wanted.streamName(old)!
    const id = existing.get(name)
    if (id !== undefined && isNew) await target.deleteStream(name)
    const exists = id !== undefined && !isNew
    ids.set(
      name,
      exists
        ? id
        : await target.createStream({
            name,
            partitions,
            partitioner,
            compression,
            kafkaConfigs,
            compactAfterMs,
            leastId,
            slots: keepsSlots ? (slots ?? slotsByName(old, partitions)) : undefined,
          }),
    )
  }
  return ids
}

/** This many offsets fit into one call, even if each has the longest metadata and JSON escapes all of it. */
const offsetsPerCallMax = 250

/**
 * A group and its partitions were copied at different moments. An offset beyond a partition's end is lowered to the end,
 * because the next records would otherwise be skipped silently.
 */
export async function restoreGroup(
  { group, offsets }: GroupLine,
  target: Pick<RestoreTarget, 'run'>,
  ids: ReadonlyMap<string, number>,
  ends: ReadonlyMap<string, number>,
): Promise<void> {
  const restored = offsets.flatMap(({ stream, partition, offset, metadata = '' }) => {
    const id = ids.get(stream)
    const end = ends.get(`${stream}/${partition}`) ?? 0
    return id === undefined ? [] : [{ stream: id, partition, offset: Math.min(offset, end), metadata }]
  })
  const name = typeof group === 'string' ? group : Buffer.from(group.base64, 'base64')
  for (let from = 0; from < restored.length; from += offsetsPerCallMax) {
    const batch = restored.slice(from, from + offsetsPerCallMax)
    const args = batch.flatMap(({ stream, partition, offset }) => [stream, partition, offset].map(String))
    await target.run('GROUP.RESET', [name, 'FORCE', ...args])
    // Only a Kafka commit carries metadata. A client that is not a member can commit only while the group is empty.
    const commit = {
      member: '',
      instance: null,
      generation: -1,
      offsets: batch.filter(each => each.metadata !== ''),
    }
    if (commit.offsets.length === 0) continue
    const outcome: Outcome = JSON.parse(
      String(await target.run('GROUP.KAFKA.COMMIT', [name, JSON.stringify(commit)])),
    )
    if (outcome.kind !== 'done')
      throw new RoundhouseError('INVALID_ARGUMENT', {
        what: `group ${JSON.stringify(group)}, which has active members`,
        accepted: 'a group without members; stop its consumers and repeat the command',
      })
  }
}

/**
 * Runs after the geo objects are restored, so that a fence reports only later events. Every file lists every fence. An
 * existing fence with the same name and another definition is replaced if `isReplacing`, and is an error otherwise.
 */
export async function restoreFences(
  fences: readonly FenceLine[],
  target: Pick<RestoreTarget, 'run'>,
  isReplacing: boolean,
): Promise<void> {
  const written = new Set<string>()
  for (const { fence, namespace, events, area, detect } of fences) {
    const name = JSON.stringify([namespace, fence])
    if (written.has(name)) continue
    written.add(name)
    const args = [bytesOfJson(namespace)!, fence, events, ...area, 'DETECT', detect.join(','), 'SPREAD']
    await target.run('GEO.FENCE.CREATE', args).catch(async (error: { readonly code?: string }) => {
      if (!isReplacing || error.code !== 'FENCE_EXISTS') throw error
      await target.run('GEO.FENCE.DELETE', args.slice(0, 2))
      await target.run('GEO.FENCE.CREATE', args)
    })
  }
}

function parseNote(text: string): Note | null {
  if (text === '') return null
  try {
    return JSON.parse(text) as Note
  } catch {
    return { backup: 'unknown', choice: '', shards: '', hasStreams: false }
  }
}

function shardsText(shards: ReadonlySet<number>): string {
  const digits = new Array<number>(Math.ceil((1 + Math.max(-1, ...shards)) / 4)).fill(0)
  for (const shard of shards) digits[Math.floor(shard / 4)]! |= 1 << (shard % 4)
  return digits.map(digit => digit.toString(16)).join('')
}

function shardsIn(text: string): Set<number> {
  const fours = Array.from(text, digit => Number.parseInt(digit, 16))
  return new Set(
    fours.flatMap((four, i) => [0, 1, 2, 3].filter(bit => four & (1 << bit)).map(bit => 4 * i + bit)),
  )
}

const digestOf = (text: string) => createHash('sha256').update(text).digest('hex').slice(0, 16)

const rejection = (directory: string, why: string) => new RoundhouseError('BACKUP', { directory, why })
