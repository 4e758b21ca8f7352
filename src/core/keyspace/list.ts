/** Reads the keys of a range in byte order, forward or backward. Names are latin1 strings. */
import { type Bytes, copyOf, emptyBytes, fromLatin1, partOf } from '../../base/lib/bytes.ts'
import type { Keys } from './keys.ts'
import { Cursor, Row } from './rows/cursor.ts'
import { headerPrefixBytes, lastIn, type RowStore } from './rows/row-store.ts'
import { decodeHeader, endOf, prefixes, typeBytes } from './rows/rows.ts'

/** The names with from ≤ name < to. */
export interface KeyRange {
  readonly from: string
  readonly to: string
}

/** The end of an unbounded range. It is above every byte, and so sorts after every name. */
export const noEnd = '\u0100'

export function endOfPrefix(prefix: string): string {
  const end = endOf(prefixes.header + prefix)
  return end.startsWith(prefixes.header) ? end.slice(prefixes.header.length) : noEnd
}

export function overlapOf(a: KeyRange, b: KeyRange): KeyRange {
  return { from: a.from > b.from ? a.from : b.from, to: a.to < b.to ? a.to : b.to }
}

/** The part of the range that follows `name` in the direction of the list. */
export function rangeBehind(range: KeyRange, name: string, isReversed: boolean): KeyRange {
  return overlapOf(range, isReversed ? { from: '', to: name } : { from: `${name}\0`, to: noEnd })
}

/** Like `rangeBehind`, but includes `name`. */
export function rangeFrom(range: KeyRange, name: string, isReversed: boolean): KeyRange {
  return overlapOf(range, isReversed ? { from: '', to: `${name}\0` } : { from: name, to: noEnd })
}

export interface ListedRows {
  /** Each key with its header row. The row is truncated, unless it holds a string whose value is wanted. */
  readonly items: { readonly key: Bytes; readonly value: Bytes }[]
  /** The name at which to continue, or null if the range has no further key. */
  readonly next: Bytes | null
}

export interface ListOptions {
  readonly range: KeyRange
  readonly isReversed: boolean
  readonly hasValues: boolean
  readonly keysMax: number
  /** The limit applies even to the first key, so a page can be empty. */
  readonly bytesMax: number | null
}

/** A call ends once it has passed over this much of expired, flushed and deleted keys, and of values that are not wanted. */
const skippedMax = { rows: 1_000, bytes: 4 * 1024 * 1024 } as const

export function listRows(keys: Keys, options: ListOptions): ListedRows {
  const { range, isReversed, hasValues, keysMax, bytesMax } = options
  const { flushedBefore } = keys
  const items: ListedRows['items'] = []
  if (range.from >= range.to || (flushedBefore > 0 && keys.count === 0)) return { items, next: null }
  const from = prefixes.header + range.from
  const to = range.to === noEnd ? endOf(prefixes.header) : prefixes.header + range.to
  const cursor = isReversed ? new Backward(keys.rows, from, to) : keys.rows.range(from, to)
  // One more row names the key at which to continue.
  cursor.willRead(keysMax + 1)
  let bytesLeft = bytesMax ?? Number.POSITIVE_INFINITY
  let skippedRows = 0
  let skippedBytes = 0
  for (let row = cursor.next(); row !== null; row = cursor.next()) {
    const key = partOf(row.keyBytes, row.keyAt + prefixes.header.length, row.keyEnd)
    if (skippedRows >= skippedMax.rows || skippedBytes >= skippedMax.bytes) return { items, next: key }
    const whole = row.value
    const header = row.isDeleted ? null : decodeHeader(whole, false)
    if (header === null || header.revision < flushedBefore || !keys.isLive(header)) {
      skippedRows++
      skippedBytes += whole.length
      continue
    }
    const isWhole = (hasValues && whole[0] === typeBytes.string) || whole.length <= headerPrefixBytes
    const value = isWhole ? whole : copyOf(whole, 0, headerPrefixBytes)
    skippedBytes += whole.length - value.length
    bytesLeft -= key.length + value.length
    if (items.length === keysMax || bytesLeft < 0) return { items, next: key }
    items.push({ key, value })
  }
  return { items, next: null }
}

/** Reads rows from the last to the first, with one search for each. Unlike other cursors, it also returns tombstones. */
class Backward extends Cursor {
  private readonly row = new Row()
  private readonly rows: RowStore
  private readonly from: string
  private to: string

  constructor(rows: RowStore, from: string, to: string) {
    super()
    this.rows = rows
    this.from = from
    this.to = to
  }

  next(): Row | null {
    const { rows, row } = this
    const key = lastIn(rows, this.from, this.to)
    if (key === null) return null
    this.to = key
    const value = rows.get(key)
    row.setKey(fromLatin1(key), 0, key.length)
    row.setValue(value ?? emptyBytes, 0, value?.length ?? 0)
    row.isDeleted = value === undefined
    return row
  }
}
