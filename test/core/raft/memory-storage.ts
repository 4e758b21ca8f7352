/** Array-backed storage for tests and simulations. It is also the shortest specification of the port. */
import { assert } from '../../../src/base/lib/assert.ts'
import { emptyBytes } from '../../../src/base/lib/bytes.ts'
import type { Storage } from '../../../src/core/raft/storage.ts'
import {
  type ConfState,
  type Entry,
  emptyConfState,
  entryBytes,
  type HardState,
  none,
  type Snapshot,
} from '../../../src/core/raft/types.ts'

export class MemoryStorage implements Storage {
  hardState: HardState = { term: 0, vote: none, commit: 0 }
  private latest: Snapshot = { meta: { index: 0, term: 0, confState: emptyConfState }, data: emptyBytes }
  /** The index and term of the entry before the first one, as left by compaction or a snapshot. */
  private dummy = { index: 0, term: 0 }
  private log: Entry[] = []

  initialState(): { hardState: HardState; confState: ConfState } {
    return { hardState: this.hardState, confState: this.latest.meta.confState }
  }

  entries(from: number, to: number, bytesMax: number): readonly Entry[] | null {
    if (from <= this.dummy.index) return null
    assert(to <= this.lastIndex() + 1, `entries to ${to}, but the last is ${this.lastIndex()}`)
    return limitBytes(this.log.slice(from - this.firstIndex(), to - this.firstIndex()), bytesMax)
  }

  peek(index: number): Entry | null {
    return this.log[index - this.firstIndex()] ?? null
  }

  term(index: number): number | undefined {
    if (index === this.dummy.index) return this.dummy.term
    return this.log[index - this.firstIndex()]?.term
  }

  firstIndex(): number {
    return this.dummy.index + 1
  }

  lastIndex(): number {
    return this.dummy.index + this.log.length
  }

  /** The snapshot from which a restart starts. */
  get saved(): Snapshot {
    return this.latest
  }

  snapshot(_to: number): Snapshot | null {
    return this.latest
  }

  /** Writes entries, replacing any at or after their indexes. */
  append(entries: readonly Entry[]): void {
    const first = entries[0]
    if (first === undefined) return
    assert(first.index <= this.lastIndex() + 1, `a hole before entry ${first.index}`)
    assert(first.index > this.dummy.index, `entry ${first.index} is compacted`)
    this.log.length = first.index - this.firstIndex()
    for (const entry of entries) this.log.push(entry)
  }

  /** Replaces the whole log with the snapshot. */
  applySnapshot(snapshot: Snapshot): void {
    this.latest = snapshot
    this.dummy = { index: snapshot.meta.index, term: snapshot.meta.term }
    this.log = []
  }

  /** Makes `snapshot` the one to serve, and keeps the log. */
  saveSnapshot(snapshot: Snapshot): void {
    this.latest = snapshot
  }

  /** Drops the entries up to and including `index`. */
  compact(index: number): void {
    const term = this.term(index)
    assert(term !== undefined && index <= this.lastIndex(), `compaction at ${index}, which is not there`)
    this.log = this.log.slice(index - this.dummy.index)
    this.dummy = { index, term }
  }
}

/** The longest prefix of at most `bytesMax`, but never less than one entry: a limit must not stop progress. */
function limitBytes(entries: readonly Entry[], bytesMax: number): readonly Entry[] {
  let bytes = 0
  for (let i = 0; i < entries.length; i++) {
    bytes += entryBytes(entries[i]!)
    if (bytes > bytesMax && i > 0) return entries.slice(0, i)
  }
  return entries
}
