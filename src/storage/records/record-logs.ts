import { RoundhouseError } from '../../base/errors.ts'
import { assert } from '../../base/lib/assert.ts'
import { firstWhere } from '../../base/lib/bisect.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { settled } from '../../base/lib/deferred.ts'
import { type Packed, PackedWalk } from '../../base/lib/packed.ts'
import { Slices } from '../../base/lib/slices.ts'
import type { HasFile } from '../../base/system/page-cache.ts'
import { recordPartPrefix } from '../../base/transfer/parts.ts'
import type { LogsLoad } from '../../core/keyspace/rows/image.ts'
import type { RecordStore, StoredRun } from '../../core/keyspace/rows/row-store.ts'
import { widthAt } from '../../core/keyspace/streams/compressed-batch.ts'
import {
  decodePartition,
  logStart,
  partitionIdOf,
  partitionLog,
} from '../../core/keyspace/streams/partitions.ts'
import { sumAt, timestampOf } from '../../core/keyspace/streams/record.ts'
import { sumBytes } from '../../core/keyspace/streams/record-positions.ts'
import type { Disk } from '../log/ports.ts'
import { overheadBytes, RecordBlock, recordHeaderBytes } from '../log/record-block.ts'
import type { SegmentContext } from '../log/segment-context.ts'
import { ancestorsOf, SegmentedLog } from '../log/segmented-log.ts'
import { isNoSpace } from '../no-space.ts'
import { fileAt, filesOfLog } from './record-reuse.ts'

/**
 * The record logs of one replica. Each is a segmented log in
 *
 *     streams/<replica>/<edition>/<stream>/<partition>-<birth>/
 *
 * The edition is that of the replica's rows (checkpoint-record.ts). A snapshot is installed as a new edition, so
 * switching the checkpoint replaces rows and records atomically.
 *
 * The rows are authoritative for each log's start and end. Appended records are buffered until there are enough for a
 * write or a checkpoint needs them, and for as long as the disk is full. They are readable throughout. Only checkpoints
 * sync, since the journal has the entries. At startup, each log is truncated to its checkpointed end, and later entries
 * are replayed. A log that ends earlier has lost records and is reported as CORRUPT.
 *
 * A file is unlinked only after a checkpoint that does not need it is durable, and never while a snapshot is being
 * taken. Unlinks run one at a time, off the main thread.
 */
export interface RecordContext extends Pick<SegmentContext, 'disk' | 'map' | 'random' | 'warm'> {
  readonly segmentBytesMax?: number
}

/** The most bytes that a log buffers, unless the disk is full. */
const unwrittenBytesMax = 256 * 1024
/** The size of a buffered block, which is one allocation and one write. A single record may exceed the maximum. */
const blockBytes = { min: 1024, max: 64 * 1024 }
/** The most logs that a checkpoint syncs concurrently. The journal needs one of the four threads that Node.js has for files. */
const syncsAtOnceMax = 3
const copyBytes = 1024 * 1024
const root = 'streams'

/** The current extent of a record file, for a snapshot. */
export interface RecordFile {
  /** `<stream>/<partition>-<birth>` */
  readonly log: string
  readonly baseOffset: number
  readonly path: string
  readonly bytes: number
}

type PartitionRows = Iterable<readonly [row: string, value: Bytes]>

interface OpenLog {
  /** Null until the first write. Until then, the log has no files and starts at `base`. */
  segments: SegmentedLog | null
  base: number
  /** Buffered records that follow the end of `segments`, in order. */
  unwritten: RecordBlock[]
  /** The number of offsets that they take. */
  unwrittenCount: number
  unwrittenBytes: number
  /** The buffered size that triggers the next write. It backs off while the disk is full. */
  writeAt: number
  /** The first readable offset. The files are trimmed to it when possible. */
  start: number
}

/** The state of the logs when a checkpoint froze the rows. */
export interface FrozenLogs {
  readonly starts: ReadonlyMap<string, number>
  readonly dropped: readonly string[]
  /** The logs that need a write or a sync, by name. */
  readonly due: ReadonlyMap<string, OpenLog>
}

export class RecordLogs implements RecordStore {
  readonly directory: string
  private readonly context: RecordContext
  private readonly logs = new Map<string, OpenLog>()
  /** Dropped logs, whose files remain until the next checkpoint. */
  private readonly dropped = new Map<string, OpenLog>()
  private holds = 0
  private waiting = 0
  /** True during a checkpoint, which must write every record that existed when it started. */
  private isFrozen = false
  /**
   * Directories with unsynced entries. Logs add them when they sync their files. The set outlives a failed checkpoint,
   * because the next one must still sync them.
   */
  private readonly unsyncedDirectories = new Set<string>()
  /** Those of adopted logs. They wait for the next checkpoint, because one in progress may have synced them too early. */
  private readonly adoptedDirectories: string[] = []
  /** By log, the paths of a parent's files that have links here, until the logs are inherited. */
  private readonly linked = new Map<string, Set<string>>()

  constructor(context: RecordContext, directory: string) {
    this.context = context
    this.directory = directory
  }

  /** Opens a log with the bounds from a durable checkpoint. Throws CORRUPT if records are missing. */
  resume(log: string, start: number, end: number): void {
    this.add(log, start === end ? null : this.openSegments(log, start, end), start)
  }

  /** Adds logs whose files are durable below `source`, by linking them. A failed call can be repeated. Throws CORRUPT. */
  adopt(source: string, logs: LogsLoad['logs']): void {
    const { disk } = this.context
    const isHeldElsewhere = logsOutside(disk, this.directory)
    for (const { from, to: log, start, end } of logs) {
      if (this.logs.has(log)) continue
      const directory = `${this.directory}/${log}`
      disk.removeTree(directory)
      disk.makeDirectory(directory)
      const files = `${source}/${from}`
      // A log appends to its last file and truncates it at its own end, so that file must have one owner. The node has a
      // second replica of the shard while one is replaced. A replica's directory exists for as long as it can write.
      const taken = isHeldElsewhere(log) ? fileAt(filesOfLog(disk, files), end - 1)?.path : undefined
      for (const name of disk.list(files))
        if (`${files}/${name}` === taken) copyDurably(disk, taken, `${directory}/${name}`)
        else disk.link(`${files}/${name}`, `${directory}/${name}`)
      this.resume(log, start, end)
      this.adoptedDirectories.push(...ancestorsOf(directory))
    }
  }

  /** Links the files that `parent` has so far for the partitions in `rows`, so that `inherit` has little left. Throws NO_SPACE. */
  linkAhead(parent: RecordLogs, rows: PartitionRows): void {
    for (const { log, start, end } of logsOf(rows)) if (start < end) this.link(parent, log, false)
  }

  /**
   * Adds the logs of the partitions in `rows` by linking the files of `parent`, which must never append again. It keeps reading
   * its records, because these logs write only after them. A failed call can be repeated. Throws NO_SPACE.
   */
  inherit(parent: RecordLogs, rows: PartitionRows): void {
    for (const { log, start, end } of logsOf(rows)) {
      if (this.logs.has(log)) continue
      const source = start < end ? this.link(parent, log, true) : null
      assert(
        start === end || source?.nextOffset === end,
        `${parent.directory}/${log} is not written up to ${end}`,
      )
      this.add(log, source?.continueIn(`${this.directory}/${log}`, this.linked.get(log)!) ?? null, start)
    }
    // These logs were dropped or emptied after their files were linked.
    for (const log of this.linked.keys())
      if (this.logs.get(log)?.segments == null) setAside(this.context, `${this.directory}/${log}`)
    this.linked.clear()
  }

  /** Returns the parent's log, or null if that has no files. */
  private link(parent: RecordLogs, log: string, isFinal: boolean): SegmentedLog | null {
    const source = parent.logs.get(log)?.segments ?? null
    if (source === null) return null
    const directory = `${this.directory}/${log}`
    const linked = this.linked.get(log) ?? new Set()
    this.linked.set(log, linked)
    try {
      if (source.linkInto(directory, linked, isFinal)) this.adoptedDirectories.push(...ancestorsOf(directory))
      return source
    } catch (error) {
      // Some links may exist, and a repeated call would not report them.
      this.adoptedDirectories.push(...(linked.size > 0 ? ancestorsOf(directory) : []))
      if (!isNoSpace(error)) throw error
      throw new RoundhouseError('NO_SPACE', { what: 'records', why: (error as Error).message })
    }
  }

  private openSegments(log: string, start: number, end: number): SegmentedLog {
    const directory = `${this.directory}/${log}`
    const opening = SegmentedLog.open({
      ...this.context,
      directory,
      timeOf: timestampOf,
      noted: { start, end },
    })
    if (opening.kind === 'data_loss') {
      const { path, wantedOffset, foundOffset, reason } = opening
      const what = `records ${foundOffset} to ${wantedOffset - 1} are missing: ${reason}`
      throw new RoundhouseError('CORRUPT', { where: path, what })
    }
    return opening.log
  }

  private add(log: string, segments: SegmentedLog | null, start: number): OpenLog {
    const opened: OpenLog = {
      segments,
      base: start,
      unwritten: [],
      unwrittenCount: 0,
      unwrittenBytes: 0,
      writeAt: unwrittenBytesMax,
      start,
    }
    this.logs.set(log, opened)
    return opened
  }

  append(log: string, first: number, records: readonly Packed[], stamp: Bytes): void {
    const found = this.logs.get(log) ?? this.add(log, null, first)
    assert(first === endOf(found), `${this.directory}/${log}: append at ${first}, it ends at ${endOf(found)}`)
    for (const packed of records) {
      const { dataBytes, memoryBytes } = addTo(found.unwritten, packed, stamp)
      found.unwrittenCount += packed.count
      found.unwrittenBytes += dataBytes
      this.waiting += memoryBytes
    }
    if (found.unwrittenBytes < found.writeAt) return
    // At the descriptor limit, keep buffering. The buffer counts as memory, so a checkpoint will soon sync the logs.
    if (this.context.warm.isCrowded && found.segments?.needsSync !== true) return
    if (this.write(log, found) !== null) found.writeAt = 2 * found.unwrittenBytes
  }

  /** Returns the error if the disk is full. The records stay buffered; the journal retains their entries and stops too. */
  private write(name: string, log: OpenLog): Error | null {
    if (log.unwritten.length === 0) return null
    try {
      log.segments ??= this.openSegments(name, log.base, log.base)
      while (log.unwritten.length > 0) {
        const block = log.unwritten[0]!
        log.segments.appendBlock(block)
        this.took(log, block.width)
      }
    } catch (error) {
      if (!isNoSpace(error)) throw error
      return error as Error
    }
    log.writeAt = unwrittenBytesMax
    return null
  }

  read(log: string, from: number, to: number, bytesMax: number): StoredRun {
    const found = this.logs.get(log)
    assert(
      found !== undefined && from >= found.start && to <= endOf(found),
      `${this.directory}/${log}: read of [${from}, ${to})`,
    )
    const written = writtenTo(found)
    if (found.segments === null || from >= written) return unwrittenWithin(found, from, to, bytesMax)
    const result = this.readable(log, () => found.segments!.range(from, Math.min(to, written), bytesMax))
    return { from: result.from, to: result.to, items: result.records }
  }

  /** Passes the parts of the files that `read` would need to `hasFile`. */
  check(log: string, from: number, to: number, bytesMax: number, hasFile: HasFile): void {
    this.logs.get(log)?.segments?.checkRange(from, to, bytesMax, hasFile)
  }

  seek(log: string, timestampMs: number): number {
    const found = this.logs.get(log)
    assert(found !== undefined, `${this.directory}/${log}: seek in a log that does not exist`)
    const { segments, unwritten, start } = found
    // Buffered records are the newest. The result can be in the files only if the first buffered record matches.
    const waiting = firstIn(unwritten, data => timestampOf(data) >= timestampMs)
    const offset =
      waiting > 0 || segments === null
        ? writtenTo(found) + waiting
        : this.readable(log, () => segments.seek(timestampMs))
    // The files may still hold trimmed records.
    return Math.max(start, offset)
  }

  /**
   * Classifies read errors. A missing file is corruption, to be repaired from other replicas. Running out of
   * descriptors or memory is temporary.
   */
  private readable<T>(log: string, read: () => T): T {
    try {
      return read()
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException
      if (code === 'EMFILE' || code === 'ENFILE' || code === 'ENOMEM')
        throw new RoundhouseError('NOT_READY', { why: message })
      // An I/O error may be transient, so it is not reported as corruption. The scrub finds permanent damage.
      if (code === 'EIO')
        throw new RoundhouseError('STORAGE_FAILED', { what: `${this.directory}/${log}`, why: message })
      if (code !== 'ENOENT') throw error
      throw new RoundhouseError('CORRUPT', { where: `${this.directory}/${log}`, what: message })
    }
  }

  trim(log: string, start: number): void {
    const found = this.logs.get(log)
    assert(found !== undefined, `${this.directory}/${log}: trim of a log that does not exist`)
    found.start = start
    this.trimLog(found)
  }

  /**
   * Trims the log to its start. If the disk is full, a later checkpoint retries. Trimmed records that are still
   * buffered are discarded without being written, since a full disk would have no space for them.
   */
  private trimLog(log: OpenLog): void {
    // A buffered batch that has the start in it stays whole. The log is trimmed further once that batch is written.
    const start = log.start > writtenTo(log) ? unwrittenStartOf(log, log.start) : log.start
    if ((log.segments?.lowestOffset ?? log.base) >= start) return
    const unwritten = start - writtenTo(log)
    if (unwritten > 0 && this.isFrozen) return
    try {
      if (unwritten <= 0) log.segments!.truncateBefore(start)
      else {
        log.segments?.restartAt(start)
        log.base = start
        this.took(log, unwritten)
      }
    } catch (error) {
      if (!isNoSpace(error)) throw error
    }
  }

  /** Removes the records of the first `count` offsets from the buffer. */
  private took(log: OpenLog, count: number): void {
    let left = count
    while (left > 0) {
      const block = log.unwritten[0]!
      const part = Math.min(left, block.width)
      log.unwrittenBytes -= block.dataBytes
      if (part === block.width) {
        log.unwritten.shift()
        this.waiting -= block.capacity
      } else {
        block.skip(block.indexOf(part))
        log.unwrittenBytes += block.dataBytes
      }
      left -= part
    }
    log.unwrittenCount -= count
  }

  /** The memory used by buffered records. */
  get waitingBytes(): number {
    return this.waiting
  }

  /** The size that the buffered records will have in files. */
  get unwrittenBytes(): number {
    let bytes = 0
    for (const { unwrittenBytes } of this.logs.values()) bytes += unwrittenBytes
    return bytes
  }

  /** The total size of all segment files. */
  get fileBytes(): number {
    let bytes = 0
    for (const { segments } of this.logs.values()) bytes += segments?.bytes ?? 0
    return bytes
  }

  drop(log: string): void {
    const found = this.logs.get(log)
    if (found === undefined) return
    this.logs.delete(log)
    // A checkpoint in progress still refers to this log's end, so keep its buffer until its files are removed.
    this.dropped.set(log, found)
  }

  bytesOf(log: string): number {
    const found = this.logs.get(log)
    return found === undefined ? 0 : (found.segments?.bytes ?? 0) + found.unwrittenBytes
  }

  trimOffsetFor(log: string, bytesMax: number): number {
    const found = this.logs.get(log)
    if (found === undefined) return 0
    return Math.max(found.start, found.segments?.proposeStart(bytesMax) ?? 0)
  }

  /** Must be called at the moment when the rows are frozen. */
  freeze(): FrozenLogs {
    // An earlier checkpoint may have failed. This one supersedes it.
    this.isFrozen = false
    for (const log of this.logs.values()) this.trimLog(log)
    this.isFrozen = true
    for (const directory of this.adoptedDirectories.splice(0)) this.unsyncedDirectories.add(directory)
    const isDue = ({ unwritten, segments }: OpenLog) => unwritten.length > 0 || segments?.needsSync === true
    return {
      starts: new Map([...this.logs].map(([name, log]) => [name, log.segments?.lowestOffset ?? log.base])),
      dropped: [...this.dropped.keys()],
      due: new Map([...this.logs].filter(([, log]) => isDue(log))),
    }
  }

  /**
   * Makes the frozen records durable. Each log is written in full, possibly with newer records. Rejects with NO_SPACE
   * if the disk is full.
   */
  async sync({ due }: FrozenLogs): Promise<void> {
    const directories = this.unsyncedDirectories
    const left = due.entries()
    const inTurn = async () => {
      for (const [name, log] of left) {
        const error = this.write(name, log)
        if (error !== null) {
          const what = `${this.directory}/${name}`
          throw new RoundhouseError('NO_SPACE', { what: 'records', why: `${what}: ${error.message}` })
        }
        await settled(done => log.segments!.sync(done, directories))
      }
    }
    const results = await Promise.allSettled(Array.from({ length: syncsAtOnceMax }, inTurn))
    for (const result of results) if (result.status === 'rejected') throw result.reason
    for (const directory of directories) {
      await settled(done => this.context.disk.syncDirectoryAsync(directory, done))
      directories.delete(directory)
    }
  }

  /** Called once the checkpoint for `frozen` is durable. Removes the files that it does not need. */
  settle(frozen: FrozenLogs): void {
    this.isFrozen = false
    if (this.holds > 0) return
    for (const [name, start] of frozen.starts)
      for (const path of this.logs.get(name)?.segments?.releaseBefore(start) ?? [])
        this.context.disk.removeAsync(path, ignoreUntilNextStart)
    for (const name of frozen.dropped) {
      const log = this.dropped.get(name)
      if (log === undefined) continue
      this.dropped.delete(name)
      for (const { capacity } of log.unwritten) this.waiting -= capacity
      if (log.segments === null) continue
      log.segments.close()
      removeWithParent(this.context.disk, `${this.directory}/${name}`)
    }
  }

  /** Retains all files until `releaseFiles`, including every one that `files` lists now. */
  holdFiles(): void {
    this.holds++
  }

  releaseFiles(): void {
    this.holds--
  }

  /** Lists all files, including trimmed and dropped ones. They always cover the last durable checkpoint. */
  files(): RecordFile[] {
    return [...this.logs, ...this.dropped].flatMap(([log, { segments }]) =>
      (segments?.allFiles() ?? []).map(({ path, from, bytes }) => ({ log, baseOffset: from, path, bytes })),
    )
  }

  /** Closes without syncing. Buffered records are recovered from the journal. */
  close(): void {
    for (const { segments } of [...this.logs.values(), ...this.dropped.values()]) segments?.close()
    this.logs.clear()
    this.dropped.clear()
  }
}

/**
 * Opens the logs that `rows` describe in an edition's directory. Throws CORRUPT if records are missing, and
 * STORAGE_FAILED on a possibly transient error. The node's other replicas are unaffected.
 */
export function openLogs(context: RecordContext, directory: string, rows: PartitionRows): RecordLogs {
  const logs = new RecordLogs(context, directory)
  try {
    const named = new Set<string>()
    for (const { log, start, end } of logsOf(rows)) {
      logs.resume(log, start, end)
      // An empty log needs no files.
      if (start < end) named.add(log)
    }
    const { disk } = context
    for (const stream of disk.list(directory)) {
      const found = disk.list(`${directory}/${stream}`)
      if (found.length === 0) disk.removeIfEmpty(`${directory}/${stream}`)
      for (const log of found)
        if (!named.has(`${stream}/${log}`)) setAside(context, `${directory}/${stream}/${log}`)
    }
    return logs
  } catch (error) {
    logs.close()
    const { code, message } = error as NodeJS.ErrnoException
    // The error may be transient and affect several nodes, so do not quarantine. The scrub finds permanent damage.
    if (code !== undefined && transientCodes.includes(code))
      throw new RoundhouseError('STORAGE_FAILED', { what: directory, why: message })
    if (code === undefined || !damageCodes.includes(code)) throw error
    throw new RoundhouseError('CORRUPT', { where: directory, what: message })
  }
}

function* logsOf(rows: PartitionRows): Generator<{ log: string; start: number; end: number }> {
  for (const [row, value] of rows) {
    const partition = decodePartition(value)
    const log = partitionLog(partitionIdOf(row), partition.birth)
    yield { log, start: logStart(partition), end: partition.end }
  }
}

/** Returns a check for whether an edition other than `own` has a log. A directory that cannot be read may have any log. */
export function logsOutside(disk: Disk, own: string): (log: string) => boolean {
  try {
    const editions = disk
      .list(root)
      .flatMap(replica => disk.list(`${root}/${replica}`).map(edition => `${root}/${replica}/${edition}`))
    return log => editions.some(edition => edition !== own && disk.exists(`${edition}/${log}`))
  } catch (error) {
    if (!damageCodes.includes((error as NodeJS.ErrnoException).code ?? '')) throw error
    return () => true
  }
}

/** The caller syncs the directory. */
function copyDurably(disk: Disk, from: string, to: string): void {
  const source = disk.open(from)
  try {
    const target = disk.open(to, { create: true })
    try {
      for (let at = 0; at < source.size(); at += copyBytes) target.write(at, source.read(at, copyBytes))
      target.sync()
    } finally {
      target.close()
    }
  } finally {
    source.close()
  }
}

/** Errors that may be transient. */
const transientCodes = ['EIO', 'EMFILE', 'ENFILE', 'ENOMEM']

/** Errors that concern a single file, unlike process-wide ones such as descriptor limits or permissions. */
const damageCodes = ['EIO', 'ENOENT', 'EUCLEAN', 'EBADMSG', 'ENOTDIR', 'EISDIR']

/** No row references a file that could not be removed, so the next start removes it. */
const ignoreUntilNextStart = () => {}

/**
 * Removes a log in the background, and then its stream's directory if that was the last one. A log creates both of its
 * directories in one step on the main thread, so an empty one is not about to be used.
 */
function removeWithParent(disk: Disk, path: string): void {
  disk.removeAsync(path, () => disk.removeIfEmpty(path.slice(0, path.lastIndexOf('/'))))
}

/** Renames a path and removes it in the background. Journal replay can reuse the name immediately. */
function setAside({ disk, random }: RecordContext, path: string): void {
  const aside = `${path}.gone.${random.below(2 ** 32)}`
  try {
    disk.rename(path, aside)
  } catch (error) {
    // A removal started by an earlier owner of the directory has finished.
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return
    throw error
  }
  disk.removeAsync(aside, ignoreUntilNextStart)
}

/** Removes the editions below `edition`. A higher one may belong to an install in progress. */
export function removeOlderLogs({ disk }: RecordContext, replica: number, edition: number): void {
  const parent = directoryOf(replica)
  try {
    // Edition numbers are never reused.
    for (const name of disk.list(parent))
      if (Number(name) < edition) disk.removeAsync(`${parent}/${name}`, ignoreUntilNextStart)
  } catch (error) {
    // The error surfaces when the replica's logs are opened.
    if (!damageCodes.includes((error as NodeJS.ErrnoException).code ?? '')) throw error
  }
}

/** Appends `records` to `blocks`, each prefixed with `stamp`. Returns the data size and the memory allocated. */
function addTo(
  blocks: RecordBlock[],
  records: Packed,
  stamp: Bytes,
): { dataBytes: number; memoryBytes: number } {
  const aheadBytes = recordHeaderBytes + stamp.length
  let last = blocks.at(-1)
  let dataBytes = 0
  let memoryBytes = 0
  // An overestimate of the remaining size, since the packed bytes include length prefixes.
  let left = records.bytes.length + records.count * aheadBytes
  for (const walk = new PackedWalk(records.bytes); walk.next(); ) {
    const { bytes } = records
    const width = widthAt(bytes, walk.from)
    const needed = overheadBytes(width) + stamp.length + walk.to - walk.from
    left -= (width - 1) * aheadBytes
    if (last === undefined || last.freeBytes < needed) {
      // Fit the remaining records, or double the last block. A large record gets its own block, as two would not fit.
      const wanted = Math.max(left, 2 * (last?.capacity ?? 0), blockBytes.min)
      const isLarge = 2 * needed > blockBytes.max
      last = new RecordBlock(isLarge ? needed : Math.max(needed, Math.min(wanted, blockBytes.max)))
      blocks.push(last)
      memoryBytes += last.capacity
    }
    const tailBytes = Math.max(0, walk.to - walk.from - sumBytes)
    last.add(stamp, bytes, walk.from, walk.to, tailBytes, sumAt(bytes, walk.from) | 0, width)
    left -= needed
    dataBytes += needed - overheadBytes(width)
  }
  return { dataBytes, memoryBytes }
}

/** Returns the buffered items that hold the offsets [from, to), up to `bytesMax` but at least one. */
function unwrittenWithin(log: OpenLog, from: number, to: number, bytesMax: number): StoredRun {
  const run = { from: unwrittenStartOf(log, from), to: from, items: new Slices() }
  const { items } = run
  let first = writtenTo(log)
  for (const block of log.unwritten) {
    for (let at = block.indexOf(Math.max(0, from - first)); at < block.count; at++) {
      if (run.to >= to || (items.length > 0 && items.bytes + block.dataBytesOf(at) > bytesMax)) return run
      block.addDataTo(items, at)
      run.to = first + block.offsetOf(at + 1)
    }
    first += block.width
  }
  return run
}

/** Returns the first offset of the buffered item that holds `offset`, or else the end of the log. */
function unwrittenStartOf(log: OpenLog, offset: number): number {
  let first = writtenTo(log)
  for (const block of log.unwritten) {
    if (offset < first + block.width) return first + block.offsetOf(block.indexOf(offset - first))
    first += block.width
  }
  return first
}

/** Counts the offsets before the first item that satisfies `is`. All later items must satisfy it too. */
function firstIn(blocks: readonly RecordBlock[], is: (data: Bytes) => boolean): number {
  let before = 0
  for (const block of blocks) {
    if (is(block.data(block.count - 1)))
      return before + block.offsetOf(firstWhere(0, block.count, at => is(block.data(at))))
    before += block.width
  }
  return before
}

function writtenTo(log: OpenLog): number {
  return log.segments?.nextOffset ?? log.base
}

function endOf(log: OpenLog): number {
  return writtenTo(log) + log.unwrittenCount
}

export function directoryOf(replica: number): string {
  return `${root}/${replica}`
}

/**
 * Removes at startup the logs that no checkpoint references. They are either replayed from the journal or belong to a
 * snapshot that was never installed.
 * @param editionOf returns null for a replica without a checkpoint, or 'unknown' to leave its files untouched
 */
export function removeOrphanedLogs(
  context: RecordContext,
  editionOf: (replica: number) => number | 'unknown' | null,
): void {
  const { disk } = context
  for (const replica of disk.list(root)) {
    const named = editionOf(Number(replica))
    if (named === 'unknown') continue
    try {
      for (const edition of disk.list(`${root}/${replica}`))
        if (edition !== String(named)) setAside(context, `${root}/${replica}/${edition}`)
    } catch (error) {
      // Only this replica is affected: opening its logs will fail.
      if (!damageCodes.includes((error as NodeJS.ErrnoException).code ?? '')) throw error
    }
  }
}

export function editionDirectory(replica: number, edition: number): string {
  return `${directoryOf(replica)}/${edition}`
}

// --- In snapshots ---------------------------------------------------------------------------------------------------

/** The name of the snapshot part for a record file: `log.<stream>.<partition>-<birth>.<base offset>`. */
export function recordPartName({ log, baseOffset }: Pick<RecordFile, 'log' | 'baseOffset'>): string {
  return `${recordPartPrefix}${log.replace('/', '.')}.${baseOffset}`
}

const partName = /^log\.(\d+)\.(\d+-\d+)\.(\d+)$/

/** Parses a part name into its log and base offset. Returns null for other kinds of parts. */
export function parseRecordPartName(
  name: string,
): { readonly log: string; readonly baseOffset: number } | null {
  const match = partName.exec(name)
  return match === null ? null : { log: `${match[1]}/${match[2]}`, baseOffset: Number(match[3]) }
}
