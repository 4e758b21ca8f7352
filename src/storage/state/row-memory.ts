/**
 * The bytes of a memtable's rows, outside the JavaScript heap. Each row has a number, and lies in one buffer as it is packed for
 * the checkpoint worker (row-codec.ts), except that its checksum is not computed yet.
 *
 * ```
 *  bytes   │ row 0 │ garbage │ row 2   spare │ row 1 │ free
 *  table   for each row: position(4) capacity(4) namespace(4)       a capacity of 0 is a row that was removed
 * ```
 * A new value overwrites the old one if it fits, and a full buffer is replaced by one without garbage.
 *
 * Invariant: no view of `bytes` leaves the memtable, because a write may change or free them. Readers get copies.
 */

import { assert } from '../../base/lib/assert.ts'
import { type Bytes, compareRanges, copyBytes, emptyBytes, withoutExcess } from '../../base/lib/bytes.ts'
import { disposable, dispose } from '../../base/lib/disposable.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import { bytesOf, LongRow, type RowValue } from '../../core/keyspace/rows/long-row.ts'
import { copyLongValues, longValuesIn, type RowsImage } from './memtable-image.ts'
import { checksumBytes, headBytes, tombstone } from './row-codec.ts'

/** A longer value is kept as it is given, because reads could not afford to copy it. */
const inlineBytesMax = 8 * 1024
/** In place of the length of such a value. */
const elsewhere = tombstone - 1
const columns = 3
const bufferBytes = { min: 1024, max: 2 ** 32 - 1 } as const
/** The least free space of a new buffer, for each row number in use. */
const freeBytesPerRow = 8
/**
 * Moving this much takes 10 ms, mostly for page faults. A larger memtable therefore gets a buffer with space for two more doublings.
 * The system provides its pages only when they are written.
 */
const spare = { fromBytes: 4 * 1024 * 1024, factor: 4 } as const
/** Rows are packed in blocks of about this size. */
const blockBytes = 1024 * 1024

const noView: DataView = new DataView(new ArrayBuffer(0))

export class RowMemory {
  bytes = emptyBytes
  /** The rows have the numbers below this one. */
  count = 0
  private view = noView
  private filled = 0
  /** How much of the buffer may be filled before its garbage is reviewed. */
  private filledMax = 0
  /** The sum of the capacities. */
  private heldBytes = 0
  private table = new Uint32Array(0)
  private longValues = new Map<number, RowValue>()

  isRemoved(row: number): boolean {
    return this.table[columns * row + 1] === 0
  }

  namespaceOf(row: number): number {
    return this.table[columns * row + 2]!
  }

  keyAt(row: number): number {
    return this.table[columns * row]! + headBytes
  }

  keyEnd(row: number): number {
    const at = this.table[columns * row]!
    return at + headBytes + this.view.getUint32(at, true)
  }

  valueAt(row: number): number {
    return this.keyEnd(row) + checksumBytes
  }

  /** It is -1 for a tombstone. */
  valueLength(row: number): number {
    const length = this.view.getUint32(this.table[columns * row]! + 4, true)
    return length === tombstone ? -1 : length === elsewhere ? this.longValues.get(row)!.length : length
  }

  /** Returns the value if it is not in `bytes`. */
  longValue(row: number, length: number): RowValue | undefined {
    return length > inlineBytesMax ? this.longValues.get(row) : undefined
  }

  /** The result is negative if the row sorts before `key[from, to)`. */
  compare(row: number, key: Bytes, from: number, to: number): number {
    return compareRanges(this.bytes, this.keyAt(row), this.keyEnd(row), key, from, to)
  }

  compareRows(a: number, b: number): number {
    return this.compare(a, this.bytes, this.keyAt(b), this.keyEnd(b))
  }

  /** The rows with the numbers in [first, end), in one namespace or with null in all. */
  rowsIn(first: number, end: number, namespace: number | null): number[] {
    const rows: number[] = []
    for (let row = first; row < end; row++)
      if ((namespace === null || this.namespaceOf(row) === namespace) && !this.isRemoved(row)) rows.push(row)
    return rows
  }

  /** Returns the number of a new row, whose key is the start of `key`. */
  add(key: Bytes, keyLength: number, namespace: number, value: RowValue | null): number {
    const capacity = headBytes + keyLength + spaceFor(value)
    const at = this.allocate(capacity)
    const row = this.count++
    if (columns * this.count > this.table.length) {
      const table = new Uint32Array(columns * Math.max(16, 2 * row))
      table.set(this.table)
      this.table = table
    }
    this.place(row, at, capacity)
    this.table[columns * row + 2] = namespace
    this.view.setUint32(at, keyLength, true)
    copyBytes(key, 0, keyLength, this.bytes, at + headBytes)
    this.write(row, at, at + headBytes + keyLength, value)
    return row
  }

  replace(row: number, value: RowValue | null): void {
    const { table } = this
    const keyBytes = this.keyEnd(row) - table[columns * row]!
    const needed = keyBytes + spaceFor(value)
    if (this.longValues.size > 0) this.longValues.delete(row)
    if (needed > table[columns * row + 1]!) {
      // A row that has grown, such as a packed list, will probably grow again.
      const capacity = needed + (needed >> 2)
      const at = this.allocate(capacity)
      this.bytes.copyWithin(at, table[columns * row]!, table[columns * row]! + keyBytes)
      this.place(row, at, capacity)
    } else if (4 * needed < table[columns * row + 1]!) this.place(row, table[columns * row]!, needed)
    this.write(row, table[columns * row]!, table[columns * row]! + keyBytes, value)
  }

  remove(row: number): void {
    this.place(row, 0, 0)
    if (this.longValues.size > 0) this.longValues.delete(row)
  }

  /** Closes the gaps that removed rows have left in the numbers. Returns, for each old number and `count`, the new one. */
  renumber(): Int32Array {
    const { table } = this
    const numbers = new Int32Array(this.count + 1)
    let count = 0
    for (let row = 0; row < this.count; row++) {
      numbers[row] = count
      if (!this.isRemoved(row)) table.copyWithin(columns * count++, columns * row, columns * (row + 1))
    }
    numbers[this.count] = count
    table.fill(0, columns * count)
    this.count = count
    this.longValues = new Map(Array.from(this.longValues, ([row, value]) => [numbers[row]!, value]))
    return numbers
  }

  private place(row: number, at: number, capacity: number): void {
    const { table } = this
    this.heldBytes += capacity - table[columns * row + 1]!
    table[columns * row] = at
    table[columns * row + 1] = capacity
  }

  private write(row: number, at: number, keyEnd: number, value: RowValue | null): void {
    const isLong = value !== null && value.length > inlineBytesMax
    this.view.setUint32(at + 4, value === null ? tombstone : isLong ? elsewhere : value.length, true)
    if (isLong) this.longValues.set(row, value instanceof LongRow ? value : withoutExcess(value))
    else if (value !== null) this.bytes.set(bytesOf(value), keyEnd + checksumBytes)
  }

  private allocate(capacity: number): number {
    if (this.filled + capacity > this.filledMax) this.makeSpace(capacity)
    this.filled += capacity
    return this.filled - capacity
  }

  /**
   * Allows the rows to double, so the cost of moving them is constant per byte written. That cost includes a visit to each removed
   * row, and a drained queue can leave far more of those than it has bytes.
   */
  private makeSpace(moreBytes: number): void {
    const needed = this.heldBytes + moreBytes
    assert(needed <= bufferBytes.max, 'a memtable has more than 4 GiB of short rows')
    const wanted = Math.max(bufferBytes.min, 2 * needed, needed + freeBytesPerRow * this.count)
    this.filledMax = Math.min(bufferBytes.max, wanted)
    const hasLittleGarbage = 2 * (this.filled - this.heldBytes) <= this.heldBytes
    if (hasLittleGarbage && wanted <= this.bytes.length) return
    this.moveRows(Math.min(bufferBytes.max, needed < spare.fromBytes ? wanted : spare.factor * wanted))
  }

  private moveRows(length: number): void {
    const { table, bytes: old } = this
    this.use(new Uint8Array(length))
    // Adjacent rows share one copy.
    let from = 0
    let to = 0
    this.filled = 0
    for (let at = 0; at < columns * this.count; at += columns) {
      if (table[at + 1] === 0) continue
      if (table[at] !== to) {
        copyBytes(old, from, to, this.bytes, this.filled - (to - from))
        from = to = table[at]!
      }
      table[at] = this.filled
      to += table[at + 1]!
      this.filled += table[at + 1]!
    }
    copyBytes(old, from, to, this.bytes, this.filled - (to - from))
    dispose(old)
  }

  private use(bytes: Uint8Array): void {
    this.bytes = disposable(bytes)
    this.view = new DataView(bytes.buffer)
  }

  /** Yields all rows as packed blocks that can be transferred to another thread. No row may change meanwhile. */
  *pack(): Generator<Uint8Array<ArrayBuffer>> {
    for (let first = 0; first < this.count; ) {
      let end = first
      let length = 0
      for (; end < this.count && length < blockBytes; end++) length += this.packedBytes(end)
      if (length > 0) yield this.packRows(first, end, length)
      first = end
    }
  }

  private packedBytes(row: number): number {
    if (this.isRemoved(row)) return 0
    const length = this.valueLength(row)
    return this.keyEnd(row) - this.table[columns * row]! + (length < 0 ? 0 : checksumBytes + length)
  }

  private packRows(first: number, end: number, length: number): Uint8Array<ArrayBuffer> {
    const { bytes, table } = this
    const block = new Uint8Array(Buffer.allocUnsafeSlow(length).buffer as ArrayBuffer)
    // Adjacent rows share one copy.
    let from = 0
    let to = 0
    let filled = 0
    for (let row = first; row < end; row++) {
      if (this.isRemoved(row)) continue
      const at = table[columns * row]!
      if (at !== to) {
        filled = copyBytes(bytes, from, to, block, filled)
        from = at
      }
      const long = this.longValue(row, this.valueLength(row))
      to = long === undefined ? at + this.packedBytes(row) : this.valueAt(row)
      if (long === undefined) continue
      filled = copyBytes(bytes, from, to, block, filled)
      new DataView(block.buffer).setUint32(filled - (to - at) + 4, long.length, true)
      if (long instanceof LongRow) long.copyTo(block.fill(0, filled, filled + long.length), filled)
      else block.set(long, filled)
      filled += long.length
      from = to
    }
    copyBytes(bytes, from, to, block, filled)
    return block
  }

  /** The rows as they are now. Only long values are copied later, because they never change. */
  image(): Pausable<RowsImage> {
    const bytes = this.bytes.slice(0, this.filled)
    const table = this.table.slice(0, columns * this.count)
    const copying = copyLongValues([...this.longValues])
    return (function* () {
      return { bytes, table, longValues: yield* copying }
    })()
  }

  /** The result must not be changed. */
  static of({ bytes, table, longValues }: RowsImage): RowMemory {
    const memory = new RowMemory()
    memory.use(bytes)
    memory.table = table
    memory.count = table.length / columns
    memory.longValues = new Map(longValuesIn(longValues))
    return memory
  }

  /** Frees the buffer at once. The collector would first let many of them pile up, and then visit the whole heap. */
  release(): void {
    dispose(this.bytes)
    this.bytes = emptyBytes
    // Any later access to a row now throws.
    this.view = noView
  }
}

function spaceFor(value: RowValue | null): number {
  return value === null ? 0 : checksumBytes + (value.length > inlineBytesMax ? 0 : value.length)
}
