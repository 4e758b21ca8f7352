/**
 * The elements of a small collection, as they are packed into its header row (rows.ts).
 *
 * ```
 *  count(2) │ the end of each item, counted from the first (2) │ the items
 *
 *  list   each element, from the head          set    each member, in byte order
 *  hash   each field and its value, by field   zset   each score(8, a double) with its member, by score and member
 * ```
 * Numbers are big-endian. The table of ends gives each item in constant time, so sorted items are found by bisection.
 */
import {
  type Bytes,
  compareRanges,
  copyBytes,
  copyOf,
  readUint16,
  writeUint16,
} from '../../../base/lib/bytes.ts'
import { transientBytes } from '../../../base/lib/transient.ts'
import { Cursor, Row } from './cursor.ts'

/** No valid encoding is longer, whatever the limits of a feature level are. A store never truncates a row of this size. */
export const packedBytesMax = 8_000

const countBytes = 2
/** What an item takes besides its own bytes. */
const itemOverheadBytes = 2

export const itemBytesOf = (item: Bytes): number => itemOverheadBytes + item.length

/** It is immutable, and its encoding runs from `start` to the end of `bytes`. */
export class PackedItems {
  static readonly none = new PackedItems(new Uint8Array(countBytes), 0)

  readonly bytes: Bytes
  readonly start: number
  readonly count: number
  private readonly itemsAt: number

  private constructor(bytes: Bytes, start: number) {
    this.bytes = bytes
    this.start = start
    this.count = readUint16(bytes, start)
    this.itemsAt = start + countBytes + itemOverheadBytes * this.count
  }

  /** Returns null unless there are items, each is within the bytes, and none is shorter than `itemBytesMin`. */
  static decode(bytes: Bytes, start: number, itemBytesMin: number): PackedItems | null {
    const items = new PackedItems(bytes, start)
    const { count, itemsAt } = items
    if (count === 0 || itemsAt > bytes.length || items.length > packedBytesMax) return null
    let end = 0
    for (let at = start + countBytes; at < itemsAt; at += itemOverheadBytes) {
      const next = readUint16(bytes, at)
      if (next - end < itemBytesMin) return null
      end = next
    }
    return itemsAt + end === bytes.length ? items : null
  }

  /** The size of the encoding. */
  get length(): number {
    return this.bytes.length - this.start
  }

  /** Where the item starts in `bytes`. The index may be `count`. */
  from(index: number): number {
    return index === 0 ? this.itemsAt : this.to(index - 1)
  }

  to(index: number): number {
    return this.itemsAt + readUint16(this.bytes, this.start + countBytes + itemOverheadBytes * index)
  }

  /** A copy, because a view of a short item would keep the whole row in memory. */
  at(index: number): Bytes {
    return copyOf(this.bytes, this.from(index), this.to(index))
  }

  /**
   * Finds a name among sorted items, of which each `stride`th is a name. Returns its index or, if it is missing, the complement
   * (~) of the index at which it belongs.
   */
  search(name: Bytes, stride: 1 | 2): number {
    let low = 0
    for (let high = this.count / stride; low < high; ) {
      const middle = (low + high) >> 1
      const index = middle * stride
      const order = compareRanges(this.bytes, this.from(index), this.to(index), name, 0, name.length)
      if (order === 0) return index
      if (order < 0) low = middle + 1
      else high = middle
    }
    return ~(low * stride)
  }

  /** Returns the items with `removed` of them replaced from `index` on. The result must not exceed `packedBytesMax`. */
  splice(index: number, removed: number, inserted: readonly Bytes[]): PackedItems {
    const { bytes: old, start, itemsAt } = this
    const cutAt = this.from(index)
    const cutEnd = this.from(index + removed)
    const count = this.count - removed + inserted.length
    let growth = cutAt - cutEnd
    for (const { length } of inserted) growth += length
    const newItemsAt = countBytes + itemOverheadBytes * count
    const bytes = transientBytes(newItemsAt + old.length - itemsAt + growth)
    writeUint16(bytes, 0, count)
    let endAt = copyBytes(
      old,
      start + countBytes,
      start + countBytes + itemOverheadBytes * index,
      bytes,
      countBytes,
    )
    let at = copyBytes(old, itemsAt, cutAt, bytes, newItemsAt)
    for (const item of inserted) {
      at = copyBytes(item, 0, item.length, bytes, at)
      writeUint16(bytes, endAt, at - newItemsAt)
      endAt += itemOverheadBytes
    }
    for (let i = index + removed; i < this.count; i++, endAt += itemOverheadBytes)
      writeUint16(bytes, endAt, this.to(i) - itemsAt + growth)
    copyBytes(old, cutEnd, old.length, bytes, at)
    return new PackedItems(bytes, 0)
  }

  /**
   * Moves from the index `first` by `step` until it reaches `end`. Each row has an item as its key. Its value is the same item,
   * or with a step of 2 the following one.
   */
  cursor(first: number, end: number, step: 1 | -1 | 2): Cursor {
    return new ItemCursor(this, first, end, step)
  }
}

class ItemCursor extends Cursor {
  private readonly row = new Row()
  private readonly items: PackedItems
  private readonly end: number
  private readonly step: number
  private index: number

  constructor(items: PackedItems, first: number, end: number, step: number) {
    super()
    this.items = items
    this.index = first
    this.end = end
    this.step = step
  }

  override get expected(): number {
    return (this.end - this.index) / this.step
  }

  next(): Row | null {
    const { row, items, index } = this
    if (index === this.end) return null
    const from = items.from(index)
    const to = items.to(index)
    row.setKey(items.bytes, from, to)
    if (this.step === 2) row.setValue(items.bytes, to, items.to(index + 1))
    else row.setValue(items.bytes, from, to)
    this.index += this.step
    return row
  }
}
