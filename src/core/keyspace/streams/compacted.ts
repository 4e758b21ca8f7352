import { firstWhere } from '../../../base/lib/bisect.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { rowNameOfBytes } from '../rows/element-names.ts'
import type { RowStore } from '../rows/row-store.ts'
import { emptyRow, endOf, numberKey, prefixes, readNumber, readNumberKey, writeNumber } from '../rows/rows.ts'
import { timestampOf } from './record.ts'
import { RecordPositions } from './record-positions.ts'

/**
 * The compacted prefix of a partition, which is stored in rows and may have gaps. The partition's log starts after it.
 * The rows are laid out like a collection's, so that one garbage row deletes them all (rows/rows.ts):
 *
 * ```
 *  'l' generation(12) offset(8)              a stored record
 *  'f' generation(12) key                    offset(8) of the key's latest record; long keys as in rows/element-names.ts
 *  'x' generation(12) timestamp(8) offset(8) –   a tombstone (a record with a null value), removed after a delay
 *  'n' generation(12) timestamp(8) offset(8) –   a record that was superseded at that time, and is still stored
 * ```
 *
 * Invariant: a keyed record is stored only while an 'f' or 'n' row points to it. A record without a key is never superseded.
 * Only copies create 'n' rows: they need the gaps, but must lose nothing, because the stream may no longer be compacted.
 */
export interface CompactedPart {
  readonly generation: string
  /** The offset at which the log starts. */
  readonly to: number
  readonly records: number
  readonly bytes: number
}

export interface FoundRecords {
  readonly offsets: number[]
  readonly records: Bytes[]
}

interface TimedRow {
  readonly row: string
  readonly offset: number
  readonly timestampMs: number
}

/** What compaction may remove: records superseded before the first time, and tombstones from before the second. */
export interface Cutoffs {
  readonly supersededMs: number
  readonly tombstoneMs: number
}

export const keepAll: Cutoffs = { supersededMs: 0, tombstoneMs: 0 }

export class CompactedRows {
  private readonly rows: RowStore
  private readonly generation: string
  private records: number
  private bytes: number

  constructor(rows: RowStore, { generation, records, bytes }: Omit<CompactedPart, 'to'>) {
    this.rows = rows
    this.generation = generation
    this.records = records
    this.bytes = bytes
  }

  /** Returns the updated summary, with the log starting at `to`. */
  partTo(to: number): CompactedPart {
    const { generation, records, bytes } = this
    return { generation, to, records, bytes }
  }

  /** Adds a record after all existing ones, and, if it is from before `supersededMs`, removes the previous one with its key. */
  add(offset: number, stored: Bytes, supersededMs: number): void {
    const { rows, generation } = this
    const at = positions.of(stored)
    if (at.key >= 0) {
      const row = this.keyRow(stored, at)
      const earlier = rows.get(row)
      if (earlier !== undefined && at.timestampMs < supersededMs) this.takeAway(readNumber(earlier, 0))
      else if (earlier !== undefined)
        rows.put(prefixes.node + generation + numberKey(at.timestampMs) + toLatin1(earlier), emptyRow)
      const offsetBytes = new Uint8Array(8)
      writeNumber(offsetBytes, 0, offset)
      rows.put(row, offsetBytes)
      if (at.isTombstone)
        rows.put(prefixes.fieldDue + generation + numberKey(at.timestampMs) + numberKey(offset), emptyRow)
    }
    rows.put(this.recordRow(offset), stored)
    this.records++
    this.bytes += stored.length
  }

  /** Removes records before `start` and those past the cutoffs, up to `rowsMax` of each kind. */
  sweep(start: number, cutoffs: Cutoffs, end: number, rowsMax: number): void {
    const { rows } = this
    for (const offset of this.trimmed(start, rowsMax)) this.remove(offset)
    for (const { row, offset } of this.due(cutoffs, end, rowsMax)) {
      rows.delete(row)
      // A trim or a later record with the same key may have removed it already.
      if (rows.get(this.recordRow(offset)) !== undefined) this.remove(offset)
    }
  }

  /** Returns true if `sweep` has work to do. */
  isDue(start: number, cutoffs: Cutoffs, end: number): boolean {
    return this.trimmed(start, 1).length + this.due(cutoffs, end, 1).length > 0
  }

  /** Reads records at or after an offset. The first one is returned even if it exceeds `bytesMax`. */
  read(from: number, countMax: number, bytesMax: number): FoundRecords {
    const found: FoundRecords = { offsets: [], records: [] }
    let bytes = 0
    for (const [row, stored] of this.rows.range(this.recordRow(from), this.end)) {
      bytes += stored.length
      if (found.records.length >= countMax || (found.records.length > 0 && bytes > bytesMax)) break
      found.offsets.push(this.offsetOf(row))
      found.records.push(stored)
    }
    return found
  }

  /** Returns the first offset with a timestamp at or after `timestampMs`, or null if there is none. */
  seek(timestampMs: number, from: number, to: number): number | null {
    const next = (offset: number) => this.rows.range(this.recordRow(offset), this.end)
    const found = firstWhere(from, to, offset => {
      for (const [, stored] of next(offset)) return timestampOf(stored) >= timestampMs
      return true
    })
    for (const [row] of next(found)) return this.offsetOf(row)
    return null
  }

  /** Returns the start offset that would drop about `bytes`, but at most `rowsMax` records. Trimmed ones count first. */
  startWithout(bytes: number, to: number, rowsMax: number): number {
    let left = bytes
    let rows = 0
    for (const [row, stored] of this.rows.range(this.recordRow(0), this.end)) {
      if (left <= 0 || rows++ >= rowsMax) return this.offsetOf(row)
      left -= stored.length
    }
    return to
  }

  private get end(): string {
    return endOf(prefixes.element + this.generation)
  }

  private trimmed(start: number, rowsMax: number): number[] {
    const found: number[] = []
    for (const [row] of this.rows.range(this.recordRow(0), this.recordRow(start))) {
      if (found.length >= rowsMax) break
      found.push(this.offsetOf(row))
    }
    return found
  }

  private due({ supersededMs, tombstoneMs }: Cutoffs, end: number, rowsMax: number): TimedRow[] {
    // A tombstone stays as long as a record that it has superseded, which would otherwise become the key's latest again.
    const [oldest] = this.timed(prefixes.node, tombstoneMs, end, 1)
    return [
      ...this.timed(prefixes.node, supersededMs, end, rowsMax),
      ...this.timed(prefixes.fieldDue, oldest?.timestampMs ?? tombstoneMs, end, rowsMax),
    ]
  }

  private timed(namespace: string, beforeMs: number, end: number, rowsMax: number): TimedRow[] {
    const found: TimedRow[] = []
    const prefix = namespace + this.generation
    for (const [row] of this.rows.range(prefix, prefix + numberKey(beforeMs))) {
      if (found.length >= rowsMax) break
      const offset = readNumberKey(row, prefix.length + 8)
      // The last visible record stays, so that a read below `end` always returns a record.
      if (offset !== end - 1) found.push({ row, offset, timestampMs: readNumberKey(row, prefix.length) })
    }
    return found
  }

  private remove(offset: number): void {
    const stored = this.takeAway(offset)
    const at = positions.of(stored)
    if (at.key < 0) return
    const row = this.keyRow(stored, at)
    const latest = this.rows.get(row)
    if (latest !== undefined && readNumber(latest, 0) === offset) this.rows.delete(row)
  }

  private takeAway(offset: number): Bytes {
    const row = this.recordRow(offset)
    const stored = this.rows.get(row)!
    this.rows.delete(row)
    this.records--
    this.bytes -= stored.length
    return stored
  }

  private recordRow(offset: number): string {
    return prefixes.element + this.generation + numberKey(offset)
  }

  private keyRow(stored: Bytes, { key, keyEnd }: RecordPositions): string {
    return prefixes.field + this.generation + rowNameOfBytes(stored.subarray(key, keyEnd))
  }

  private offsetOf(row: string): number {
    return readNumberKey(row, prefixes.element.length + this.generation.length)
  }
}

/** Shared, because records are parsed one at a time. */
const positions = new RecordPositions()

/** Returns the latest record of each key and all records without a key, in offset order. */
export function lastOfKeys(offsets: readonly number[], records: readonly Bytes[]): FoundRecords {
  const last = new Map<string, number>()
  const names = records.map(stored => {
    const at = positions.of(stored)
    return at.key < 0 ? null : rowNameOfBytes(stored.subarray(at.key, at.keyEnd))
  })
  for (const [i, name] of names.entries()) if (name !== null) last.set(name, i)
  const found: FoundRecords = { offsets: [], records: [] }
  for (const [i, name] of names.entries()) {
    if (name !== null && last.get(name) !== i) continue
    found.offsets.push(offsets[i]!)
    found.records.push(records[i]!)
  }
  return found
}
