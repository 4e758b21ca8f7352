/**
 * The journal is a single on-disk log that stores the Raft logs of all replicas on a node. A batch from any number of
 * replicas is one frame, one write and one fdatasync. An in-memory index maps each replica's log onto the frames.
 *
 * - `frame.ts` defines the format, `journal-recovery.ts` distinguishes torn writes from corruption, and
 *   `journal-log.ts` replays records.
 * - Every segment opens with a full record of every replica, so older segments are needed only for their entries. A
 *   segment is freed once none of its entries is needed *and* a durable frame records that, so a crash cannot make it
 *   needed again.
 * - A failed sync is fatal. So is a failed write, unless the disk was full: nothing was acknowledged or lost then, so
 *   the same write is retried at the same position while its callers wait.
 */

import { setImmediate } from 'node:timers/promises'
import { isError, RoundhouseError } from '../../base/errors.ts'
import { assert, BrokenInvariant } from '../../base/lib/assert.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { Durations } from '../../base/lib/durations.ts'
import { runToEnd } from '../../base/lib/pausable.ts'
import type { Random } from '../../base/lib/prng.ts'
import { shortList } from '../../base/lib/short-list.ts'
import type { LoadFile } from '../../base/system/page-cache.ts'
import type { JournalRecord, ReplicaRecovery } from '../../cluster/shard/ports.ts'
import type { Entry } from '../../core/raft/types.ts'
import type { Disk } from '../log/ports.ts'
import { isNoSpace } from '../no-space.ts'
import {
  encodeFrame,
  entryChecksum,
  type FrameRecord,
  frameBytes,
  kindNumber,
  kindOfNumber,
  openingFlag,
  pageBytes,
  sealFlag,
} from './frame.ts'
import { JournalCache } from './journal-cache.ts'
import { Copier, type Overflow, overflowOf, type Relocation } from './journal-copies.ts'
import { SegmentReferences, segmentKey } from './journal-index.ts'
import { isStoredAt, type ReplicaLog, ReplicaLogs } from './journal-log.ts'
import { JournalPrefetch } from './journal-prefetch.ts'
import { type Damage, type Recovered, recoverJournal } from './journal-recovery.ts'
import { SealSchedule } from './journal-seals.ts'
import { eraseFrame, rewriteFrame, type Segment, SegmentFiles } from './journal-segments.ts'

/** The delay before retrying a write on a full disk. */
export const noSpaceRetryMs = 200
/** A cold read fetches at most this much at a time. */
const coldReadBytesMax = 1024 * 1024
/** The maximum file size is a sixteenth of the budget, clamped to this range. Space is freed one file at a time. */
const segmentBytesRange = { min: 4 * 1024 * 1024, max: 32 * 1024 * 1024 }
/** Event loop turns between recovery steps. Accepting, reading and responding to a request each take one. */
const turnsBetweenSteps = 8

export interface JournalOptions {
  readonly disk: Disk
  readonly directory: string
  readonly clock: Clock
  readonly random: Random
  /**
   * A fixed file size. By default, files grow from 4 MiB to a sixteenth of the budget, at most 32 MiB. Existing files
   * of any size can be read.
   */
  readonly segmentBytes?: number
  /** The target size of all files together. Unapplied entries may exceed it. */
  readonly budgetBytes?: number
  /** The size of the file system. A small one gets small files, because the journal cannot shrink below two of them. */
  readonly volumeBytes?: number
  /** The size limit of the cache of recent entries. */
  readonly cacheBytes?: number
  /** If absent, all entries count as loaded. */
  readonly load?: LoadFile | undefined
  /** Called each time a write fails on a full disk and will be retried. */
  readonly onNoSpace?: (error: Error) => void
}

export interface JournalStats {
  /** Frames written and synced since startup. `seals` counts the empty seal frames among them. */
  readonly frames: number
  readonly seals: number
  readonly bytesWritten: number
  readonly bytesCopied: number
  readonly slowestSyncMs: number
  /** The remaining fields are current values. */
  readonly segments: number
  readonly freeSegments: number
  readonly usedBytes: number
  readonly budgetBytes: number
  readonly cacheBytes: number
  readonly replicas: number
}

export interface OpenedJournal {
  readonly journal: Journal
  readonly recovered: readonly ReplicaRecovery[]
  /** All corruption found, even if later records make it harmless. */
  readonly damage: readonly Damage[]
  /** The location of a discarded torn frame, which was never acknowledged. */
  readonly torn: { readonly path: string; readonly position: number } | null
}

type Done = (error: Error | null) => void
type AppendRecord = Extract<FrameRecord<Entry>, { kind: 'append' }>

interface Frame {
  readonly segment: Segment
  readonly position: number
  readonly sequence: number
  readonly oldestSegment: number
  readonly bytes: number
  readonly chunks: readonly Bytes[]
  readonly relocations: readonly (Relocation & { position: number; crc: number })[]
  readonly done: readonly Done[]
  readonly isBatch: boolean
  readonly isSeal: boolean
}

export class Journal {
  private readonly clock: Clock
  private readonly random: Random
  private readonly journalId: number
  private readonly files: SegmentFiles
  readonly budgetBytes: number
  /** A lower budget that applies while the journal shrinks. */
  private shrinkBytes = Number.POSITIVE_INFINITY
  /** Whether shrinking also drops the entries that an archive or an absent follower lacks. */
  private isShrinkForced = true
  private readonly onNoSpace: (error: Error) => void
  private readonly logs: ReplicaLogs
  private readonly references: SegmentReferences
  private readonly cache: JournalCache
  private readonly copier: Copier
  private readonly prefetch: JournalPrefetch | null
  private nextSequence: number
  private previousCrc: number
  /** True if the last frame issued is a seal, which proves that all earlier frames were synced. */
  private isSealed: boolean
  private readonly seals: SealSchedule
  /** True if the last frame issued is the first of its segment. */
  private isSegmentNew = false
  /** The size of all entries, which is counted at most once per segment. */
  private live = { segment: -1, bytes: 0 }
  private inFlight: Frame | null = null
  /** Frames waiting to be written: at most one seal or removal, and the host's batch. */
  private readonly queue: Frame[] = []
  private isWriting = false
  private isCopying = false
  private lastOverflow: { readonly facts: string; readonly found: readonly Overflow[] } = {
    facts: '',
    found: [],
  }
  private isClosing = false
  private cancelSeal: (() => void) | null = null
  /** Logs compacted since the last frame. The next frame records their new bounds. */
  private readonly pendingBounds = new Set<ReplicaLog>()
  private pendingTombstones: { replica: number; done: Done }[] = []
  private whenIdle: (() => void) | null = null
  private failure: RoundhouseError<'STORAGE_FAILED'> | null = null
  readonly syncDurations = new Durations()
  private counts = { frames: 0, seals: 0, bytesWritten: 0, bytesCopied: 0, slowestSyncMs: 0 }

  private constructor(
    options: JournalOptions,
    files: SegmentFiles,
    budgetBytes: number,
    logs: ReplicaLogs,
    recovered: Recovered | null,
  ) {
    this.clock = options.clock
    this.random = options.random
    this.files = files
    this.budgetBytes = budgetBytes
    this.onNoSpace = options.onNoSpace ?? (() => {})
    this.references = logs.references
    this.cache = logs.cache
    this.copier = new Copier(logs.references)
    this.prefetch = options.load === undefined ? null : new JournalPrefetch(files, options.load)
    this.journalId = recovered?.journalId ?? 1 + options.random.below(2 ** 53 - 1)
    this.logs = logs
    this.nextSequence = recovered?.nextSequence ?? 1
    this.previousCrc = recovered?.previousCrc ?? 0
    this.isSealed = recovered?.isSealed ?? false
    this.seals = new SealSchedule(options.clock.now())
  }

  /** Opens or creates the journal in `directory`. Reads the whole journal synchronously. */
  static open(options: JournalOptions): OpenedJournal {
    return runToEnd(Journal.opening(options))
  }

  /** Like `open`, but yields to the event loop between segments. */
  static async openInSteps(options: JournalOptions): Promise<OpenedJournal> {
    const steps = Journal.opening(options)
    for (;;) {
      const step = steps.next()
      if (step.done === true) return step.value
      for (let turn = 0; turn < turnsBetweenSteps; turn++) await setImmediate()
    }
  }

  private static *opening(options: JournalOptions): Generator<undefined, OpenedJournal> {
    const { disk, directory, budgetBytes = 512 * 1024 * 1024 } = options
    const { segmentBytes, volumeBytes = Number.POSITIVE_INFINITY } = options
    assert(
      segmentBytes === undefined || (segmentBytes % pageBytes === 0 && segmentBytes > 0),
      `journal: segments of ${segmentBytes} bytes`,
    )
    const sizes = {
      firstBytes: segmentBytes ?? segmentBytesRange.min,
      bytesMax: segmentBytes ?? segmentBytesOf(Math.min(budgetBytes, volumeBytes / 4)),
    }
    disk.makeDirectory(directory)
    const parts = directory.split('/')
    for (let depth = 0; depth < parts.length; depth++) disk.syncDirectory(parts.slice(0, depth).join('/'))
    const cache = new JournalCache(options.cacheBytes ?? 64 * 1024 * 1024)
    const logs = new ReplicaLogs(new SegmentReferences(), cache)
    const files = new SegmentFiles(disk, directory, sizes, budgetBytes)
    const all = files.openAll()
    const recovered = yield* recoverJournal(all, logs)
    const journal = new Journal(options, files, budgetBytes, logs, recovered)
    journal.start(recovered, all)
    const torn = recovered?.torn ?? null
    return {
      journal,
      recovered: [...journal.logs.values()].map(recoveryOf),
      damage: recovered?.damage ?? [],
      torn: torn === null ? null : { path: torn.file.path, position: torn.position },
    }
  }

  /**
   * Writes `batch` as one frame with one fdatasync. Only one batch may be in flight. Its entries are readable on return
   * and durable at `done(null)`. `done` is never called synchronously. The entries' data must not be modified.
   */
  write(batch: readonly JournalRecord[], done: Done): void {
    assert(!this.isWriting, 'journal: a batch is in flight')
    assert(!this.isClosing, 'journal: closed')
    if (this.failure !== null) {
      this.fail(done)
      return
    }
    this.isWriting = true
    const records = batch.map(record => this.appendRecord(record))
    this.issue(records, false, [done], true)
  }

  /** Removes the replica from memory immediately. After `done(null)`, recovery no longer returns it. */
  remove(replica: number, done: Done): void {
    assert(!this.isClosing, 'journal: closed')
    if (this.failure !== null) {
      this.fail(done)
      return
    }
    const log = this.logs.get(replica)
    if (log !== undefined) {
      log.clear()
      this.logs.delete(replica)
      this.pendingBounds.delete(log)
    }
    this.pendingTombstones.push({ replica, done })
    // Queued or in-flight frames may still refer to the replica, so the tombstone goes in a later frame.
    this.afterFrame()
  }

  firstIndex(replica: number): number {
    return (this.logs.get(replica)?.snapshotPoint.index ?? 0) + 1
  }

  lastIndex(replica: number): number {
    return this.logs.get(replica)?.lastIndex ?? 0
  }

  /** Returns undefined outside [firstIndex - 1, lastIndex], or if the term was lost to damage. */
  term(replica: number, index: number): number | undefined {
    const log = this.logs.get(replica)
    if (log === undefined) return index === 0 ? 0 : undefined
    return log.term(index)
  }

  /**
   * Returns a replica's entries [from, to), up to `bytesMax` of data but at least one. Entries that are not cached are
   * read synchronously. Throws CORRUPT instead of returning a damaged entry.
   */
  entries(replica: number, from: number, to: number, bytesMax: number): Entry[] {
    const log = this.logs.get(replica)
    assert(
      log !== undefined && from >= log.index.first && from < to && to <= log.lastIndex + 1,
      () => `journal: entries [${from}, ${to}) of replica ${replica}`,
    )
    let end = from + 1
    let bytes = log.index.lengthAt(from)
    while (end < to && bytes + log.index.lengthAt(end) <= bytesMax) bytes += log.index.lengthAt(end++)
    return this.read(log, from, end)
  }

  /**
   * Returns the index, from `from` to `to`, before which `entries` would not wait for the disk. If that is not `to`, the
   * entries there are being loaded, and `onLoaded` follows.
   */
  loadedEnd(replica: number, from: number, to: number, bytesMax: number, onLoaded: () => void): number {
    const log = this.logs.get(replica)
    return log === undefined || this.prefetch === null
      ? to
      : this.prefetch.loadedEnd(log, from, to, bytesMax, onLoaded)
  }

  /** Evicts entries up to `index` from the cache. They must be durable, and are unlikely to be read again. */
  release(replica: number, index: number): void {
    this.logs.get(replica)?.cached.compact(index)
  }

  /** The total size of the entries after `index`. */
  bytesAfter(replica: number, index: number): number {
    return this.logs.get(replica)?.index.bytesAfter(index) ?? 0
  }

  /** Allows entries up to (`index`, `term`) to be deleted. A checkpoint covers them, and no follower needs them. */
  compact(replica: number, index: number, term: number): void {
    const log = this.logs.of(replica)
    if (index <= log.snapshotPoint.index) return
    log.compact(index, term)
    this.pendingBounds.add(log)
  }

  /** The replicas that reference the oldest segment and should be checkpointed first. Empty below half of the budget. */
  oldestSegmentUsers(): readonly number[] {
    const oldest = this.files.inUse[0]!
    const budgetBytes = Math.min(this.budgetBytes, this.shrinkBytes)
    if (this.files.usedBytes * 2 < budgetBytes || oldest === this.files.current) return []
    const key = segmentKey(oldest.number)
    return [...this.logs.values()].filter(log => log.index.references.count(key) > 0).map(log => log.replica)
  }

  /** At the budget, the compactions without which the oldest segments cannot be freed. */
  overflow(isProtected: (replica: number) => boolean): readonly Overflow[] {
    const { inUse, usedBytes, segmentBytes } = this.files
    const isShrinking =
      this.isShrinkForced && this.shrinkBytes < this.budgetBytes && this.oldestSegmentUsers().length > 0
    if (!isShrinking && !this.isSpent) return []
    // Relocation gains nothing for a journal that should shrink, and may be too slow for the writes.
    const mayRelocate = !isShrinking && usedBytes < this.budgetBytes + segmentBytes
    const oldest = inUse[0]!
    // Writes can fill several segments between two calls. Compacting through the last one in excess also frees those before it.
    const excess = Math.min(Math.floor((usedBytes - this.budgetBytes) / segmentBytes), inUse.length - 2)
    const segments = excess > 1 ? [oldest, inUse[excess - 1]!] : [oldest]
    // The search visits every entry of a segment, and an idle journal may stay at its budget for days.
    const references = this.references.count(segmentKey(oldest.number))
    const facts = [...segments.map(each => each.number), references, mayRelocate].join()
    if (this.lastOverflow.facts !== facts) {
      const found = segments.flatMap(each => overflowOf(each, this.logs.values(), mayRelocate, isProtected))
      this.lastOverflow = { facts, found }
    }
    return this.lastOverflow.found
  }

  private get isSpent(): boolean {
    const { inUse, usedBytes, segmentBytes } = this.files
    return usedBytes + segmentBytes >= this.budgetBytes && inUse.length > 2
  }

  /**
   * Shrinks the journal as if its budget were `budgetBytes`. Call it repeatedly until it returns true, which restores the
   * configured budget. It drops no entry itself: `oldestSegmentUsers` names the replicas to checkpoint and compact, and a segment is
   * released as always, once a durable frame says that it is no longer needed.
   */
  shrink(budgetBytes: number, isForced = true): boolean {
    this.isShrinkForced = isForced
    this.shrinkBytes = Number.POSITIVE_INFINITY
    if (budgetBytes >= this.budgetBytes || this.isClosing || this.failure !== null) return true
    const { files } = this
    const isSmall = files.usedBytes * 2 < budgetBytes || files.inUse.length === 1
    if (files.deleteFree() && isSmall) return true
    this.shrinkBytes = budgetBytes
    // Compactions are recorded by the next frame, and an idle node writes none.
    if (this.pendingBounds.size > 0 && this.inFlight === null && !this.isWriting) this.issueOwn()
    return false
  }

  /** The ids of all replicas in the journal. */
  replicas(): readonly number[] {
    return [...this.logs.keys()]
  }

  /**
   * Verifies about `bytesMax` of a replica's entries in closed segments, starting at `from` and bypassing the cache.
   * Returns the index to resume at (null at the end) and the first corrupt entry, if any.
   */
  check(
    replica: number,
    from: number,
    bytesMax: number,
  ): { next: number | null; bytes: number; broken: { index: number; reason: string } | null } {
    const log = this.logs.get(replica)
    const open = this.inFlight?.segment.number ?? this.files.current.number
    let bytes = 0
    let index = Math.max(from, log?.index.first ?? 0)
    while (log !== undefined && index <= log.lastIndex) {
      const segment = log.index.isHole(index)
        ? undefined
        : this.files.find(log.index.keyAt(index), segmentKey)
      // Skip known holes and the segments that are still being written.
      if (segment === undefined || segment.number >= open) {
        index++
        continue
      }
      if (bytes >= bytesMax) return { next: index, bytes, broken: null }
      const entries: Entry[] = []
      try {
        index = this.readCold(log, index, log.lastIndex + 1, entries)
      } catch (error) {
        if (!isError(error, 'CORRUPT')) throw error
        const broken = index + entries.length
        return { next: broken + 1, bytes, broken: { index: broken, reason: error.message } }
      }
      // Charge a minimum per entry, since even a small one costs a read.
      for (const { data } of entries) bytes += Math.max(data.length, 512)
    }
    return { next: null, bytes, broken: null }
  }

  get usedBytes(): number {
    return this.files.usedBytes
  }

  stats(): JournalStats {
    return {
      ...this.counts,
      segments: this.files.inUse.length,
      freeSegments: this.files.freeCount,
      usedBytes: this.files.usedBytes,
      budgetBytes: this.budgetBytes,
      cacheBytes: this.cache.bytes,
      replicas: this.logs.size,
    }
  }

  /** Waits for writes in flight, seals the journal and closes its files. */
  close(done: Done): void {
    assert(!this.isClosing && !this.isWriting, 'journal: closed while a batch is in flight')
    this.isClosing = true
    this.stopSealTimer()
    const finish = () => this.files.close(() => (this.failure === null ? done(null) : this.fail(done)))
    const step = () => {
      if (this.inFlight !== null) this.whenIdle = step
      else if (this.failure !== null || this.isSealed) finish()
      else {
        this.whenIdle = step
        this.issueOwn()
      }
    }
    step()
  }

  // --- Writing ---

  /** Builds the on-disk record. It has the whole hard state, so entries are always stored with their commit index. */
  private appendRecord(record: JournalRecord): AppendRecord {
    const { replica, entries, configuration = null, reset = null } = record
    const log = this.logs.get(replica)
    const lastIndex = reset?.index ?? log?.lastIndex ?? 0
    const first = entries[0]?.index ?? lastIndex + 1
    const starts = reset ?? log?.snapshotPoint ?? { index: 0, term: 0 }
    assert(
      first > starts.index && first <= lastIndex + 1,
      () => `journal: replica ${replica} appends ${first} to a log of [${starts.index + 1}, ${lastIndex}]`,
    )
    for (let i = 1; i < entries.length; i++)
      if (entries[i]!.index !== first + i)
        throw new BrokenInvariant(`journal: replica ${replica} skips entry ${first + i}`)
    const previousTerm = first - 1 === starts.index ? starts.term : log!.term(first - 1)
    // A record without entries, such as a quarantine, does not depend on earlier entries and may follow damage.
    assert(
      previousTerm !== undefined || entries.length === 0,
      () => `journal: replica ${replica} appends after damage at ${first - 1}`,
    )
    return {
      kind: 'append',
      replica,
      hardState: record.hardState ?? log?.hardState ?? { term: 0, vote: 0, commit: 0 },
      first,
      previousTerm: previousTerm ?? 0,
      entries,
      configurationSequence: (log?.configurationSequence ?? 0) + (configuration === null ? 0 : 1),
      configuration,
      reset,
    }
  }

  /** Encodes and queues a frame. The in-memory state reflects it immediately, before it is durable. */
  private issue(
    appends: readonly AppendRecord[],
    wantsSeal: boolean,
    done: readonly Done[],
    isBatch: boolean,
  ): void {
    this.stopSealTimer()
    if (this.failure !== null) {
      for (const call of done) this.fail(call)
      return
    }
    try {
      const frame = this.encode(appends, wantsSeal, done, isBatch)
      this.queue.push(frame)
    } catch (error) {
      // The file for the next segment could not be created. Nothing has changed yet, so a retry is safe.
      const again = () => {
        if (this.isClosing) this.abort(error as Error, done)
        else this.issue(appends, wantsSeal, done, isBatch)
      }
      if (this.isToBeTriedAgain(error, again)) return
      if (!isFromTheDisk(error)) throw error
      this.abort(error as Error, done)
      return
    }
    this.pump()
  }

  private abort(error: Error, done: readonly Done[]): void {
    this.die(error)
    for (const call of done) this.fail(call)
    this.failQueue()
  }

  /** Schedules `again` and returns true if the disk is full. A closing journal does not retry. */
  private isToBeTriedAgain(error: unknown, again: () => void): boolean {
    if (!isNoSpace(error) || this.isClosing) return false
    this.onNoSpace(error as Error)
    this.clock.after(noSpaceRetryMs, again)
    return true
  }

  private encode(
    appends: readonly AppendRecord[],
    wantsSeal: boolean,
    done: readonly Done[],
    isBatch: boolean,
  ): Frame {
    const tombstones = this.pendingTombstones
    const copies = isBatch ? this.copies() : { records: [], relocations: [] }
    const records: FrameRecord<Entry>[] = []
    for (const { replica, snapshotPoint } of this.pendingBounds) {
      records.push({ kind: 'bounds', replica, index: snapshotPoint.index, term: snapshotPoint.term })
    }
    for (const { replica } of tombstones) records.push({ kind: 'tombstone', replica })
    for (const record of copies.records) records.push(record)
    for (const record of appends) records.push(record)

    let segment = this.files.current
    // An opening frame that fills its segment is sealed there. Another opening frame would need a seal in turn.
    const mayExtend = this.isSegmentNew && records.length === 0 && wantsSeal
    if (segment === undefined || (segment.end + frameBytes(records) > segment.bytes && !mayExtend)) {
      records.unshift(...[...this.logs.values()].map(log => log.opening()))
      segment = this.openSegment()
    }
    const position = segment.end
    const isSeal = wantsSeal && records.length === 0 && position % pageBytes === 0
    const nowMs = this.clock.now()
    const fillsPage = wantsSeal ? !isSeal : this.seals.isPaddingDue(nowMs)
    const flags = (isSeal ? sealFlag : 0) | (position === 0 ? openingFlag : 0)
    for (const record of appends) this.logs.of(record.replica).startAppend(record)
    const oldestSegment = this.oldestNeeded()
    const sequence = this.nextSequence++
    const encoded = encodeFrame(
      {
        journalId: this.journalId,
        incarnation: segment.incarnation,
        segment: segment.number,
        position,
        sequence,
        flags,
        oldestSegment,
        previousCrc: this.previousCrc,
      },
      records,
      fillsPage,
    )
    const { positions, crcs, bytes, crc, chunks } = encoded
    const relocations = copies.relocations.map((relocation, i) => ({
      ...relocation,
      position: positions[i]!,
      crc: crcs[i]!,
    }))
    let from = relocations.length
    for (const record of appends) {
      this.logs.of(record.replica).endAppend(record, {
        segment: segment.number,
        sequence,
        positions,
        crcs,
        from,
      })
      from += record.entries.length
    }
    segment.end += bytes
    this.previousCrc = crc
    this.isSealed = isSeal
    this.isSegmentNew = position === 0
    this.seals.issued(position, bytes, nowMs)
    if (isSeal) this.counts.seals++
    this.isCopying ||= relocations.length > 0
    if (this.pendingBounds.size > 0) this.pendingBounds.clear()
    this.pendingTombstones = []
    const calls = tombstones.length === 0 ? done : [...done, ...tombstones.map(tombstone => tombstone.done)]
    return {
      segment,
      position,
      sequence,
      oldestSegment,
      bytes,
      chunks,
      relocations,
      done: calls,
      isBatch,
      isSeal,
    }
  }

  private openSegment(): Segment {
    const segment = {
      number: (this.files.current?.number ?? 0) + 1,
      incarnation: 1 + this.random.below(2 ** 53 - 1),
      ...this.files.take(),
      end: 0,
    }
    this.files.inUse.push(segment)
    return segment
  }

  private oldestNeeded(): number {
    const { inUse } = this.files
    const referenced = inUse.find(segment => this.references.count(segmentKey(segment.number)) > 0)
    return Math.min(referenced?.number ?? Number.POSITIVE_INFINITY, this.files.current.number)
  }

  private copies(): { records: FrameRecord<Entry>[]; relocations: Relocation[] } {
    if (!this.isSpent || this.isCopying) return { records: [], relocations: [] }
    const read = (log: ReplicaLog, from: number, to: number) => this.read(log, from, to)
    return this.copier.next(this.files.inUse[0]!, this.logs.values(), read, this.isMostlyUnused)
  }

  /** A halted replica is never compacted, so a segment that is full of its entries would keep all later ones from being freed. */
  private get isMostlyUnused(): boolean {
    const { usedBytes } = this.files
    if (usedBytes < 2 * this.budgetBytes) return false
    const segment = this.files.current!.number
    if (this.live.segment !== segment) {
      const bytes = [...this.logs.values()].reduce((sum, { index }) => sum + index.bytesAfter(0), 0)
      this.live = { segment, bytes }
    }
    return this.live.bytes < usedBytes / 4
  }

  private pump(): void {
    if (this.inFlight !== null || this.failure !== null) return
    const frame = this.queue.shift()
    if (frame === undefined) return
    this.inFlight = frame
    this.commit(frame)
  }

  private commit(frame: Frame): void {
    const startedAt = this.clock.now()
    frame.segment.file.commit(frame.position, frame.chunks, error => {
      if (error !== null && this.isToBeTriedAgain(error, () => this.commit(frame))) return
      this.inFlight = null
      if (error === null) this.committed(frame, startedAt)
      else {
        this.die(error)
        this.queue.unshift(frame)
        this.failQueue()
      }
    })
  }

  private committed(frame: Frame, startedAt: number): void {
    const nowMs = this.clock.now()
    const syncMs = nowMs - startedAt
    this.seals.committed(frame.position, frame.bytes, frame.isSeal, nowMs)
    const { counts } = this
    counts.frames++
    counts.bytesWritten += frame.bytes
    counts.slowestSyncMs = Math.max(counts.slowestSyncMs, syncMs)
    this.syncDurations.observe('', syncMs)
    for (const { log, index, oldSegment, oldPosition, entry, position, crc } of frame.relocations) {
      if (!isStoredAt(log, index, oldSegment, oldPosition)) continue
      const { data, term, kind } = entry
      log.index.replace(index, frame.segment.number, kindNumber(kind), term, position, data.length, crc)
      counts.bytesCopied += data.length
    }
    if (frame.relocations.length > 0) this.isCopying = false
    const { inUse } = this.files
    try {
      while (inUse[0]!.number < frame.oldestSegment) this.files.release(inUse.shift()!.file)
    } catch (error) {
      this.die(error as Error)
    }
    this.cache.trim(frame.sequence)
    if (frame.position === 0) this.prepareSpare()
    if (frame.isBatch) this.isWriting = false
    this.pump()
    for (const call of frame.done) call(null)
    this.afterFrame()
  }

  /** Runs when the device may be idle. Writes pending removals, or else starts the seal timer. */
  private afterFrame(): void {
    if (this.failure !== null) {
      this.failQueue()
      return
    }
    if (this.inFlight !== null) return
    if (this.pendingTombstones.length > 0) {
      this.issue([], false, [], false)
      return
    }
    if (this.isClosing) {
      const idle = this.whenIdle
      this.whenIdle = null
      idle?.()
      return
    }
    if (this.isSealed || this.cancelSeal !== null) return
    this.cancelSeal = this.clock.after(this.seals.delayMs(this.clock.now()), () => {
      this.cancelSeal = null
      if (this.failure === null && !this.isClosing && this.inFlight === null) this.issueOwn()
    })
  }

  /** Writes a seal. If records are pending or the page is not full, writes a padded frame, which a seal must follow. */
  private issueOwn(): void {
    this.issue([], true, [], false)
  }

  private stopSealTimer(): void {
    this.cancelSeal?.()
    this.cancelSeal = null
  }

  private prepareSpare(): void {
    this.files.prepare(error => {
      this.die(error)
      this.failQueue()
    })
  }

  /** Finishes recovery: erases a torn frame and seals the journal, or initializes a new one. */
  private start(recovered: Recovered | null, all: readonly Segment['file'][]): void {
    for (const segment of recovered?.segments ?? [])
      this.files.inUse.push({ ...segment, bytes: this.files.bytesOf(segment.file) })
    if (recovered?.last != null)
      rewriteFrame(recovered.last.file, recovered.last.position, recovered.last.length)
    if (recovered?.torn != null) eraseFrame(recovered.torn.file, recovered.torn.position)
    for (const file of recovered?.freeFiles ?? all) this.files.release(file)
    while (!this.isSealed) {
      if (recovered === null && this.files.freeCount === 0) this.files.release(this.files.create(true))
      const frame = this.encode([], true, [], false)
      frame.segment.file.write(frame.position, Buffer.concat(frame.chunks))
      frame.segment.file.sync()
      this.counts.frames++
      const { inUse } = this.files
      while (inUse[0]!.number < frame.oldestSegment) this.files.release(inUse.shift()!.file)
    }
    this.prepareSpare()
    this.afterFrame()
  }

  // --- Failure ---

  private die(error: Error): void {
    if (this.failure !== null) return
    this.stopSealTimer()
    this.failure = new RoundhouseError('STORAGE_FAILED', { what: 'the journal', why: error.message })
  }

  /** Fails all waiting callers. */
  private failQueue(): void {
    const waiting = [
      ...this.queue.splice(0).flatMap(frame => frame.done),
      ...this.pendingTombstones.splice(0).map(tombstone => tombstone.done),
    ]
    this.isWriting = false
    for (const call of waiting) this.fail(call)
    const idle = this.whenIdle
    this.whenIdle = null
    idle?.()
  }

  /** Reports the failure asynchronously, like every other result. */
  private fail(done: Done): void {
    this.clock.after(0, () => done(this.failure))
  }

  // --- Reading ---

  private read(log: ReplicaLog, from: number, to: number): Entry[] {
    const entries: Entry[] = shortList()
    for (let index = from; index < to; ) {
      const cached = log.cached.get(index)
      if (cached !== undefined) {
        entries.push(cached)
        index++
      } else {
        index = this.readCold(log, index, to, entries)
      }
    }
    return entries
  }

  /** Reads entries from `from` up to `to` as long as they are contiguous on disk. Returns the next index. */
  private readCold(log: ReplicaLog, from: number, to: number, entries: Entry[]): number {
    const { index } = log
    const key = index.keyAt(from)
    const segment = this.files.find(key, segmentKey)
    if (segment === undefined) throw this.corrupt(log, from, 'lost in a damaged frame')
    const start = index.positionAt(from)
    let end = start + index.lengthAt(from)
    let next = from + 1
    while (
      next < to &&
      index.keyAt(next) === key &&
      index.positionAt(next) === end &&
      end - start < coldReadBytesMax &&
      log.cached.get(next) === undefined
    ) {
      end += index.lengthAt(next++)
    }
    const bytes = segment.file.read(start, end - start)
    for (let i = from; i < next; i++) {
      const at = index.positionAt(i) - start
      const data = bytes.subarray(at, at + index.lengthAt(i))
      if (entryChecksum(data, segment.incarnation, log.replica, i) !== index.crcAt(i)) {
        throw this.corrupt(log, i, `checksum mismatch in ${segment.file.path} at ${index.positionAt(i)}`)
      }
      entries.push({ term: index.termAt(i), index: i, kind: kindOfNumber(index.kindAt(i)), data })
    }
    return next
  }

  private corrupt(log: ReplicaLog, index: number, what: string): RoundhouseError<'CORRUPT'> {
    return new RoundhouseError('CORRUPT', { where: `journal, replica ${log.replica}, index ${index}`, what })
  }
}

function recoveryOf(log: ReplicaLog): ReplicaRecovery {
  const { replica, hardState, configuration, snapshotPoint, lastIndex } = log
  return { replica, hardState, configuration, snapshotPoint, lastIndex, damaged: log.damaged() }
}

function isFromTheDisk(error: unknown): boolean {
  return error instanceof Error && 'code' in error && !(error instanceof RoundhouseError)
}

function segmentBytesOf(budgetBytes: number): number {
  const { min, max } = segmentBytesRange
  const bytes = Math.min(max, Math.max(min, budgetBytes / 16))
  return bytes - (bytes % pageBytes)
}
