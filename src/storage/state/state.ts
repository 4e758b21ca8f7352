import { hasCode, isError, RoundhouseError } from '../../base/errors.ts'
import { assert } from '../../base/lib/assert.ts'
import { type Bytes, emptyBytes } from '../../base/lib/bytes.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import type {
  CheckpointMeta,
  ImageStore,
  ReplicaState,
  RowProbe,
  RowsDigest,
  Snapshot,
  SnapshotManifest,
  StagedSnapshot,
  StateStore,
} from '../../cluster/shard/ports.ts'
import { type Cursor, merged, noRows } from '../../core/keyspace/rows/cursor.ts'
import type { AwaitedLoad, Image, ImageLoad } from '../../core/keyspace/rows/image.ts'
import { allRows } from '../../core/keyspace/rows/image.ts'
import { bytesOf, type LongRow, type RowValue } from '../../core/keyspace/rows/long-row.ts'
import { type Lots, noLots } from '../../core/keyspace/rows/lots.ts'
import { type BlockCounts, rankLimits } from '../../core/keyspace/rows/ranks.ts'
import type { RecordStore } from '../../core/keyspace/rows/row-store.ts'
import { encodeHeader, endOf, prefixes } from '../../core/keyspace/rows/rows.ts'
import { isPutOnce } from '../../core/keyspace/sessions.ts'
import { ImageFiles } from '../images/image-files.ts'
import { adoptLogs, type PartitionRows } from '../images/image-partitions.ts'
import {
  editionDirectory,
  openLogs,
  type RecordContext,
  type RecordFile,
  type RecordLogs,
  removeOlderLogs,
  removeOrphanedLogs,
} from '../records/record-logs.ts'
import { CacheBudget } from './caches/cache-budget.ts'
import { CachedCounts } from './caches/cached-counts.ts'
import {
  headersEndOf,
  type IndexBudget,
  isHeaderRow,
  KeyIndex,
  keyIndexLimits,
  shapes,
} from './caches/key-index.ts'
import { LastRows } from './caches/last-rows.ts'
import { LongRows } from './caches/long-rows.ts'
import type { CheckpointRecord } from './lmdb/checkpoint-record.ts'
import { Memtable } from './memtable.ts'
import { type BaseCache, ProbedRows, probeEnded } from './pages/probed-rows.ts'
import { keyBytesMax } from './row-codec.ts'
import { unflushedBytes } from './unflushed-bytes.ts'

/**
 * A replica's rows are three layers: the memtable, a frozen memtable, and a base of checkpointed rows. This file holds
 * the logic that LMDB and the simulated base share. A base only stores rows and changes them in atomic transactions.
 *
 * A checkpoint freezes the memtable, starts a new one for writes, and passes the frozen one to the base. Reads check
 * the layers from top to bottom, so the commit is invisible to them: the frozen rows hide their copies in the base.
 *
 * Invariant: the frozen memtable is dropped only after a *new* read transaction on the base shows the checkpoint's
 * index. A read in an older transaction would otherwise find the rows in neither layer.
 */

/** Called before a range reads up to `rowsMax` further rows of [from, to). */
export type BeforeChunk = (from: string, to: string, rowsMax: number) => void

/** The durable layer below the memtables of a node. */
export interface StateBase {
  /** The location of record logs, or null if this base does not support them. */
  readonly recordContext: RecordContext | null
  /** Null if the base cannot tell which reads would wait for a disk. */
  readonly cache: BaseCache | null
  /** Set after a failed commit. All later calls fail with it. */
  readonly failure: Error | null
  replicas(): readonly number[]
  /** The durable checkpoint as a new read transaction shows it. */
  record(replica: number): CheckpointRecord | null
  /** See `RowStore.get` for `isHeaderOnly`. */
  get(replica: number, key: string, isHeaderOnly?: boolean): Bytes | undefined
  range(replica: number, from: string, to: string, beforeChunk?: BeforeChunk): Cursor
  /** See `RowStore.lots`. */
  lots(replica: number, from: string, to: string): Lots | null
  /** The key of the last row before `end`, or '' if there is none. If that row is corrupt, it returns `end`. */
  lastBefore(replica: number, end: string): string
  /** The size of the replica's checkpointed rows, without the free space in their pages. */
  bytesOf?(replica: number): number
  /** Commits the rows and tombstones of the frozen `rows`, and `meta`, in one durable transaction. */
  commit(replica: number, rows: Memtable, meta: CheckpointMeta): Promise<void>
  /** Durably deletes all data of the replica. */
  drop(replica: number): Promise<void>
  /** `recordFiles` is called after the rows are copied, and must list at least the files that they reference. */
  snapshot(replica: number, recordFiles: () => readonly RecordFile[]): Promise<Snapshot>
  stage(replica: number, manifest: SnapshotManifest): BaseStaged
  discardStaged(replica: number): void
  /** Installs the image, with `rows` on top, as a new edition. Calls `flipped` like `BaseStaged.install`. */
  load(replica: number, load: BaseLoad, flipped: () => void): Promise<void>
  /** Rejects with CORRUPT unless the image's files have all records of these partitions. */
  checkRecords(image: Image, partitions: PartitionRows): Promise<void>
  setBulkShare?(share: number): void
  close(): Promise<void>
}

export interface BaseLoad extends Omit<ImageLoad, 'rows'> {
  readonly rows: Memtable
  readonly meta: CheckpointMeta
}

export interface BaseStaged extends Omit<StagedSnapshot, 'install'> {
  /** Calls `flipped` at the exact moment when the staged rows become visible in the base. */
  install(flipped: () => void): Promise<void>
}

/** The edition of a replica that has never installed a snapshot. */
export const firstEdition = 1

const partitionRows = [prefixes.partition, endOf(prefixes.partition)] as const

const plainStandIn = encodeHeader({ type: 'string', revision: 1, expiresAtMs: null, value: emptyBytes })

/**
 * After a start or an install, inserts pay for completing the key index. A step of the scan reads this many rows. The next step follows
 * after `lookupsMin` lookups of missing keys, or after one such lookup per `bytesPerLookup` that the step has read.
 */
const scanStep = { rowsMax: 80, bytesMax: 128 * 1024, lookupsMin: 16, bytesPerLookup: 1024 } as const

/** The key index saves only the lookups of missing keys. After this many keys in a row that exist, reads bypass it. */
const indexedHitsMax = 64

/** The memory that the caches of all replicas share. */
interface Budgets {
  readonly index: IndexBudget
  readonly longRows: CacheBudget
  readonly counts: CacheBudget
}

interface Layers {
  /** Null if there is no checkpoint. */
  readonly edition: number | null
  /** The oldest first. */
  readonly memtables: readonly Memtable[]
}

class LayeredState implements ReplicaState {
  private readonly replica: number
  private readonly base: StateBase
  private memtable = new Memtable()
  /** The memtable being checkpointed, or null. */
  private frozen: Memtable | null = null
  private readonly longRows: LongRows
  private readonly cachedCounts: CachedCounts
  private readonly lastRows = new LastRows(end => this.base.lastBefore(this.replica, end))
  private readonly indexBudget: IndexBudget
  private keys: KeyIndex
  private lookupsUntilScan: number = scanStep.lookupsMin
  /** The header rows that reads have found in the base since one was missing. */
  private hits = 0
  private record: CheckpointRecord | null
  /** The checkpoint or install in progress. Never rejects. */
  private running: Promise<void> | null = null
  /** Whether the work in `running` replaces the edition. */
  private isReplacing = false
  /** The error of a failed checkpoint. Its rows stay readable in `frozen`, and no further checkpoint starts. */
  private failure: Error | null = null
  private destroyed = false
  /** Opened on first use. */
  private logs: RecordLogs | null = null
  private listener: ((row: string | null) => void) | null = null

  constructor(replica: number, base: StateBase, { index: indexBudget, longRows, counts }: Budgets) {
    this.longRows = new LongRows(longRows)
    this.cachedCounts = new CachedCounts(this, counts)
    this.replica = replica
    this.base = base
    this.record = base.record(replica)
    this.indexBudget = indexBudget
    this.keys = new KeyIndex(indexBudget, this.record === null)
    if (this.isFilling) this.keys.clear()
  }

  /**
   * Whether this is a child of a doubling that is being filled. Its key index stays empty and incomplete meanwhile, because each growth of
   * an index stalls the thread.
   */
  private get isFilling(): boolean {
    return this.record?.index === 0
  }

  get checkpointed(): CheckpointMeta | null {
    return this.record
  }

  get checkpointDigest(): RowsDigest | null {
    if (this.record === null) return null
    const { count, sum, mixed } = this.record
    return { count, sum, mixed }
  }

  /** The size of the rows and records that are only in memory, including those being checkpointed. */
  get memtableBytes(): number {
    return this.memtable.bytes + (this.frozen?.bytes ?? 0) + (this.logs?.waitingBytes ?? 0)
  }

  get flushedBytes(): number {
    return (this.base.bytesOf?.(this.replica) ?? 0) + (this.logs?.fileBytes ?? 0)
  }

  get recordBytes(): number {
    return (this.logs?.fileBytes ?? 0) + (this.logs?.unwrittenBytes ?? 0)
  }

  get storedBytes(): number {
    const { memtable, frozen, logs } = this
    const isStored = (key: string) => this.isKnownStored(key)
    const rowBytes =
      unflushedBytes(memtable, isStored) + (frozen === null ? 0 : unflushedBytes(frozen, isStored))
    return this.flushedBytes + rowBytes + (logs?.unwrittenBytes ?? 0)
  }

  /** Returns false if in doubt. An estimate is not worth a wait for the disk, and a damaged row is reported by the call that needs it. */
  private isKnownStored(key: string): boolean {
    try {
      if (this.isReplacing || this.isCold('write') || this.isBeyondBase(key)) return false
      return this.base.get(this.replica, key, true) !== undefined
    } catch (error) {
      if (!hasCode(error)) throw error
      return false
    }
  }

  get layers(): Layers {
    const { record, frozen, memtable } = this
    return {
      edition: record?.edition ?? null,
      memtables: frozen === null ? [memtable] : [frozen, memtable],
    }
  }

  /** As of the last checkpoint, since a put does not check the base for an existing row. */
  get rowCount(): number {
    return this.record?.count ?? 0
  }

  get(key: string, isHeaderOnly = false): Bytes | undefined {
    const found = this.getPaged(key, isHeaderOnly)
    return found && bytesOf(found, isHeaderOnly)
  }

  getPaged(key: string, isHeaderOnly = false): RowValue | undefined {
    const fresh = this.memtable.getPaged(key)
    if (fresh !== undefined) return fresh ?? undefined
    const frozen = this.frozen?.getPaged(key)
    if (frozen !== undefined) return frozen ?? undefined
    if (this.isBeyondBase(key)) return undefined
    if (!isHeaderRow(key)) return this.getBelow(key, isHeaderOnly)
    const isMissing = this.hits < indexedHitsMax && this.keys.shapeOf(key) === shapes.missing
    const found = isMissing ? undefined : this.getBelow(key, isHeaderOnly)
    this.hits = found === undefined ? 0 : Math.min(indexedHitsMax, this.hits + 1)
    return found
  }

  private isInMemtables(key: string): boolean {
    return this.memtable.has(key) || this.frozen?.has(key) === true
  }

  private getBelow(key: string, isHeaderOnly: boolean): RowValue | undefined {
    const { longRows } = this
    const cached = (isHeaderOnly ? longRows.headOf(key) : undefined) ?? longRows.get(key)
    if (cached !== undefined) return cached
    const found = this.base.get(this.replica, key, isHeaderOnly)
    if (found !== undefined && !isHeaderOnly) longRows.noteRead(key, found)
    return found
  }

  /**
   * Whether the base is known to have no row in [from, to), or at `from`. While a checkpoint is being committed, this may
   * describe the base before or after it. They differ only in the rows of the frozen layer, which hides both.
   */
  private isBeyondBase(from: string, to?: string): boolean {
    return this.record === null || this.lastRows.isEmpty(from, to)
  }

  getReplaced(key: string): Bytes | undefined {
    const shape = this.keys.shapeOf(key)
    if (shape === shapes.plain) return plainStandIn
    if (shape === shapes.missing) return undefined
    // The scan precedes the read, whose header-only result it would invalidate. It skips a cold cache: no rehearsal has loaded its rows.
    if (this.lookupsUntilScan <= 0 && !this.isCold('write')) this.scanKeys()
    const found = this.get(key, true)
    if (found === undefined) this.lookupsUntilScan--
    return found
  }

  /** Adds the next rows of the base to the key index. Rows that are only in a memtable were added when they were put. */
  private scanKeys(): void {
    const { keys } = this
    let rows = 0
    let bytes = 0
    // Databases without keys cost no step of their own.
    for (let from = keys.scanFrom; from !== null && rows === 0; from = keys.scanFrom) {
      let to = headersEndOf(from)
      for (const [key, value] of this.base.range(this.replica, from, to)) {
        // A newer version in a memtable is already in the index.
        if (!this.isInMemtables(key)) keys.note(key, value)
        bytes += value.length
        if (++rows < scanStep.rowsMax && bytes < scanStep.bytesMax) continue
        to = `${key}\x00`
        break
      }
      keys.scanned(to)
    }
    this.lookupsUntilScan = Math.max(scanStep.lookupsMin, Math.ceil(bytes / scanStep.bytesPerLookup))
  }

  get records(): RecordStore {
    return this.recordLogs
  }

  openRecords(): void {
    if (this.base.recordContext !== null) void this.recordLogs
  }

  private get recordLogs(): RecordLogs {
    this.logs ??= this.openLogs()
    return this.logs
  }

  /** Opens the logs as of the last durable checkpoint. Throws CORRUPT if records are missing. */
  private openLogs(): RecordLogs {
    const context = this.base.recordContext
    assert(context !== null, `replica ${this.replica}: this state keeps no records`)
    const { replica, record, base } = this
    // A child of a doubling has the rows of its partitions before their records, but only while its checkpoint has index 0.
    const partitions = record === null || record.index === 0 ? [] : base.range(replica, ...partitionRows)
    const edition = record?.edition ?? firstEdition
    removeOlderLogs(context, replica, edition)
    return openLogs(context, editionDirectory(replica, edition), partitions)
  }

  observe(listener: ((row: string | null) => void) | null): void {
    this.listener = listener
  }

  *linkRecords(parent: ReplicaState): Pausable<void> {
    assert(parent instanceof LayeredState && parent.base === this.base, 'the parent is in another store')
    if (this.base.recordContext === null) return
    for (const row of [...this.range(...partitionRows)]) {
      this.recordLogs.linkAhead(parent.recordLogs, [row])
      yield
    }
  }

  async inheritRecords(parent: ReplicaState): Promise<void> {
    assert(parent instanceof LayeredState && parent.base === this.base, 'the parent is in another store')
    // A child without partitions shares no file, and the parent's memtables may have the deletion of its last one.
    assert(
      this.range(...partitionRows).next() === null ||
        parent.layers.memtables.every(each => each.range(...partitionRows).next() === null),
      `replica ${parent.replica}: its records are inherited before its last entry is in a checkpoint`,
    )
    if (this.base.recordContext === null) return
    this.recordLogs.inherit(parent.recordLogs, this.range(...partitionRows))
  }

  put(key: string, value: Bytes): void {
    this.cachedCounts.note(key, true)
    this.write(key, value)
  }

  putPaged(key: string, row: LongRow): void {
    this.cachedCounts.note(key, true)
    this.write(key, row.settled())
  }

  counts(prefix: string, size: number): BlockCounts {
    return this.cachedCounts.of(prefix, size)
  }

  lots(from: string, to: string): Lots | null {
    const base = this.isBeyondBase(from, to) ? noLots : this.base.lots(this.replica, from, to)
    return this.memtable.lotsOver(this.frozen?.lotsOver(base, from, to) ?? base, from, to)
  }

  delete(key: string): void {
    this.cachedCounts.note(key, false)
    if (this.isOnlyInMemtable(key) && this.memtable.retract(key)) this.listener?.(key)
    else this.write(key, null)
  }

  /** A row that no lower layer has needs no tombstone. Header rows always get one, because the indexes must see the write. */
  private isOnlyInMemtable(key: string): boolean {
    // As in RocksDB's SingleDelete, a write-once row in this memtable is nowhere else.
    if (isPutOnce(key)) return true
    return !isHeaderRow(key) && this.frozen?.has(key) !== true && this.isBeyondBase(key)
  }

  private write(key: string, value: RowValue | null): void {
    assert(!this.destroyed, () => `replica ${this.replica} is written after it was destroyed`)
    assert(
      key.length > 0 && key.length <= keyBytesMax,
      () => `a row's key has 1 to ${keyBytesMax} bytes, not ${key.length}`,
    )
    this.memtable.set(key, value)
    this.memtable.limitUnordered()
    this.longRows.note(key, value)
    if (isHeaderRow(key) && !this.isFilling) this.keys.note(key, value && bytesOf(value, true))
    this.listener?.(key)
  }

  range(from: string, to: string): Cursor {
    return this.mergedRange(from, to)
  }

  private mergedRange(from: string, to: string, beforeChunk?: BeforeChunk): Cursor {
    if (from >= to) return noRows
    const base = this.isBeyondBase(from, to) ? noRows : this.base.range(this.replica, from, to, beforeChunk)
    return merged(this.memtable.range(from, to), merged(this.frozen?.range(from, to) ?? noRows, base))
  }

  lastIn(from: string, to: string): string | null {
    const stored = this.record === null ? '' : this.base.lastBefore(this.replica, to)
    if (stored === to)
      throw new RoundhouseError('CORRUPT', {
        where: `replica ${this.replica}'s state`,
        what: `the row before ${JSON.stringify(to.slice(0, 64))}`,
      })
    let last = stored !== '' && stored >= from ? stored : null
    last = this.frozen?.lastIn(last ?? from, to) ?? last
    return this.memtable.lastIn(last ?? from, to) ?? last
  }

  isCold(access: 'read' | 'write'): boolean {
    return this.base.cache?.isCold(access) === true
  }

  probe(): RowProbe | null {
    const { cache } = this.base
    return cache?.isAvailable === true && !this.destroyed ? new ProbedRows(this, cache) : null
  }

  getIfCached(cache: BaseCache, key: string, isHeaderOnly: boolean, isReplaced: boolean): Bytes | undefined {
    // No further read depends on the value of a long string.
    if (this.isInMemtables(key) || this.longRows.get(key) !== undefined) return this.get(key, true)
    const shape = isHeaderRow(key) ? this.keys.shapeOf(key) : shapes.unknown
    if (isReplaced && shape === shapes.plain) return plainStandIn
    if (shape === shapes.missing) {
      // The real read must not bypass the index.
      this.hits = 0
      return undefined
    }
    const hasLastRow = this.hasLastRow(cache, key)
    if (hasLastRow && this.isBeyondBase(key)) return undefined
    return cache.hasRow(this.replica, key) && hasLastRow ? this.get(key, isHeaderOnly) : undefined
  }

  rangeIfCached(cache: BaseCache, from: string, to: string): Cursor {
    if (!this.hasLastRow(cache, from)) throw probeEnded
    return this.mergedRange(from, to, (start, end, rowsMax) => {
      if (!cache.hasRange(this.replica, start, end, rowsMax)) throw probeEnded
    })
  }

  lastInIfCached(cache: BaseCache, from: string, to: string): string | null {
    if (this.record !== null && !cache.hasRow(this.replica, to)) throw probeEnded
    return this.lastIn(from, to)
  }

  checkRange(cache: BaseCache, from: string, to: string, rowsMax: number): void {
    cache.hasRange(this.replica, from, to, rowsMax)
  }

  /** Whether `isBeyondBase` can run without waiting for the disk. */
  private hasLastRow(cache: BaseCache, key: string): boolean {
    const end = this.record === null ? null : this.lastRows.unknownEnd(key)
    return end === null || cache.hasRow(this.replica, end)
  }

  checkRecords(cache: BaseCache, log: string, from: number, to: number, bytesMax: number): void {
    this.recordLogs.check(log, from, to, bytesMax, cache.hasFile)
  }

  checkpoint(meta: CheckpointMeta): Promise<void> {
    assert(this.running === null, `replica ${this.replica}: a checkpoint or an install is in progress`)
    assert(!this.destroyed, `replica ${this.replica} is checkpointed after it was destroyed`)
    assert(
      this.record === null || meta.index >= this.record.index,
      `replica ${this.replica}: a checkpoint at ${meta.index} after one at ${this.record?.index}`,
    )
    const failure = this.failure ?? this.base.failure
    if (failure !== null) return Promise.reject(failure)
    const logs = this.logs?.freeze() ?? null
    // Later puts go to the new memtable.
    const frozen = this.memtable
    this.frozen = frozen
    this.memtable = new Memtable()
    return this.run(async () => {
      try {
        // Sync the records before committing the rows that reference them.
        if (logs !== null) await this.recordLogs.sync(logs)
        await this.base.commit(this.replica, frozen, meta)
      } catch (error) {
        if (isError(error, 'NO_SPACE')) this.thaw(frozen)
        else this.failure = error as Error
        throw error
      }
      this.showRecord(meta)
      this.frozen = null
      // No cursor is open, because none outlives a turn, and other threads have copies of their own.
      frozen.release()
      if (logs !== null) this.recordLogs.settle(logs)
    })
  }

  /** Undoes a freeze after a failed commit. Newer rows override the frozen ones, and the next checkpoint takes all. */
  private thaw(frozen: Memtable): void {
    for (const block of this.memtable.pack()) frozen.setAll(block)
    this.memtable = frozen
    this.frozen = null
  }

  async takeSnapshot(): Promise<Snapshot> {
    assert(
      this.record !== null,
      `replica ${this.replica}: a snapshot is a copy of a checkpoint, and there is none`,
    )
    // A copy during an install would have the rows of the next edition and the record files of this one.
    while (this.isReplacing && this.running !== null) await this.running
    // Retain this checkpoint's files until they are linked, even if later checkpoints no longer need them.
    const logs = this.base.recordContext === null ? null : this.recordLogs
    logs?.holdFiles()
    try {
      let areLogsClosed = false
      const snapshot = await this.base.snapshot(this.replica, () => {
        areLogsClosed = logs !== null && logs !== this.logs
        return logs?.files() ?? []
      })
      if (!areLogsClosed) return snapshot
      // The replica was destroyed while its rows were copied. Closed logs list no files, so the copy lacks its records.
      snapshot.release()
      throw new RoundhouseError('NO_SUCH_TRANSFER', { id: snapshot.manifest.id })
    } finally {
      logs?.releaseFiles()
    }
  }

  stage(manifest: SnapshotManifest): StagedSnapshot {
    const staged = this.base.stage(this.replica, manifest)
    return {
      manifest: staged.manifest,
      get bytesStaged() {
        return staged.bytesStaged
      },
      reuse: () => staged.reuse(),
      next: () => staged.next(),
      write: (part, position, bytes) => staged.write(part, position, bytes),
      verify: () => staged.verify(),
      install: () => this.install(staged.manifest, flipped => staged.install(flipped)),
      discard: () => staged.discard(),
    }
  }

  discardStaged(): void {
    this.base.discardStaged(this.replica)
  }

  async load(load: AwaitedLoad, meta: CheckpointMeta): Promise<void> {
    if ('logs' in load) return adoptLogs(this.recordLogs, load)
    const { image, revision, rows: own } = load
    const rows = new Memtable()
    for (const [key, value] of own.range(...allRows)) rows.set(key, value)
    await this.install(meta, flipped =>
      this.base.load(this.replica, { image, revision, rows, meta }, flipped),
    )
  }

  /** Discards all rows put before the switch, since the new edition replaces that history. */
  private async install(manifest: CheckpointMeta, replace: BaseStaged['install']): Promise<void> {
    while (this.running !== null) await this.running
    assert(!this.destroyed, `replica ${this.replica}: a snapshot is installed after it was destroyed`)
    assert(
      this.record === null || manifest.index >= this.record.index,
      `replica ${this.replica}: a snapshot of ${manifest.index} over a checkpoint at ${this.record?.index}`,
    )
    this.isReplacing = true
    await this.run(() =>
      replace(() => {
        this.memtable = new Memtable()
        this.frozen = null
        this.forgetRows()
        this.keys.clear()
        this.keys = new KeyIndex(this.indexBudget, false)
        this.failure = null
        this.showRecord(manifest)
        this.logs?.close()
        this.logs = null
        this.listener?.(null)
      }),
    )
    // Opens the logs now. Until then they report no size, and the files of the old edition are not deleted.
    try {
      if (!this.destroyed) this.openRecords()
    } catch {
      // The first use of the logs opens them again, and reports the error to a caller that can handle it.
    }
  }

  private forgetRows(): void {
    this.longRows.clear()
    this.cachedCounts.clear()
  }

  private showRecord(expected: CheckpointMeta): void {
    const wasFilling = this.isFilling
    this.record = this.base.record(this.replica)
    if (this.isFilling) this.keys.clear()
    // The scan that completes an index leaves out the rows of the memtable.
    else if (wasFilling && this.memtable.size === 0) this.keys = new KeyIndex(this.indexBudget, false)
    this.lastRows.clear()
    assert(
      this.record?.index === expected.index && this.record.term === expected.term,
      `replica ${this.replica}: a new read shows the checkpoint at ${this.record?.index}, committed is ${expected.index}`,
    )
  }

  private async run(work: () => Promise<void>): Promise<void> {
    const working = work()
    this.running = working.then(
      () => undefined,
      () => undefined,
    )
    try {
      await working
    } finally {
      this.running = null
      this.isReplacing = false
    }
  }

  /** Stops writes, and resolves when no checkpoint or install is in progress. */
  async retire(): Promise<void> {
    this.destroyed = true
    while (this.running !== null) await this.running
    this.forgetRows()
    this.keys.clear()
    this.logs?.close()
    this.logs = null
  }
}

function editionOf(base: StateBase, replica: number): number | 'unknown' | null {
  try {
    return base.record(replica)?.edition ?? null
  } catch (error) {
    if (!isError(error, 'CORRUPT')) throw error
    return 'unknown'
  }
}

/** All replicas' states of a node over one base. */
export class LayeredStateStore implements StateStore {
  readonly images: ImageStore | null
  private readonly base: StateBase
  private readonly states = new Map<number, LayeredState>()
  private readonly budgets: Budgets

  /** `keyIndexBytesMax` limits the key indexes of all replicas together. Long strings get the same amount, and the counts of level 9 half. */
  constructor(base: StateBase, keyIndexBytesMax: number = keyIndexLimits.nodeBytesMax) {
    this.base = base
    this.budgets = {
      index: { bytesLeft: keyIndexBytesMax },
      longRows: new CacheBudget(keyIndexBytesMax),
      counts: new CacheBudget(Math.max(rankLimits.cacheBytesMin, keyIndexBytesMax / 2)),
    }
    const disk = base.recordContext?.disk
    this.images = disk
      ? new ImageFiles(disk, (image, partitions) => base.checkRecords(image, partitions))
      : null
    if (base.recordContext === null) return
    const named = new Map<number, number | 'unknown'>()
    for (const replica of base.replicas()) {
      // Keep the files of an unreadable checkpoint for inspection.
      const edition = editionOf(base, replica)
      if (edition !== null) named.set(replica, edition)
    }
    removeOrphanedLogs(base.recordContext, replica => named.get(replica) ?? null)
  }

  /** Set after a failed commit. Nothing can be made durable after that, and the host stops the process. */
  get failure(): Error | null {
    return this.base.failure
  }

  replicas(): readonly number[] {
    return this.base.replicas()
  }

  open(replica: number): ReplicaState {
    assert(Number.isSafeInteger(replica) && replica > 0, `a replica id is an integer above 0, not ${replica}`)
    let state = this.states.get(replica)
    if (state === undefined) {
      state = new LayeredState(replica, this.base, this.budgets)
      this.states.set(replica, state)
    }
    return state
  }

  setBulkShare(share: number): void {
    this.base.setBulkShare?.(share)
  }

  protected layersOf(replica: number): Layers {
    const state = this.states.get(replica)
    assert(state !== undefined, `replica ${replica} is not open`)
    return state.layers
  }

  async destroy(replica: number): Promise<void> {
    await this.states.get(replica)?.retire()
    this.states.delete(replica)
    await this.base.drop(replica)
  }

  /** Waits for checkpoints in progress. Rows in memtables are recovered from the journal. */
  async close(): Promise<void> {
    await Promise.all([...this.states.values()].map(state => state.retire()))
    await this.base.close()
  }
}
