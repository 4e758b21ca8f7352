import { isError } from '../../../base/errors.ts'
import { BrokenInvariant } from '../../../base/lib/assert.ts'
import type { Storage } from '../../../core/raft/storage.ts'
import type { ConfState, Entry, HardState, Snapshot } from '../../../core/raft/types.ts'
import type { Journal } from '../ports.ts'

/**
 * Raft's view of one replica's log in the node's journal. Snapshots come from the snapshotter instead. If it returns
 * null (not ready), Raft retries at the next heartbeat.
 */
export class RaftStorage implements Storage {
  private readonly journal: Journal
  private readonly replica: number
  private readonly initial: { readonly hardState: HardState; readonly confState: ConfState }
  private readonly snapshotFor: (to: number) => Snapshot | null
  private readonly onCorrupt: (reason: string) => void
  private readonly onLoaded: () => void

  constructor(
    journal: Journal,
    replica: number,
    initial: { readonly hardState: HardState; readonly confState: ConfState },
    snapshotFor: (to: number) => Snapshot | null,
    onCorrupt: (reason: string) => void,
    onLoaded: () => void = () => {},
  ) {
    this.journal = journal
    this.replica = replica
    this.initial = initial
    this.snapshotFor = snapshotFor
    this.onCorrupt = onCorrupt
    this.onLoaded = onLoaded
  }

  initialState(): { readonly hardState: HardState; readonly confState: ConfState } {
    return this.initial
  }

  entries(from: number, to: number, bytesMax: number): Entry[] | null {
    if (from < this.journal.firstIndex(this.replica)) return null
    try {
      return this.journal.entries(this.replica, from, to, bytesMax)
    } catch (error) {
      if (!isError(error, 'CORRUPT')) throw error
      this.onCorrupt(error.message)
      // The replica has halted and sends nothing after this turn.
      return null
    }
  }

  loadedEnd(from: number, to: number, bytesMax: number): number {
    return this.journal.loadedEnd(this.replica, from, to, bytesMax, this.onLoaded)
  }

  /** A failed read has no consequences here: a checkpoint may already cover the entry. */
  peek(index: number): Entry | null {
    try {
      return this.journal.entries(this.replica, index, index + 1, 0)[0] ?? null
    } catch (error) {
      if (error instanceof BrokenInvariant) throw error
      return null
    }
  }

  term(index: number): number | undefined {
    return this.journal.term(this.replica, index)
  }

  firstIndex(): number {
    return this.journal.firstIndex(this.replica)
  }

  lastIndex(): number {
    return this.journal.lastIndex(this.replica)
  }

  snapshot(to: number): Snapshot | null {
    return this.snapshotFor(to)
  }
}
