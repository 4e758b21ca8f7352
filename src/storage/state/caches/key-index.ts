/**
 * An in-memory index of a replica's header rows. It saves the LMDB lookup of a key that is missing, and of the row
 * that a plain SET replaces. The index holds whole keys, so its results are exact, and replicas agree whatever each of them has indexed.
 * Blind writes are not an option, because key counts and expiries must be exact at every log index.
 *
 * ```
 *  slots     hash(4) position(4)              open addressing with linear probing; position 0 is an empty slot
 *  records   shape(1) length(2) row key
 * ```
 * Both are typed arrays, so the garbage collector has nothing to trace.
 *
 * Invariants: the index sees every write, so a record is never stale. Every existing row below `scannedTo` has a record,
 * so there a key without a record is missing.
 */

import { type Bytes, writeLatin1 } from '../../../base/lib/bytes.ts'
import { hashOfName, mixedBits } from '../../../base/lib/hashes.ts'
import {
  databaseMax,
  databaseOfRow,
  databasePrefix,
  namespaceOfRow,
} from '../../../core/keyspace/rows/database-rows.ts'
import { endOf, isPlainString, prefixes } from '../../../core/keyspace/rows/rows.ts'

/** `plain` is a string without an expiry. */
export const shapes = { unknown: 0, missing: 1, plain: 2, other: 3 } as const
export type Shape = (typeof shapes)[keyof typeof shapes]

/** The memory that all indexes of a node may still take. */
export interface IndexBudget {
  bytesLeft: number
}

export const keyIndexLimits = {
  /** The default budget of a node. */
  nodeBytesMax: 64 * 1024 * 1024,
  /** Bounds the pause of a rebuild. */
  replicaBytesMax: 16 * 1024 * 1024,
  /** A key that collides more often is not indexed, so crafted keys cannot slow a lookup down. */
  probesMax: 64,
  /** A full index starts over after it has turned away this many keys per record, to follow the keys in use. */
  rejectionsPerRecord: 8,
  rejectionsMin: 64,
} as const

export const headersEnd = endOf(prefixes.header)
/** In key order, database 0 is the last. */
const headersStartOf = (database: number) =>
  databasePrefix(database > databaseMax ? 0 : database) + prefixes.header

const headerCode = prefixes.header.charCodeAt(0)

/** Whether the row is in a range that the index covers. */
export function isHeaderRow(row: string): boolean {
  if (row.charCodeAt(0) === headerCode) return true
  const database = databaseOfRow(row)
  return database > 0 && database <= databaseMax && namespaceOfRow(row) === headerCode
}

/** Returns the end of the header rows of a row's database. */
export const headersEndOf = (row: string): string => endOf(headersStartOf(databaseOfRow(row)))

const recordHeadBytes = 3
const slotBytes = 8
const slotsMin = 16

export class KeyIndex {
  private readonly budget: IndexBudget
  private slots = new Int32Array(0)
  private records = new Uint8Array(0)
  private filled = 1
  private count = 0
  /** Null once a key was left out. The index can then never tell that a key without a record is missing. */
  private scannedTo: string | null
  /** Keys turned away since the index failed to grow. */
  private rejections = 0
  /** The last search, because a write usually follows a lookup of its key. */
  private lastKey = ''
  private lastHash = 0
  private lastSlot = -1

  constructor(budget: IndexBudget, isEmpty: boolean) {
    this.budget = budget
    this.scannedTo = isEmpty ? headersEnd : headersStartOf(1)
  }

  get bytes(): number {
    return 4 * this.slots.length + this.records.length
  }

  /** The row at which a scan must continue to complete the index, or null if no scan is needed or can help. */
  get scanFrom(): string | null {
    return this.scannedTo === headersEnd ? null : this.scannedTo
  }

  shapeOf(key: string): Shape {
    const position = this.positionOf(key)
    if (position !== 0) return this.records[position] as Shape
    const { scannedTo } = this
    const isCovered = scannedTo === headersEnd || (scannedTo !== null && key < scannedTo)
    return isCovered ? shapes.missing : shapes.unknown
  }

  /** Records the current value of a header row, or null if it has none. */
  note(key: string, value: Bytes | null): void {
    const shape = value === null ? shapes.missing : isPlainString(value) ? shapes.plain : shapes.other
    const position = this.positionOf(key)
    if (position !== 0) this.records[position] = shape
    else if (shape === shapes.plain || (shape === shapes.other && this.scannedTo !== null))
      this.add(key, shape)
  }

  /** Declares that all rows from `scanFrom` up to `to` were passed to `note`. */
  scanned(to: string): void {
    if (this.scannedTo === null) return
    const isAtNextDatabase = to !== headersEnd && to === headersEndOf(to)
    this.scannedTo = isAtNextDatabase ? headersStartOf(databaseOfRow(to) + 1) : to
  }

  /** Forgets all keys and returns the memory to the budget. */
  clear(): void {
    this.scannedTo = null
    this.replace(new Int32Array(0), new Uint8Array(0))
  }

  /** Returns the position of the key's record, or 0. Sets `lastSlot` to its slot or a free one, or -1 if there is none. */
  private positionOf(key: string): number {
    if (key !== this.lastKey) {
      this.lastKey = key
      this.lastHash = hashOf(key)
      this.lastSlot = this.search(key, this.lastHash)
    }
    return this.lastSlot === -1 ? 0 : this.slots[this.lastSlot + 1]!
  }

  /** Without a key, returns a free slot. */
  private search(key: string | null, hash: number): number {
    const { slots } = this
    const mask = slots.length - 2
    if (mask < 0) return -1
    for (let probes = 0, slot = hash & mask; probes < keyIndexLimits.probesMax; probes++) {
      const position = slots[slot + 1]!
      if (position === 0 || (slots[slot] === hash && key !== null && this.isAt(position, key))) return slot
      slot = (slot + 2) & mask
    }
    return -1
  }

  private isAt(position: number, key: string): boolean {
    const { records } = this
    if (lengthAt(records, position) !== key.length) return false
    const from = position + recordHeadBytes
    for (let i = 0; i < key.length; i++) if (records[from + i] !== key.charCodeAt(i)) return false
    return true
  }

  private add(key: string, shape: Shape): void {
    const bytes = recordHeadBytes + key.length
    // At most half of the slots are used, and a slot is two numbers.
    const fits = 4 * this.count < this.slots.length && this.filled + bytes <= this.records.length
    const hasSpace = fits || (this.rejections === 0 && this.rebuild(bytes))
    this.positionOf(key)
    if (!hasSpace || this.lastSlot === -1) {
      this.scannedTo = null
      const { rejectionsPerRecord, rejectionsMin } = keyIndexLimits
      if (!hasSpace && ++this.rejections > rejectionsMin + rejectionsPerRecord * this.count) this.clear()
      return
    }
    const { records, filled } = this
    records[filled] = shape
    records[filled + 1] = key.length >> 8
    records[filled + 2] = key.length
    writeLatin1(key, records, filled + recordHeadBytes)
    this.take(this.lastSlot, this.lastHash, bytes)
  }

  /** Points a slot at the record that was just written at `filled`. */
  private take(slot: number, hash: number, bytes: number): void {
    this.slots[slot] = hash
    this.slots[slot + 1] = this.filled
    this.filled += bytes
    this.count++
  }

  /** Moves the records of existing keys to arrays with space for half as many again. False if the budget is too small. */
  private rebuild(moreBytes: number): boolean {
    const { slots, records } = this
    let count = 1
    let bytes = 1 + moreBytes
    for (let at = 1; at < this.filled; at += recordHeadBytes + lengthAt(records, at)) {
      if (records[at] === shapes.missing) continue
      count++
      bytes += recordHeadBytes + lengthAt(records, at)
    }
    const slotCount = Math.max(slotsMin, 2 ** Math.ceil(Math.log2(3 * count)))
    const recordBytes = Math.ceil(1.5 * bytes)
    const bytesMax = Math.min(keyIndexLimits.replicaBytesMax, this.bytes + this.budget.bytesLeft)
    if (slotCount * slotBytes + recordBytes > bytesMax) return false
    const moved = new Uint8Array(recordBytes)
    this.replace(new Int32Array(2 * slotCount), moved)
    for (let old = 0; old < slots.length; old += 2) {
      const from = slots[old + 1]!
      if (from === 0 || records[from] === shapes.missing) continue
      const slot = this.search(null, slots[old]!)
      if (slot === -1) {
        this.scannedTo = null
        continue
      }
      const length = recordHeadBytes + lengthAt(records, from)
      for (let i = 0; i < length; i++) moved[this.filled + i] = records[from + i]!
      this.take(slot, slots[old]!, length)
    }
    return true
  }

  private replace(slots: Int32Array<ArrayBuffer>, records: Uint8Array<ArrayBuffer>): void {
    this.budget.bytesLeft += this.bytes
    this.slots = slots
    this.records = records
    this.budget.bytesLeft -= this.bytes
    this.filled = 1
    this.count = this.rejections = 0
    this.lastKey = ''
  }
}

function lengthAt(records: Bytes, position: number): number {
  return (records[position + 1]! << 8) | records[position + 2]!
}

/** FNV-1a, with MurmurHash3's finalizer so that the low bits depend on all characters. */
export const hashOf = (key: string) => mixedBits(hashOfName(key))
