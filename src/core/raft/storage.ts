/**
 * Raft's read-only view of a replica's durable log. Writes go to the host in a Ready.
 *
 * All methods are synchronous and reflect the writes that the host has *accepted*. A host that writes in the background
 * serves them from memory. That view may be ahead of the disk only by entries that no MsgStorageAppendResp has
 * acknowledged yet. Raft keeps those entries itself and never requests them.
 *
 * The entry before `firstIndex` is the snapshot's last entry, or index 0 with term 0. Only its term is known.
 */
import type { ConfState, Entry, HardState, Snapshot } from './types.ts'

export interface Storage {
  /** Called once, when the replica starts. */
  initialState(): { readonly hardState: HardState; readonly confState: ConfState }
  /**
   * Returns the entries [from, to), up to `bytesMax` as counted by `entryBytes`, but at least one. Returns null if
   * `from` is compacted. The caller must ensure that `to` ≤ lastIndex + 1.
   */
  entries(from: number, to: number, bytesMax: number): readonly Entry[] | null
  /**
   * The index, from `from` to `to`, before which `entries` would not wait for a disk. A leader sends no further entries, until
   * the host calls `Raft.resumeAppends` or the follower responds. If absent, it is `to`.
   */
  loadedEnd?(from: number, to: number, bytesMax: number): number
  /** The entry at an index in [firstIndex, lastIndex], for comparing logs. Returns null instead of failing if it cannot be read. */
  peek(index: number): Entry | null
  /** The term of an entry in [firstIndex - 1, lastIndex]; undefined outside it. */
  term(index: number): number | undefined
  /** The index of the first available entry, or lastIndex + 1 if the log is empty. */
  firstIndex(): number
  lastIndex(): number
  /**
   * Returns a snapshot for replica `to`, or null while one is being prepared. Raft then retries on the next heartbeat
   * response. The snapshot's index must be ≥ firstIndex - 1, or the receiver would need compacted entries.
   */
  snapshot(to: number): Snapshot | null
}
