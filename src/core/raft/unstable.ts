/**
 * The tail of the log that storage has not acknowledged: the entries from `offset` on, possibly preceded by a snapshot.
 * Entries that a Ready has handed out are *in progress*. They must not be handed out twice, and they stay here until
 * acknowledged, because they may still be overwritten.
 *
 *     stable (Storage)   │   in progress   │  not yet handed out
 *   ─────────────────────┼─────────────────┼─────────────────────▶
 *                      offset       offsetInProgress
 */
import { assert } from '../../base/lib/assert.ts'
import { type Entry, entryBytes, type Snapshot } from './types.ts'

export class Unstable {
  snapshot: Snapshot | null = null
  isSnapshotInProgress = false
  entries: Entry[] = []
  offset: number
  offsetInProgress: number

  constructor(offset: number) {
    this.offset = offset
    this.offsetInProgress = offset
  }

  /** Returns null if there is no unstable snapshot. */
  firstIndex(): number | null {
    return this.snapshot === null ? null : this.snapshot.meta.index + 1
  }

  lastIndex(): number | null {
    if (this.entries.length > 0) return this.offset + this.entries.length - 1
    return this.snapshot === null ? null : this.snapshot.meta.index
  }

  term(index: number): number | undefined {
    const at = index - this.offset
    if (at >= 0) return at < this.entries.length ? this.entries[at]!.term : undefined
    return this.snapshot !== null && this.snapshot.meta.index === index ? this.snapshot.meta.term : undefined
  }

  hasNextEntries(): boolean {
    return this.offset + this.entries.length > this.offsetInProgress
  }

  nextEntries(): readonly Entry[] {
    return this.copy(this.offsetInProgress - this.offset, this.entries.length)
  }

  nextSnapshot(): Snapshot | null {
    return this.isSnapshotInProgress ? null : this.snapshot
  }

  /** Marks all entries and the snapshot as handed out. */
  acceptInProgress(): void {
    this.offsetInProgress = this.offset + this.entries.length
    this.isSnapshotInProgress = this.snapshot !== null
  }

  /**
   * Marks the log as stable up to an entry, if that entry is still here. The acknowledgment of a write that was
   * replaced in flight says nothing about its replacement. (`stepOld` in raft.ts ensures that the same term and index
   * do not refer to a *different* write.)
   */
  stableTo(index: number, term: number): void {
    if (index < this.offset || this.term(index) !== term) return
    const count = index + 1 - this.offset
    if (count === this.entries.length) this.entries = []
    else this.entries = this.copy(count, this.entries.length)
    this.offset = index + 1
    this.offsetInProgress = Math.max(this.offsetInProgress, this.offset)
  }

  stableSnapshotTo(index: number): void {
    if (this.snapshot === null || this.snapshot.meta.index !== index) return
    this.snapshot = null
    this.isSnapshotInProgress = false
  }

  restore(snapshot: Snapshot): void {
    this.offset = snapshot.meta.index + 1
    this.offsetInProgress = this.offset
    this.entries = []
    this.snapshot = snapshot
    this.isSnapshotInProgress = false
  }

  /** Replaces everything from the first index of `entries` on. */
  truncateAndAppend(entries: readonly Entry[]): void {
    const from = entries[0]!.index
    if (from <= this.offset) {
      // Stable entries are overwritten too. Storage truncates them when it receives the new ones.
      this.entries = entries.length === 1 ? [entries[0]!] : entries.slice()
      this.offset = from
      this.offsetInProgress = from
      return
    }
    assert(from <= this.offset + this.entries.length, () => `a hole in the log before ${from}`)
    if (from - this.offset < this.entries.length) this.entries.length = from - this.offset
    for (const entry of entries) this.entries.push(entry)
    this.offsetInProgress = Math.min(this.offsetInProgress, from)
  }

  /** Copies [from, to), up to `bytesMax` but at least one entry. The copy is unaffected by later truncation. */
  slice(from: number, to: number, bytesMax: number): readonly Entry[] {
    const start = from - this.offset
    const end = to - this.offset
    let bytes = 0
    for (let i = start; i < end; i++) {
      bytes += entryBytes(this.entries[i]!)
      if (bytes > bytesMax && i > start) return this.entries.slice(start, i)
    }
    return this.copy(start, end)
  }

  /** Most ranges have one entry, for which a literal is several times cheaper. */
  private copy(start: number, end: number): Entry[] {
    return end - start === 1 ? [this.entries[start]!] : this.entries.slice(start, end)
  }
}
