/**
 * A segment is a store of consecutive records plus its index. It is *active* while it accepts records, and then
 * *sealed*: its store no longer changes, and its index is a mapped file. A fully synced segment can be *cooled*, which
 * releases its descriptor and mapping until the next read or append. An unsynced segment keeps its descriptor, because
 * a failed write-back is reported to descriptors that are open at the time.
 *
 * The active segment's index is saved periodically (`noteIndex`), so that crash recovery scans only the end of the
 * store.
 *
 * The store is authoritative and the index is derived from it. If the two disagree, at open or on a read, the store is
 * scanned. A record is lost only if the scan cannot reach it either.
 */

import { isError, RoundhouseError } from '../../base/errors.ts'
import { assert, BrokenInvariant } from '../../base/lib/assert.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Slices } from '../../base/lib/slices.ts'
import type { HasFile } from '../../base/system/page-cache.ts'
import { endWithin, HeapIndex, type OffsetIndex, SealedIndex, writeIndexFile } from './offset-index.ts'
import { overheadBytes, type RecordBlock, recordHeaderBytes } from './record-block.ts'
import { indexSuffix, type SegmentContext, segmentName, storeSuffix } from './segment-context.ts'
import { Store, type StoreLocation, storeHeaderBytes } from './store.ts'
import { around, timeIntervalBytes } from './time-index.ts'

/** The records [foundOffset, wantedOffset) are missing from the file at `path`. */
export interface DataLoss {
  readonly kind: 'data_loss'
  readonly path: string
  readonly wantedOffset: number
  readonly foundOffset: number
  readonly reason: string
}

/** Consecutive records, and the offsets [from, to) that they take. */
export interface RecordRange {
  readonly from: number
  readonly to: number
  readonly records: Slices
}

export type SegmentOpening = { readonly kind: 'open'; readonly segment: Segment } | DataLoss

/** The index is not saved for fewer new bytes than this. Startup rescans them. */
const noteBytesMin = 256 * 1024
/** Error codes for a file system checksum failure or an unreadable sector. */
const unreadableCodes = ['EIO', 'EUCLEAN', 'EBADMSG']

export class Segment {
  readonly baseOffset: number
  readonly storePath: string
  private readonly indexPath: string
  private readonly context: SegmentContext
  private store: Store | null = null
  private index: OffsetIndex | null
  /** The store's salt, known once the store has been opened. */
  private salt = 0
  /** The end of a sealed segment's records. Null while the segment is active. */
  private sealedEnd: StoreLocation | null = null
  /** The timestamp of a sealed segment's first record. */
  private sealedFirstMs = Number.POSITIVE_INFINITY
  /** The end of an active segment's records while its store is closed. */
  private restingEnd: StoreLocation | null = null
  /** True if records were appended since the last sync started. */
  private dirty = false
  private syncing = false
  /** A failed write may have left records past the end. They must be removed before the next append. */
  private hasRemains = false
  /** At open, the file extended past the checkpointed end. That tail must be removed before the next append. */
  private hasTail = false
  /** Bytes of the store that the index file covers. */
  private indexedBytes = 0
  /** True if this process built the index by scanning, so another scan would not help. */
  private isIndexScanned = false

  private constructor(
    context: SegmentContext,
    baseOffset: number,
    index: OffsetIndex | null,
    sealedEnd: StoreLocation | null,
  ) {
    this.context = context
    this.baseOffset = baseOffset
    this.storePath = `${context.directory}/${segmentName(baseOffset)}${storeSuffix}`
    this.indexPath = `${context.directory}/${segmentName(baseOffset)}${indexSuffix}`
    this.index = index
    this.sealedEnd = sealedEnd
  }

  /** Creates an empty active segment, replacing any files of the same name. */
  static create(context: SegmentContext, baseOffset: number): Segment {
    const segment = new Segment(context, baseOffset, null, null)
    segment.unlink()
    segment.index = new HeapIndex(baseOffset, storeHeaderBytes, context.timeOf)
    const salt = context.random.below(2 ** 32)
    try {
      segment.store = Store.create(context.disk, segment.storePath, { salt, baseOffset })
      segment.salt = salt
    } catch (error) {
      // A leftover file would be an unreadable store, and would waste space on a full disk.
      if (context.disk.exists(segment.storePath)) context.disk.unlink(segment.storePath)
      throw error
    }
    context.warm.touch(segment) // not dirty: the next open recreates a segment without records
    return segment
  }

  /**
   * Opens the log's last segment for appending at `end`, which the owner knows to be synced. The rest of the file is
   * discarded. A file that ends before `end` is reported as data loss and left untouched.
   */
  static openActive(context: SegmentContext, baseOffset: number, end: number): SegmentOpening {
    const segment = new Segment(context, baseOffset, null, null)
    try {
      const store = segment.openStore()
      const known = segment.indexAtClose(store)
      const isKnownWhole = known !== null && known.nextOffset <= end
      if (known !== null && !isKnownWhole) known.truncate(Math.max(end, baseOffset))
      const index = segment.indexByScan(store, known, end)
      segment.isIndexScanned = known === null
      const found = index.locationAt(index.count)
      if (found.offset !== end) {
        segment.release()
        return segment.loss(end, found.offset, 'its valid records end there')
      }
      store.resume(found)
      segment.index = index
      segment.hasTail = store.fileBytes > found.position
      if (isKnownWhole) segment.indexedBytes = found.position
      else if (segment.hasTail) segment.dropIndexFile()
      context.warm.touch(segment)
      return { kind: 'open', segment }
    } catch (error) {
      segment.release()
      if (!isError(error, 'CORRUPT')) throw error
      return segment.loss(end, baseOffset, error.facts.what)
    }
  }

  /** Opens a segment other than the last. It must hold exactly the records before `nextOffset`, which are synced. */
  static openSealed(context: SegmentContext, baseOffset: number, nextOffset: number): SegmentOpening {
    const segment = new Segment(context, baseOffset, null, { offset: nextOffset, position: 0 })
    try {
      const store = segment.openStore()
      let index: OffsetIndex | null = segment.mapIndex(store, nextOffset)
      if (index === null) {
        index = segment.indexByScan(store, null)
        if (index.nextOffset !== nextOffset) {
          segment.release()
          const reason =
            index.nextOffset < nextOffset ? 'its valid records end there' : 'it overlaps the next file'
          return segment.loss(nextOffset, Math.min(index.nextOffset, nextOffset), reason)
        }
        segment.isIndexScanned = true
        segment.tryWriteIndex(index, store.salt)
      }
      segment.index = index
      segment.sealedFirstMs = index.times.firstMs
      segment.sealedEnd = { offset: nextOffset, position: index.position(nextOffset) }
      store.resume(segment.sealedEnd)
      context.warm.touch(segment)
      return { kind: 'open', segment }
    } catch (error) {
      segment.release()
      if (!isError(error, 'CORRUPT')) throw error
      return segment.loss(nextOffset, baseOffset, error.facts.what)
    }
  }

  /** Creates a handle that is used only to unlink the segment's files. */
  static forUnlinking(context: SegmentContext, baseOffset: number, nextOffset: number): Segment {
    return new Segment(context, baseOffset, null, { offset: nextOffset, position: 0 })
  }

  get nextOffset(): number {
    return this.end.offset
  }

  /** Bytes of the store that are in use. */
  get bytes(): number {
    return this.end.position
  }

  /** The timestamp of the first record, or infinity if the segment is empty. */
  get firstMs(): number {
    return this.index?.times.firstMs ?? this.sealedFirstMs
  }

  private get end(): StoreLocation {
    return this.sealedEnd ?? this.restingEnd ?? this.activeStore.endLocation
  }

  get isSealed(): boolean {
    return this.sealedEnd !== null
  }

  get isSyncing(): boolean {
    return this.syncing
  }

  /** True if some records are not yet covered by a successful sync. */
  get needsSync(): boolean {
    return this.dirty || this.syncing
  }

  /** Appends `block` in one write and returns its first offset. If this throws, no record was appended. */
  append(block: RecordBlock): number {
    const store = this.activeStore
    const index = this.index as HeapIndex
    const first = store.endLocation.offset
    assert(!this.hasRemains && !this.hasTail, `${this.storePath}: append before the tail was truncated`)
    let position: number
    try {
      position = store.appendBlock(block)
    } catch (error) {
      this.hasRemains = true
      throw error
    }
    index.appendBlock(position, block)
    this.mark(true, this.syncing)
    return first
  }

  /**
   * Truncates the file at the segment's end. Must precede any other write. The remains of a failed `append` are
   * truncated durably. A tail found at open needs no sync of its own: the owner cannot checkpoint a later end before
   * the next sync, so if a crash restores the tail, it is truncated again.
   */
  truncateTail(): void {
    if (!this.hasRemains && !this.hasTail) return
    const store = this.activeStore
    if (this.hasRemains) store.truncate(store.endLocation)
    else store.truncateUnsynced()
    this.mark(true, this.syncing)
    this.hasRemains = false
    this.hasTail = false
  }

  /**
   * Reads the records that hold the offsets [from, to) of this segment in one disk read, up to `bytesMax` but at least
   * one. Throws CORRUPT if any of them is unreadable.
   */
  readRange(from: number, to: number, bytesMax: number): RecordRange {
    return this.throughIndex((store, index) => {
      const first = index.numberOf(from)
      const end = endWithin(index, first, index.numberOf(to - 1) + 1, bytesMax, recordHeaderBytes)
      const records = this.readNumbered(store, index, first, end, this.bytes)
      const range = { from: index.offsetAt(first), to: index.offsetAt(end), records }
      // A bad index entry in between would make a record seem to take offsets that belong to others.
      if (records.length > 1 && range.from < from)
        this.readNumbered(store, index, first, first + 1, this.bytes)
      if (records.length > 1 && range.to > to) this.readNumbered(store, index, end - 1, end, this.bytes)
      return range
    })
  }

  /**
   * Checks the parts of the files that `readRange` would read. Returns the bytes of those records if they are all cached and
   * reach `to`, and otherwise null.
   */
  checkRange(from: number, to: number, bytesMax: number, hasFile: HasFile): number | null {
    const hasHeader =
      this.store !== null || hasFile(this.storePath, { position: 0, length: storeHeaderBytes })
    const hasIndex =
      this.index !== null || hasFile(this.indexPath, { position: 0, length: Number.MAX_SAFE_INTEGER })
    if (!hasHeader || !hasIndex) return null
    const { index } = this.opened()
    const first = index.numberOf(from)
    const last = index.numberOf(to - 1) + 1
    const end = endWithin(index, first, last, bytesMax, recordHeaderBytes)
    const position = index.positionAt(first)
    const length = index.positionAt(end) - position
    return hasFile(this.storePath, { position, length }) && end === last
      ? length - (end - first) * recordHeaderBytes
      : null
  }

  /** Reads the records numbered [from, to). That verifies what the index says about both ends. */
  private readNumbered(
    store: Store,
    index: OffsetIndex,
    from: number,
    to: number,
    fileBytes: number,
  ): Slices {
    const start = index.locationAt(from)
    const end = index.locationAt(to)
    this.checkEntries(start.offset, start.position, end.position - start.position, fileBytes)
    const records = store.readRange(start, end)
    if (records.length !== to - from)
      throw this.corrupt(start.offset, 'the offset index does not match the records')
    return records
  }

  /**
   * Returns the first offset at or after `from` whose timestamp is at least `timeMs`, or `nextOffset` if there is none.
   * Reads one interval of the time index, plus the next record if the interval has no match. Timestamps never decrease,
   * so the result and the record before it verify the result and expose a bad index. Throws CORRUPT like `readRange`.
   */
  seek(from: number, timeMs: number): number {
    const { timeOf } = this.context
    return this.throughIndex((store, index) => {
      const { count } = index
      const { earlier, later } = around(index.times, timeMs, count)
      const start = index.numberOf(from)
      const first = Math.max(start, earlier)
      const last = Math.max(first, later)
      const isFit = last <= count && (first < last || first === start)
      if (!isFit) throw this.corrupt(from, 'the time index points to the wrong records')
      const found = this.intervalOf(store, index, first, last).findIndex(data => timeOf(data) >= timeMs)
      // An index built by scanning the records needs no verification.
      if (!this.isIndexScanned) {
        const isStarted = found === 0 && first > start
        const isEarly =
          found === -1 &&
          last < count &&
          timeOf(this.readNumbered(store, index, last, last + 1, this.bytes).view(0)) < timeMs
        if (isStarted || isEarly) throw this.corrupt(from, 'the time index does not match the timestamps')
      }
      const number = found === -1 ? last : first + found
      // Only the checksum of the record itself proves the offset that the index has for it.
      if (index.hasWidths && found > 0) this.readNumbered(store, index, number, number + 1, this.bytes)
      return Math.max(from, index.offsetAt(number))
    })
  }

  /** Reads the records numbered [from, to), which all start within one interval of the time index. */
  private intervalOf(store: Store, index: OffsetIndex, from: number, to: number): Bytes[] {
    if (from === to) return []
    if (index.positionAt(to - 1) - index.positionAt(from) >= timeIntervalBytes)
      throw this.corrupt(index.offsetAt(from), 'the offset index does not match the records')
    return this.readNumbered(store, index, from, to, this.bytes).views()
  }

  /** Stops accepting records and writes the index file. If this throws, the segment remains active. */
  seal(): void {
    const store = this.activeStore
    const { index } = this
    assert(
      index !== null && !this.hasRemains && !this.hasTail,
      `${this.storePath}: sealed before the tail was truncated`,
    )
    writeIndexFile(this.context.disk, this.indexPath, index, store.salt)
    this.sealedEnd = store.endLocation
    this.sealedFirstMs = index.times.firstMs
    this.index = null
    if (!this.needsSync) this.context.warm.touch(this)
  }

  /** Makes the current records durable, off the main thread. Only one sync may run at a time. */
  sync(done: (error: Error | null) => void): void {
    assert(this.store !== null && !this.syncing, `${this.storePath}: nothing to sync`)
    this.mark(false, true)
    this.store.syncAsync(error => {
      this.mark(this.dirty || error !== null, false)
      if (!this.needsSync) this.context.warm.touch(this)
      done(error)
    })
  }

  /** Closes the files until the next read or append, unless the segment needs a sync. */
  cool(): void {
    if (this.needsSync || this.store === null) return
    if (this.isSealed) this.release()
    else {
      this.restingEnd = this.store.endLocation
      this.closeStore()
    }
  }

  /**
   * Saves the active segment's index once an eighth of the store is not covered by the file. That keeps index writes
   * small relative to record writes. The file is not synced; the next open verifies it.
   */
  noteIndex(): void {
    const added = this.bytes - this.indexedBytes
    if (this.isSealed || this.index === null || added < Math.max(noteBytesMin, this.bytes / 8)) return
    this.tryWriteIndex(this.index, this.salt)
    this.indexedBytes = this.bytes
  }

  /**
   * Links the files whose paths are not in `linked` into `directory`, and adds them to `linked`. An index file is replaced rather than
   * changed, so a link to an active segment's index would go stale, and is created only if `isFinal`. Returns whether it linked the store.
   */
  linkInto(directory: string, linked: Set<string>, isFinal: boolean): boolean {
    const { disk } = this.context
    const isNew = !linked.has(this.storePath)
    const hasIndex = (isFinal || this.isSealed) && !linked.has(this.indexPath) && disk.exists(this.indexPath)
    for (const path of [...(isNew ? [this.storePath] : []), ...(hasIndex ? [this.indexPath] : [])]) {
      disk.link(path, directory + path.slice(this.context.directory.length))
      linked.add(path)
    }
    return isNew
  }

  /** Returns a cooled segment for the links in another directory, without reading them. */
  copy(context: SegmentContext): Segment {
    assert(!this.hasRemains, `${this.storePath}: shared after a failed write`)
    const index = this.isSealed ? null : HeapIndex.copyOf(this.index!, context.timeOf)
    const copy = new Segment(context, this.baseOffset, index, this.sealedEnd)
    copy.salt = this.salt
    copy.sealedFirstMs = this.sealedFirstMs
    copy.restingEnd = this.isSealed ? null : this.end
    copy.hasTail = this.hasTail
    copy.indexedBytes = this.indexedBytes
    return copy
  }

  /** Closes the segment and saves an active segment's index, so that the next open needs no scan. Does not sync. */
  close(): void {
    assert(!this.syncing, `${this.storePath}: closed during a sync`)
    this.context.warm.forget(this)
    try {
      if (this.sealedEnd === null && this.index !== null) {
        // A tail that was found at open may be the records of a child, which shares the file (records/record-logs.ts).
        if (this.hasRemains) this.truncateTail()
        if (this.bytes > this.indexedBytes) this.tryWriteIndex(this.index, this.salt)
      }
    } finally {
      this.mark(false, false)
      this.release()
    }
  }

  /** Closes and removes the files that exist. The removal is durable after the directory is synced. */
  unlink(): void {
    assert(!this.syncing, `${this.storePath}: unlinked during a sync`)
    this.retire()
    this.unlinkIndex()
    if (this.context.disk.exists(this.storePath)) this.context.disk.unlink(this.storePath)
  }

  /** Closes the files permanently and returns their paths for the caller to remove. */
  retire(): readonly string[] {
    assert(!this.syncing, `${this.storePath}: retired during a sync`)
    this.context.warm.forget(this)
    this.mark(false, false)
    this.release()
    return [this.indexPath, this.storePath]
  }

  private get activeStore(): Store {
    assert(this.sealedEnd === null, `${this.storePath} is not the active segment`)
    return this.store ?? this.opened().store
  }

  private mark(dirty: boolean, syncing: boolean): void {
    const before = this.needsSync
    this.dirty = dirty
    this.syncing = syncing
    if (this.needsSync !== before) this.context.warm.countUnsynced(before ? -1 : 1)
  }

  /** Runs `read`. If it finds a bad record, rebuilds the index and retries once. */
  private throughIndex<T>(read: (store: Store, index: OffsetIndex) => T): T {
    const { store, index } = this.opened()
    try {
      return read(store, index)
    } catch (error) {
      if (!isError(error, 'CORRUPT') || this.isIndexScanned) throw error
      this.isIndexScanned = true
      const { end } = this
      const scanned = this.indexByScan(store, null)
      // If the scan stops early, the store is corrupt. Keep the old index, which still reaches the later records.
      if (scanned.nextOffset < end.offset || scanned.position(end.offset) !== end.position) throw error
      scanned.truncate(end.offset)
      if (index instanceof SealedIndex) index.close()
      this.index = scanned
      if (this.isSealed) this.tryWriteIndex(scanned, store.salt)
      return read(store, scanned)
    }
  }

  /** Returns the store and the index, reopening them if the segment was cooled. */
  private opened(): { store: Store; index: OffsetIndex } {
    const isCold = this.store === null
    try {
      const store = this.store ?? this.openStore()
      if (isCold) {
        const end = this.sealedEnd ?? this.restingEnd
        assert(end !== null, `${this.storePath} is closed`)
        store.resume(end)
      }
      this.index ??= this.openIndex(store)
      this.restingEnd = null
      if (!this.needsSync) this.context.warm.touch(this)
      return { store, index: this.index }
    } catch (error) {
      if (isCold && this.restingEnd === null) this.release()
      else if (isCold) this.closeStore()
      throw error
    }
  }

  /** Maps a sealed segment's index file, or rebuilds the index by scanning. */
  private openIndex(store: Store): OffsetIndex {
    const mapped = this.mapIndex(store, this.nextOffset)
    this.isIndexScanned = mapped === null
    if (mapped !== null) return mapped
    const index = this.indexByScan(store, null)
    if (index.nextOffset !== this.nextOffset) {
      throw this.corrupt(index.nextOffset, `no index, and the valid records end before ${this.nextOffset}`)
    }
    this.tryWriteIndex(index, store.salt)
    return index
  }

  private openStore(): Store {
    const store = Store.open(this.context.disk, this.storePath)
    this.store = store
    this.salt = store.salt
    if (store.baseOffset !== this.baseOffset) {
      throw this.corrupt(this.baseOffset, `the file starts at record ${store.baseOffset}`)
    }
    return store
  }

  /** Maps the index file. Returns null if it is missing or does not match the store. */
  private mapIndex(store: Store, nextOffset: number): SealedIndex | null {
    const index = this.readIndexFile(store)
    if (index === null) return null
    const end = index.position(index.nextOffset)
    if (index.nextOffset === nextOffset && end >= storeHeaderBytes && end <= store.fileBytes) return index
    index.close()
    return null
  }

  private readIndexFile(store: Store): SealedIndex | null {
    if (!this.context.disk.exists(this.indexPath)) return null
    try {
      return SealedIndex.open(this.context.map(this.indexPath), store.salt, this.baseOffset)
    } catch (error) {
      // Treat an unreadable index as missing. It can be rebuilt from the store.
      if (unreadableCodes.includes((error as NodeJS.ErrnoException).code ?? '')) return null
      throw error
    }
  }

  /** Loads the active segment's saved index if it still matches the store, to avoid scanning those records. */
  private indexAtClose(store: Store): HeapIndex | null {
    const index = this.readIndexFile(store)
    if (index === null) return null
    try {
      if (index.count === 0 || !index.isIntact()) return null
      this.readNumbered(store, index, index.count - 1, index.count, store.fileBytes)
      return HeapIndex.copyOf(index, this.context.timeOf)
    } catch (error) {
      if (!isError(error, 'CORRUPT')) throw error
      return null
    } finally {
      index.close()
    }
  }

  /** Indexes the records that follow `known`, or all records if it is null, up to `end`. */
  private indexByScan(store: Store, known: HeapIndex | null, end?: number): HeapIndex {
    const index = known ?? new HeapIndex(this.baseOffset, storeHeaderBytes, this.context.timeOf)
    const visit = ({ position }: StoreLocation, data: Bytes, width: number) =>
      index.append(position, position + overheadBytes(width) + data.length, data, width)
    store.scan(index.locationAt(index.count), visit, end)
    return index
  }

  /** Rejects impossible index entries, which could otherwise cause a read of gigabytes. */
  private checkEntries(offset: number, position: number, bytes: number, end: number): void {
    if (position < storeHeaderBytes || bytes < recordHeaderBytes || position + bytes > end) {
      throw this.corrupt(offset, 'the offset index points outside the file')
    }
  }

  /** The index file is an optimization, so the log continues without it if the disk is full. */
  private tryWriteIndex(index: OffsetIndex, salt: number): void {
    try {
      writeIndexFile(this.context.disk, this.indexPath, index, salt)
    } catch (error) {
      if (error instanceof BrokenInvariant) throw error
      // The heap index serves reads until the segment is cooled. After that, it is rebuilt by a scan.
    }
  }

  /**
   * Durably removes the index file before a truncation. Records of other lengths may be appended next, and the stale
   * index would be accepted for them if its last record happened to match.
   */
  private dropIndexFile(): void {
    if (!this.context.disk.exists(this.indexPath)) return
    this.unlinkIndex()
    this.context.disk.syncDirectory(this.context.directory)
  }

  private unlinkIndex(): void {
    if (this.context.disk.exists(this.indexPath)) this.context.disk.unlink(this.indexPath)
  }

  private closeStore(): void {
    this.store?.close()
    this.store = null
  }

  private release(): void {
    this.closeStore()
    this.restingEnd = null
    if (this.index instanceof SealedIndex) this.index.close()
    this.index = null
  }

  private corrupt(offset: number, what: string): RoundhouseError<'CORRUPT'> {
    return new RoundhouseError('CORRUPT', { where: `${this.storePath}, record ${offset}`, what })
  }

  private loss(wantedOffset: number, foundOffset: number, reason: string): DataLoss {
    return { kind: 'data_loss', path: this.storePath, wantedOffset, foundOffset, reason }
  }
}
