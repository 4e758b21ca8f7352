/**
 * A segment's sparse index from timestamp to record. It holds the first record's timestamp, and an entry for each
 * record that starts at least `timeIntervalBytes` after the previously indexed one. The records between two entries
 * take one read of about that size, and the index is about 0.3% of the size of the records.
 *
 * The log's owner guarantees that timestamps never decrease (`TimeOf`), so a binary search finds the one interval that
 * contains a given time. The entries are stored in the offset index file (offset-index.ts). They are not verified
 * before use; `Segment.seek` checks the result against the records. The first record's timestamp selects the segment,
 * so it is stored in the checksummed header.
 */
import { firstWhere } from '../../base/lib/bisect.ts'
import type { Bytes } from '../../base/lib/bytes.ts'

/** Returns a record's timestamp in Unix milliseconds. It must be exact as a float64 and must never decrease. */
export type TimeOf = (record: Bytes) => number

export const timeIntervalBytes = 4096
export const timeEntryBytes = 12
const heapEntriesMin = 16

export interface TimeIndex {
  /** The timestamp of the segment's first record, or infinity if the segment is empty. */
  readonly firstMs: number
  readonly count: number
  timeMs(entry: number): number
  /** The entry's record, counted from 0 in the segment. */
  record(entry: number): number
}

/** An appendable time index on the heap. */
export class HeapTimes implements TimeIndex {
  firstMs = Number.POSITIVE_INFINITY
  count = 0
  private times = new Float64Array(heapEntriesMin)
  private records = new Uint32Array(heapEntriesMin)

  static copyOf(index: TimeIndex): HeapTimes {
    const copy = new HeapTimes()
    copy.firstMs = index.firstMs
    for (let i = 0; i < index.count; i++) copy.append(index.timeMs(i), index.record(i))
    return copy
  }

  /** The last indexed record. Record 0 is indexed by `firstMs`. */
  get lastRecord(): number {
    return this.count === 0 ? 0 : this.records[this.count - 1]!
  }

  timeMs(entry: number): number {
    return this.times[entry]!
  }

  record(entry: number): number {
    return this.records[entry]!
  }

  append(timeMs: number, record: number): void {
    if (this.count === this.times.length) {
      const times = new Float64Array(this.count * 2)
      const records = new Uint32Array(this.count * 2)
      times.set(this.times)
      records.set(this.records)
      this.times = times
      this.records = records
    }
    this.times[this.count] = timeMs
    this.records[this.count++] = record
  }

  /** Keeps only the entries for the first `records` records. */
  truncate(records: number): void {
    this.count = firstWhere(0, this.count, entry => this.records[entry]! >= records)
    if (records === 0) this.firstMs = Number.POSITIVE_INFINITY
  }
}

/** A sealed segment's time index: entries of `time f64 | record u32` in the index file, from `start` on. */
export class SealedTimes implements TimeIndex {
  readonly firstMs: number
  readonly count: number
  private readonly view: DataView
  private readonly start: number

  constructor(view: DataView, start: number, count: number, firstMs: number) {
    this.view = view
    this.start = start
    this.count = count
    this.firstMs = firstMs
  }

  timeMs(entry: number): number {
    return this.view.getFloat64(this.start + entry * timeEntryBytes, true)
  }

  record(entry: number): number {
    return this.view.getUint32(this.start + entry * timeEntryBytes + 8, true)
  }
}

/** Writes the entries into `view` from `start` on, as `SealedTimes` reads them. */
export function writeTimes(view: DataView, start: number, index: TimeIndex): void {
  for (let i = 0; i < index.count; i++) {
    view.setFloat64(start + i * timeEntryBytes, index.timeMs(i), true)
    view.setUint32(start + i * timeEntryBytes + 8, index.record(i), true)
  }
}

/**
 * Brackets the first record with a timestamp of at least `timeMs`. `earlier` is a record before that time, or 0.
 * `later` is a record at or after that time, or the record count `records`.
 */
export function around(
  index: TimeIndex,
  timeMs: number,
  records: number,
): { readonly earlier: number; readonly later: number } {
  const entry = firstWhere(0, index.count, at => index.timeMs(at) >= timeMs)
  return {
    earlier: entry === 0 ? 0 : index.record(entry - 1),
    later: entry === index.count ? records : index.record(entry),
  }
}
