import { mkdirSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { isError } from '../../../base/errors.ts'
import { deferred } from '../../../base/lib/deferred.ts'
import { systemRandom } from '../../../base/lib/prng.ts'
import { FileLoader } from '../../../base/system/file-loader.ts'
import type { CheckpointMeta, Snapshot, SnapshotManifest } from '../../../cluster/shard/ports.ts'
import type { Image } from '../../../core/keyspace/rows/image.ts'
import type { PartitionRows } from '../../images/image-partitions.ts'
import { FileDisk } from '../../log/file-disk.ts'
import { heapMapper, memoryMapper } from '../../log/mapped-file.ts'
import { WarmSegments } from '../../log/warm-segments.ts'
import { directoryOf, type RecordContext, type RecordFile } from '../../records/record-logs.ts'
import type { Memtable } from '../memtable.ts'
import { partBytesDefault } from '../snapshots/snapshot-format.ts'
import { SnapshotMaker } from '../snapshots/snapshot-maker.ts'
import { SnapshotStore } from '../snapshots/snapshot-store.ts'
import { type BaseLoad, type BaseStaged, firstEdition, LayeredStateStore, type StateBase } from '../state.ts'
import type { RepackJob } from '../upkeep/state-repack.ts'
import type { PunchResult, StateUsage } from '../upkeep/state-space.ts'
import { LmdbReader, type ReaderOptions } from './lmdb-reader.ts'
import { chooseMapBytes, nodeReplicasMax } from './map-size.ts'
import { imagesInTurns, packInTurns } from './pack-rows.ts'
import type { ViewSource } from './read-view.ts'
import { StateWork } from './state-work.ts'
import type { Environment, WorkerRequest } from './state-worker-port.ts'

/**
 * Checkpointed rows in LMDB: one environment per node, and one named database per replica *edition* (lmdb-env.ts).
 *
 * The main thread only reads (lmdb-reader.ts). Write transactions run in two workers (state-work.ts).
 * An install loads the next edition beside the current one and then switches the directory
 * entry in one transaction. A crash leaves either edition intact, and the next start drops the one that the
 * directory does not reference. Opening reads the directory and scans no rows.
 *
 * The asynchronous writes of lmdb-js are not used. They also run on a thread, but encode every instruction on the main
 * thread in a single turn (about 100 ms for 40,000 rows), and the digest would need another read per row here.
 */
export interface LmdbStateOptions extends ReaderOptions {
  /**
   * The most replicas on this node. Unused slots cost nothing measurable, even 16,384 of them. Each open database costs
   * 48 bytes per transaction.
   */
  readonly replicasMax?: number
  readonly snapshotPartBytes?: number
  /** What can be written before the disk is nearly full. If absent, a snapshot always tries to copy its rows. */
  readonly spareBytes?: () => number
  /** Disables syncing, for state that is never read after this process exits. */
  readonly isTemporary?: boolean
  /** The size at which a stream partition's segment is sealed. */
  readonly streamSegmentBytes?: number
  /** The memory for the key indexes of all replicas (key-index.ts). */
  readonly keyIndexBytesMax?: number
  /** Lets others share the store's loader. The store closes it. */
  readonly loader?: FileLoader
}

/** The delay before retrying on a full disk. */
const noSpaceRetryMs = 500

class LmdbBase extends LmdbReader implements StateBase {
  readonly recordContext: RecordContext
  readonly environment: Environment
  private readonly loader: FileLoader
  private readonly baseDir: string
  private isClosing = false
  private repacking: RepackJob | null = null
  private readonly work: StateWork
  private readonly snapshots: SnapshotStore
  private readonly maker: SnapshotMaker
  /** Work that reads through a view. Even a replaced edition must outlive it. */
  private readonly viewers = new Map<number, Promise<unknown>>()
  /** The snapshots that another thread has not opened yet (`holdCommits`). */
  private readonly opening = new Set<{ readonly replica: number; readonly opened: Promise<void> }>()

  constructor(options: LmdbStateOptions) {
    const {
      directory,
      replicasMax = nodeReplicasMax,
      isTemporary = false,
      loader = new FileLoader(),
    } = options
    const path = join(directory, 'state')
    mkdirSync(path, { recursive: true })
    const environment = { path, replicasMax, isTemporary, mapBytes: chooseMapBytes(path) }
    super(environment, loader, options)
    this.environment = environment
    this.baseDir = directory
    this.loader = loader
    const disk = new FileDisk(directory)
    // LMDB syncs its file, but not the names that lead to it.
    if (!isTemporary) for (const parent of ['state', '']) disk.syncDirectory(parent)
    this.recordContext = {
      disk,
      map: memoryMapper(directory, heapMapper(disk)),
      random: systemRandom,
      warm: new WarmSegments(),
      ...(options.streamSegmentBytes === undefined ? {} : { segmentBytesMax: options.streamSegmentBytes }),
    }
    this.work = new StateWork(environment)
    if (this.hasLeftovers) this.work.swept = this.sweep(null)
    const partBytes = options.snapshotPartBytes ?? partBytesDefault
    this.snapshots = new SnapshotStore(this, this.work, { directory, isTemporary })
    const { spareBytes = () => Number.POSITIVE_INFINITY } = options
    this.maker = new SnapshotMaker(this, this.work, { directory, partBytes, loader, spareBytes })
  }

  get failure(): Error | null {
    return this.work.failure
  }

  editionOf(replica: number): number {
    return this.handles.get(replica)?.edition ?? firstEdition
  }

  /** Drops the unreferenced editions of a replica, or of all replicas if null. Never rejects. */
  private async sweep(replica: number | null): Promise<void> {
    while (replica !== null && this.viewers.has(replica)) await this.viewers.get(replica)
    if (!this.hasSweepDied) await this.work.bulk.request({ kind: 'sweep', replica }).catch(() => undefined)
  }

  /** Clears the reader slots of dead processes, such as a scrub, which would otherwise block page reuse forever. */
  forgetDeadReaders(): void {
    if (this.failure === null) this.root.readerCheck()
  }

  async measure(): Promise<StateUsage> {
    await this.work.ready()
    return await this.work.writer.request({ kind: 'measure' })
  }

  /** Returns free pages to the file system, one step at a time (state-space.ts). A pass starts at page 0. */
  async punch(fromPage: number): Promise<PunchResult> {
    await this.work.ready()
    // Without space for this commit, the pass still returns what earlier transactions freed.
    if (fromPage === 0)
      await this.work.writer.request({ kind: 'advance' }).catch(error => {
        if (!isError(error, 'NO_SPACE')) throw error
      })
    await this.work.ready()
    // lmdb ends this thread's read transaction only by a timer. Until then, it keeps the pages of the last checkpoint.
    this.root.resetReadTxn()
    return await this.work.writer.request({ kind: 'punch', fromPage })
  }

  /** Packs rows into fewer pages, one step at a time (state-repack.ts). Returns false if there is nothing to do now. */
  async repack(): Promise<boolean> {
    await this.work.ready()
    const job = this.repacking ?? (await this.work.writer.request<RepackJob | null>({ kind: 'findSparse' }))
    this.repacking = null
    if (job === null || this.broken.has(job.replica)) return false
    await this.work.ready()
    try {
      const rest = await this.work.writer.request<RepackJob | 'blocked' | null>({ ...job, kind: 'repack' })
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
    await this.work.ready()
    const packed = await packInTurns(rows)
    for (const { opened } of opening) await opened
    await this.work.ready()
    await this.work.writer.request(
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
    return await this.work.during(replica, work)
  }

  /** Opens the edition that the directory references. lmdb-js waits for the write lock on its own thread. */
  private async openLater(replica: number): Promise<void> {
    const { edition } = this.record(replica)!
    try {
      await this.root.transaction(() => this.remember(replica, edition))
    } catch (error) {
      throw this.work.fail((error as Error).message)
    }
  }

  async drop(replica: number): Promise<void> {
    await this.work.ready()
    // Drop the handle first, because LMDB may reuse a closed slot for another database.
    this.handles.delete(replica)
    await this.work.quiet(replica)
    await this.retryWhileFull(() =>
      this.work.writer.request({ kind: 'drop', replica, broken: this.broken.has(replica) }),
    )
    await this.snapshots.drop(replica)
    await rm(join(this.baseDir, directoryOf(replica)), { recursive: true, force: true })
  }

  snapshot(replica: number, recordFiles: () => readonly RecordFile[]): Promise<Snapshot> {
    return this.maker.take(replica, recordFiles)
  }

  stage(replica: number, manifest: SnapshotManifest): BaseStaged {
    return this.snapshots.stage(replica, manifest)
  }

  discardStaged(replica: number): void {
    this.snapshots.discard(replica)
  }

  setBulkShare(share: number): void {
    this.work.bulk.setShare(share)
    this.maker.share = share
  }

  async load(replica: number, { rows: own, ...load }: BaseLoad, flipped: () => void): Promise<void> {
    const rows = await packInTurns(own)
    await this.work.ready()
    const dataDir = this.baseDir
    await this.replace(replica, flipped, edition => ({
      kind: 'load',
      replica,
      edition,
      rows,
      dataDir,
      ...load,
    }))
  }

  async checkRecords(image: Image, partitions: PartitionRows): Promise<void> {
    await this.work.ready()
    await this.work.bulk.request({ kind: 'checkRecords', image, partitions, dataDir: this.baseDir })
  }

  /** Has the worker fill the next edition and switch to it. */
  async replace(
    replica: number,
    flipped: () => void,
    requestFor: (edition: number) => WorkerRequest,
  ): Promise<void> {
    const edition = (this.editions.get(replica) ?? firstEdition) + 1
    this.editions.set(replica, edition)
    const sweep = () => this.work.during(replica, this.sweep(replica))
    try {
      await this.work.during(replica, this.work.bulk.request(requestFor(edition)))
    } catch (error) {
      // Drop the partial load. A retry uses the next edition.
      if (isError(error, 'CORRUPT') || isError(error, 'NO_SPACE')) await sweep()
      throw error
    }
    await this.openLater(replica)
    flipped()
    // Drop the old edition in the background. The same worker first finishes any copies of it, and the other stops reading it.
    const abandoned = this.work.writer.request({ kind: 'abandon', replica })
    void this.work.during(
      replica,
      abandoned.then(sweep, () => {}),
    )
  }

  /** Retries while the disk is full. Even a drop needs a free page, and its caller has no alternative. */
  async retryWhileFull<T>(work: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await work()
      } catch (error) {
        if (!isError(error, 'NO_SPACE') || this.isClosing) throw error
        await pause(noSpaceRetryMs)
      }
    }
  }

  override async close(): Promise<void> {
    this.isClosing = true
    this.maker.close()
    this.work.bulk.stopThrottling()
    await this.loader.close()
    await this.work.drain()
    await this.snapshots.close()
    await this.work.close()
    await super.close()
  }
}

/** A node's state in `options.directory`. Opening is synchronous and reads only the directory database. */
export class LmdbStateStore extends LayeredStateStore {
  readonly upkeep: Pick<LmdbBase, 'measure' | 'punch' | 'repack' | 'forgetDeadReaders'>
  private readonly lmdb: LmdbBase

  constructor(options: LmdbStateOptions) {
    const lmdb = new LmdbBase(options)
    super(lmdb, options.keyIndexBytesMax)
    this.lmdb = lmdb
    this.upkeep = lmdb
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
    const { edition, memtables } = this.layersOf(replica)
    const reading = imagesInTurns(memtables).then(images =>
      read({ replica, edition, memtables: images, isSnapshot: false }),
    )
    return this.lmdb.whileViewed(replica, reading)
  }

  /**
   * Like `withView`, but the view stays as it is now, whatever is applied. The replica's checkpoints wait until `read`
   * reports that the thread has opened it.
   */
  withSnapshot<T>(replica: number, read: (source: ViewSource, onOpen: () => void) => Promise<T>): Promise<T> {
    const { edition, memtables } = this.layersOf(replica)
    const release = this.lmdb.holdCommits(replica)
    const reading = imagesInTurns(memtables)
      .then(images => read({ replica, edition, memtables: images, isSnapshot: true }, release))
      .finally(release)
    return this.lmdb.whileViewed(replica, reading)
  }
}
