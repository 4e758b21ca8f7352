/**
 * The rows written since the last checkpoint. A delete leaves a tombstone (null), since a lower layer may have the row.
 *
 * The rows are bytes in one buffer (row-memory.ts), so the garbage collector has nothing to trace. A hash table of their numbers
 * serves point reads. There is one order per namespace (namespaces.ts), which catches up with the writes only when a range is
 * read or it is far behind, so sweeping the expiry index does not slow down writes to other namespaces.
 */
import { randomInt } from 'node:crypto'
import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads'
import { assert, BrokenInvariant } from '../../base/lib/assert.ts'
import { type Bytes, copyBytes, latin1Of, writeLatin1 } from '../../base/lib/bytes.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import { reserve, transient, transientCopy } from '../../base/lib/transient.ts'
import { Cursor, noRows, Row } from '../../core/keyspace/rows/cursor.ts'
import { bytesOf, type RowValue } from '../../core/keyspace/rows/long-row.ts'
import { type Lots, layeredLots } from '../../core/keyspace/rows/lots.ts'
import type { MemtableImage } from './memtable-image.ts'
import { endOfNamespace, namespaceOf } from './namespaces.ts'
import { keyBytesMax, unpackRows } from './row-codec.ts'
import { RowMemory } from './row-memory.ts'
import { RowOrder } from './row-order.ts'

/** The memory of a row besides its key and value: its head, its entry in the table, its slots and the buffer's free space. */
export const rowOverheadBytes = 96

export const orderLimits = { unorderedRowsMax: 16_384, incrementRows: 512 } as const

/** Stands in for a namespace in the rare range that spans several. */
const allNamespaces = -1

/** No result depends on the hash, so it can be seeded against keys that are crafted to collide. Threads inherit the seed. */
const seed = (getEnvironmentData('memtable seed') as number | undefined) ?? randomInt(2 ** 31)
setEnvironmentData('memtable seed', seed)

/** The key of the last access. A write usually follows a read of its key, in each layer. */
const last = { key: '', hash: 0, bytes: new Uint8Array(keyBytesMax) }

function encodeKey(key: string): void {
  if (key === last.key) return
  const { bytes } = last
  let hash = seed
  for (let i = 0; i < key.length; i++) {
    const code = key.charCodeAt(i)
    bytes[i] = code
    hash = Math.imul(hash ^ code, 0x9e3779b1)
    hash ^= hash >>> 15
  }
  last.key = key
  last.hash = hash
}

/** The order of a namespace. It includes the namespace's rows whose numbers are below `rows`. */
interface Ordered {
  readonly order: RowOrder
  rows: number
}

export class Memtable {
  /** The number of rows and tombstones. */
  size = 0
  /** The size of all keys and values, plus the overhead per row. */
  bytes = 0
  private memory = new RowMemory()
  /** Pairs of a hash and a row's number plus one, with linear probing. At most half are used, and 0 is a free slot. */
  private slots = new Int32Array(16)
  private readonly orders = new Map<number, Ordered>()
  /** Each row with a lower number is in the order of its namespace. */
  private orderedRows = 0

  /** Returns a copy of the value, null for a tombstone, and undefined if the layer below must be checked. */
  get(key: string): Bytes | null | undefined {
    const value = this.getPaged(key)
    return value && bytesOf(value)
  }

  /** Like `get`, but returns a long value as it was set. */
  getPaged(key: string): RowValue | null | undefined {
    const row = this.rowOf(key)
    if (row < 0) return undefined
    const { memory } = this
    const length = memory.valueLength(row)
    if (length < 0) return null
    const at = memory.valueAt(row)
    return memory.longValue(row, length) ?? transientCopy(memory.bytes, at, at + length)
  }

  /** Whether it has a row or a tombstone. */
  has(key: string): boolean {
    return this.rowOf(key) >= 0
  }

  private rowOf(key: string): number {
    return this.size === 0 || key.length > keyBytesMax ? -1 : this.slots[this.slotOf(key) + 1]! - 1
  }

  /** Returns the slot of the key, or the free one that it would take. */
  private slotOf(key: string): number {
    encodeKey(key)
    const { slots, memory } = this
    const { hash, bytes } = last
    const mask = slots.length - 2
    let slot = hash & mask
    for (; slots[slot + 1] !== 0; slot = (slot + 2) & mask)
      if (slots[slot] === hash && memory.compare(slots[slot + 1]! - 1, bytes, 0, key.length) === 0) break
    return slot
  }

  /** The key has 1 to `keyBytesMax` characters. */
  set(key: string, value: RowValue | null): void {
    const { memory, slots } = this
    const slot = this.slotOf(key)
    const row = slots[slot + 1]! - 1
    this.bytes += value === null ? 0 : value.length
    if (row >= 0) {
      this.bytes -= Math.max(0, memory.valueLength(row))
      memory.replace(row, value)
      return
    }
    this.bytes += key.length + rowOverheadBytes
    slots[slot] = last.hash
    slots[slot + 1] = memory.add(last.bytes, key.length, namespaceOf(key), value) + 1
    if (4 * ++this.size > slots.length) this.growSlots()
  }

  /** Sets the rows and tombstones of a block from `pack`. */
  setAll(block: Bytes): void {
    for (const { key, deleted, value } of unpackRows(block, why => new BrokenInvariant(why)))
      this.set(key, deleted ? null : value)
  }

  private growSlots(): void {
    const old = this.slots
    const slots = new Int32Array(2 * old.length)
    const mask = slots.length - 2
    for (let from = 0; from < old.length; from += 2) {
      if (old[from + 1] === 0) continue
      let slot = old[from]! & mask
      while (slots[slot + 1] !== 0) slot = (slot + 2) & mask
      slots[slot] = old[from]!
      slots[slot + 1] = old[from + 1]!
    }
    this.slots = slots
  }

  /** Removes a row that no lower layer has, without a tombstone. Returns false if this memtable has no such row. */
  retract(key: string): boolean {
    const { memory } = this
    const row = this.rowOf(key)
    const length = row < 0 ? -1 : memory.valueLength(row)
    if (length < 0) return false
    this.freeSlot(this.slotOf(key))
    this.unorder(row, memory.namespaceOf(row))
    this.unorder(row, allNamespaces)
    memory.remove(row)
    this.size--
    this.bytes -= key.length + length + rowOverheadBytes
    if (memory.count > 2 * this.size + this.slots.length) this.renumber()
    return true
  }

  /** Moves later rows back, so that no search for them ends at the freed slot. */
  private freeSlot(slot: number): void {
    const { slots } = this
    const mask = slots.length - 2
    let free = slot
    for (let next = (slot + 2) & mask; slots[next + 1] !== 0; next = (next + 2) & mask) {
      if (((next - (slots[next]! & mask)) & mask) < ((next - free) & mask)) continue
      slots[free] = slots[next]!
      slots[free + 1] = slots[next + 1]!
      free = next
    }
    slots[free + 1] = 0
  }

  private unorder(row: number, namespace: number): void {
    const ordered = this.orders.get(namespace)
    if (ordered !== undefined && row < ordered.rows) ordered.order.remove(this.comparisonWith(row))
  }

  private renumber(): void {
    const { slots } = this
    const numbers = this.memory.renumber()
    for (let at = 1; at < slots.length; at += 2) if (slots[at] !== 0) slots[at] = numbers[slots[at]! - 1]! + 1
    this.orderedRows = numbers[this.orderedRows]!
    for (const ordered of this.orders.values()) {
      ordered.order.renumber(numbers)
      ordered.rows = numbers[ordered.rows]!
    }
  }

  private comparisonWith(row: number): (other: number) => number {
    const { memory } = this
    const from = memory.keyAt(row)
    const to = memory.keyEnd(row)
    return other => memory.compare(other, memory.bytes, from, to)
  }

  /** The rows and tombstones in [from, to). It is `noRows` if there are none, so that the caller can skip the merge. */
  range(from: string, to: string): Cursor {
    if (this.size === 0) return noRows
    const order = this.orderOfRange(from, to)
    if (order.blocks.length === 0) return noRows
    const cursor = new MemtableCursor(this.memory, order, from, to)
    return cursor.peek() < 0 ? noRows : cursor
  }

  /** See `RowStore.lastIn`. */
  lastIn(from: string, to: string): string | null {
    if (this.size === 0) return null
    const { memory } = this
    const order = this.orderOfRange(from, to)
    const end = transientKey(to)
    order.seek(row => memory.compare(row, end, 0, end.length))
    const { blocks, block, index } = order
    const row = index > 0 ? blocks[block]![index - 1] : blocks[block - 1]?.at(-1)
    const key = row === undefined ? null : latin1Of(memory.bytes, memory.keyAt(row), memory.keyEnd(row))
    return key !== null && key >= from ? key : null
  }

  /** Adds the lots of the rows in [from, to) to those of the layer below. */
  lotsOver(lower: Lots | null, from: string, to: string): Lots | null {
    if (this.size === 0) return lower
    const { memory } = this
    const order = this.orderOfRange(from, to)
    const positionOf = (key: Bytes) => order.positionOf(row => memory.compare(row, key, 0, key.length))
    const first = positionOf(transientKey(from))
    const keyAt = (lot: number) => {
      const row = order.at(first + lot)
      if (row === undefined || memory.valueLength(row) < 0) return null
      return latin1Of(memory.bytes, memory.keyAt(row), memory.keyEnd(row))
    }
    return layeredLots({ count: positionOf(transientKey(to)) - first, keyAt }, key => this.has(key), lower)
  }

  private orderOfRange(from: string, to: string): RowOrder {
    const first = namespaceOf(from)
    const isInOne = namespaceOf(to) === first || to <= (endOfNamespace(first) ?? to)
    return this.orderOf(isInOne ? first : allNamespaces)
  }

  /** Returns the order of a namespace, with at least the rows whose numbers are below `end`. */
  private orderOf(namespace: number, end = this.memory.count): RowOrder {
    const { memory } = this
    let ordered = this.orders.get(namespace)
    if (ordered === undefined) {
      ordered = { order: new RowOrder(), rows: 0 }
      this.orders.set(namespace, ordered)
    }
    if (ordered.rows >= end) return ordered.order
    const added =
      namespace === allNamespaces
        ? memory.rowsIn(ordered.rows, end, null)
        : memory.rowsIn(Math.max(ordered.rows, this.orderedRows), end, namespace)
    added.sort((a, b) => memory.compareRows(a, b))
    ordered.order.insertAll(added, row => this.comparisonWith(row))
    ordered.rows = end
    return ordered.order
  }

  /** Orders the oldest rows if too many have no order yet, so that the next range does not have to order them all at once. */
  limitUnordered(): void {
    const { memory } = this
    if (this.unorderedRows <= orderLimits.unorderedRowsMax) return
    const end = Math.min(memory.count, this.orderedRows + orderLimits.incrementRows)
    const namespaces = new Set(memory.rowsIn(this.orderedRows, end, null).map(row => memory.namespaceOf(row)))
    for (const namespace of namespaces) this.orderOf(namespace, end)
    this.orderedRows = end
  }

  /** The number of rows that a range may have to order first. */
  get unorderedRows(): number {
    return this.memory.count - this.orderedRows
  }

  /** The keys of the oldest rows, with the lengths of their values. A tombstone has the length -1. */
  sample(rowsMax: number): (readonly [key: string, valueLength: number])[] {
    const { memory } = this
    const found: (readonly [string, number])[] = []
    for (let row = 0; row < memory.count && found.length < rowsMax; row++)
      if (!memory.isRemoved(row))
        found.push([latin1Of(memory.bytes, memory.keyAt(row), memory.keyEnd(row)), memory.valueLength(row)])
    return found
  }

  /** See `RowMemory.pack`. */
  pack(): Iterable<Uint8Array<ArrayBuffer>> {
    return this.memory.pack()
  }

  /** Copies the memtable as it is now. The memtable may change or be released while the copying pauses. */
  image(): Pausable<MemtableImage> {
    const { size, orderedRows } = this
    const copying = this.memory.image()
    const slots = this.slots.slice()
    const orders = Array.from(this.orders, ([namespace, { order, rows }]) => ({
      namespace,
      rows,
      numbers: order.toArray(),
    }))
    return (function* () {
      return { ...(yield* copying), seed, size, slots, orders, orderedRows }
    })()
  }

  /** The result must not be changed. */
  static of(image: MemtableImage): Memtable {
    assert(image.seed === seed, 'all threads hash keys alike')
    const memtable = new Memtable()
    memtable.memory = RowMemory.of(image)
    memtable.size = image.size
    memtable.slots = image.slots
    memtable.orderedRows = image.orderedRows
    for (const { namespace, rows, numbers } of image.orders)
      memtable.orders.set(namespace, { order: RowOrder.of(numbers), rows })
    return memtable
  }

  /** Frees the rows. Neither the memtable nor its cursors may be used afterward. */
  release(): void {
    this.memory.release()
  }
}

function transientKey(key: string): Bytes {
  const at = reserve(key.length)
  return transient.bytes.subarray(at, writeLatin1(key, transient.bytes, at))
}

class MemtableCursor extends Cursor {
  private readonly row = new Row()
  private readonly memory: RowMemory
  private readonly order: RowOrder
  private readonly to: Bytes
  private version = -1
  private block = 0
  private index = 0
  private hasMoved = false
  /** The key to continue from. `row` cannot serve for that, because the caller may narrow it. */
  private readonly position = new Row()

  constructor(memory: RowMemory, order: RowOrder, from: string, to: string) {
    super()
    this.memory = memory
    this.order = order
    this.to = transientKey(to)
    this.position.setKey(transientKey(from), 0, from.length)
  }

  /** Returns the number of the next row, or -1 at the end. */
  peek(): number {
    const { memory, order, to } = this
    if (this.version !== order.version) this.seek()
    const number = order.blocks[this.block]?.[this.index]
    return number === undefined || memory.compare(number, to, 0, to.length) >= 0 ? -1 : number
  }

  /** Finds the start of the range, or the row after the last one. */
  private seek(): void {
    const { memory, order, hasMoved } = this
    const { keyBytes, keyAt, keyEnd } = this.position
    order.seek(other => memory.compare(other, keyBytes, keyAt, keyEnd) || (hasMoved ? -1 : 0))
    this.version = order.version
    this.block = order.block
    this.index = order.index
  }

  next(): Row | null {
    const number = this.peek()
    if (number < 0) return null
    const { memory, row } = this
    this.hasMoved = true
    if (++this.index === this.order.blocks[this.block]!.length) {
      this.block++
      this.index = 0
    }
    const length = memory.valueLength(number)
    const long = memory.longValue(number, length)
    const from = memory.keyAt(number)
    const to = length < 0 || long !== undefined ? memory.keyEnd(number) : memory.valueAt(number) + length
    const at = reserve(to - from)
    const end = copyBytes(memory.bytes, from, to, transient.bytes, at)
    row.setKey(transient.bytes, at, at + memory.keyEnd(number) - from)
    this.position.setKey(row.keyBytes, at, row.keyEnd)
    if (long === undefined) row.setValue(transient.bytes, end - Math.max(0, length), end)
    else row.setValue(bytesOf(long), 0, length)
    row.isDeleted = length < 0
    return row
  }
}
