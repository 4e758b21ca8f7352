import { assert } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Packed } from '../../../base/lib/packed.ts'
import type { Slices } from '../../../base/lib/slices.ts'
import type { Cursor } from './cursor.ts'
import { bytesOf, LongRow, type RowValue } from './long-row.ts'
import type { Lots } from './lots.ts'
import type { BlockCounts } from './ranks.ts'

/**
 * The ordered rows that make up a replica's replicated state: values, hash fields, the expiry index, sessions and
 * cluster metadata. A checkpoint or snapshot is a copy of these rows, so anything that replicas must agree on is a row.
 *
 * Keys are latin1 strings (one character per byte, see lib/bytes.ts) of at most 1,900 characters, in byte order.
 * Neither the store nor its caller modifies a value in place.
 */
export interface RowStore {
  /** Storage for stream records. The rows define where each log starts and ends. */
  readonly records: RecordStore
  /** If this store buffers the writes of an entry, the store that they are committed to. */
  readonly committed?: RowStore
  /** The memory that a checkpoint would free. It differs between replicas. */
  readonly memtableBytes?: number
  /**
   * With `isHeaderOnly`, the caller promises to be done with the bytes before its next call and to need only the first
   * `headerPrefixBytes` of a large row, so the store can avoid a copy.
   */
  get(key: string, isHeaderOnly?: boolean): Bytes | undefined
  /**
   * A header-only read of a header row that is about to be replaced. For a string without an expiry, the result may be a
   * stand-in with another revision and value, so the store need not read the row.
   */
  getReplaced?(key: string): Bytes | undefined
  /** Like `get` for a header, but a long string may come in pages, which saves putting it together. */
  getPaged?(key: string): RowValue | undefined
  put(key: string, value: Bytes): void
  /** A store that has `getPaged` has this too. */
  putPaged?(key: string, row: LongRow): void
  delete(key: string): void
  /**
   * The rows with from ≤ key < to, in key order. The store must be neither written nor checkpointed while the cursor is in use.
   * `isDraining` is a hint that the caller deletes rows from the front and repeats the query; it does not change the
   * result.
   */
  range(from: string, to: string, isDraining?: boolean): Cursor
  /**
   * The greatest key with from ≤ key < to that has a row or a tombstone, or null if there is none. Only the stores that serve reads on the
   * main thread have this method.
   */
  lastIn?(from: string, to: string): string | null
  /** The lots of the rows with from ≤ key < to, or null if they cannot be sampled. */
  lots?(from: string, to: string): Lots | null
  /** `counts` and `rowAt` serve only draws of feature level 9 (ranks.ts), among the `size` keys or elements with the prefix. */
  counts?(prefix: string, size: number): BlockCounts
  rowAt?(prefix: string, size: number, rank: number): readonly [row: string, value: Bytes] | null
}

/** Consecutive stored records and compressed batches, and the offsets [from, to) that they take. */
export interface StoredRun {
  readonly from: number
  readonly to: number
  readonly items: Slices
}

/**
 * A replica's named record logs, each with dense offsets. Like a row, an appended record is readable immediately and
 * durable at the next checkpoint; until then, its entry is in the journal. A log starts at the offset of its first
 * append.
 */
export interface RecordStore {
  /**
   * Appends `records` (streams/record.ts), each prefixed with `stamp`. `first` is the end of the log, or its start if
   * new.
   */
  append(log: string, first: number, records: readonly Packed[], stamp: Bytes): void
  /**
   * Reads the items that hold the offsets [from, to), which must be within the log: at least one, then up to
   * `bytesMax`. A batch may extend past either offset. Throws CORRUPT.
   */
  read(log: string, from: number, to: number, bytesMax: number): StoredRun
  /**
   * Returns the first offset with a timestamp at or after `timestampMs`, or the end of the log. Timestamps in a log
   * never decrease. Throws CORRUPT.
   */
  seek(log: string, timestampMs: number): number
  /** Allows the records before `start` to be discarded. */
  trim(log: string, start: number): void
  /** Deletes the log. */
  drop(log: string): void
  /** Approximate size of the log on this node's disk. It differs between replicas. */
  bytesOf(log: string): number
  /**
   * Returns the offset to trim to, by whole files, so that the rest fits in `bytesMax`; the log's start if it already
   * fits.
   */
  trimOffsetFor(log: string, bytesMax: number): number
}

export type RecordWriter = Pick<RecordStore, 'append' | 'trim' | 'drop'>

export function getReplaced(rows: Pick<RowStore, 'get' | 'getReplaced'>, key: string): Bytes | undefined {
  return rows.getReplaced === undefined ? rows.get(key, true) : rows.getReplaced(key)
}

export function lastIn(rows: RowStore, from: string, to: string): string | null {
  assert(rows.lastIn !== undefined, 'this store cannot be read backward')
  return rows.lastIn(from, to)
}

export function getPaged(rows: RowStore, key: string): RowValue | undefined {
  return rows.getPaged === undefined ? rows.get(key) : rows.getPaged(key)
}

export function putRow(rows: RowStore, key: string, row: RowValue): void {
  if (row instanceof LongRow && rows.putPaged !== undefined) rows.putPaged(key, row)
  else rows.put(key, bytesOf(row))
}

/** Enough bytes for a string's header without its value. */
export const headerPrefixBytes = 32
