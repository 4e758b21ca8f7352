import { assert } from '../../../base/lib/assert.ts'
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { pack, unpack } from '../../../base/lib/packed.ts'
import { checkGrowth, type Keys } from '../keys.ts'
import { limits } from '../limits.ts'
import { CountedTree, type Entry } from '../rows/counted-tree.ts'
import { Overlay } from '../rows/overlay.ts'
import { emptyRow, numberKey, prefixes, type StreamHeader } from '../rows/rows.ts'
import { type EntryId, maxId, minId } from './ids.ts'

/**
 * A key of Redis's stream type. Each entry is a row, and a counted tree (rows/counted-tree.ts) orders the IDs. The tree
 * provides what a row store cannot: reading backward, and counting a range without visiting it.
 *
 * ```
 *  'y' generation(12) part(8) id(16)    an entry's fields and values, packed
 *  'n' generation(12) part(8) node(8)   a node of the tree
 *  'z' generation(12) part(8) …         consumer groups, see group.ts
 * ```
 * The entries form one *part* of the stream's generation, and each group forms another. A part of any size is deleted
 * with one garbage row, like a whole collection. No row's value contains the generation, so the rows can be moved to
 * another one (commands/transactions/transfer.ts).
 *
 * A large trim only raises `trimmed`, which hides that many IDs at the front of the tree until the sweep removes them.
 * Invariant: `trimmed` is 0 in an empty stream. Hidden IDs are therefore always below a visible one, which XSETID cannot
 * go back past, so a new entry never collides with a hidden one.
 *
 * An instance serves one command. Nothing is stored until `save`.
 */
export interface StreamEntry {
  readonly id: EntryId
  /** Fields and values, alternating. */
  readonly fields: readonly Bytes[]
}

/** The number of IDs that are taken from the tree at once. */
const pageIds = 256

export class Stream {
  readonly keys: Keys
  readonly name: string
  readonly header: StreamHeader
  private tree: CountedTree

  constructor(keys: Keys, name: string, header: StreamHeader) {
    this.keys = keys
    this.name = name
    this.header = header
    this.tree = this.openTree()
  }

  /** Throws WRONG_TYPE. */
  static find(keys: Keys, key: Bytes): Stream | undefined {
    const name = toLatin1(key)
    const header = keys.findTyped(name, 'stream')
    return header && new Stream(keys, name, header)
  }

  /** Throws WRONG_TYPE. */
  static findOrCreate(keys: Keys, key: Bytes): Stream {
    const name = toLatin1(key)
    return new Stream(
      keys,
      name,
      keys.findOrCreate(name, 'stream', () => emptyStream(keys.birth())),
    )
  }

  private openTree(): CountedTree {
    return new CountedTree(this.keys.rows, this.header.entries, why => this.keys.damaged(this.name, why))
  }

  /** Returns something that the stream's other rows refer to. Throws DAMAGED_KEY. */
  required<Found>(found: Found | undefined, what: string): Found {
    if (found === undefined) throw this.keys.damaged(this.name, `${what} is missing`)
    return found
  }

  /** Decodes one of the stream's rows. Throws DAMAGED_KEY. */
  decode<Decoded>(bytes: Bytes, decode: (bytes: Bytes) => Decoded): Decoded {
    try {
      return decode(bytes)
    } catch (error) {
      throw error instanceof Malformed
        ? this.keys.damaged(this.name, 'one of its rows cannot be decoded')
        : error
    }
  }

  /** Every change must be saved, so that the key's revision covers its groups too. `events` are its notifications. */
  save(events: string): void {
    const { keys, header } = this
    this.flush()
    keys.store(this.name, header, header.expiresAtMs, keys.revision, events)
  }

  flush(): void {
    this.tree.flush()
  }

  /** Returns the prefix of a part's rows, without the namespace. */
  partOf(number: number): string {
    return this.header.generation + numberKey(number)
  }

  /** Leaves the rows of a part to the sweep. */
  dropPart(part: string): void {
    this.keys.rows.put(prefixes.garbage + part, emptyRow)
  }

  // --- Reading --------------------------------------------------------------------------------------------------------

  get firstId(): EntryId | null {
    return this.header.length === 0 ? null : this.idAt(0)
  }

  /** The ID of the newest entry that still exists. */
  get topId(): EntryId | null {
    return this.header.length === 0 ? null : this.idAt(this.header.length - 1)
  }

  private idAt(index: number): EntryId {
    const rank = this.header.trimmed + index
    return this.required(this.tree.slice(rank, rank + 1)[0], 'an entry').member
  }

  /** Counts the entries with a lower ID. */
  countBefore(id: EntryId): number {
    return Math.max(0, this.tree.countBefore({ score: 0, member: id }) - this.header.trimmed)
  }

  /** Counts the entries with this ID or a lower one. */
  countThrough(id: EntryId): number {
    return id === maxId ? this.header.length : this.countBefore(`${id}\0`)
  }

  countAfter(id: EntryId): number {
    return this.header.length - this.countThrough(id)
  }

  find(id: EntryId): StreamEntry | undefined {
    const bytes = this.isHidden(id) ? undefined : this.keys.rows.get(this.rowOf(id))
    return bytes && { id, fields: this.decode(bytes, unpack) }
  }

  has(id: EntryId): boolean {
    return !this.isHidden(id) && this.keys.rows.get(this.rowOf(id), true) !== undefined
  }

  private isHidden(id: EntryId): boolean {
    return this.header.trimmed > 0 && id < this.idAt(0)
  }

  /** Lazily yields the entries with indexes in [from, to), where the oldest entry has index 0. */
  *entries(from: number, to: number, isReversed = false): Generator<StreamEntry> {
    const { trimmed } = this.header
    for (let done = 0; done < to - from; done += pageIds) {
      const size = Math.min(pageIds, to - from - done)
      const rank = trimmed + (isReversed ? to - done - size : from + done)
      const page = this.tree.slice(rank, rank + size)
      for (const { member: id } of isReversed ? page.reverse() : page)
        yield {
          id,
          fields: this.decode(this.required(this.keys.rows.get(this.rowOf(id)), 'an entry'), unpack),
        }
    }
  }

  private rowOf(id: EntryId): string {
    return prefixes.streamEntry + this.header.entries.generation + id
  }

  // --- Writing --------------------------------------------------------------------------------------------------------

  /** The ID must be above `lastId`. Throws OVERLOADED. */
  append({ id, fields }: StreamEntry): void {
    const { header } = this
    assert(id > header.lastId, 'stream IDs increase')
    checkGrowth(header, 1)
    this.keys.rows.put(this.rowOf(id), pack(fields).bytes)
    this.tree.insert({ score: 0, member: id }, true)
    header.length++
    header.entriesAdded = Math.min(header.entriesAdded + 1, Number.MAX_SAFE_INTEGER)
    header.lastId = id
  }

  /** Returns false if there is no such entry. */
  delete(id: EntryId): boolean {
    const { header } = this
    if (!this.has(id)) return false
    if (header.length === 1 && header.trimmed > 0) this.dropEntries()
    else {
      this.erase(id)
      header.length--
    }
    if (id > header.maxDeletedId) header.maxDeletedId = id
    return true
  }

  /** Removes the oldest `count` entries. The cost is bounded however many they are. */
  trim(count: number): void {
    const { header } = this
    if (header.trimmed === 0 && count <= limits.sweepRowsMax) {
      for (const { member } of this.tree.slice(0, count)) this.erase(member)
      header.length -= count
    } else if (count === header.length) this.dropEntries()
    else {
      header.trimmed += count
      header.length -= count
      this.keys.rows.put(prefixes.garbage + header.generation, fromLatin1(this.name))
    }
  }

  private erase(id: EntryId): void {
    this.keys.rows.delete(this.rowOf(id))
    this.tree.remove({ score: 0, member: id })
  }

  private dropEntries(): void {
    const { header } = this
    this.dropPart(header.entries.generation)
    header.entries = { generation: this.partOf(header.nextPart++), root: 0, nextNode: 1 }
    header.length = header.trimmed = 0
    this.tree = this.openTree()
  }

  /** Removes up to `rowsMax` hidden entries and returns how many. Readers see no change, so the revision stays. */
  sweep(rowsMax: number): number {
    const { header } = this
    const hidden = this.takeHidden(Math.min(rowsMax, header.trimmed))
    if (hidden.length === 0) return 0
    header.trimmed -= hidden.length
    this.keys.store(this.name, header, header.expiresAtMs, header.revision)
    return hidden.length
  }

  /** A damaged stream keeps its hidden entries, because a sweep that failed would be repeated forever. */
  private takeHidden(count: number): readonly Entry[] {
    // The tree's deletions are held back until it has proved intact.
    const rows = new Overlay(this.keys.rows)
    const damage = new Error('the tree is damaged')
    const tree = new CountedTree(rows, this.header.entries, () => damage)
    try {
      const hidden = tree.slice(0, count)
      for (const entry of hidden) {
        rows.delete(this.rowOf(entry.member))
        tree.remove(entry)
      }
      tree.flush()
      rows.commit()
      return hidden
    } catch (error) {
      if (error !== damage) throw error
      return []
    }
  }
}

/** Part 0 is the list of groups, and the entries start in part 1. */
export function emptyStream(generation: string): StreamHeader {
  return {
    type: 'stream',
    revision: 0,
    expiresAtMs: null,
    generation,
    entries: { generation: generation + numberKey(1), root: 0, nextNode: 1 },
    nextPart: 2,
    length: 0,
    trimmed: 0,
    groups: 0,
    entriesAdded: 0,
    lastId: minId,
    maxDeletedId: minId,
  }
}
