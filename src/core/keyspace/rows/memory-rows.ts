import sortedBtree from 'sorted-btree'
import { assert } from '../../../base/lib/assert.ts'
import { firstWhere } from '../../../base/lib/bisect.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Packed, unpack } from '../../../base/lib/packed.ts'
import { Slices } from '../../../base/lib/slices.ts'
import { widthAt } from '../streams/compressed-batch.ts'
import { keepRecord, timestampOf } from '../streams/record.ts'
import { type Cursor, ListedRows } from './cursor.ts'
import { keysOf } from './key-order.ts'
import { bytesOf, type LongRow, type RowValue } from './long-row.ts'
import { type Lots, listedLots } from './lots.ts'
import type { RecordStore, RowStore, StoredRun } from './row-store.ts'

// The package is CommonJS with `__esModule`, so Node's default import is the module object rather than the class.
const BTree = sortedBtree.default

/** A row store in memory. */
export class MemoryRows implements RowStore {
  readonly records: RecordStore = new MemoryRecords()
  private tree = new BTree<string, RowValue>(undefined, (a, b) => (a < b ? -1 : a > b ? 1 : 0))

  get size(): number {
    return this.tree.size
  }

  /** Copies the rows in constant time, without the records. */
  copy(): MemoryRows {
    const copy = new MemoryRows()
    copy.tree = this.tree.clone()
    return copy
  }

  get(key: string, isHeaderOnly = false): Bytes | undefined {
    const row = this.tree.get(key)
    return row && bytesOf(row, isHeaderOnly)
  }

  getPaged(key: string): RowValue | undefined {
    return this.tree.get(key)
  }

  put(key: string, value: Bytes): void {
    this.tree.set(key, value)
  }

  putPaged(key: string, row: LongRow): void {
    this.tree.set(key, row.settled())
  }

  delete(key: string): void {
    this.tree.delete(key)
  }

  range(from: string, to: string): Cursor {
    return new ListedRows(keysOf(this.tree, from, to), key => {
      const row = this.tree.get(key)
      return row === undefined ? null : bytesOf(row)
    })
  }

  lastIn(from: string, to: string): string | null {
    const key = this.tree.nextLowerKey(to)
    return key !== undefined && key >= from ? key : null
  }

  lots(from: string, to: string): Lots {
    return listedLots([...keysOf(this.tree, from, to)])
  }
}

interface MemoryLog {
  /** The offset of the first of `records`. */
  readonly base: number
  start: number
  /** By offset. The offsets of a compressed batch share one array. */
  readonly records: Bytes[]
}

/** In-memory record logs. Trimmed records remain, as they do in a file that has not been unlinked yet. */
export class MemoryRecords implements RecordStore {
  private readonly logs = new Map<string, MemoryLog>()

  append(log: string, first: number, records: readonly Packed[], stamp: Bytes): void {
    const found = this.logs.get(log) ?? { base: first, start: first, records: [] }
    this.logs.set(log, found)
    const end = found.base + found.records.length
    assert(first === end, `${log}: append at ${first}, it ends at ${end}`)
    for (const { bytes } of records)
      for (const record of unpack(bytes)) {
        const stored = keepRecord(record, stamp)
        for (let left = widthAt(record, 0); left > 0; left--) found.records.push(stored)
      }
  }

  read(log: string, from: number, to: number, bytesMax: number): StoredRun {
    const { base, records } = this.find(log)
    assert(from >= base, `${log}: read from ${from}, it begins at ${base}`)
    assert(to <= base + records.length, `${log}: read to ${to}, it ends at ${base + records.length}`)
    const items = Slices.of(withinBytes([...new Set(records.slice(from - base, to - base))], bytesMax))
    if (items.length === 0) return { from, to: from, items }
    const end = records.lastIndexOf(items.source(items.length - 1)) + 1
    return { from: base + records.indexOf(items.source(0)), to: base + end, items }
  }

  seek(log: string, timestampMs: number): number {
    const { base, start, records } = this.find(log)
    return base + firstWhere(start - base, records.length, at => timestampOf(records[at]!) >= timestampMs)
  }

  trim(log: string, start: number): void {
    const found = this.logs.get(log)
    if (found !== undefined) found.start = start
  }

  drop(log: string): void {
    this.logs.delete(log)
  }

  bytesOf(log: string): number {
    const { base, start, records } = this.find(log)
    return [...new Set(records.slice(start - base))].reduce((sum, record) => sum + record.length, 0)
  }

  trimOffsetFor(log: string, bytesMax: number): number {
    const { base, start, records } = this.find(log)
    let trimOffset = start
    for (let bytes = this.bytesOf(log); bytes > bytesMax; trimOffset++) {
      const stored = records[trimOffset - base]!
      if (stored !== records[trimOffset - base + 1]) bytes -= stored.length
    }
    return trimOffset
  }

  private find(log: string): MemoryLog {
    return this.logs.get(log) ?? { base: 0, start: 0, records: [] }
  }
}

/** Returns the first items that fit in `bytesMax`, and at least one. */
function withinBytes(items: readonly Bytes[], bytesMax: number): Bytes[] {
  let bytes = 0
  return items.filter((item, i) => {
    bytes += item.length
    return i === 0 || bytes <= bytesMax
  })
}
