import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { type ChangeRing, changeLimits } from '../../keyspace/watch/changes.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { isGeoObjectRow, isKeyHeader } from './changes.ts'

interface RowChange {
  readonly row: string
  readonly value: Bytes | null
  readonly old: Bytes | undefined
  readonly events: string
}

/** Holds the changed keys and geo objects of a write back until all of it is applied, so that no watch reads a part. */
export class WatchedChanges {
  private readonly base: RowStore
  private readonly rings: readonly ChangeRing[]
  private changes: RowChange[] = []
  private current: RowChange | null = null
  /** Describes the current change to a ring. */
  private readonly source = { of: () => this.current!.events, get: () => this.current!.old }

  constructor(base: RowStore, rings: readonly ChangeRing[]) {
    this.base = base
    this.rings = rings
  }

  clear(): void {
    this.changes = []
    this.current = null
  }

  private get isOverfull(): boolean {
    return this.changes.length > changeLimits.entryChangesMax
  }

  /** Must be called before the row changes. Of a key, a ring needs the old row only for a deletion, and only its start. */
  add(row: string, value: Bytes | null, events: string): void {
    const isGeoObject = isGeoObjectRow(row)
    if (this.rings.length === 0 || this.isOverfull || !(isGeoObject || isKeyHeader(row))) return
    const old = isGeoObject || value === null ? this.base.get(row, !isGeoObject) : undefined
    if (value === null && old === undefined) return
    this.changes.push({ row, value, events, old: old && Uint8Array.from(old.subarray(0, oldBytesMax)) })
  }

  record(revision: number, timeMs: number): void {
    for (const ring of this.rings) {
      // As after any write with too many changes, watches learn that they have missed some.
      if (this.isOverfull) {
        ring.reset(revision)
        continue
      }
      ring.startOperation(revision, timeMs, false, this.source)
      for (const change of this.changes) {
        this.current = change
        ring.note(change.row, change.value, this.source)
      }
    }
    this.clear()
  }
}

/** Enough for the type and expiry of a key, and for all of a geo object. */
const oldBytesMax = 64
