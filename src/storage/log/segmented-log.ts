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
import { Slices } from '../../base/lib/slices.ts'
import type { HasFile } from '../../base/system/page-cache.ts'
import { indexDraftSuffix, positionMax } from './offset-index.ts'
import type { RecordBlock } from './record-block.ts'
import { type DataLoss, type RecordRange, Segment } from './segment.ts'
import {
  baseOffsetOf,
  indexSuffix,
  type SegmentContext,
  segmentName,
  storeSuffix,
} from './segment-context.ts'
import { storeHeaderBytes } from './store.ts'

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

export interface SegmentedLogOptions extends SegmentContext {
  /** The range that the owner knows to be durable. */
  readonly noted: NotedRange
  /** A non-empty segment is sealed if the next batch would take it past this size, or earlier in a small log. */
  readonly segmentBytesMax?: number
}

export type LogOpening = { readonly kind: 'open'; readonly log: SegmentedLog } | DataLoss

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
  private readonly unsyncedDirectories: string[]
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

  /** Opens the log in a directory, or creates it there, starting at the checkpointed end. */
  static open(options: SegmentedLogOptions): LogOpening {
    const { noted, segmentBytesMax = segmentBytesMaxDefault, ...context } = options
    const { disk, directory } = context
    assert(
      segmentBytesMax > storeHeaderBytes && segmentBytesMax <= segmentBytesMaxLimit,
      `segments of ${segmentBytesMax} bytes`,
    )
    const { start, end } = noted
    assert(start >= 0 && start <= end, 'the checkpointed range ends before it starts')
    disk.makeDirectory(directory)
    const names = disk.list(directory)
    for (const name of names) if (isLeftover(name, names)) disk.unlink(`${directory}/${name}`)
    const bases = names.map(baseOffsetOf).filter(base => base !== null)
    const found = bases.length
    // Remove the last segment first, so that a crash leaves no gap.
    while (bases.length > 0 && bases.at(-1)! >= end) Segment.forUnlinking(context, bases.pop()!, end).unlink()
    let first = bases.length - 1
    while (first > 0 && bases[first]! > start) first--
    const isEmpty = start === end
    if (!isEmpty && (bases.length === 0 || bases[first]! > start)) {
      const path = `${directory}/${segmentName(start)}`
      const reason = 'the segment file is missing'
      return { kind: 'data_loss', path, wantedOffset: end, foundOffset: start, reason }
    }
    // Checkpointed records were synced together with their directory entries, up to the root.
    const unsynced = isEmpty ? ancestorsOf(directory) : bases.length < found ? [directory] : []
    return openSegments(context, bases, first, noted, segments => {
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

  /**
   * Reads the records that hold the offsets [from, to), stopping at the end of the log or at `bytesMax` of data. Returns
   * at least one record if any exists, and none if `from` is `nextOffset`. Costs one disk read per segment. Throws
   * CORRUPT if a record is damaged. Records from the same segment share one buffer.
   */
  range(from: number, to: number, bytesMax: number): RecordRange {
    assert(!this.isClosed, 'the log is closed')
    this.assertWithin(from)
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
    return { from: first, to: next, records }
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
   * Reads one segment. Throws CORRUPT like `range`.
   */
  seek(timeMs: number): number {
    assert(!this.isClosed, 'the log is closed')
    const segment = this.segments[this.lastSegment(each => each.firstMs < timeMs)]!
    return segment.seek(Math.max(this.start, segment.baseOffset), timeMs)
  }

  /** Hides the records before `start` from readers. Their files remain until `releaseBefore`. */
  truncateBefore(start: number): void {
    this.assertUsable()
    this.assertWithin(start)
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

  /**
   * Returns the start that would leave at most `bytesMax` in all segments together, or `lowestOffset` to keep everything.
   * The active segment is never trimmed to meet it. Changes nothing.
   */
  proposeStart(bytesMax: number): number {
    let start = this.start
    let bytes = this.bytes
    for (const segment of this.segments) {
      if (segment.nextOffset <= start) continue // empty
      if (bytes <= bytesMax || !segment.isSealed) break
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
   * Gives `directory` links to the files from the start on, unless their paths are in `linked`. Returns true if the caller must
   * sync it.
   */
  linkInto(directory: string, linked: Set<string>, isFinal: boolean): boolean {
    if (linked.size === 0) this.context.disk.makeDirectory(directory)
    return this.segments.filter(segment => segment.linkInto(directory, linked, isFinal)).length > 0
  }

  /** Returns the log that continues this one in `directory`, after the final `linkInto`. This log must never append again. */
  continueIn(directory: string, linked: ReadonlySet<string>): SegmentedLog {
    const context = { ...this.context, directory }
    const first = this.segments[0]!.baseOffset
    // These were linked before they were trimmed.
    const trimmed = [...linked]
      .map(path => baseOffsetOf(path.slice(this.context.directory.length + 1)))
      .flatMap(base => (base !== null && base < first ? [Segment.forUnlinking(context, base, first)] : []))
    const segments = this.segments.map(segment => segment.copy(context))
    return new SegmentedLog(context, this.segmentBytesMax, this.start, segments, trimmed, [])
  }

  /**
   * Makes the current contents durable off the main thread, except for new directory entries. Appends may
   * continue meanwhile, but only one sync may run at a time. If there is nothing to sync, `done` is called
   * synchronously. After a failure, the log rejects all writes.
   *
   * The directories with new entries are added to `names`, and the caller must sync them. Logs share most of their directories.
   */
  sync(done: (error: Error | null) => void, names: Set<string>): void {
    this.assertUsable()
    assert(!this.isSyncing, 'a sync is already in progress')
    this.isSyncing = true
    for (const directory of this.unsyncedDirectories.splice(0)) names.add(directory)
    const finish = () => {
      this.isSyncing = false
      if (this.failure === null && !this.isClosed) this.active.noteIndex()
      done(this.failure)
    }
    const dirty = this.allSegments.filter(segment => segment.needsSync)
    let left = dirty.length
    if (left === 0) finish()
    for (const segment of dirty) {
      segment.sync(error => {
        this.failure ??= error
        if (--left === 0) finish()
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

  private assertWithin(offset: number): void {
    assert(
      offset >= this.start && offset <= this.nextOffset,
      () => `offset ${offset} is outside the log in ${this.context.directory}`,
    )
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
  noted: NotedRange,
  build: (segments: Segment[]) => SegmentedLog,
): LogOpening {
  if (noted.start === noted.end) return { kind: 'open', log: build([Segment.create(context, noted.start)]) }
  const segments: Segment[] = []
  for (let i = first; i < bases.length; i++) {
    const next = bases[i + 1]
    const opening =
      next === undefined
        ? Segment.openActive(context, bases[i]!, noted.end)
        : Segment.openSealed(context, bases[i]!, next)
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

/** Lists a directory and its ancestors: `a/b/c` → a/b/c, a/b, a and the root. */
export function ancestorsOf(directory: string): string[] {
  const parts = directory.split('/').filter(part => part !== '')
  return [...parts.keys()].map(i => parts.slice(0, parts.length - i).join('/')).concat('')
}
