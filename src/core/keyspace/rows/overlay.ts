import { Arena } from '../../../base/lib/arena.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, onHeapBytesMax } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { detached } from '../../../base/lib/transient.ts'
import { Cursor, ListedRows, merged, noRows, type Row } from './cursor.ts'
import { databaseOfRow, namespaceOfRow, rankedPrefixOf } from './database-rows.ts'
import { KeyOrder } from './key-order.ts'
import { bytesOf, LongRow, type RowValue } from './long-row.ts'
import { type Lots, layeredLots } from './lots.ts'
import { BlockCounts } from './ranks.ts'
import {
  getPaged,
  getReplaced,
  lastIn,
  putRow,
  type RecordStore,
  type RecordWriter,
  type RowStore,
} from './row-store.ts'
import { endOf, isPackedAt, prefixes } from './rows.ts'
import { checkChangedBytes, type Growth, growthOfRows, type WriteLimit } from './write-size.ts'

/** Most entries write only a few rows, for which a linear search is faster than a Map. */
const listedMax = 8
/** Beyond this many rows, a value must not keep a slab of transient memory alive. */
const transientValuesMax = 256
/** Beyond this many rows, their memory matters more than the time for a copy. */
const looseValuesMax = 65_536
/** For a meter, this many bytes that are only copied count as one written byte. */
const copiedBytesPerWritten = 32
const headerCode = prefixes.header.charCodeAt(0)

export interface Savepoint {
  readonly count: number
  readonly bytes: number
  readonly overwrites: number
  readonly recordWrites: number
  /** The savepoint that was open when this one was created. */
  readonly outer: Savepoint | null
  /** The indexes of the rows whose earlier values `release` has retained for this savepoint. */
  retained: Set<number> | null
}

type BeforeCommit = (key: string, value: RowValue | null) => void

/** Counts work in a way that is the same on every replica. */
export interface RowMeter {
  read(bytes: number): void
  write(bytes: number): void
  /** A range is opened, which examines this many buffered rows. */
  scan(rows: number): void
  /** A range passes over a row that the buffer hides, or over a buffered deletion. */
  skip?(bytes: number): void
}

class MeteredRows extends Cursor {
  private readonly rows: Cursor
  private readonly meter: RowMeter

  constructor(rows: Cursor, meter: RowMeter) {
    super()
    this.rows = rows
    this.meter = meter
  }

  override get expected(): number {
    return this.rows.expected
  }

  override willRead(rows: number): void {
    this.rows.willRead(rows)
  }

  next(): Row | null {
    const row = this.rows.next()
    if (row !== null) this.meter.read(row.keyLength + row.valueLength)
    return row
  }
}

/**
 * A write buffer on top of a row store. The operations of an entry run against it, see each other's writes, and are
 * committed or discarded together.
 */
export class Overlay implements RowStore {
  private readonly base: RowStore
  /** Written row keys in order of first write. `values` holds their new values, with null for a deletion. */
  private keys: string[] = []
  private values: (RowValue | null)[] = []
  private count = 0
  /** Index into `keys`, built once there are more than `listedMax`. */
  private indexes: Map<string, number> | null = null
  private arena: Arena | null = null
  private readonly order = new KeyOrder()
  /** Since the first savepoint: each overwritten value with its index in `values`, in order. */
  private undo: { readonly at: number; readonly value: RowValue | null }[] | null = null
  /** The last savepoint that has not been released. */
  private open: Savepoint | null = null
  /** Is notified of every access while a script's command runs. It may throw. */
  meter: RowMeter | null = null
  /** Buffered operations on the record logs, in order. */
  private readonly recordWrites: ((records: RecordWriter) => void)[] = []
  /**
   * By database and namespace, a range in which the base has no row. Deleted rows stay in the memtable as tombstones until the next
   * checkpoint; without this, each round of draining a range would skip the tombstones of all earlier rounds again.
   * Invariant: every put into a drained namespace goes through `commit`, which shortens the gap that it falls into.
   */
  private readonly gaps = new Map<number, { readonly from: string; to: string }>()
  /** By prefix, the counts of ranges that have buffered writes. */
  private ranked: Map<string, BlockCounts> | null = null
  private bufferedRecords: RecordStore | null = null
  private readonly growthOf: Growth
  /** The size of the buffered rows. A write that would take it beyond `limit` throws WriteTooLarge. */
  bytes = 0
  limit: WriteLimit | null = null
  /** About how many bytes the base has copied for lookups. The count differs between replicas, and the caller resets it. */
  readBytes = 0

  constructor(base: RowStore, growthOf = growthOfRows) {
    this.base = base
    this.growthOf = growthOf
  }

  /** Reads bypass the buffer, because an entry that writes records never reads any. */
  get records(): RecordStore {
    const { base } = this
    const later = (write: (records: RecordWriter) => void) => void this.recordWrites.push(write)
    this.bufferedRecords ??= {
      append: (log, first, added, stamp) => later(records => records.append(log, first, added, stamp)),
      trim: (log, start) => later(records => records.trim(log, start)),
      drop: log => later(records => records.drop(log)),
      read: (log, from, to, bytesMax) => base.records.read(log, from, to, bytesMax),
      seek: (log, timestampMs) => base.records.seek(log, timestampMs),
      bytesOf: log => base.records.bytesOf(log),
      trimOffsetFor: (log, bytesMax) => base.records.trimOffsetFor(log, bytesMax),
    }
    return this.bufferedRecords
  }

  /** Only for namespaces that are never drained (see `gaps`). */
  get committed(): RowStore {
    return this.base
  }

  get(key: string, isHeaderOnly = false): Bytes | undefined {
    const at = this.indexOf(key)
    const value = at === -1 ? this.base.get(key, isHeaderOnly) : this.bytesAt(at, isHeaderOnly)
    if (at === -1 && value !== undefined) this.readBytes += value.length
    // The length of a header-only read depends on where this replica has the row, so it must not count.
    this.meter?.read(isHeaderOnly ? 0 : (value?.length ?? 0))
    return value
  }

  getReplaced(key: string): Bytes | undefined {
    this.meter?.read(0)
    const at = this.indexOf(key)
    return at === -1 ? getReplaced(this.base, key) : this.bytesAt(at, true)
  }

  private bytesAt(at: number, isHeaderOnly: boolean): Bytes | undefined {
    const value = this.values[at]
    return value == null ? undefined : bytesOf(value, isHeaderOnly)
  }

  getPaged(key: string): RowValue | undefined {
    const at = this.indexOf(key)
    const value = at === -1 ? getPaged(this.base, key) : (this.values[at] ?? undefined)
    const long = value && LongRow.of(value)
    this.meter?.read((long?.head ?? value)?.length ?? 0)
    if (long == null || at !== -1) return value
    if (long !== value) this.readBytes += long.length
    const { bytes } = long.value
    return new LongRow(long.head, { bytes, origin: { row: key, bytes } })
  }

  /** Returns the buffered write of a row, null for a deletion, or undefined if there is none. No meter counts it. */
  buffered(key: string): RowValue | null | undefined {
    const at = this.indexOf(key)
    return at === -1 ? undefined : this.values[at]!
  }

  putPaged(key: string, row: LongRow): void {
    this.write(key, row)
  }

  put(key: string, value: Bytes): void {
    this.write(key, value)
  }

  delete(key: string): void {
    this.write(key, null)
  }

  private indexOf(key: string): number {
    if (this.indexes !== null) return this.indexes.get(key) ?? -1
    for (let at = 0; at < this.count; at++) if (this.keys[at] === key) return at
    return -1
  }

  private write(key: string, given: RowValue | null): void {
    const value =
      given === null || this.count < transientValuesMax || given instanceof LongRow ? given : detached(given)
    const at = this.indexOf(key)
    const bytes = Math.max(0, this.bytes + this.growthOf(key, value, at === -1 ? undefined : this.values[at]))
    if (this.limit !== null) checkChangedBytes(bytes, this.limit)
    this.bytes = bytes
    this.meter?.write(key.length + writtenBytesOf(key, value, at === -1 ? null : this.values[at]!))
    this.ranked?.get(rankedPrefixOf(key))?.shift(key, Number(value !== null) - Number(this.exists(key, at)))
    if (at === -1) {
      this.keys[this.count] = key
      this.values[this.count] = this.count < looseValuesMax ? value : this.compact(value)
      this.count++
      if (this.indexes !== null) this.indexes.set(key, this.count - 1)
      else if (this.count > listedMax) this.indexes = new Map(this.keys.map((each, index) => [each, index]))
      return
    }
    this.undo?.push({ at, value: this.values[at]! })
    this.values[at] = value
  }

  /** A short array has a buffer object of its own, so a view of an arena takes half the memory. */
  private compact(value: RowValue | null): RowValue | null {
    if (value === null || value instanceof LongRow || value.length === 0 || value.length > onHeapBytesMax)
      return value
    this.arena ??= new Arena()
    const view = this.arena.take(value.length)
    view.set(value)
    return view
  }

  /** Savepoints may be nested. They are valid until the writes are committed or discarded. */
  savepoint(): Savepoint {
    this.undo ??= []
    const { count, bytes, undo, recordWrites, open: outer } = this
    this.open = {
      count,
      bytes,
      overwrites: undo.length,
      recordWrites: recordWrites.length,
      outer,
      retained: null,
    }
    return this.open
  }

  /**
   * Keeps the writes since the savepoint, which becomes invalid. An outer savepoint needs only the first overwritten value of each row that
   * is older than itself, so the other values are dropped. Otherwise a script would hold every version of every row.
   */
  release({ overwrites, outer }: Savepoint): void {
    const undo = this.undo!
    let length = overwrites
    for (let i = overwrites; i < undo.length && outer !== null; i++) {
      const { at } = undo[i]!
      if (at >= outer.count || outer.retained?.has(at) === true) continue
      outer.retained = (outer.retained ?? new Set<number>()).add(at)
      undo[length++] = undo[i]!
    }
    while (undo.length > length) undo.pop()
    this.open = outer
  }

  /** Discards the writes since the savepoint. */
  rollBack(savepoint: Savepoint): void {
    const { count, overwrites, recordWrites } = savepoint
    savepoint.retained = null
    if (count < this.count || overwrites < this.undo!.length) this.ranked = null
    this.open = savepoint
    this.bytes = savepoint.bytes
    for (const { at, value } of this.undo!.splice(overwrites).reverse()) this.values[at] = value
    this.truncate(count)
    this.recordWrites.length = recordWrites
  }

  range(from: string, to: string, isDraining = false): Cursor {
    const { meter } = this
    if (meter === null) return this.rowsIn(from, to, isDraining)
    meter.scan(this.count)
    return new MeteredRows(this.rowsIn(from, to, isDraining), meter)
  }

  lastIn(from: string, to: string): string | null {
    const below = lastIn(this.base, from, to)
    const touched = this.count === 0 ? null : this.order.between(this.keys, this.count, below ?? from, to)
    return touched === null ? below : [...touched].at(-1)!
  }

  private rowsIn(from: string, to: string, isDraining: boolean): Cursor {
    const below = isDraining ? this.afterGap(from, to) : this.base.range(from, to)
    const touched = this.count === 0 ? null : this.order.between(this.keys, this.count, from, to)
    if (touched === null) return below
    const buffered = new ListedRows(touched, key => this.bytesAt(this.indexOf(key), false) ?? null)
    return merged(buffered, below, bytes => this.meter?.skip?.(bytes))
  }

  lots(from: string, to: string): Lots | null {
    const keyAt = (lot: number) => (this.keys[lot]! >= from && this.keys[lot]! < to ? this.keys[lot]! : null)
    const below = this.base.lots?.(from, to) ?? null
    const lots = layeredLots({ count: this.count, keyAt }, key => this.indexOf(key) !== -1, below)
    const { meter } = this
    if (lots === null || meter === null) return lots
    return {
      count: lots.count,
      keyAt(lot) {
        // Only a supervisor meters a sample. It must be able to interrupt a series of blanks.
        meter.read(0)
        return lots.keyAt(lot)
      },
    }
  }

  counts(prefix: string, size: number): BlockCounts {
    const { base } = this
    const known = this.ranked?.get(prefix)
    if (known !== undefined) return known
    const below =
      base.counts?.(prefix, size) ?? BlockCounts.of((from, to) => base.range(from, to), prefix, size)
    const touched = this.order.between(this.keys, this.count, prefix, endOf(prefix))
    if (touched === null) return below
    const own = below.copy()
    for (const key of touched)
      own.shift(key, Number(this.exists(key, this.indexOf(key))) - Number(this.exists(key, -1)))
    this.ranked = (this.ranked ?? new Map()).set(prefix, own)
    return own
  }

  /** `at` is the row's index in the buffer, or -1 for the base. */
  private exists(key: string, at: number): boolean {
    return (at === -1 ? this.base.get(key, true) : this.values[at]) != null
  }

  /** The meter counts only the returned row, because the other rows that are read depend on a cache. */
  rowAt(prefix: string, size: number, rank: number): readonly [row: string, value: Bytes] | null {
    const found = this.counts(prefix, size).rowAt((from, to) => this.rowsIn(from, to, false), rank)
    this.meter?.read(found?.[1].length ?? 0)
    return found
  }

  /** Must be called when the base was changed other than through `commit`. */
  forgetGaps(): void {
    this.gaps.clear()
  }

  /** The base has no row between `from` and the returned key. */
  endOfGap(from: string): string {
    const known = this.gaps.get(gapIdOf(from))
    return known?.from === from ? known.to : from
  }

  private afterGap(from: string, to: string): Cursor {
    const id = gapIdOf(from)
    const start = this.endOfGap(from)
    if (start >= to) return noRows
    let isFirst = true
    return this.base.range(start, to).filter(row => {
      if (isFirst && gapIdOf(row.key) === id) this.gaps.set(id, { from, to: row.key })
      isFirst = false
      return true
    })
  }

  /**
   * Applies the writes to the base. Calls `before` once per row, in order of first write, with the new value (null for
   * a deletion) while the base still holds the old one.
   */
  commit(before: BeforeCommit = noop): void {
    this.commitFrom(0, before)
  }

  /** Like `commit`. The base must not be read between the increments, because it has only some of the writes. */
  *commitIncrementally(before: BeforeCommit, incrementRowsMax: number): Pausable<void> {
    let from = 0
    for (; from + incrementRowsMax < this.count; from += incrementRowsMax) {
      this.commitRows(from, from + incrementRowsMax, before)
      yield
    }
    this.commitFrom(from, before)
  }

  private commitFrom(from: number, before: BeforeCommit): void {
    this.commitRows(from, this.count, before)
    for (const write of this.recordWrites) write(this.base.records)
    this.discard()
  }

  private commitRows(from: number, to: number, before: BeforeCommit): void {
    for (let at = from; at < to; at++) {
      const key = this.keys[at]!
      const value = this.values[at]!
      before(key, value)
      this.commitRow(key, value)
    }
  }

  /** Writes one row to the base, past the buffer. */
  commitRow(key: string, value: RowValue | null): void {
    this.ranked = null
    if (value === null) this.base.delete(key)
    else {
      putRow(this.base, key, value)
      const gap = this.gaps.size === 0 ? undefined : this.gaps.get(gapIdOf(key))
      if (gap !== undefined && key >= gap.from && key < gap.to) gap.to = key
    }
  }

  /** Has the effect of `draft.commit()` for a draft on top of this empty buffer, without visiting its rows. The draft is then unusable. */
  adopt(draft: Overlay): void {
    assert(
      draft.base === this && this.count + draft.recordWrites.length === 0,
      'only rows are adopted, as the first',
    )
    this.keys = draft.keys
    this.values = draft.values
    this.count = draft.count
    this.indexes = draft.indexes
    this.bytes = draft.bytes
    this.ranked = null
  }

  /** Passes the buffered writes on in the order of `commit`, but keeps them and leaves the base alone. */
  visit(row: (key: string, value: RowValue | null) => void, records: RecordWriter): void {
    for (let at = 0; at < this.count; at++) row(this.keys[at]!, this.values[at]!)
    for (const write of this.recordWrites) write(records)
  }

  discard(): void {
    this.undo = this.open = this.ranked = null
    this.bytes = 0
    this.truncate(0)
    if (this.recordWrites.length > 0) this.recordWrites.length = 0
  }

  private truncate(count: number): void {
    this.order.truncate(this.keys, count)
    if (this.indexes === null) {
      // Reuse the arrays for the next entry, but release the values, which may be large.
      for (let at = count; at < this.count; at++) this.values[at] = null
    } else {
      // The cost depends only on the rows removed, because every operation of a large entry may be rolled back.
      if (count <= listedMax) this.indexes = null
      else for (let at = count; at < this.count; at++) this.indexes.delete(this.keys[at]!)
      this.keys.length = this.values.length = count
    }
    this.count = count
  }
}

/**
 * Each change of a packed collection rewrites all of it. Once the row is buffered, only its growth takes more memory. Counting
 * all its bytes again would let a script make far fewer changes to a small collection than to a large one.
 */
function writtenBytesOf(key: string, value: RowValue | null, buffered: RowValue | null): number {
  if (value === null) return 0
  if (value instanceof LongRow) {
    // A copy or a gap of zeros costs little here, but the effects and the checkpoint will have all its bytes.
    const { origin } = value.value
    const stored = origin?.row === key ? value.head.length + origin.bytes.length : 0
    return value.head.length + Math.max(0, value.length - (buffered?.length ?? stored))
  }
  if (buffered === null || namespaceOfRow(key) !== headerCode || !isPackedAt(value, 0)) return value.length
  return Math.max(0, value.length - buffered.length) + Math.floor(value.length / copiedBytesPerWritten)
}

const gapIdOf = (row: string) => databaseOfRow(row) * 256 + namespaceOfRow(row)

const noop = () => {}
