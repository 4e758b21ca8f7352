import { firstWhere } from '../../../base/lib/bisect.ts'
import { ByteColumn } from '../../../base/lib/byte-column.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { indexIn } from '../../../base/lib/short-list.ts'
import { flushedBefore } from '../flushes.ts'
import type { ValueType } from '../keys.ts'
import {
  databaseMax,
  databaseOfRow,
  databasePrefix,
  databasePrefixLength,
  namespaceOfRow,
} from '../rows/database-rows.ts'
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
 * entry's final result matters, except in a stepwise batch, so changes are recorded when its rows are committed. They are stored in columns to
 * avoid an allocation per change.
 *
 * An entry that does not name the changed keys of a database, or changes too many, leaves a *gap* in that database only.
 *
 * Invariant: the ring holds every applied change of a database after its `startOf`, and no unapplied one. It never trims the
 * latest entry, or one that a listener has yet to read (`keepAfter`).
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

export interface RowChange {
  /** Only a step of a stepwise batch has one of its own. */
  readonly revision?: number
  readonly row: string
  readonly value: RowValue | null
  /** The start of the row that a deletion removes. */
  readonly old: Bytes | undefined
  readonly events: string
}

const noEvents: EventSource = { of: () => '' }

export const changeLimits = {
  /** Changes per ring. */
  changesMax: 16_384,
  /** An entry with more changes in one database leaves a gap there. */
  entryChangesMax: 32_768,
  /** Bounds for the memory budget that a node assigns to one ring. */
  bytesMin: 256 * 1024,
  bytesMax: 4 * 1024 * 1024,
  /** The limits above apply to 64 shards, and are multiplied by up to this factor with fewer. */
  scaleMax: 8,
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

  /** Copies the change at `sequence` from other columns, to the sequence number `to`. */
  take(from: Columns, sequence: number, to = sequence): void {
    const source = sequence & from.mask
    const slot = to & this.mask
    for (let at = 0; at < fields; at++) this.set(slot, at, from.get(source, at))
    this.events[slot] = from.events[source]!
    this.row.share(slot, from.row, source)
    this.header.share(slot, from.header, source)
  }
}

const slotsMin = 64

const perDatabase = (value: number): number[] => new Array(databaseMax + 1).fill(value)

export interface FoundChanges {
  readonly changes: readonly Change[]
  /** Every matching change up to this index is in `changes` or precedes the requested position. */
  readonly upTo: number
}

/** Stands in for the events and the rows of an entry while one change that was held back is noted. */
class StepSource {
  events = ''
  old: Bytes | undefined

  of(): string {
    return this.events
  }

  get(): Bytes | undefined {
    return this.old
  }
}

export class ChangeRing {
  /** The expired keys whose removal `note` has seen. */
  expiredKeys = 0
  private readonly step = new StepSource()
  private slots = new Columns(slotsMin)
  private first = 0
  private next = 0
  /** Sequence number of the oldest change that may still have its value. */
  private valued = 0
  private bytes = 0
  /** The part of `bytes` that the values take. */
  private valueBytes = 0
  private bytesMax: number = changeLimits.bytesMax
  private scale = 1
  private keptAfter = Number.POSITIVE_INFINITY
  /** The size of the latest entry, and of the largest one since the ring was last within its budget. */
  private readonly entryBytes = { index: 0, latest: 0, largest: 0 }
  /** The index of the last entry that was trimmed, in any database and in each. */
  private trimmedIndex = 0
  private trimmed = perDatabase(0)
  private isWithheld = false
  private lastGapIndex = 0
  private lastGaps = perDatabase(0)
  /** The changes of the current entry, by database. */
  private readonly counts = perDatabase(0)
  protected entry = { index: 0, timeMs: 0, isSweep: false, events: noEvents, changes: 0 }

  /** The ring holds all changes of entries after this index. */
  get start(): number {
    return Math.max(this.trimmedIndex, this.lastGapIndex)
  }

  /** Like `start`, for one database. A reader of all databases reads on past their gaps, and learns of them from `lastGap`. */
  startOf({ database = 0 }: Pick<Target, 'database'>): number {
    if (database === 'all') return this.trimmedIndex
    return Math.max(this.trimmed[database] ?? 0, this.lastGaps[database] ?? 0)
  }

  /** The index of the latest gap in any database, or 0. */
  get lastGap(): number {
    return this.lastGapIndex
  }

  /** The same for each database. */
  get gaps(): readonly number[] {
    return this.lastGaps
  }

  /**
   * Whether listeners keep so much that nothing should be added until they have read some. One large entry does not count, so
   * that small writes continue while it is delivered.
   */
  get isFull(): boolean {
    return this.bytes > 2 * this.bytesMax + this.entryBytes.largest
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
    this.bytes = this.valueBytes = 0
    this.trimmedIndex = start
    this.trimmed = perDatabase(start)
    this.lastGapIndex = 0
    this.lastGaps = perDatabase(0)
    this.startOperation(start, 0, false)
  }

  /** Keeps the changes after this index with their values, beyond the budget if necessary. Infinity keeps none. */
  keepAfter(index: number): void {
    this.keptAfter = index
    this.trim()
  }

  get changesMax(): number {
    return this.scale * changeLimits.changesMax
  }

  get entryChangesMax(): number {
    return this.scale * changeLimits.entryChangesMax
  }

  /** Sets the memory budget, and the factor of the limits of a shard with many slots (../scale.ts). */
  limit(bytesMax: number, bytesMin: number = changeLimits.bytesMin, scale = 1): void {
    this.scale = Math.min(scale, changeLimits.scaleMax)
    this.bytesMax = Math.min(this.scale * changeLimits.bytesMax, Math.max(bytesMin, Math.floor(bytesMax)))
    this.trim()
  }

  /** Lets the ring grow without ever being full. */
  unlimit(): void {
    this.bytesMax = Number.POSITIVE_INFINITY
  }

  /**
   * Returns a function that copies the next `count` changes to two empty rings, and returns true if none are left. To gain on the writers,
   * it copies one more for each change since its last call, up to `extraMax`. `halfOf` returns 0 or 1. This ring may record and trim
   * between the calls, but must not be reset.
   */
  divide(
    halves: readonly ChangeRing[],
    halfOf: (key: Bytes, database: number) => number,
  ): (count: number, extraMax?: number) => boolean {
    let at = 0
    let seen = this.next
    return (count, extraMax = 0) => {
      const { slots } = this
      const countMax = count + Math.min(extraMax, Math.max(0, this.next - seen))
      seen = this.next
      at = Math.max(at, this.first)
      for (const end = Math.min(this.next, at + countMax); at < end; at++) {
        const slot = at & slots.mask
        const database = databaseAt(slots.row, slot)
        const half = halves[halfOf(this.placingKey(slots.row.bytes(slot, keyOffset(database))!), database)]!
        if (half.size > half.slots.mask) half.grow()
        half.slots.take(slots, at, half.next++)
        half.addBytes(slots.get(slot, field.index), slots.get(slot, field.bytes), slots.header.length(slot))
      }
      for (const half of halves) half.trimLike(this)
      return at === this.next
    }
  }

  /** Drops what the parent of this half has dropped. A parent always keeps its latest change, with its value. */
  private trimLike(parent: ChangeRing): void {
    const precedes = (own: number, other: number) =>
      own < this.next &&
      (this.indexAt(own) - parent.indexAt(other) || this.numberAt(own) - parent.numberAt(other)) < 0
    while (precedes(this.first, parent.first)) this.dropFirst()
    while (precedes(this.valued, parent.valued)) this.dropValue()
  }

  /** Takes over a half that has all its changes from `parent.divide`, so that a watch can continue here. */
  inherit(parent: ChangeRing, half: ChangeRing): void {
    half.trimLike(parent)
    this.scale = parent.scale
    this.bytesMax = Math.min(parent.bytesMax, parent.scale * changeLimits.bytesMax)
    this.trimmedIndex = parent.trimmedIndex
    this.trimmed = [...parent.trimmed]
    this.lastGapIndex = parent.lastGapIndex
    this.lastGaps = [...parent.lastGaps]
    this.slots = half.slots
    this.first = half.first
    this.next = half.next
    this.valued = half.valued
    this.bytes = half.bytes
    this.valueBytes = half.valueBytes
    // A large latest entry cannot be trimmed, and would otherwise leave the ring full.
    Object.assign(this.entryBytes, half.entryBytes)
  }

  /** Returns the part of a change's key whose slot decides its shard. */
  protected placingKey(key: Bytes): Bytes {
    return key
  }

  // --- Recording -----------------------------------------------------------------------------------------------------

  /** Attributes the following changes to this entry. */
  startOperation(index: number, timeMs: number, isSweep: boolean, events = noEvents): void {
    const { entry } = this
    entry.index = index
    entry.timeMs = timeMs
    entry.isSweep = isSweep
    entry.events = events
    if (entry.changes > 0)
      for (let database = 0; database <= databaseMax; database++) this.counts[database] = 0
    entry.changes = 0
    this.isWithheld = false
  }

  /** Turns the changes of the current entry into gaps. */
  withhold(): void {
    this.isWithheld = true
  }

  /** Records that the ring lacks changes that this entry made to a database. */
  noteGap(database: number, index: number): void {
    this.lastGaps[database] = Math.max(this.lastGaps[database]!, index)
    this.lastGapIndex = Math.max(this.lastGapIndex, index)
  }

  /** Records a row write, or a deletion if `value` is null. `rows` is the state before the entry. */
  note(row: string, value: RowValue | null, rows: Pick<RowStore, 'get'>): void {
    if (namespaceOfRow(row) !== headerCode) {
      if (row === systemRows.flushed && !this.entry.isSweep) this.noteFlush(value)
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

  /** Like `note`, for a change that was held back. One with another revision starts the next step of the entry. */
  noteStep({ revision, row, value, events, old }: RowChange): void {
    const { entry, isWithheld, step } = this
    if (revision !== undefined && revision !== entry.index) this.startOperation(revision, entry.timeMs, false)
    this.isWithheld = isWithheld
    step.events = events
    step.old = old
    entry.events = step
    this.note(row, value, step)
  }

  /** A flush does not name its keys. Its row has the entry's revision for each database that the entry has flushed. */
  private noteFlush(value: RowValue | null): void {
    const { index } = this.entry
    for (let database = 0; value !== null && database <= databaseMax; database++)
      if (flushedBefore(bytesOf(value), database) >= index) this.noteGap(database, index)
  }

  protected add(
    row: string,
    kind: ChangeKind,
    type: ChangedType,
    timeMs: number,
    header: Bytes | null,
  ): void {
    const { entry } = this
    const database = databaseOfRow(row)
    if (this.isWithheld || this.counts[database]!++ >= this.entryChangesMax)
      this.noteGap(database, entry.index)
    else this.push(entry.index, entry.changes++, row, kind, type, timeMs, entry.events.of(row), header)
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
    const valueBytes = header === null ? 0 : header.length
    const bytes = changeBytes + row.length + events.length + valueBytes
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
    this.addBytes(index, bytes, valueBytes)
    if (this.bytes > this.bytesMax || this.next - this.first > this.changesMax) this.trim()
  }

  private addBytes(index: number, bytes: number, valueBytes: number): void {
    this.bytes += bytes
    this.valueBytes += valueBytes
    const { entryBytes } = this
    entryBytes.latest = bytes + (entryBytes.index === index ? entryBytes.latest : 0)
    entryBytes.largest = Math.max(entryBytes.largest, entryBytes.latest)
    entryBytes.index = index
  }

  private grow(): void {
    const slots = new Columns(2 * (this.slots.mask + 1))
    for (let at = this.first; at < this.next; at++) slots.take(this.slots, at)
    this.slots = slots
  }

  /** Evicts values before changes, because knowing that a key changed matters more than its new value. */
  private trim(): void {
    if (this.next === this.first) return
    const newest = this.indexAt(this.next - 1)
    const keptFrom = Math.min(newest, this.keptAfter + 1)
    while (this.bytes > this.bytesMax && this.indexAt(this.valued) < keptFrom) this.dropValue()
    // The values that wait for a listener must not displace the history.
    const bytesMax = this.bytesMax + (keptFrom < newest ? this.valueBytes : 0)
    while ((this.bytes > bytesMax || this.size > this.changesMax) && this.indexAt(this.first) < keptFrom)
      this.dropFirst()
    if (this.bytes <= bytesMax) this.entryBytes.largest = this.entryBytes.latest
  }

  private dropValue(): void {
    const { slots } = this
    const slot = this.valued++ & slots.mask
    const length = slots.header.length(slot)
    this.bytes -= length
    this.valueBytes -= length
    slots.set(slot, field.bytes, slots.get(slot, field.bytes) - length)
    slots.header.clear(slot)
  }

  private dropFirst(): void {
    const { slots } = this
    const slot = this.first++ & slots.mask
    this.bytes -= slots.get(slot, field.bytes)
    this.valueBytes -= slots.header.length(slot)
    this.trimmed[databaseAt(slots.row, slot)] = this.trimmedIndex = slots.get(slot, field.index)
    slots.row.clear(slot)
    slots.header.clear(slot)
    this.valued = Math.max(this.valued, this.first)
  }

  // --- Reading -------------------------------------------------------------------------------------------------------

  /**
   * Returns about `bytesMax` of changes after index `after`, which must not be before `startOf` the target. It returns whole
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

  private numberAt(sequence: number): number {
    return Math.floor(this.slots.get(sequence & this.slots.mask, field.kindAndType) / 256)
  }

  private changeAt(slot: number): Change {
    const { slots } = this
    const held = slots.header.bytes(slot)
    const kindAndType = slots.get(slot, field.kindAndType)
    const database = databaseAt(slots.row, slot)
    return {
      index: slots.get(slot, field.index),
      number: this.numberAt(slot),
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
