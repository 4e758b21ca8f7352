/**
 * One replica's log in the journal, and its replay from frames that may be corrupt.
 *
 * Replay limits the damage as far as later records allow. An entry that must exist but is unreadable is a *hole*. A
 * later append over it, or a compaction past it, removes the hole. After a completely unreadable frame, the replica's
 * whole state is in *doubt*. A later append clears the doubt about each part:
 * - the log, if its `previousTerm` matches (Log Matching, Raft §5.3: the same term at the same index implies the same
 *   log up to there);
 * - the hard state, which it replaces;
 * - the configuration, if its sequence number shows that none is missing.
 */
import { assert } from '../../base/lib/assert.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Entry, HardState } from '../../core/raft/types.ts'
import {
  type DirectoryRow,
  type FrameRecord,
  type FullRecord,
  kindNumber,
  type StoredEntry,
} from './frame.ts'
import { CachedEntries, type JournalCache } from './journal-cache.ts'
import { JournalIndex, type SegmentReferences, segmentKey } from './journal-index.ts'

/** A longer gap is not tracked as holes. The log restarts after it, in doubt. */
const holesMax = 1_000_000

type Append<E> = Extract<FrameRecord<E>, { kind: 'append' }>
type Copy<E> = Extract<FrameRecord<E>, { kind: 'copy' }>

/** Logs by replica id. */
export class ReplicaLogs extends Map<number, ReplicaLog> {
  readonly references: SegmentReferences
  readonly cache: JournalCache
  private recent: ReplicaLog | undefined

  constructor(references: SegmentReferences, cache: JournalCache) {
    super()
    this.references = references
    this.cache = cache
  }

  /** Raft reads one log several times in a row. The cache cannot go stale, because a log is replaced only after `delete`. */
  override get(replica: number): ReplicaLog | undefined {
    if (this.recent?.replica !== replica) this.recent = super.get(replica)
    return this.recent
  }

  override delete(replica: number): boolean {
    this.recent = undefined
    return super.delete(replica)
  }

  /** Returns the replica's log, creating it if needed. */
  of(replica: number): ReplicaLog {
    let log = this.get(replica)
    if (log === undefined) {
      assert(Number.isSafeInteger(replica) && replica > 0, `journal: replica id ${replica}`)
      log = new ReplicaLog(replica, this.references, this.cache)
      this.set(replica, log)
    }
    return log
  }
}

export class ReplicaLog {
  readonly replica: number
  hardState: HardState = { term: 0, vote: 0, commit: 0 }
  configuration: Bytes | null = null
  configurationSequence = 0
  /** The log starts after this position. */
  snapshotPoint: { readonly index: number; readonly term: number } = { index: 0, term: 0 }
  readonly index: JournalIndex
  readonly cached: CachedEntries
  /** The parts that an unreadable frame may have changed. Set by replay and kept until the next append. */
  private doubt = { log: false, hardState: false, configuration: false }

  constructor(replica: number, references: SegmentReferences, cache: JournalCache) {
    this.replica = replica
    this.index = new JournalIndex(1, references)
    this.cached = new CachedEntries(cache)
  }

  get lastIndex(): number {
    return this.index.last
  }

  get lastTerm(): number {
    return this.term(this.lastIndex) ?? 0
  }

  /** Returns undefined outside [snapshot point, last index], or if the term was lost to damage. */
  term(index: number): number | undefined {
    if (index === this.snapshotPoint.index) return this.snapshotPoint.term
    return this.index.has(index) ? this.index.termAt(index) || undefined : undefined
  }

  private get isInDoubt(): boolean {
    return this.doubt.log || this.doubt.hardState || this.doubt.configuration
  }

  /**
   * The replica's record for the first frame of a segment. A replica in doubt gets only a bounds record, which
   * preserves its id. A full record would clear the doubt: after a crash before the quarantine is written, the replica
   * would return without its lost vote and with no sign of the loss.
   */
  opening(): FrameRecord<Entry> {
    return this.isInDoubt ? { kind: 'bounds', replica: this.replica, ...this.snapshotPoint } : this.full()
  }

  private full(): FullRecord {
    const { replica, hardState, configurationSequence, configuration, snapshotPoint, lastIndex, lastTerm } =
      this
    return {
      kind: 'full',
      replica,
      hardState,
      configurationSequence,
      configuration,
      snapshotPoint,
      lastIndex,
      lastTerm,
    }
  }

  /** Starts the log after `index`. If its term there differs, the log is not the checkpointed one and is dropped. */
  compact(index: number, term: number): void {
    const known = this.term(index)
    if (known !== undefined && known !== term) {
      this.index.truncate(index + 1)
      this.cached.truncate(index + 1)
    }
    this.snapshotPoint = { index, term }
    this.index.compact(index)
    this.cached.compact(index)
  }

  /** Applies `record` except for its entries, whose location is not yet known. Drops the entries that they replace. */
  startAppend(record: Append<Entry>): void {
    if (this.isInDoubt) this.doubt = { log: false, hardState: false, configuration: false }
    this.hardState = record.hardState
    if (record.configuration !== null) this.configuration = record.configuration
    this.configurationSequence = record.configurationSequence
    if (record.reset !== null) this.reset(record.reset)
    if (record.entries.length > 0) this.index.truncate(record.first)
  }

  /** Indexes the entries of `record`. Frame `sequence` stores them in `segment`, starting at `positions[from]`. */
  endAppend(
    record: Append<Entry>,
    at: {
      segment: number
      sequence: number
      positions: readonly number[]
      crcs: readonly number[]
      from: number
    },
  ): void {
    let number = at.from
    for (const entry of record.entries) {
      const position = at.positions[number]!
      const kind = kindNumber(entry.kind)
      this.index.push(at.segment, kind, entry.term, position, entry.data.length, at.crcs[number]!)
      number++
    }
    this.cached.append(record.entries, at.sequence)
  }

  /** Drops all entries from memory. */
  clear(): void {
    this.index.truncate(0)
    this.cached.truncate(0)
  }

  private reset(point: { readonly index: number; readonly term: number }): void {
    this.index.truncate(0)
    this.cached.truncate(0)
    this.compact(point.index, point.term)
  }

  // --- Replay ---

  /** Marks everything as in doubt, after the loss of a frame whose contents are unknown. */
  doubtAll(): void {
    this.doubt = { log: true, hardState: true, configuration: true }
  }

  replayAppend(record: Append<StoredEntry>, segment: number): void {
    if (record.reset !== null) {
      this.reset(record.reset)
      this.doubt.log = false
    }
    this.closeGap(record.first, record.previousTerm)
    if (record.entries.length > 0) this.index.truncate(record.first)
    for (let i = 0; i < record.entries.length; i++) {
      if (record.first + i < this.index.first) continue
      this.pushStored(record.entries[i]!, segment)
    }
    this.hardState = record.hardState
    this.doubt.hardState = false
    if (record.configuration !== null) this.configuration = record.configuration
    this.doubt.configuration =
      record.configuration === null && record.configurationSequence !== this.configurationSequence
    // If a configuration is missing, keep the old sequence number, so that later records keep the doubt too.
    if (!this.doubt.configuration) this.configurationSequence = record.configurationSequence
  }

  /** Replays an append whose head is corrupt. The directory still gives its index range. */
  replayLostAppend(row: DirectoryRow): void {
    this.doubt.hardState = true
    if (row.hasConfiguration) this.doubt.configuration = true
    if (row.hasReset) this.doubt.log = true
    if (row.count === 0) return
    if (row.first > this.lastIndex + 1) this.extendTo(row.first - 1, 0)
    this.index.truncate(row.first)
    this.extendTo(row.first + row.count - 1, 0)
  }

  replayCopy(record: Copy<StoredEntry>, segment: number): void {
    for (let i = 0; i < record.entries.length; i++) {
      const index = record.first + i
      const entry = record.entries[i]!
      if (!entry.isIntact || !this.index.has(index)) continue
      if (!this.index.isHole(index) && this.index.termAt(index) !== entry.term) continue
      const { kind, term, position, length, crc } = entry
      this.index.replace(index, segment, kindNumber(kind), term, position, length, crc)
    }
  }

  replayFull(record: FullRecord, isNew: boolean): void {
    this.hardState = record.hardState
    this.configuration = record.configuration
    this.configurationSequence = record.configurationSequence
    const { snapshotPoint, lastIndex, lastTerm } = record
    if (snapshotPoint.index > this.snapshotPoint.index || isNew) {
      this.compact(snapshotPoint.index, snapshotPoint.term)
    }
    if (this.lastIndex > lastIndex) this.index.truncate(lastIndex + 1)
    const known = this.term(lastIndex)
    const mayDiffer = this.lastIndex < lastIndex ? this.doubt.log : known !== undefined && known !== lastTerm
    if (mayDiffer) this.loseEntries()
    // No limit applies: the missing entries were in freed segments, and later bounds or copies account for them.
    this.pushHoles(lastIndex, lastTerm)
    this.doubt = { log: false, hardState: false, configuration: false }
  }

  replayBounds(index: number, term: number): void {
    if (index > this.snapshotPoint.index) this.compact(index, term)
  }

  /**
   * The lost indexes [from, to), or null. `to` is the largest safe integer if the extent is unknown or a vote may be
   * lost, since that matters regardless of the applied index.
   */
  damaged(): { from: number; to: number } | null {
    let from = 0
    let to = 0
    for (let index = this.index.first; index <= this.lastIndex; index++) {
      if (!this.index.isHole(index)) continue
      if (from === 0) from = index
      to = index + 1
    }
    if (this.isInDoubt) {
      return { from: from === 0 ? this.lastIndex + 1 : from, to: Number.MAX_SAFE_INTEGER }
    }
    return from === 0 ? null : { from, to }
  }

  private pushStored(entry: StoredEntry, segment: number): void {
    const { kind, term, position, length, crc } = entry
    if (entry.isIntact) this.index.push(segment, kindNumber(kind), term, position, length, crc)
    else this.index.pushHole(term)
  }

  /** Extends the log to `first` - 1, and checks the earlier entries against its term `previousTerm` (0 if unknown). */
  private closeGap(first: number, previousTerm: number): void {
    if (first > this.lastIndex + 1) {
      if (this.doubt.log) this.loseEntries()
      if (this.extendTo(first - 1, previousTerm)) this.doubt.log = false
      return
    }
    const known = this.term(first - 1)
    if (known === undefined || (previousTerm === 0 && known !== 0)) return
    if (known !== previousTerm) this.loseEntries(first)
    else this.doubt.log = false
  }

  private loseEntries(to = this.lastIndex + 1): void {
    for (let index = this.index.first; index < to; index++) this.index.punchHole(index)
  }

  /** Adds holes up to `last`. If there are too many, restarts the log there and returns false. */
  private extendTo(last: number, lastTerm: number): boolean {
    if (last - this.lastIndex > holesMax) {
      this.compact(last, lastTerm)
      this.doubt.log = true
      return false
    }
    this.pushHoles(last, lastTerm)
    return true
  }

  private pushHoles(last: number, lastTerm: number): void {
    while (this.lastIndex < last) this.index.pushHole(this.lastIndex + 1 === last ? lastTerm : 0)
  }
}

/** Whether entry `index` of `log` is still stored at `position` of `segment`. */
export function isStoredAt(log: ReplicaLog, index: number, segment: number, position: number): boolean {
  return (
    log.index.has(index) &&
    log.index.keyAt(index) === segmentKey(segment) &&
    log.index.positionAt(index) === position
  )
}
