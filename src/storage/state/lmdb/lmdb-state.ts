import { randomBytes } from 'node:crypto'
import { mkdirSync, readdirSync, renameSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { setImmediate as nextTurn, setTimeout as pause } from 'node:timers/promises'
import { isError, RoundhouseError } from '../../../errors.ts'
import type { Image } from '../../../keyspace/rows/image.ts'
import { Arena } from '../../../lib/arena.ts'
import { assert } from '../../../lib/assert.ts'
import type { Bytes } from '../../../lib/bytes.ts'
import { deferred } from '../../../lib/deferred.ts'
import { systemRandom } from '../../../lib/prng.ts'
import { FileDisk } from '../../../log/file-disk.ts'
import { heapMapper, memoryMapper } from '../../../log/mapped-file.ts'
import { WarmSegments } from '../../../log/warm-segments.ts'
import type { CheckpointMeta, Snapshot, SnapshotManifest, SnapshotPart } from '../../../shard/ports.ts'
import { FileLoader } from '../../../system/file-loader.ts'
import { freeBytes } from '../../../system/free-bytes.ts'
import { libc } from '../../../system/libc.ts'
import type { PartitionRows } from '../../images/image-upload.ts'
import {
  directoryOf,
  generationDirectory,
  type RecordContext,
  type RecordFile,
  recordPartName,
} from '../../records/record-logs.ts'
import { filesOfLog } from '../../records/record-reuse.ts'
import type { Listing, Memtable } from '../memtable.ts'
import { LmdbCache } from '../pages/lmdb-cache.ts'
import { keyBytesMax, packedBytes, packRow } from '../row-codec.ts'
import { type Handle, inChunks, readChunk } from '../row-ranges.ts'
import { CopySpace } from '../snapshots/copy-space.ts'
import { FileSnapshot } from '../snapshots/snapshot-files.ts'
import { partBytesDefault } from '../snapshots/snapshot-format.ts'
import { type LocalRecords, StagedFiles } from '../snapshots/staged-files.ts'
import {
  type BaseLoad,
  type BaseStaged,
  type BeforeChunk,
  firstGeneration,
  LayeredStateStore,
  type StateBase,
} from '../state.ts'
import { ReadMarks, reading, readMarks } from '../upkeep/read-marks.ts'
import type { RepackJob } from '../upkeep/state-repack.ts'
import type { PunchResult, StateUsage } from '../upkeep/state-space.ts'
import { type CheckpointRecord, decodeRecord } from './checkpoint-record.ts'
import {
  checkedValue,
  databaseNames,
  directoryKey,
  directoryName,
  isAbandoned,
  openEnvironment,
  openRows,
  parseDirectoryKey,
  parseRowsName,
  type Root,
  type Rows,
  rowSalt,
  rowsName,
} from './lmdb-env.ts'
import { chooseMapBytes } from './map-size.ts'
import type { ViewSource } from './read-view.ts'
import { type Environment, StateWorker, type WorkerRequest } from './state-worker-port.ts'

/**
 * Checkpointed rows in LMDB: one environment per node, and one named database per replica *generation* (lmdb-env.ts).
 *
 * The main thread only reads. Write transactions run in two workers (state-worker.ts), so that a large snapshot does
 * not delay a checkpoint. An install loads the next generation beside the current one and then switches the directory
 * entry in one transaction. A crash leaves either generation intact, and the next start drops the one that the
 * directory does not reference. Opening reads the directory and scans no rows.
 *
 * The asynchronous writes of lmdb-js are not used. They also run on a thread, but encode every instruction on the main
 * thread in a single turn (about 100 ms for 40,000 rows), and the digest would need another read per row here.
 */
export interface LmdbStateOptions {
  /** The node's data directory. `state`, `snapshots` and `staging` are created in it. */
  readonly directory: string
  /**
   * The most replicas on this node. Unused slots cost nothing measurable, even 16,384 of them. Each open database costs
   * 48 bytes per transaction.
   */
  readonly replicasMax?: number
  readonly snapshotPartBytes?: number
  /** Replicas whose pages must not be read (crash-examination.ts). */
  readonly lost?: readonly number[]
  /** Disables syncing, for state that is never read after this process exits. */
  readonly isTemporary?: boolean
  /** The size at which a stream partition's segment is sealed. */
  readonly streamSegmentBytes?: number
  /** The memory for the key indexes of all replicas (key-index.ts). */
  readonly keyIndexBytesMax?: number
  /** Lets others share the store's loader. The store closes it. */
  readonly loader?: FileLoader
}

/** Rows are packed for the worker in slices of this size, one per turn of the event loop. */
const sliceBytes = 1024 * 1024
/** Tiny rows, such as tombstones, would otherwise fill a turn. */
const sliceRowsMax = 4_096

/** Starts the name of a directory in `staging` that is being deleted. */
const gonePrefix = 'gone-'

/** The delay before retrying on a full disk. */
const noSpaceRetryMs = 500

class LmdbBase implements StateBase {
  failure: Error | null = null
  readonly recordContext: RecordContext
  readonly environment: Environment
  private readonly loader: FileLoader
  readonly cache: LmdbCache | null
  private readonly baseDir: string
  private isClosing = false
  private repacking: RepackJob | null = null
  private readonly root: Root
  private readonly directory: Rows
  private readonly snapshots: string
  private readonly copySpace = new CopySpace(() => freeBytes(this.snapshots))
  private readonly staging: string
  private readonly partBytes: number
  private readonly isTemporary: boolean
  private readonly handles = new Map<number, Handle>()
  /** Caches the last read, since watches reread a row that an entry deletes or moves. Cleared after each checkpoint. */
  private lastRead: {
    readonly handle: Handle
    readonly key: string
    readonly value: Bytes | undefined
  } | null = null
  /** The last generation number used for each replica, including failed installs. */
  private readonly generations = new Map<number, number>()
  /** Replicas that the directory lists but whose database is missing. */
  private readonly missing = new Set<number>()
  /** Replicas with a corrupt page or row. Their databases are never dropped, since that would traverse the pages. */
  private readonly broken: Set<number>
  /** Replicas whose pages have crashed a process. */
  private readonly lost: ReadonlySet<number>
  private readonly marks: ReadMarks
  /** True if dropping leftover generations has crashed a process. They are then left in place. */
  private readonly hasSweepDied: boolean
  /** Holds read values, which live only as long as the entry or response that needs them. */
  private readonly arena = new Arena()
  private readonly writer: StateWorker
  private readonly bulk: StateWorker
  /** Background work that must finish before a replica's databases are dropped. The promises never reject. */
  private readonly inProgress = new Map<number, Set<Promise<unknown>>>()
  /** The part of that work that reads through a view. Even a replaced generation must outlive it. */
  private readonly viewers = new Map<number, Promise<unknown>>()
  /** The snapshots that another thread has not opened yet (`holdCommits`). */
  private readonly opening = new Set<{ readonly replica: number; readonly opened: Promise<void> }>()
  /** File deletions that `close` waits for. */
  private readonly tasks = new Set<Promise<unknown>>()
  private readonly stages = new Set<StagedFiles>()
  /** The replicas that may have files in `staging`. */
  private readonly staged: Set<number>
  /** Resolves when leftover generations are dropped and their names can be reused. */
  private readonly swept: Promise<unknown>

  constructor(options: LmdbStateOptions) {
    const { replicasMax = 4096, isTemporary = false } = options
    const path = join(options.directory, 'state')
    this.snapshots = join(options.directory, 'snapshots')
    this.staging = resolve(options.directory, 'staging')
    this.partBytes = options.snapshotPartBytes ?? partBytesDefault
    mkdirSync(this.snapshots, { recursive: true })
    mkdirSync(this.staging, { recursive: true })
    this.staged = new Set(readdirSync(this.staging).map(Number))
    for (const name of readdirSync(this.staging))
      if (name.startsWith(gonePrefix)) this.removeLater(join(this.staging, name))
    const disk = new FileDisk(options.directory)
    this.baseDir = options.directory
    this.loader = options.loader ?? new FileLoader()
    this.recordContext = {
      disk,
      map: memoryMapper(options.directory, heapMapper(disk)),
      random: systemRandom,
      warm: new WarmSegments(),
      ...(options.streamSegmentBytes === undefined ? {} : { segmentBytesMax: options.streamSegmentBytes }),
    }
    this.lost = new Set(options.lost)
    this.broken = new Set(options.lost)
    mkdirSync(path, { recursive: true })
    const mapBytes = chooseMapBytes(path)
    this.hasSweepDied = readMarks(path).hasSweepDied
    this.marks = new ReadMarks(path, this.hasSweepDied)
    this.marks.set(reading.shared)
    const onFatal = (reason: string) => this.fail(reason)
    const environment = { path, replicasMax, isTemporary, mapBytes }
    this.environment = environment
    this.isTemporary = isTemporary
    this.writer = new StateWorker(environment, false, onFatal)
    this.bulk = new StateWorker(environment, true, onFatal)
    // A temporary store needs no throttle, because its caller paces the downloads.
    if (isTemporary) this.bulk.stopThrottling()
    this.root = openEnvironment(path, replicasMax, false, isTemporary, mapBytes)
    this.directory = openRows(this.root, directoryName)
    const leftovers = this.openAll()
    this.marks.set(reading.nothing)
    this.cache = libc() === null ? null : new LmdbCache(options.directory, this.loader, id => this.nameOf(id))
    this.swept = leftovers ? this.sweep(null) : Promise.resolve()
    for (const name of readdirSync(this.snapshots)) this.removeLater(join(this.snapshots, name))
  }

  /** Opens the databases that the directory references. Returns true if there are unreferenced ones. */
  private openAll(): boolean {
    const named = new Set<string>()
    for (const replica of this.replicas()) {
      try {
        const record = this.record(replica)!
        named.add(rowsName(replica, record.generation))
      } catch (error) {
        // Only this replica is affected: opening it will fail. Its rows are kept for inspection.
        if (!isError(error, 'CORRUPT')) throw error
      }
    }
    const present = databaseNames(this.root).filter(name => parseRowsName(name) !== null)
    this.root.resetReadTxn()
    // Open all databases in one transaction, which changes nothing and needs no sync.
    this.root.transactionSync(() => {
      for (const name of present) {
        const { replica, generation } = parseRowsName(name)!
        if (named.has(name)) this.remember(replica, generation)
        else this.generations.set(replica, Math.max(generation, this.generations.get(replica) ?? 0))
      }
    })
    const existing = new Set(present)
    for (const name of named) if (!existing.has(name)) this.missing.add(parseRowsName(name)!.replica)
    return present.some(name => !named.has(name))
  }

  /** Drops the unreferenced generations of a replica, or of all replicas if null. Never rejects. */
  private async sweep(replica: number | null): Promise<void> {
    while (replica !== null && this.viewers.has(replica)) await this.viewers.get(replica)
    if (!this.hasSweepDied) await this.bulk.request({ kind: 'sweep', replica }).catch(() => undefined)
  }

  private remember(replica: number, generation: number): void {
    const rows = openRows(this.root, rowsName(replica, generation))
    this.handles.set(replica, { rows, generation, salt: rowSalt(replica, generation) })
    this.generations.set(replica, Math.max(generation, this.generations.get(replica) ?? 0))
  }

  private nameOf(replica: number): string | null {
    const handle = this.handles.get(replica)
    return handle === undefined || this.broken.has(replica) ? null : rowsName(replica, handle.generation)
  }

  private fail(why: string): Error {
    this.failure ??= new RoundhouseError('STORAGE_FAILED', { what: 'state', why })
    return this.failure
  }

  replicas(): readonly number[] {
    this.root.resetReadTxn()
    const found: number[] = []
    for (const { key, value } of this.directory.getRange({ start: '\x00' }))
      if (!isAbandoned(value)) found.push(parseDirectoryKey(key))
    return found
  }

  record(replica: number): CheckpointRecord | null {
    // Reads share a transaction until it is reset, and only a new one is sure to see the last commit.
    this.root.resetReadTxn()
    this.lastRead = null
    this.cache?.forget(replica)
    const bytes = this.directory.get(directoryKey(replica))
    if (bytes === undefined || isAbandoned(bytes)) return null
    return this.noticing(replica, () => {
      if (this.missing.has(replica)) throw new Error('its database is missing')
      return decodeRecord(replica, bytes)
    })
  }

  bytesOf(replica: number): number {
    const handle = this.handles.get(replica)
    if (handle === undefined) return 0
    const stats = handle.rows.getStats() as Readonly<Record<string, number>>
    return stats.pageSize! * (stats.treeBranchPageCount! + stats.treeLeafPageCount! + stats.overflowPages!)
  }

  get(replica: number, key: string, isHeaderOnly = false): Bytes | undefined {
    const handle = this.handles.get(replica)
    if (handle === undefined || key.length === 0 || key.length > keyBytesMax) return undefined
    this.assertReadable(replica)
    if (this.lastRead?.handle === handle && this.lastRead.key === key) return this.lastRead.value
    const value = this.noticing(replica, () => {
      // Returns a shared buffer that the next read overwrites. Its `length` is set to the value's size.
      const borrowed = handle.rows.getBinaryFast(key)
      if (borrowed === undefined) return undefined
      return checkedValue(borrowed, key, replica, handle.salt, isHeaderOnly ? null : this.arena)
    })
    if (!isHeaderOnly) this.lastRead = { handle, key, value }
    return value
  }

  /**
   * Fetches rows in chunks and closes each cursor before yielding. An abandoned iteration thus holds nothing, and no
   * read transaction outlives a turn, which would block page reuse. A checkpoint may commit between chunks. That is
   * invisible, because the frozen layer above holds the same rows.
   */
  range(
    replica: number,
    from: string,
    to: string,
    beforeChunk?: BeforeChunk,
  ): Iterable<readonly [string, Bytes]> {
    const handle = this.handles.get(replica)
    if (handle === undefined) return []
    return inChunks(from, to, (start, end, limit) => {
      assert(
        this.handles.get(replica) === handle,
        () => `replica ${replica}: its rows were replaced during an iteration`,
      )
      this.assertReadable(replica)
      beforeChunk?.(start, end, limit)
      return this.noticing(replica, () => readChunk(replica, handle, start, end, limit))
    })
  }

  lastBefore(replica: number, end: string): string {
    const handle = this.handles.get(replica)
    if (handle === undefined) return ''
    this.assertReadable(replica)
    return this.noticing(replica, () => {
      for (const { key, value } of handle.rows.getRange({
        start: end,
        end: '\x00',
        inclusiveEnd: true,
        reverse: true,
      })) {
        if (key >= end) continue
        try {
          checkedValue(value, key, replica, handle.salt)
          return key
        } catch {
          // Its key cannot be trusted. Only a reader of this row gets the error.
          return end
        }
      }
      return ''
    })
  }

  /** Marks the replica as being read, and reports any LMDB read error as corruption. */
  private noticing<T>(replica: number, read: () => T): T {
    const before = this.marks.set(replica)
    try {
      return read()
    } catch (error) {
      this.declareLost(replica)
      if (isError(error)) throw error
      const what = error instanceof Error ? error.message : String(error)
      throw new RoundhouseError('CORRUPT', { where: `replica ${replica}'s state`, what })
    } finally {
      this.marks.set(before)
    }
  }

  /** A page that crashed an earlier process would crash this one too. */
  private assertReadable(replica: number): void {
    if (!this.lost.has(replica)) return
    const what = 'reading one of its pages crashed the process'
    throw new RoundhouseError('CORRUPT', { where: `replica ${replica}'s state`, what })
  }

  declareLost(replica: number): void {
    this.broken.add(replica)
  }

  forgetDeadReaders(): void {
    if (this.failure === null) this.root.readerCheck()
  }

  async measure(): Promise<StateUsage> {
    await this.ready()
    return await this.writer.request({ kind: 'measure' })
  }

  async punch(fromPage: number): Promise<PunchResult> {
    await this.ready()
    // Without space for this commit, the pass still returns what earlier transactions freed.
    if (fromPage === 0)
      await this.writer.request({ kind: 'advance' }).catch(error => {
        if (!isError(error, 'NO_SPACE')) throw error
      })
    await this.ready()
    return await this.writer.request({ kind: 'punch', fromPage })
  }

  async repack(): Promise<boolean> {
    await this.ready()
    const job = this.repacking ?? (await this.writer.request<RepackJob | null>({ kind: 'findSparse' }))
    this.repacking = null
    if (job === null || this.broken.has(job.replica)) return false
    await this.ready()
    try {
      const rest = await this.writer.request<RepackJob | 'blocked' | null>({ ...job, kind: 'repack' })
      this.cache?.forget(job.replica)
      this.repacking = rest === 'blocked' ? job : rest
      return rest !== 'blocked'
    } catch (error) {
      if (isError(error, 'NO_SPACE')) this.repacking = job
      throw error
    }
  }

  async commit(replica: number, rows: Memtable, meta: CheckpointMeta): Promise<void> {
    // A snapshot that is requested later has these rows in its copy of the memtables.
    const opening = [...this.opening].filter(each => each.replica === replica)
    await this.ready()
    const packed = await packInTurns([rows])
    for (const { opened } of opening) await opened
    await this.ready()
    await this.writer.request(
      { kind: 'commit', replica, meta, rows: packed },
      packed.map(slice => slice.buffer),
    )
    if (!this.handles.has(replica)) await this.openLater(replica)
  }

  /** Keeps the rows that are put from now on out of LMDB, until the returned function is called. */
  holdCommits(replica: number): () => void {
    const { promise: opened, resolve } = deferred<void>()
    const hold = { replica, opened }
    this.opening.add(hold)
    return () => {
      this.opening.delete(hold)
      resolve()
    }
  }

  /** Keeps the replica's databases until the work has ended. */
  async whileViewed<T>(replica: number, work: Promise<T>): Promise<T> {
    const all = Promise.allSettled([this.viewers.get(replica), work]).then(() => {
      if (this.viewers.get(replica) === all) this.viewers.delete(replica)
    })
    this.viewers.set(replica, all)
    return await this.during(replica, work)
  }

  /** Opens the generation that the directory references. lmdb-js waits for the write lock on its own thread. */
  private async openLater(replica: number): Promise<void> {
    const { generation } = this.record(replica)!
    try {
      await this.root.transaction(() => this.remember(replica, generation))
    } catch (error) {
      throw this.fail((error as Error).message)
    }
  }

  async drop(replica: number): Promise<void> {
    await this.ready()
    // Drop the handle first, because LMDB may reuse a closed slot for another database.
    this.handles.delete(replica)
    await this.quiet(replica)
    await this.retryWhileFull(() =>
      this.writer.request({ kind: 'drop', replica, broken: this.broken.has(replica) }),
    )
    for (const staged of this.stages) if (staged.replica === replica) await this.leave(staged)
    await rm(join(this.staging, String(replica)), { recursive: true, force: true })
    await rm(join(this.baseDir, directoryOf(replica)), { recursive: true, force: true })
  }

  async snapshot(replica: number, recordFiles: () => readonly RecordFile[]): Promise<Snapshot> {
    await this.ready()
    const id = randomBytes(16).toString('hex')
    const directory = join(this.snapshots, id)
    const copying = this.copySpace.attempt(replica, this.bytesOf(replica), () =>
      this.bulk.request<{ record: CheckpointRecord; parts: SnapshotPart[] }>({
        kind: 'snapshot',
        replica,
        directory,
        partBytes: this.partBytes,
      }),
    )
    const copied = await this.during(replica, copying).catch(error => {
      if (isError(error, 'CORRUPT')) this.declareLost(replica)
      throw error
    })
    const linked = await this.linked(replica, directory, recordFiles()).catch(error => {
      this.removeLater(directory)
      throw error
    })
    const { index, term, configuration } = copied.record
    const manifest = { id, index, term, configuration, parts: [...copied.parts, ...linked] }
    return new FileSnapshot(
      manifest,
      directory,
      () => this.removeLater(directory),
      this.loader.filesIn(directory),
    )
  }

  /** Hard-links all files first, so that they stay readable if they are unlinked, and then checksums each. */
  private async linked(
    replica: number,
    directory: string,
    files: readonly RecordFile[],
  ): Promise<SnapshotPart[]> {
    const named = files.map(file => ({
      name: recordPartName(file),
      path: join(this.baseDir, file.path),
      bytes: file.bytes,
    }))
    if (named.length > 0)
      await this.during(replica, this.bulk.request({ kind: 'link', directory, files: named }))
    const parts: SnapshotPart[] = []
    // One request per file lets other replicas' installs and copies run in between.
    for (const { name, bytes } of named) {
      const path = join(directory, name)
      const crc = await this.during(replica, this.bulk.request<number>({ kind: 'sum', path, bytes }))
      parts.push({ name, bytes, crc })
    }
    return parts
  }

  stage(replica: number, manifest: SnapshotManifest): BaseStaged {
    const files = this.stagedFiles(replica, manifest)
    let verified = false
    return {
      manifest,
      get bytesStaged() {
        return files.bytesStaged
      },
      reuse: () => files.reuse(),
      next: () => files.next(),
      write: (part, position, bytes) => files.write(part, position, bytes),
      verify: async () => {
        await this.ready()
        const parts = await files.finished()
        const broken = await this.during(
          replica,
          this.bulk.request<readonly string[]>({ kind: 'verify', files: parts }),
        )
        if (broken.length > 0) {
          await files.restart(broken)
          throw new RoundhouseError('CORRUPT', {
            where: `snapshot part ${broken[0]}`,
            what: 'checksum mismatch',
          })
        }
        verified = true
        this.track(files.removeEarlier())
      },
      install: async flipped => {
        assert(verified, `snapshot ${manifest.id} is installed before it was verified`)
        await this.install(replica, manifest, files, flipped)
        this.track(this.leave(files))
      },
      discard: () => this.track(this.leave(files)),
    }
  }

  /** Resumes an earlier attempt at the same snapshot, and ends attempts at others. */
  private stagedFiles(replica: number, manifest: SnapshotManifest): StagedFiles {
    for (const earlier of this.stages)
      if (earlier.replica === replica && earlier.manifest.id === manifest.id) return earlier
    this.closeStages(replica)
    this.staged.add(replica)
    const files = new StagedFiles(
      this.staging,
      replica,
      manifest,
      this.localRecords(replica),
      this.isTemporary,
    )
    this.stages.add(files)
    return files
  }

  private localRecords(replica: number): LocalRecords {
    const generation = this.handles.get(replica)?.generation ?? firstGeneration
    const logs = resolve(this.baseDir, generationDirectory(replica, generation))
    return {
      filesOf: log => filesOfLog(new FileDisk('/'), `${logs}/${log}`),
      copy: (path, bytesMax, sources) =>
        this.during(replica, this.bulk.request<number>({ kind: 'reuse', path, bytesMax, sources })),
    }
  }

  private closeStages(replica: number): void {
    for (const files of this.stages) {
      if (files.replica !== replica) continue
      this.stages.delete(files)
      this.track(files.close())
    }
  }

  discardStaged(replica: number): void {
    if (!this.staged.delete(replica)) return
    this.closeStages(replica)
    // The next snapshot can use the name at once.
    const gone = join(this.staging, `${gonePrefix}${randomBytes(8).toString('hex')}`)
    try {
      renameSync(join(this.staging, String(replica)), gone)
      this.removeLater(gone)
    } catch {
      // Files that remain cost only space. The replica's next snapshot or removal deletes them.
    }
  }

  hurry(isHurried: boolean): void {
    this.bulk.hurry(isHurried)
  }

  private async install(
    replica: number,
    manifest: SnapshotManifest,
    files: StagedFiles,
    flipped: () => void,
  ): Promise<void> {
    await this.ready()
    const parts = await files.finished()
    const { index, term, configuration } = manifest
    await this.replace(replica, flipped, generation => ({
      kind: 'install',
      replica,
      generation,
      meta: { index, term, configuration },
      files: parts,
      dataDir: this.baseDir,
      records: generationDirectory(replica, generation),
    }))
  }

  async load(replica: number, { rows: own, ...load }: BaseLoad, flipped: () => void): Promise<void> {
    const rows = await packInTurns([own])
    await this.ready()
    const dataDir = this.baseDir
    await this.replace(replica, flipped, generation => ({
      kind: 'load',
      replica,
      generation,
      rows,
      dataDir,
      ...load,
    }))
  }

  async checkRecords(image: Image, partitions: PartitionRows): Promise<void> {
    await this.ready()
    await this.bulk.request({ kind: 'checkRecords', image, partitions, dataDir: this.baseDir })
  }

  /** Has the worker fill the next generation and switch to it. */
  private async replace(
    replica: number,
    flipped: () => void,
    requestFor: (generation: number) => WorkerRequest,
  ): Promise<void> {
    const generation = (this.generations.get(replica) ?? firstGeneration) + 1
    this.generations.set(replica, generation)
    const sweep = () => this.during(replica, this.sweep(replica))
    try {
      await this.during(replica, this.bulk.request(requestFor(generation)))
    } catch (error) {
      // Drop the partial load. A retry uses the next generation.
      if (isError(error, 'CORRUPT') || isError(error, 'NO_SPACE')) await sweep()
      throw error
    }
    await this.openLater(replica)
    flipped()
    // Drop the old generation in the background. The same worker first finishes any snapshots of it.
    void sweep()
  }

  private async leave(files: StagedFiles): Promise<void> {
    this.stages.delete(files)
    await files.remove()
  }

  /** Retries while the disk is full. Even a drop needs a free page, and its caller has no alternative. */
  private async retryWhileFull<T>(work: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await work()
      } catch (error) {
        if (!isError(error, 'NO_SPACE') || this.isClosing) throw error
        await pause(noSpaceRetryMs)
      }
    }
  }

  async close(): Promise<void> {
    this.isClosing = true
    this.bulk.stopThrottling()
    await this.loader.close()
    await this.swept
    for (const replica of [...this.inProgress.keys()]) await this.quiet(replica)
    await Promise.all([...this.tasks])
    await Promise.all([...this.stages].map(files => files.close()))
    if (this.failure === null) {
      await this.writer.close()
      await this.bulk.close()
      this.failure = new RoundhouseError('STORAGE_FAILED', { what: 'state', why: 'it is closed' })
    }
    await this.root.close()
    this.cache?.close()
    this.marks.close()
  }

  private async ready(): Promise<void> {
    if (this.failure !== null) throw this.failure
    await this.swept
    if (this.failure !== null) throw this.failure
  }

  private async during<T>(replica: number, work: Promise<T>): Promise<T> {
    const works = this.inProgress.get(replica) ?? new Set()
    this.inProgress.set(replica, works)
    const settled = work.catch(() => undefined)
    works.add(settled)
    try {
      return await work
    } finally {
      works.delete(settled)
      if (works.size === 0) this.inProgress.delete(replica)
    }
  }

  private async quiet(replica: number): Promise<void> {
    for (let works = this.inProgress.get(replica); works !== undefined; works = this.inProgress.get(replica))
      await Promise.all([...works])
  }

  private removeLater(path: string): void {
    this.track(rm(path, { recursive: true, force: true }))
  }

  /** Tracks a deletion. If it fails, the next start deletes the leftovers. */
  private track(work: Promise<unknown>): void {
    const track: Promise<unknown> = work.catch(() => undefined).then(() => this.tasks.delete(track))
    this.tasks.add(track)
  }
}

async function packInTurns(memtables: readonly Listing[]): Promise<Uint8Array<ArrayBuffer>[]> {
  const packed: Uint8Array<ArrayBuffer>[] = []
  for (const rows of memtables)
    for (const slice of packSlices(rows)) {
      if (slice !== null) packed.push(slice)
      await nextTurn()
    }
  return packed
}

/** Packs the rows into buffers that can be transferred to another thread. Null only asks for a pause. */
function* packSlices(rows: Listing): Generator<Uint8Array<ArrayBuffer> | null> {
  let slice = Buffer.allocUnsafeSlow(Math.min(sliceBytes, rows.bytes + 64))
  let length = 0
  let count = 0
  for (const [key, value] of rows.all()) {
    const needed = packedBytes(key, value)
    if (++count % sliceRowsMax === 0) yield null
    if (length + needed > slice.length) {
      if (length > 0) yield new Uint8Array(slice.buffer as ArrayBuffer, 0, length)
      slice = Buffer.allocUnsafeSlow(Math.max(sliceBytes, needed))
      length = 0
    }
    // The worker computes the checksum.
    length = packRow(slice, length, key, value, 0)
  }
  if (length > 0) yield new Uint8Array(slice.buffer as ArrayBuffer, 0, length)
}

/** A node's state in `options.directory`. Opening is synchronous and reads only the directory database. */
export class LmdbStateStore extends LayeredStateStore {
  private readonly lmdb: LmdbBase

  constructor(options: LmdbStateOptions) {
    const lmdb = new LmdbBase(options)
    super(lmdb, options.keyIndexBytesMax)
    this.lmdb = lmdb
  }

  /**
   * Marks a replica as corrupt, for example after a scrub or a failed snapshot copy. `destroy` then abandons its
   * database: the pages are leaked, but no other replica's pages are touched.
   */
  declareLost(replica: number): void {
    this.lmdb.declareLost(replica)
  }

  get environment(): Environment {
    return this.lmdb.environment
  }

  /**
   * Lends the replica's current rows to another thread (read-view.ts). The view is correct only while no entry is applied.
   * `read` must not settle before that thread has stopped reading.
   */
  withView<T>(replica: number, read: (source: ViewSource) => Promise<T>): Promise<T> {
    const { generation, memtables } = this.layersOf(replica)
    const reading = packInTurns(memtables).then(packed =>
      read({ replica, generation, memtables: packed, isSnapshot: false }),
    )
    return this.lmdb.whileViewed(replica, reading)
  }

  /**
   * Like `withView`, but the view stays as it is now, whatever is applied. The replica's checkpoints wait until `read`
   * reports that the thread has opened it.
   */
  withSnapshot<T>(replica: number, read: (source: ViewSource, onOpen: () => void) => Promise<T>): Promise<T> {
    const { generation, memtables } = this.layersOf(replica)
    const release = this.lmdb.holdCommits(replica)
    const reading = packInTurns(memtables.map(memtable => memtable.copy()))
      .then(packed => read({ replica, generation, memtables: packed, isSnapshot: true }, release))
      .finally(release)
    return this.lmdb.whileViewed(replica, reading)
  }

  /** Clears the reader slots of dead processes, such as a scrub, which would otherwise block page reuse forever. */
  forgetDeadReaders(): void {
    this.lmdb.forgetDeadReaders()
  }

  measure(): Promise<StateUsage> {
    return this.lmdb.measure()
  }

  /** Returns free pages to the file system, one step at a time (state-space.ts). A pass starts at page 0. */
  punch(fromPage: number): Promise<PunchResult> {
    return this.lmdb.punch(fromPage)
  }

  /** Packs rows into fewer pages, one step at a time (state-repack.ts). Returns false if there is nothing to do now. */
  repack(): Promise<boolean> {
    return this.lmdb.repack()
  }
}
