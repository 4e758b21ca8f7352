/**
 * A log of records with consecutive offsets, stored in segment files named after their first offset. Appends go to the
 * last segment. When it is full, it is sealed and a new one is created. A record may span several offsets (store.ts):
 * the log can then start inside it, but never ends there.
 *
 *     0000…0000.store  0000…0000.index  │  0000…4711.store  0000…4711.index  │  0000…9000.store
 *     sealed                            │  sealed                            │  active
 *
 * The log persists neither its start nor its durable end. The owner records both in a checkpoint after `sync` and
 * passes them to `open`. Records past that end are truncated, and the owner appends them again from its journal.
 * Records missing before it are reported as data loss and not repaired.
 *
 * Trimming moves a logical start and deletes no file. Only `releaseBefore` releases files, once a checkpoint that no
 * longer needs them is durable. The log proposes a start for retention but never trims itself.
 */

import { RoundhouseError } from '../../base/errors.ts'
import { assert } from '../../base/lib/assert.ts'
import { firstWhere } from '../../base/lib/bisect.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Random } from '../../base/lib/prng.ts'
import { Slices } from '../../base/lib/slices.ts'
import type { HasFile } from '../../base/system/page-cache.ts'
import type { MapFile } from './mapped-file.ts'
import { indexDraftSuffix, positionMax } from './offset-index.ts'
import type { Disk } from './ports.ts'
import { RecordBlock } from './record-block.ts'
import { type DataLoss, type RecordRange, Segment } from './segment.ts'
import {
  baseOffsetOf,
  indexSuffix,
  type SegmentContext,
  segmentName,
  storeSuffix,
} from './segment-context.ts'
import { storeHeaderBytes } from './store.ts'
import type { TimeOf } from './time-index.ts'
import { WarmSegments } from './warm-segments.ts'

export const segmentBytesMaxDefault = 64 * 1024 * 1024
/** Leaves headroom in the 32-bit positions, since one batch may exceed the segment size. */
export const segmentBytesMaxLimit = 1024 * 1024 * 1024

/**
 * Space is freed one segment at a time, so segments are sized in proportion to their log. Those of a log that has never been
 * trimmed double, which takes few files.
 */
export const segmentLimits = {
  firstBytes: 1024 * 1024,
  /** The segments of a trimmed log have this share of that size. */
  trimmedShare: 1 / 4,
}

/** The half-open range of records [start, end). */
export interface NotedRange {
  readonly start: number
  readonly end: number
}

export interface SegmentedLogOptions {
  readonly disk: Disk
  /** Created if missing. The log owns all files in it. */
  readonly directory: string
  /** Loads sealed indexes: `memoryMapper` in production, `heapMapper` in simulation. */
  readonly map: MapFile
  readonly random: Random
  readonly timeOf: TimeOf
  /**
   * The range that the owner knows to be durable. If null, the log accepts everything from the first file to the last
   * complete record, which is valid only after a clean close.
   */
  readonly noted: NotedRange | null
  /** A non-empty segment is sealed if the next batch would take it past this size, or earlier in a small log. */
  readonly segmentBytesMax?: number
  /** Shared by all logs of a node. Defaults to a private instance. */
  readonly warm?: WarmSegments
}

export type LogOpening = { readonly kind: 'open'; readonly log: SegmentedLog } | DataLoss

/** The requested offset is outside [lowest, next). */
export interface OutOfRange {
  readonly kind: 'out_of_range'
  readonly offset: number
  readonly lowest: number
  readonly next: number
}

export type ReadResult = { readonly kind: 'record'; readonly data: Bytes } | OutOfRange
export type RangeResult =
  /** Records from the same segment share one buffer. */
  ({ readonly kind: 'records' } & RecordRange) | OutOfRange
export type TruncateResult = { readonly kind: 'done' } | OutOfRange

export interface Retention {
  /** The target size of all segments together. The active segment is never trimmed to meet it. */
  readonly bytesMax?: number
  /** Called with a segment's newest record. Returns true if that record, and so all earlier ones, has expired. */
  readonly isExpired?: (data: Bytes) => boolean
}

/** A file whose first `bytes` bytes hold the records [from, to). */
export interface LogFile {
  readonly path: string
  readonly from: number
  readonly to: number
  readonly bytes: number
}

export class SegmentedLog {
  private readonly context: SegmentContext
  private readonly segmentBytesMax: number
  /** In offset order, without gaps. The last segment is active and the others are sealed. */
  private readonly segments: Segment[]
  /** Segments entirely before the start whose files still exist, in offset order. */
  private readonly trimmed: Segment[]
  private start: number
  /** Directories with unsynced entries, starting with the log's own. */
  private unsyncedDirectories: string[]
  private isSyncing = false
  /** The first failure of a sync or a durable truncation. After it, durability cannot be guaranteed. */
  private failure: Error | null = null
  private isClosed = false

  private constructor(
    context: SegmentContext,
    segmentBytesMax: number,
    start: number,
    segments: Segment[],
    trimmed: Segment[],
    unsyncedDirectories: string[],
  ) {
    this.context = context
    this.segmentBytesMax = segmentBytesMax
    this.start = start
    this.segments = segments
    this.trimmed = trimmed
    this.unsyncedDirectories = unsyncedDirectories
  }

  /** Opens the log in a directory, or creates it there, starting at the checkpointed end or at 0. */
  static open(options: SegmentedLogOptions): LogOpening {
    const { disk, directory, map, random, timeOf, noted, segmentBytesMax = segmentBytesMaxDefault } = options
    assert(
      segmentBytesMax > storeHeaderBytes && segmentBytesMax <= segmentBytesMaxLimit,
      `segments of ${segmentBytesMax} bytes`,
    )
    assert(
      noted === null || (noted.start >= 0 && noted.start <= noted.end),
      'the checkpointed range ends before it starts',
    )
    const context: SegmentContext = {
      disk,
      directory,
      map,
      random,
      timeOf,
      warm: options.warm ?? new WarmSegments(),
    }
    disk.makeDirectory(directory)
    const names = disk.list(directory)
    for (const name of names) if (isLeftover(name, names)) disk.unlink(`${directory}/${name}`)
    const bases = names.map(baseOffsetOf).filter(base => base !== null)
    if (noted === null && bases.length > 0 && removeIfHeaderless(context, bases.at(-1)!)) bases.pop()

    const end = noted?.end ?? null
    const start = noted?.start ?? bases[0] ?? 0
    const found = bases.length
    if (end !== null) {
      // Remove the last segment first, so that a crash leaves no gap.
      while (bases.length > 0 && bases.at(-1)! >= end)
        Segment.forUnlinking(context, bases.pop()!, end).unlink()
    }
    let first = bases.length - 1
    while (first > 0 && bases[first]! > start) first--
    const isEmpty = end === null ? bases.length === 0 : start === end
    if (!isEmpty && (bases.length === 0 || bases[first]! > start)) {
      const path = `${directory}/${segmentName(start)}`
      const reason = 'the segment file is missing'
      return { kind: 'data_loss', path, wantedOffset: end ?? start, foundOffset: start, reason }
    }
    // Checkpointed records were synced together with their directory entries, up to the root.
    const hasDurableNames = noted !== null && !isEmpty
    const unsynced = hasDurableNames ? (bases.length < found ? [directory] : []) : ancestorsOf(directory)
    return openSegments(context, bases, first, { start, end }, isEmpty, segments => {
      const trimmedTo = segments[0]!.baseOffset
      const trimmed = bases
        .filter(base => base < trimmedTo)
        .map((base, i) => Segment.forUnlinking(context, base, bases[i + 1] ?? trimmedTo))
      return new SegmentedLog(context, segmentBytesMax, start, segments, trimmed, unsynced)
    })
  }

  /** The first offset that can be read, if the log is not empty. */
  get lowestOffset(): number {
    return this.start
  }

  /** The offset that the next record will get. */
  get nextOffset(): number {
    return this.active.nextOffset
  }

  /** The total size of the stores, excluding trimmed ones. */
  get bytes(): number {
    return this.segments.reduce((sum, segment) => sum + segment.bytes, 0)
  }

  /** Whether `sync` has anything to do. */
  get needsSync(): boolean {
    return this.unsyncedDirectories.length > 0 || this.allSegments.some(segment => segment.needsSync)
  }

  /** Adds one record and returns its offset. */
  append(data: Bytes): number {
    return this.appendBlock(RecordBlock.of([data]))
  }

  /**
   * Appends `block` to one segment in one write and returns its first offset. The records are readable immediately and
   * durable after `sync`. If this throws, for example on a full disk, no record was appended.
   */
  appendBlock(block: RecordBlock): number {
    this.assertUsable()
    const bytes = block.position(block.count)
    assert(bytes <= segmentBytesMaxLimit, `a batch of ${bytes} bytes`)
    this.orFail(() => this.active.truncateTail())
    const { active } = this
    const isFull =
      active.bytes + bytes > this.activeBytesMax ||
      active.nextOffset - active.baseOffset + block.width > positionMax
    if (block.count > 0 && this.hasRecords && isFull) this.roll()
    return this.active.append(block)
  }

  /** Throws CORRUPT if the record is damaged. */
  read(offset: number): ReadResult {
    assert(!this.isClosed, 'the log is closed')
    if (offset < this.start || offset >= this.nextOffset) return this.outOfRange(offset)
    return { kind: 'record', data: this.segments[this.segmentOf(offset)]!.read(offset) }
  }

  /**
   * Reads the records that hold the offsets [from, to), stopping at the end of the log or at `bytesMax` of data. Returns
   * at least one record if any exists, and none if `from` is `nextOffset`. Costs one disk read per segment. Throws
   * CORRUPT like `read`.
   */
  range(from: number, to: number, bytesMax: number): RangeResult {
    assert(!this.isClosed, 'the log is closed')
    if (from < this.start || from > this.nextOffset) return this.outOfRange(from)
    const end = Math.min(to, this.nextOffset)
    let records = new Slices()
    let bytesLeft = bytesMax
    let first = from
    let next = from
    while (next < end) {
      const segment = this.segments[this.segmentOf(next)]!
      const segmentEnd = Math.min(end, segment.nextOffset)
      const more = segment.readRange(next, segmentEnd, bytesLeft)
      bytesLeft -= more.records.bytes
      // Only the very first record may exceed the limit.
      if (bytesLeft < 0 && records.length > 0) break
      if (records.length > 0) records.addAll(more.records)
      else {
        records = more.records
        first = more.from
      }
      next = more.to
      if (next < segmentEnd || bytesLeft < 0) break
    }
    return { kind: 'records', from: first, to: next, records }
  }

  /** Checks the parts of the files that `range` would read, up to the first that is not cached. */
  checkRange(from: number, to: number, bytesMax: number, hasFile: HasFile): void {
    const end = Math.min(to, this.nextOffset)
    for (let next = from, bytesLeft = bytesMax; next >= this.start && next < end && bytesLeft >= 0; ) {
      const segment = this.segments[this.segmentOf(next)]!
      const bytes = segment.checkRange(next, Math.min(end, segment.nextOffset), bytesLeft, hasFile)
      if (bytes === null) return
      bytesLeft -= bytes
      next = segment.nextOffset
    }
  }

  /**
   * Returns the first offset whose timestamp is at least `timeMs`, or `nextOffset` if there is none. Timestamps never
   * decrease, so the result is in the last segment that starts before `timeMs`, or is the first record of the next one.
   * Reads one segment. Throws CORRUPT like `read`.
   */
  seek(timeMs: number): number {
    assert(!this.isClosed, 'the log is closed')
    const segment = this.segments[this.lastSegment(each => each.firstMs < timeMs)]!
    return segment.seek(Math.max(this.start, segment.baseOffset), timeMs)
  }

  /** Hides the records before `start` from readers. Their files remain until `releaseBefore`. */
  truncateBefore(start: number): TruncateResult {
    this.assertUsable()
    if (start < this.start || start > this.nextOffset) return this.outOfRange(start)
    // The whole active segment is trimmed. Roll it so that its space can be reclaimed.
    if (start === this.nextOffset && this.hasRecords) {
      this.orFail(() => this.active.truncateTail())
      this.roll()
    }
    this.start = start
    while (this.segments.length > 1 && this.segments[0]!.nextOffset <= start) {
      const segment = this.segments.shift()!
      segment.cool()
      this.trimmed.push(segment)
    }
    return { kind: 'done' }
  }

  /**
   * Trims all records and continues at `start`, which is past the end. The skipped records were trimmed before they
   * were appended. No checkpoint that refers to any of them may be in progress.
   */
  restartAt(start: number): void {
    this.assertUsable()
    assert(start > this.nextOffset, `restarted at ${start}, it ends at ${this.nextOffset}`)
    const next = Segment.create(this.context, start)
    for (const segment of this.segments.splice(0)) {
      segment.cool()
      this.trimmed.push(segment)
    }
    this.segments.push(next)
    this.start = start
    this.noteNewName()
  }

  /** Returns the offset at which `retention` would trim, or `lowestOffset` to keep everything. Changes nothing. */
  proposeStart(retention: Retention): number {
    const { bytesMax = Number.POSITIVE_INFINITY, isExpired } = retention
    let start = this.start
    let bytes = this.bytes
    for (const segment of this.segments) {
      if (segment.nextOffset <= start) continue // empty
      const isTooMuch = bytes > bytesMax && segment.isSealed
      if (!isTooMuch && !isExpired?.(segment.read(segment.nextOffset - 1))) break
      start = segment.nextOffset
      bytes -= segment.bytes
    }
    return start
  }

  /**
   * Releases the files that lie entirely before `start` and returns their paths, for the caller to remove at any time.
   * `start` must come from a durable checkpoint. A file that is being synced is left for the next call. A file that
   * reappears after a crash lies before the start and is trimmed again.
   */
  releaseBefore(start: number): readonly string[] {
    this.assertUsable()
    const paths: string[] = []
    while (this.trimmed.length > 0 && this.trimmed[0]!.nextOffset <= start && !this.trimmed[0]!.isSyncing)
      paths.push(...this.trimmed.shift()!.retire())
    return paths
  }

  /** Lists all files that this process has written or opened, including trimmed ones not yet released. */
  allFiles(): LogFile[] {
    return this.allSegments
      .filter(segment => segment.bytes > 0)
      .map(({ storePath, baseOffset, nextOffset, bytes }) => ({
        path: storePath,
        from: baseOffset,
        to: nextOffset,
        bytes,
      }))
  }

  /**
   * Makes the current contents durable off the main thread: first file data, then new directory entries. Appends may
   * continue meanwhile, but only one sync may run at a time. If there is nothing to sync, `done` is called
   * synchronously. After a failure, the log rejects all writes.
   *
   * If `names` is given, the directories are added to it instead, and the caller must sync them. Logs share most of
   * their directories.
   */
  sync(done: (error: Error | null) => void, names?: Set<string>): void {
    this.assertUsable()
    assert(!this.isSyncing, 'a sync is already in progress')
    this.isSyncing = true
    const directories = this.unsyncedDirectories
    this.unsyncedDirectories = []
    const finish = () => {
      this.isSyncing = false
      if (this.failure === null && !this.isClosed) this.active.noteIndex()
      done(this.failure)
    }
    const syncNames = () => {
      const directory = names === undefined && this.failure === null ? directories.shift() : undefined
      if (directory === undefined) finish()
      else
        this.context.disk.syncDirectoryAsync(directory, error => {
          this.failure ??= error
          syncNames()
        })
    }
    if (names !== undefined) for (const directory of directories) names.add(directory)
    const dirty = this.allSegments.filter(segment => segment.needsSync)
    let left = dirty.length
    if (left === 0) syncNames()
    for (const segment of dirty) {
      segment.sync(error => {
        this.failure ??= error
        if (--left === 0) syncNames()
      })
    }
  }

  /** Closes all files without syncing. Unsynced records can still be lost if the machine crashes. */
  close(): void {
    assert(!this.isClosed && !this.isSyncing, 'closed twice or during a sync')
    this.isClosed = true
    for (const segment of this.allSegments) segment.close()
  }

  private get allSegments(): Segment[] {
    return [...this.trimmed, ...this.segments]
  }

  private get active(): Segment {
    return this.segments.at(-1)!
  }

  private get activeBytesMax(): number {
    const { segments, segmentBytesMax } = this
    const share = this.start > 0 ? segmentLimits.trimmedShare : 1
    let sealedBytes = 0
    for (let at = segments.length - 2; at >= 0 && share * sealedBytes < segmentBytesMax; at--)
      sealedBytes += segments[at]!.bytes
    return Math.min(segmentBytesMax, share * Math.max(segmentLimits.firstBytes, sealedBytes))
  }

  private get hasRecords(): boolean {
    return this.active.nextOffset > this.active.baseOffset
  }

  /** Runs a change that syncs. A failure marks the log as failed, so that the sync is never retried. */
  private orFail(change: () => void): void {
    try {
      change()
    } catch (error) {
      this.failure = error as Error
      throw error
    }
  }

  private roll(): void {
    const next = Segment.create(this.context, this.nextOffset)
    try {
      this.active.seal()
    } catch (error) {
      next.unlink()
      throw error
    }
    this.segments.push(next)
    this.noteNewName()
  }

  private noteNewName(): void {
    const { directory } = this.context
    if (!this.unsyncedDirectories.includes(directory)) this.unsyncedDirectories.push(directory)
  }

  /** The index of the segment that holds `offset`. For `nextOffset`, the active segment. */
  private segmentOf(offset: number): number {
    return this.lastSegment(({ baseOffset }) => baseOffset <= offset)
  }

  /** The index of the last segment that satisfies `starts`, which must hold for a prefix. Returns 0 if none does. */
  private lastSegment(starts: (segment: Segment) => boolean): number {
    return firstWhere(1, this.segments.length, at => !starts(this.segments[at]!)) - 1
  }

  private outOfRange(offset: number): OutOfRange {
    return { kind: 'out_of_range', offset, lowest: this.start, next: this.nextOffset }
  }

  private assertUsable(): void {
    assert(!this.isClosed, 'the log is closed')
    if (this.failure !== null) {
      const what = `the log in ${this.context.directory}`
      throw new RoundhouseError('STORAGE_FAILED', { what, why: this.failure.message })
    }
  }
}

/** Opens the segments from `bases[first]` on. On data loss, closes all of them. */
function openSegments(
  context: SegmentContext,
  bases: readonly number[],
  first: number,
  noted: { readonly start: number; readonly end: number | null },
  isEmpty: boolean,
  build: (segments: Segment[]) => SegmentedLog,
): LogOpening {
  if (isEmpty) return { kind: 'open', log: build([Segment.create(context, noted.start)]) }
  const segments: Segment[] = []
  for (let i = first; i < bases.length; i++) {
    const next = bases[i + 1]
    const opening =
      next === undefined
        ? Segment.openActive(context, bases[i]!, noted.end)
        : Segment.openSealed(context, bases[i]!, next, noted.end !== null)
    if (opening.kind === 'data_loss') {
      for (const segment of segments) segment.close()
      return opening
    }
    segments.push(opening.segment)
  }
  return { kind: 'open', log: build(segments) }
}

/** Matches a partially written index, or an index without a store. */
function isLeftover(name: string, names: readonly string[]): boolean {
  if (name.endsWith(indexDraftSuffix)) return true
  return name.endsWith(indexSuffix) && !names.includes(name.slice(0, -indexSuffix.length) + storeSuffix)
}

/** Removes a last segment that is shorter than its header, as left by a crash right after `Store.create`. */
function removeIfHeaderless(context: SegmentContext, baseOffset: number): boolean {
  const segment = Segment.forUnlinking(context, baseOffset, baseOffset)
  const file = context.disk.open(segment.storePath)
  const size = file.size()
  file.close()
  if (size >= storeHeaderBytes) return false
  segment.unlink()
  return true
}

/** Lists a directory and its ancestors: `a/b/c` → a/b/c, a/b, a and the root. */
export function ancestorsOf(directory: string): string[] {
  const parts = directory.split('/').filter(part => part !== '')
  return [...parts.keys()].map(i => parts.slice(0, parts.length - i).join('/')).concat('')
}
