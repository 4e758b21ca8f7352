/**
 * A replica's log: the entries in Storage followed by the unstable entries. It tracks three indexes:
 *
 *   applied ≤ applying ≤ committed ≤ lastIndex
 *
 * *committed* is the highest index known to be committed. *applying* is the highest index handed to the state machine,
 * and *applied* the highest that it has confirmed. The bytes between the last two are limited, so a slow state machine
 * causes backpressure instead of memory growth.
 */
import { assert } from '../../base/lib/assert.ts'
import { fingerprintOf } from './fingerprint.ts'
import type { Storage } from './storage.ts'
import { type Entry, entriesBytes, entryBytes, type Snapshot } from './types.ts'
import { Unstable } from './unstable.ts'

const nothing: readonly Entry[] = []

export class RaftLog {
  readonly storage: Storage
  readonly unstable: Unstable
  committed: number
  applying: number
  applied: number
  /** Bytes of entries handed out and not yet applied, and their limit. One entry may exceed it. */
  private applyingBytes = 0
  private readonly applyingBytesMax: number
  /** True while no more entries are handed to the state machine until it has applied some. */
  isApplyingPaused = false

  constructor(storage: Storage, applyingBytesMax: number) {
    this.storage = storage
    this.applyingBytesMax = applyingBytesMax
    this.unstable = new Unstable(storage.lastIndex() + 1)
    // Compacted entries were applied, and therefore committed.
    this.committed = storage.firstIndex() - 1
    this.applying = this.committed
    this.applied = this.committed
  }

  firstIndex(): number {
    return this.unstable.firstIndex() ?? this.storage.firstIndex()
  }

  lastIndex(): number {
    return this.unstable.lastIndex() ?? this.storage.lastIndex()
  }

  lastTerm(): number {
    const term = this.term(this.lastIndex())
    assert(term !== undefined, 'the last entry has a term')
    return term
  }

  /** Returns undefined outside [firstIndex - 1, lastIndex]. */
  term(index: number): number | undefined {
    const { unstable } = this
    // A pending snapshot hides everything that Storage holds.
    return index >= unstable.offset || unstable.snapshot !== null
      ? unstable.term(index)
      : this.storage.term(index)
  }

  matchTerm(index: number, term: number): boolean {
    return this.term(index) === term
  }

  /** The fingerprint of the entry at `index`, or 0 if the entry is not available. */
  fingerprint(index: number): number {
    const entry = this.peek(index)
    return entry === null ? 0 : fingerprintOf(entry.data)
  }

  /** The last entry with data in [indexMin, index], or `index` if none is available. */
  lastWithData(indexMin: number, index: number): number {
    for (let at = index; at >= indexMin; at--) {
      const entry = this.peek(at)
      if (entry === null) break
      if (entry.data.length > 0) return at
    }
    return index
  }

  private peek(index: number): Entry | null {
    if (index < this.firstIndex() || index > this.lastIndex()) return null
    const { offset, entries } = this.unstable
    return (index >= offset ? entries[index - offset] : this.storage.peek(index)) ?? null
  }

  /** Whether it is certain that this log does not contain that entry, not even in its compacted part. */
  lacks(index: number, term: number, fingerprint: number): boolean {
    if (index > this.lastIndex()) return true
    const own = this.term(Math.max(index, this.firstIndex() - 1))
    if (own === undefined) return false
    // Terms never decrease along a log, so the last compacted term bounds all earlier ones.
    if (index < this.firstIndex()) return term > own || (index === this.firstIndex() - 1 && term !== own)
    if (own !== term) return true
    const ownFingerprint = fingerprint === 0 ? 0 : this.fingerprint(index)
    return ownFingerprint !== 0 && ownFingerprint !== fingerprint
  }

  /**
   * Whether a log with that entry cannot continue this one: it differs in what is committed here, or it has other data at
   * the same index and term.
   */
  contradicts(index: number, term: number, fingerprint: number): boolean {
    if (index <= this.committed) return this.lacks(index, term, fingerprint)
    if (this.matchTerm(index, term)) return fingerprint !== 0 && this.lacks(index, term, fingerprint)
    return term < (this.term(this.committed) ?? 0)
  }

  /** Raft §5.4.1: the higher last term wins. If the terms are equal, the longer log wins. */
  isUpToDate(lastIndex: number, lastTerm: number): boolean {
    const term = this.lastTerm()
    return lastTerm > term || (lastTerm === term && lastIndex >= this.lastIndex())
  }

  append(entries: readonly Entry[]): void {
    const first = entries[0]
    if (first === undefined) return
    assert(
      first.index > this.committed,
      () => `entry ${first.index} would overwrite the committed ${this.committed}`,
    )
    this.unstable.truncateAndAppend(entries)
  }

  /**
   * Appends a leader's entries after (index, term). Returns the last index known to match the leader's log, or null if
   * this log lacks that entry (the consistency check of Raft §5.3).
   */
  maybeAppend(
    index: number,
    term: number,
    entries: readonly Entry[],
    committedByLeader: number,
  ): number | null {
    if (!this.matchTerm(index, term)) return null
    const last = index + entries.length
    // Overwrite only from the first conflicting entry. A delayed, shorter append must not truncate entries from a newer
    // append by the same leader, which may have been acknowledged (Raft §5.3, "if an existing entry conflicts").
    for (let i = 0; i < entries.length; i++) {
      const entry = entries[i]!
      if (this.matchTerm(entry.index, entry.term)) continue
      this.append(i === 0 ? entries : entries.slice(i))
      break
    }
    // Do not commit past `last`: later entries have not been compared with the leader's.
    this.commitTo(Math.min(committedByLeader, last))
    return last
  }

  /**
   * Returns the highest index ≤ `index` whose term is ≤ `term`, with its term (0 if compacted). This is the last point
   * at which two logs may agree. Both sides skip whole terms, so finding the divergence takes one round trip per term
   * instead of one per entry.
   */
  findConflictByTerm(index: number, term: number): { index: number; term: number } {
    for (let at = index; at > 0; at--) {
      const own = this.term(at)
      if (own === undefined) return { index: at, term: 0 }
      if (own <= term) return { index: at, term: own }
    }
    return { index: 0, term: 0 }
  }

  commitTo(index: number): void {
    if (index <= this.committed) return
    assert(
      index <= this.lastIndex(),
      () => `commit ${index} beyond the last entry ${this.lastIndex()}: the log was lost`,
    )
    this.committed = index
  }

  /**
   * Returns entries from `from` on, up to `bytesMax` but at least one, unless the storage must load it first. Returns null if
   * `from` is compacted.
   */
  entriesFrom(from: number, bytesMax: number): readonly Entry[] | null {
    const { offset } = this.unstable
    const isStored = from < offset && from >= this.firstIndex()
    const end = isStored ? (this.storage.loadedEnd?.(from, offset, bytesMax) ?? offset) : offset
    return this.slice(from, end < offset ? end : this.lastIndex() + 1, bytesMax)
  }

  slice(from: number, to: number, bytesMax: number): readonly Entry[] | null {
    if (from >= to) return nothing
    if (from < this.firstIndex()) return null
    const { offset } = this.unstable
    if (from >= offset) return this.unstable.slice(from, to, bytesMax)
    const stableEnd = Math.min(to, offset)
    const stable = this.storage.entries(from, stableEnd, bytesMax)
    if (stable === null || to <= offset || stable.length < stableEnd - from) return stable
    const rest = bytesMax - entriesBytes(stable)
    const next = this.unstable.entries[0]
    if (next === undefined || entryBytes(next) > rest) return stable
    return stable.concat(this.unstable.slice(offset, to, rest))
  }

  /** The first configuration change in [from, to), or null. */
  findConfChange(from: number, to: number, pageBytes: number): Entry | null {
    // Earlier entries are in a snapshot or a checkpoint. That can be ahead of `applied`, which moves only after a whole batch.
    from = Math.max(from, this.firstIndex())
    while (from < to) {
      const page = this.slice(from, to, pageBytes)
      // An entry is damaged. The replica has halted then, so no election of its own can succeed.
      if (page === null) return null
      const found = page.find(entry => entry.kind !== 'normal')
      if (found !== undefined) return found
      from += page.length
    }
    return null
  }

  // Handing out committed entries.

  /**
   * Only entries on this replica's own disk may be applied. Otherwise a crash could leave the state machine ahead of
   * its log.
   */
  appliableIndex(): number {
    return Math.min(this.committed, this.unstable.offset - 1)
  }

  hasNextCommitted(): boolean {
    if (this.isApplyingPaused || this.unstable.snapshot !== null) return false
    return this.appliableIndex() > this.applying
  }

  nextCommitted(): readonly Entry[] {
    if (!this.hasNextCommitted()) return nothing
    const to = this.appliableIndex() + 1
    assert(
      this.applying + 1 >= this.firstIndex(),
      () => `entry ${this.applying + 1} was compacted before it was applied`,
    )
    // Null means that the entries are corrupt. The host takes this replica out of service; the others keep running.
    return this.slice(this.applying + 1, to, this.applyingBytesMax - this.applyingBytes) ?? nothing
  }

  acceptApplying(index: number, bytes: number): void {
    assert(index >= this.applying && index <= this.committed, () => `applying ${index} out of order`)
    this.applying = index
    this.applyingBytes += bytes
    // Also pause if the limit shortened the batch: the next entry does not fit in the remaining bytes.
    this.isApplyingPaused = this.applyingBytes >= this.applyingBytesMax || index < this.appliableIndex()
  }

  appliedTo(index: number, bytes: number): void {
    assert(index >= this.applied && index <= this.committed, () => `applied ${index} out of order`)
    this.applied = index
    this.applying = Math.max(this.applying, index)
    this.applyingBytes = Math.max(0, this.applyingBytes - bytes)
    this.isApplyingPaused = this.applyingBytes >= this.applyingBytesMax
  }

  snapshot(to: number): Snapshot | null {
    return this.unstable.snapshot ?? this.storage.snapshot(to)
  }

  /** Replaces the whole log with the snapshot, whose contents are committed by definition. */
  restore(snapshot: Snapshot): void {
    this.committed = snapshot.meta.index
    this.unstable.restore(snapshot)
  }
}
