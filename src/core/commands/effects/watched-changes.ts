import type { Flushes } from '../../keyspace/flushes.ts'
import { databaseOfRow } from '../../keyspace/rows/database-rows.ts'
import { bytesOf, type RowValue } from '../../keyspace/rows/long-row.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { systemRows } from '../../keyspace/rows/rows.ts'
import type { ChangeRing, RowChange } from '../../keyspace/watch/changes.ts'
import type { Step } from '../machine/key-events.ts'
import { isGeoObjectRow, isKeyHeader } from './changes.ts'

/** Holds the changed keys and geo objects of a write back until all of it is applied, so that no watch reads a part. */
export class WatchedChanges {
  private readonly base: RowStore
  private readonly flushes: Flushes
  /** Each ring has its own limit, so that too many changes for one do not cause a gap in the other. */
  private readonly keys: HeldChanges | null
  private readonly geoObjects: HeldChanges | null

  constructor(base: RowStore, flushes: Flushes, changes: ChangeRing | null, movements: ChangeRing | null) {
    this.base = base
    this.flushes = flushes
    this.keys = changes && new HeldChanges(changes)
    this.geoObjects = movements && new HeldChanges(movements)
  }

  clear(): void {
    this.keys?.clear()
    this.geoObjects?.clear()
  }

  /** Must be called before the row changes. Of a key, a ring needs the old row only for a deletion, and only its start. */
  add(row: string, value: RowValue | null, events: string): void {
    const isGeoObject = isGeoObjectRow(row)
    const held = isGeoObject
      ? this.geoObjects
      : isKeyHeader(row) || row === systemRows.flushed
        ? this.keys
        : null
    if (held === null || held.omits(row) || (value === null && this.flushes.hides(this.base, row))) return
    const old = isGeoObject || value === null ? this.base.get(row, !isGeoObject) : undefined
    if (value === null && old === undefined) return
    held.add({ row, value, events, old: old && Uint8Array.from(old.subarray(0, oldBytesMax)) })
  }

  /** Like `add`, for all changes of a stepwise batch. */
  addSteps(steps: readonly Step[]): void {
    for (const change of this.changesOf(steps)) this.keys?.add(change)
  }

  /** Gives each step the header that it has replaced. The base must not have their rows yet. */
  changesOf(steps: readonly Step[]): RowChange[] {
    const latest = new Map<string, RowValue | null>()
    const oldOf = (row: string) => {
      const earlier = latest.get(row)
      if (earlier !== undefined) return earlier === null ? undefined : bytesOf(earlier, true)
      return this.flushes.hides(this.base, row) ? undefined : this.base.get(row, true)
    }
    return steps.map(({ revision, row, header, events }) => {
      const old = header === null ? oldOf(row) : undefined
      latest.set(row, header)
      return {
        revision,
        row,
        value: header,
        events,
        old: old && Uint8Array.from(old.subarray(0, oldBytesMax)),
      }
    })
  }

  /** `revision` is the last one of the write. */
  record(revision: number, timeMs: number): void {
    this.keys?.record(revision, timeMs)
    this.geoObjects?.record(revision, timeMs)
  }
}

class HeldChanges {
  private readonly ring: ChangeRing
  private changes: RowChange[] = []
  /** The changes by database, and the databases that have too many. */
  private readonly counts = new Map<number, number>()
  private readonly overfull = new Set<number>()

  constructor(ring: ChangeRing) {
    this.ring = ring
  }

  /** The row of flushes concerns all databases. */
  omits(row: string): boolean {
    return this.overfull.size > 0 && row !== systemRows.flushed && this.overfull.has(databaseOfRow(row))
  }

  add(change: RowChange): void {
    this.changes.push(change)
    if (change.row === systemRows.flushed) return
    const database = databaseOfRow(change.row)
    const count = (this.counts.get(database) ?? 0) + 1
    this.counts.set(database, count)
    if (count > this.ring.entryChangesMax) this.overfull.add(database)
  }

  clear(): void {
    if (this.changes.length === 0) return
    this.changes = []
    this.counts.clear()
    this.overfull.clear()
  }

  record(revision: number, timeMs: number): void {
    const { ring } = this
    if (this.changes.length === 0) return
    ring.startOperation(revision, timeMs, false)
    for (const database of this.overfull) ring.noteGap(database, revision)
    for (const change of this.changes) if (!this.omits(change.row)) ring.noteStep(change)
    this.clear()
  }
}

/** Enough for the type and expiry of a key, and for all of a geo object. */
const oldBytesMax = 64
