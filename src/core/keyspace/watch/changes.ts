import { firstWhere } from '../../../base/lib/bisect.ts'
import { ByteColumn } from '../../../base/lib/byte-column.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { indexIn } from '../../../base/lib/short-list.ts'
import type { ValueType } from '../keys.ts'
import { databasePrefix, databasePrefixLength, namespaceOfRow } from '../rows/database-rows.ts'
import { bytesOf, type RowValue } from '../rows/long-row.ts'
import type { RowStore } from '../rows/row-store.ts'
import {
  encodeHeader,
  expiryOfHeader,
  prefixes,
  revisionOfHeader,
  systemRows,
  typeBytes,
  typeOfHeader,
  valueOfHeader,
} from '../rows/rows.ts'

/**
 * A bounded in-memory ring of a shard's recent key changes: one change per key that an entry touched, in log order. All
 * replicas record the same changes because they apply the same entries. The ring is not part of checkpoints or
 * snapshots, so it starts at the index at which its replica started.
 *
 * A key has changed when its header is deleted or written with a new revision, or when fields of it expire. Only an
 * entry's final result matters, so changes are recorded when its rows are committed. They are stored in columns to
 * avoid an allocation per change.
 *
 * Invariant: the ring holds every applied change after `start` and no unapplied one. The latest entry is never trimmed.
 *
 * The ring records even without a watcher, so that a watch can resume on any replica.
 */
export interface Change {
  /** The revision of the write, in the key's shard. */
  readonly index: number
  /** Position within the entry, from 0 without gaps. */
  readonly number: number
  /** The key as a latin1 string. */
  readonly key: string
  /** Absent for database 0. */
  readonly database?: number
  /** `expire` means that the key was removed because it had expired. */
  readonly kind: ChangeKind
  /** The type of the current or removed value. For geo objects it is `thing`, or the event type in an area watch. */
  readonly type: ChangedType
  /** The log clock, ms since 1970. */
  readonly timeMs: number
  /**
   * The Redis notification names (commands/redis/events.ts), separated by spaces, or '' for none. Absent if a node of
   * an older release recorded the change.
   */
  readonly events?: string
  /** The new value of a string. Null for other kinds and types, and if the value was too large or has been evicted. */
  readonly value: Bytes | null
}

export type ChangeKind = 'set' | 'delete' | 'expire'
export type ChangedType = ValueType | 'thing' | 'enter' | 'inside' | 'exit'

/** One key or a key prefix, as a latin1 string. The default database is 0. */
export type Target = { readonly database?: number | 'all' } & (
  | { readonly kind: 'key'; readonly key: string }
  | { readonly kind: 'prefix'; readonly prefix: string }
)

/** Provides the current entry's events for a key, given the key's header row. */
export interface EventSource {
  of(row: string): string
}

const noEvents: EventSource = { of: () => '' }

export const changeLimits = {
  /** Changes per ring. */
  changesMax: 16_384,
  /** An entry with more changes is not retained, and the ring restarts after it. */
  entryChangesMax: 32_768,
  /** Bounds for the memory budget that a node assigns to one ring. */
  bytesMin: 256 * 1024,
  bytesMax: 4 * 1024 * 1024,
  /** Longer values are not retained. */
  valueBytesMax: 64 * 1024,
} as const

/** Approximate overhead of a change, excluding its key and value. */
const changeBytes = 128
const headerCode = prefixes.header.charCodeAt(0)

const kinds: readonly ChangeKind[] = ['set', 'delete', 'expire']
const types: readonly ChangedType[] = [...(Object.keys(typeBytes) as ValueType[]), 'thing']

/** Layout of a change's numeric fields. `bytes` is its size, and `kindAndType` is number × 256 + kind × 16 + type. */
const field = { index: 0, timeMs: 1, bytes: 2, kindAndType: 3 } as const
const fields = 4

/**
 * Column storage for changes: adding one allocates nothing, and evicting one does not read its bytes. A change's slot
 * is the low bits of its sequence number.
 */
class Columns {
  readonly mask: number
  readonly numbers: Float64Array
  readonly events: string[]
  /** The header's row key: the prefix and the key. */
  readonly row: ByteColumn
  /** The encoded header, which contains a string's value. Empty after eviction. */
  readonly header: ByteColumn

  constructor(size: number) {
    this.mask = size - 1
    this.numbers = new Float64Array(fields * size)
    this.events = new Array(size).fill('')
    this.row = new ByteColumn(size)
    this.header = new ByteColumn(size)
  }

  get(slot: number, at: number): number {
    return this.numbers[fields * slot + at]!
  }

  set(slot: number, at: number, value: number): void {
    this.numbers[fields * slot + at] = value
  }

  /** Copies the change at `sequence` from other columns. */
  take(from: Columns, sequence: number): void {
    const source = sequence & from.mask
    const slot = sequence & this.mask
    for (let at = 0; at < fields; at++) this.set(slot, at, from.get(source, at))
    this.events[slot] = from.events[source]!
    this.row.share(slot, from.row, source)
    this.header.share(slot, from.header, source)
  }
}

const slotsMin = 64

export interface FoundChanges {
  readonly changes: readonly Change[]
  /** Every matching change up to this index is in `changes` or precedes the requested position. */
  readonly upTo: number
}

export class ChangeRing {
  /** The expired keys whose removal `note` has seen. */
  expiredKeys = 0
  private slots = new Columns(slotsMin)
  private first = 0
  private next = 0
  /** Sequence number of the oldest change that may still have its value. */
  private valued = 0
  private bytes = 0
  private bytesMax: number = changeLimits.bytesMax
  private startIndex = 0
  protected entry = { index: 0, timeMs: 0, isSweep: false, events: noEvents, changes: 0 }

  /** The ring holds all changes of entries after this index. */
  get start(): number {
    return this.startIndex
  }

  get size(): number {
    return this.next - this.first
  }

  get byteSize(): number {
    return this.bytes
  }

  /** Empties the ring, which is then complete from `start` on. */
  reset(start: number): void {
    this.slots = new Columns(slotsMin)
    this.first = this.next = this.valued = 0
    this.bytes = 0
    this.startIndex = start
    this.entry = { index: start, timeMs: 0, isSweep: false, events: noEvents, changes: 0 }
  }

  /** Sets the memory budget. */
  limit(bytesMax: number, bytesMin: number = changeLimits.bytesMin): void {
    this.bytesMax = Math.min(changeLimits.bytesMax, Math.max(bytesMin, Math.floor(bytesMax)))
    this.trim()
  }

  // --- Recording -----------------------------------------------------------------------------------------------------

  /** Attributes the following changes to this entry. */
  startOperation(index: number, timeMs: number, isSweep: boolean, events = noEvents): void {
    const { entry } = this
    entry.index = index
    entry.timeMs = timeMs
    entry.isSweep = isSweep
    entry.events = events
    entry.changes = 0
  }

  /** Records a row write, or a deletion if `value` is null. `rows` is the state before the entry. */
  note(row: string, value: RowValue | null, rows: Pick<RowStore, 'get'>): void {
    if (namespaceOfRow(row) !== headerCode) {
      // A flush does not name its keys, so it is like any other write with too many changes.
      if (row === systemRows.flushed && !this.entry.isSweep) this.forget(this.entry.index)
      return
    }
    const { index, timeMs, isSweep } = this.entry
    if (value !== null) {
      const head = bytesOf(value, true)
      // A sweep rewrites the header of a hash without a new revision. That is a change only if fields expired.
      if (revisionOfHeader(head) !== index && !(isSweep && this.entry.events.of(row) !== '')) return
      const type = typeOfHeader(head)
      const isRetained = type === 'string' && value.length <= changeLimits.valueBytesMax
      this.add(row, 'set', type, timeMs, isRetained ? bytesOf(value) : null)
      return
    }
    const old = rows.get(row, true)
    // The key was created and deleted within the entry.
    if (old === undefined) return
    const expiresAtMs = expiryOfHeader(old)
    const isOver = isSweep || (expiresAtMs !== null && expiresAtMs <= timeMs)
    if (isOver) this.expiredKeys++
    this.add(row, isOver ? 'expire' : 'delete', typeOfHeader(old), timeMs, null)
  }

  protected add(
    row: string,
    kind: ChangeKind,
    type: ChangedType,
    timeMs: number,
    header: Bytes | null,
  ): void {
    const { entry } = this
    const number = entry.changes++
    if (number >= changeLimits.entryChangesMax) {
      if (number === changeLimits.entryChangesMax) this.forget(entry.index)
      return
    }
    this.push(entry.index, number, row, kind, type, timeMs, entry.events.of(row), header)
  }

  /** Appends changes read from another ring, in their order. */
  append(changes: readonly Change[]): void {
    for (const { index, number, key, database = 0, kind, type, timeMs, events = '', value } of changes) {
      const header =
        value === null ? null : encodeHeader({ type: 'string', revision: index, expiresAtMs: null, value })
      this.push(
        index,
        number,
        databasePrefix(database) + prefixes.header + key,
        kind,
        type,
        timeMs,
        events,
        header,
      )
    }
  }

  private push(
    index: number,
    number: number,
    row: string,
    kind: ChangeKind,
    type: ChangedType,
    timeMs: number,
    events: string,
    header: Bytes | null,
  ): void {
    if (this.next - this.first > this.slots.mask) this.grow()
    const { slots } = this
    const slot = this.next & slots.mask
    const bytes = changeBytes + row.length + events.length + (header === null ? 0 : header.length)
    const { numbers } = slots
    const at = fields * slot
    numbers[at + field.index] = index
    numbers[at + field.timeMs] = timeMs
    numbers[at + field.bytes] = bytes
    // A later release may send an unknown kind or type. The masks keep its -1 from corrupting the number.
    numbers[at + field.kindAndType] =
      number * 256 + (indexIn(kinds, kind) & 15) * 16 + (indexIn(types, type) & 15)
    slots.events[slot] = events
    slots.row.setText(slot, row)
    // Eviction clears the slot, so it is already empty otherwise.
    if (header !== null) slots.header.set(slot, header)
    this.next++
    this.bytes += bytes
    if (this.bytes > this.bytesMax || this.next - this.first > changeLimits.changesMax) this.trim()
  }

  private grow(): void {
    const slots = new Columns(2 * (this.slots.mask + 1))
    for (let at = this.first; at < this.next; at++) slots.take(this.slots, at)
    this.slots = slots
  }

  /** Evicts values before changes, because knowing that a key changed matters more than its new value. */
  private trim(): void {
    if (this.next === this.first) return
    const { slots } = this
    const newest = this.indexAt(this.next - 1)
    for (; this.bytes > this.bytesMax && this.valued < this.next; this.valued++) {
      if (this.indexAt(this.valued) === newest) break
      const slot = this.valued & slots.mask
      const length = slots.header.length(slot)
      this.bytes -= length
      slots.set(slot, field.bytes, slots.get(slot, field.bytes) - length)
      slots.header.clear(slot)
    }
    while (this.bytes > this.bytesMax || this.next - this.first > changeLimits.changesMax) {
      const index = this.indexAt(this.first)
      if (index === newest) break
      const slot = this.first & slots.mask
      this.bytes -= slots.get(slot, field.bytes)
      slots.row.clear(slot)
      slots.header.clear(slot)
      this.startIndex = index
      this.first++
    }
    this.valued = Math.max(this.valued, this.first)
  }

  private forget(start: number): void {
    const { entry } = this
    this.reset(start)
    this.entry = entry
  }

  // --- Reading -------------------------------------------------------------------------------------------------------

  /**
   * Returns about `bytesMax` of changes after index `after`, which must not be before `start`. It returns whole
   * entries, and at least one. `end` is the last applied index.
   */
  read(after: number, end: number, target: Target, bytesMax: number): FoundChanges {
    const changes: Change[] = []
    let bytes = 0
    let last = after
    for (let at = this.firstAfter(after); at < this.next; at++) {
      const index = this.indexAt(at)
      if (bytes > bytesMax && index !== last) return { changes, upTo: last }
      last = index
      const slot = at & this.slots.mask
      if (!fits(this.slots.row, slot, target)) continue
      changes.push(this.changeAt(slot))
      bytes += this.slots.get(slot, field.bytes)
    }
    return { changes, upTo: Math.max(after, end) }
  }

  /** Visits the latin1 key of each change after an index, in order. */
  visit(after: number, visitor: (key: string, index: number, database: number) => void): void {
    for (let at = this.firstAfter(after); at < this.next; at++) {
      const slot = at & this.slots.mask
      const database = databaseAt(this.slots.row, slot)
      visitor(this.slots.row.text(slot, keyOffset(database)), this.indexAt(at), database)
    }
  }

  private indexAt(sequence: number): number {
    return this.slots.get(sequence & this.slots.mask, field.index)
  }

  private changeAt(slot: number): Change {
    const { slots } = this
    const held = slots.header.bytes(slot)
    const kindAndType = slots.get(slot, field.kindAndType)
    const database = databaseAt(slots.row, slot)
    return {
      index: slots.get(slot, field.index),
      number: Math.floor(kindAndType / 256),
      key: slots.row.text(slot, keyOffset(database)),
      ...(database === 0 ? {} : { database }),
      kind: kinds[(kindAndType >> 4) & 15]!,
      type: types[kindAndType & 15]!,
      timeMs: slots.get(slot, field.timeMs),
      events: slots.events[slot]!,
      value: held === null ? null : valueOfHeader(held),
    }
  }

  /** Returns the sequence number of the first change after an index. */
  private firstAfter(index: number): number {
    return firstWhere(this.first, this.next, at => this.indexAt(at) > index)
  }
}

function fits(rows: ByteColumn, slot: number, target: Target): boolean {
  const database = databaseAt(rows, slot)
  if (target.database !== 'all' && (target.database ?? 0) !== database) return false
  const at = keyOffset(database)
  if (target.kind === 'prefix') return rows.has(slot, target.prefix, at)
  return rows.length(slot) === target.key.length + at && rows.has(slot, target.key, at)
}

function databaseAt(rows: ByteColumn, slot: number): number {
  return rows.has(slot, prefixes.database, 0) ? rows.bytes(slot)![1]! : 0
}

/** Returns where the key starts in a header's row key. */
function keyOffset(database: number): number {
  return (database === 0 ? 0 : databasePrefixLength) + prefixes.header.length
}
