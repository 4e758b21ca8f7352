import { ByteColumn } from '../../lib/byte-column.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { ValueType } from '../keys.ts'
import type { RowStore } from '../rows/row-store.ts'
import {
  encodeHeader,
  expiryOfHeader,
  prefixes,
  revisionOfHeader,
  typeBytes,
  typeOfHeader,
  valueOfHeader,
} from '../rows/rows.ts'

/**
 * Recent changes of the keys of a shard: one change for each key that an entry touched, in the order of the entries, in
 * memory and bounded. Every replica notes the same, for all apply the same; none of it is in checkpoints or snapshots, so a
 * ring begins where its replica did.
 *
 * A key changed when its header was written with a new revision, or taken away. What is noted is what the entry left
 * behind, so it is noted where the entry's rows are committed, in columns: a change costs no object.
 *
 * Invariant: all changes after `start` are here, and none that is not applied. The entry that came last is here whole.
 */
export interface Change {
  /** Raft index of the entry, in the key's shard. */
  readonly index: number
  /** Within the entry, from 0 without gaps. */
  readonly number: number
  /** A char a byte. */
  readonly key: string
  /** expire: its time was over, and the sweep took it. */
  readonly kind: ChangeKind
  /** Of what the key holds now, or held until now; of located things `thing`, and for who watches an area what it did there. */
  readonly type: ChangedType
  /** The log clock, ms since 1970. */
  readonly timeMs: number
  /**
   * What Redis calls it (commands/redis/events.ts), with spaces between several events; '' is none. Absent: a node of an
   * older release noted it.
   */
  readonly events?: string
  /** What a string was set to; null: another kind or type, longer than `valueBytesMax`, or given up for room. */
  readonly value: Bytes | null
}

export type ChangeKind = 'set' | 'delete' | 'expire'
export type ChangedType = ValueType | 'thing' | 'enter' | 'inside' | 'exit'

/** One key, or all keys that begin so; a char a byte. */
export type Target =
  | { readonly kind: 'key'; readonly key: string }
  | { readonly kind: 'prefix'; readonly prefix: string }

/** Where a ring finds the events of a key in the entry that it notes, by the header's row. */
export interface EventSource {
  of(row: string): string
}

const noEvents: EventSource = { of: () => '' }

export const changeLimits = {
  /** Of one ring. */
  changesMax: 16_384,
  /** An entry with more is not kept: nothing before its end is then. */
  entryChangesMax: 32_768,
  /** Of one ring: what a node gives it lies between these. */
  bytesMin: 256 * 1024,
  bytesMax: 4 * 1024 * 1024,
  /** A longer value is not kept. */
  valueBytesMax: 64 * 1024,
} as const

/** What a change takes beside its key and value, about. */
const changeBytes = 128
const headerCode = prefixes.header.charCodeAt(0)

const kinds: readonly ChangeKind[] = ['set', 'delete', 'expire']
const types: readonly ChangedType[] = [...(Object.keys(typeBytes) as ValueType[]), 'thing']

/** A change's numbers lie side by side. `bytes` is what it takes; `what` is its number × 256 + kind × 16 + type. */
const field = { index: 0, timeMs: 1, bytes: 2, what: 3 } as const
const fields = 4

/**
 * Changes in columns: one more costs no object, and one that goes is not looked at where it lies. A place is a change's
 * sequence, of which the slot is the low bits.
 */
class Columns {
  readonly mask: number
  readonly numbers: Float64Array
  readonly events: string[]
  /** The header's row: its prefix and the key. */
  readonly row: ByteColumn
  /** The row's value, which holds the string's; empty once it is given up. */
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
  /** Whatever fits the target up to this index is in `changes`, or was before. */
  readonly upTo: number
}

export class ChangeRing {
  private slots = new Columns(slotsMin)
  private first = 0
  private next = 0
  /** Sequence of the oldest that may still have its value. */
  private valued = 0
  private bytes = 0
  private bytesMax: number = changeLimits.bytesMax
  private startIndex = 0
  protected entry = { index: 0, timeMs: 0, isSweep: false, events: noEvents, changes: 0 }

  /** All changes of later entries are here. */
  get start(): number {
    return this.startIndex
  }

  get size(): number {
    return this.next - this.first
  }

  get byteSize(): number {
    return this.bytes
  }

  /** Empty, and complete from `start` on. */
  reset(start: number): void {
    this.slots = new Columns(slotsMin)
    this.first = this.next = this.valued = 0
    this.bytes = 0
    this.startIndex = start
    this.entry = { index: start, timeMs: 0, isSweep: false, events: noEvents, changes: 0 }
  }

  /** What it may take from now on. */
  limit(bytesMax: number): void {
    const { bytesMin, bytesMax: most } = changeLimits
    this.bytesMax = Math.min(most, Math.max(bytesMin, Math.floor(bytesMax)))
    this.trim()
  }

  // --- What is noted ------------------------------------------------------------------------------------------------

  /** What is noted from here on was done by this entry. */
  begin(index: number, timeMs: number, isSweep: boolean, events = noEvents): void {
    const { entry } = this
    entry.index = index
    entry.timeMs = timeMs
    entry.isSweep = isSweep
    entry.events = events
    entry.changes = 0
  }

  /** The entry makes this row so (null: takes it away); `rows` are those before the entry. */
  note(row: string, value: Bytes | null, rows: RowStore): void {
    if (row.charCodeAt(0) !== headerCode) return
    const { index, timeMs, isSweep } = this.entry
    if (value !== null) {
      // A sweep of a hash's fields writes the header too; the key was not changed by anybody.
      if (revisionOfHeader(value) !== index) return
      const type = typeOfHeader(value)
      const isKept = type === 'string' && value.length <= changeLimits.valueBytesMax
      this.add(row, 'set', type, timeMs, isKept ? value : null)
      return
    }
    const old = rows.get(row)
    // It came and went within the entry.
    if (old === undefined) return
    const expiresAtMs = expiryOfHeader(old)
    const isOver = isSweep || (expiresAtMs !== null && expiresAtMs <= timeMs)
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

  /** Changes that another ring gave out, in its order. */
  append(changes: readonly Change[]): void {
    for (const { index, number, key, kind, type, timeMs, events = '', value } of changes) {
      const header =
        value === null ? null : encodeHeader({ type: 'string', revision: index, expiresAtMs: null, value })
      this.push(index, number, prefixes.header + key, kind, type, timeMs, events, header)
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
    slots.set(slot, field.index, index)
    slots.set(slot, field.timeMs, timeMs)
    slots.set(slot, field.bytes, bytes)
    // What a later release tells may be in neither list, and must not spill into the number.
    slots.set(slot, field.what, number * 256 + (kinds.indexOf(kind) & 15) * 16 + (types.indexOf(type) & 15))
    slots.events[slot] = events
    slots.row.setText(slot, row)
    // Otherwise it is empty already: a change that goes leaves its slot so.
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

  /** Values go before changes do: that a key changed is worth more than to what. */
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

  // --- What is read -------------------------------------------------------------------------------------------------

  /**
   * Changes after the entry at `after`, which is not before `start`: whole entries, the first in any case, about
   * `bytesMax` of them. `end` is the last entry that was applied.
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

  /** The keys of the changes after an entry, in order, each as a char a byte. */
  visit(after: number, visitor: (key: string, index: number) => void): void {
    for (let at = this.firstAfter(after); at < this.next; at++) {
      const slot = at & this.slots.mask
      visitor(this.slots.row.text(slot, 1), this.indexAt(at))
    }
  }

  private indexAt(sequence: number): number {
    return this.slots.get(sequence & this.slots.mask, field.index)
  }

  private changeAt(slot: number): Change {
    const { slots } = this
    const held = slots.header.bytes(slot)
    const what = slots.get(slot, field.what)
    return {
      index: slots.get(slot, field.index),
      number: Math.floor(what / 256),
      key: slots.row.text(slot, 1),
      kind: kinds[(what >> 4) & 15]!,
      type: types[what & 15]!,
      timeMs: slots.get(slot, field.timeMs),
      events: slots.events[slot]!,
      value: held === null ? null : valueOfHeader(held),
    }
  }

  /** Sequence of the first change of a later entry. */
  private firstAfter(index: number): number {
    let from = this.first
    let to = this.next
    while (from < to) {
      const middle = Math.floor((from + to) / 2)
      if (this.indexAt(middle) <= index) from = middle + 1
      else to = middle
    }
    return from
  }
}

function fits(rows: ByteColumn, slot: number, target: Target): boolean {
  if (target.kind === 'prefix') return rows.has(slot, target.prefix, 1)
  return rows.length(slot) === target.key.length + 1 && rows.has(slot, target.key, 1)
}
