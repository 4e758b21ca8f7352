import { limits } from './limits.ts'
import type { RowStore } from './rows/row-store.ts'
import { dueKey, emptyRow, prefixes, readNumber, writeNumber } from './rows/rows.ts'

/**
 * Markers for watched keys that do not exist. A missing key has no revision, so without a marker a transaction could not
 * tell "never written" from "created and deleted again".
 *
 * ```
 *  'w' key               since(8) due ms(8)
 *  'e' due(8) 'w' key    –
 * ```
 *
 * Invariant: if a key has a marker and no header, the key has not existed since the marker's revision. `Keys` maintains
 * this by dropping the marker whenever it removes a header, which keeps the cost off plain writes. Markers are rows, so
 * they are replicated and survive leader changes, snapshots and restarts. Only KEY.WATCH (feature level 4) creates them.
 *
 * Tombstones for all deleted keys would slow down every delete, and a counter per shard would abort unrelated
 * transactions.
 */
export class Absences {
  private readonly rows: RowStore

  constructor(rows: RowStore) {
    this.rows = rows
  }

  /** Returns the revision of the key's marker, or null if it has none. */
  since(name: string): number | null {
    const marker = this.rows.get(prefixes.absence + name)
    return marker === undefined ? null : readNumber(marker, 0)
  }

  /** Creates the marker of a missing key, or extends its life. Returns its revision, which all watchers of the key share. */
  mark(name: string, revision: number, nowMs: number): number {
    const since = this.since(name) ?? revision
    const dueMs = nowMs + limits.missingKeyWatchMs
    const marker = new Uint8Array(16)
    writeNumber(marker, 0, since)
    writeNumber(marker, 8, dueMs)
    this.drop(name)
    this.rows.put(prefixes.absence + name, marker)
    this.rows.put(dueKey(dueMs, 'absence', name), emptyRow)
    return since
  }

  /** Dropping a marker is always safe: guards that depend on it fail. */
  drop(name: string): void {
    const row = prefixes.absence + name
    const marker = this.rows.get(row)
    if (marker === undefined) return
    this.rows.delete(row)
    this.rows.delete(dueKey(readNumber(marker, 8), 'absence', name))
  }
}
