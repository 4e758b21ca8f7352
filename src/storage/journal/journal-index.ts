/**
 * Maps one replica's log indexes to their locations in the journal, with 24 bytes per entry in a single array.
 *
 * A *hole* is an entry that is known to exist but is unreadable: its frame is corrupt, or replay has not reached its
 * copy yet. A dropped or overwritten entry releases its segment, and a segment without references can be freed.
 */
import { BrokenInvariant } from '../../base/lib/assert.ts'

const holeKey = 0
const keyLimit = 2 ** 24

/** An entry's 32-bit words. The first two hold its term, and `location` is its segment key × 256 + its kind. */
const word = { position: 2, length: 3, crc: 4, location: 5 } as const
const entryWords = 6
/** `bytesAfter` remembers the size of each aligned block of this many entries. */
const blockEntries = 1024
/** An array of up to this many entries is never shrunk. */
const retainedCapacity = 32 * 1024

/** Reduces a segment number to 24 bits, avoiding the hole key. Far fewer segments exist at any time. */
export function segmentKey(segment: number): number {
  return 1 + (segment % (keyLimit - 1))
}

/** Counts the live entries in each segment. */
export class SegmentReferences {
  private readonly counts = new Map<number, number>()
  /** The latest segment, which nearly all changes concern. Its count replaces the one in the map. */
  private latestKey = holeKey
  private latestCount = 0

  add(key: number, count: number): void {
    if (key !== this.latestKey) {
      if (this.latestCount === 0) this.counts.delete(this.latestKey)
      else this.counts.set(this.latestKey, this.latestCount)
      this.latestCount = this.count(key)
      this.latestKey = key
    }
    const sum = this.latestCount + count
    if (sum < 0) throw new BrokenInvariant(`journal: ${sum} entries in a segment`)
    this.latestCount = sum
  }

  count(key: number): number {
    return key === this.latestKey ? this.latestCount : (this.counts.get(key) ?? 0)
  }
}

export class JournalIndex {
  /** The index of the first entry. The next entry gets `first + length`. */
  first: number
  length = 0
  readonly references = new SegmentReferences()
  private readonly allReferences: SegmentReferences
  /** The slot of the first entry. Compaction leaves unused slots in front, up to half of the capacity. */
  private head = 0
  private capacity = 0
  private words = new Uint32Array(0)
  /** By block number. Only complete blocks are here, so appending does not change them. */
  private readonly blockBytes = new Map<number, number>()

  constructor(first: number, allReferences: SegmentReferences) {
    this.first = first
    this.allReferences = allReferences
  }

  get last(): number {
    return this.first + this.length - 1
  }

  has(index: number): boolean {
    return index >= this.first && index < this.first + this.length
  }

  isHole(index: number): boolean {
    return this.keyAt(index) === holeKey
  }

  keyAt(index: number): number {
    return this.words[this.at(index) + word.location]! >>> 8
  }

  kindAt(index: number): number {
    return this.words[this.at(index) + word.location]! & 0xff
  }

  /** Returns 0 for a hole whose term is unknown. */
  termAt(index: number): number {
    const at = this.at(index)
    // Math.trunc yields a small integer. A heap number here would make V8 box the term of every message and entry.
    return Math.trunc(this.words[at]! + this.words[at + 1]! * 2 ** 32)
  }

  positionAt(index: number): number {
    return this.words[this.at(index) + word.position]!
  }

  lengthAt(index: number): number {
    return this.words[this.at(index) + word.length]!
  }

  crcAt(index: number): number {
    return this.words[this.at(index) + word.crc]!
  }

  /** The total size of the entries after `index`. */
  bytesAfter(index: number): number {
    let bytes = 0
    for (let from = Math.max(index + 1, this.first); from <= this.last; ) {
      const block = Math.floor(from / blockEntries)
      const to = Math.min((block + 1) * blockEntries, this.last + 1)
      const isComplete = to - from === blockEntries
      const sum = (isComplete ? this.blockBytes.get(block) : undefined) ?? this.bytesWithin(from, to)
      if (isComplete) this.blockBytes.set(block, sum)
      bytes += sum
      from = to
    }
    return bytes
  }

  private bytesWithin(from: number, to: number): number {
    let bytes = 0
    for (let index = from; index < to; index++) bytes += this.lengthAt(index)
    return bytes
  }

  push(segment: number, kind: number, term: number, position: number, length: number, crc: number): void {
    this.grow()
    this.length++
    this.put(this.last, segmentKey(segment), kind, term, position, length, crc)
  }

  /** Appends a hole, with its term if known. */
  pushHole(term = 0): void {
    this.grow()
    this.length++
    this.put(this.last, holeKey, 0, term, 0, 0, 0)
  }

  /** Points `index` at its copy. */
  replace(
    index: number,
    segment: number,
    kind: number,
    term: number,
    position: number,
    length: number,
    crc: number,
  ): void {
    this.release(index, index + 1)
    this.put(index, segmentKey(segment), kind, term, position, length, crc)
  }

  punchHole(index: number): void {
    this.release(index, index + 1)
    this.put(index, holeKey, 0, this.termAt(index), 0, 0, 0)
  }

  /** Drops the entries from `index` on. */
  truncate(index: number): void {
    const from = Math.max(index, this.first)
    if (from > this.last) return
    this.release(from, this.last + 1)
    this.length = from - this.first
  }

  /** Drops the entries up to `index`. The log then starts after it. */
  compact(index: number): void {
    if (index >= this.last) {
      this.release(this.first, this.last + 1)
      this.first = index + 1
      this.length = 0
      this.head = 0
    } else if (index >= this.first) {
      this.release(this.first, index + 1)
      this.length -= index + 1 - this.first
      this.head += index + 1 - this.first
      this.first = index + 1
    }
    // A log that was retained for an absent member may have had millions of entries.
    if (this.capacity > retainedCapacity && this.length < this.capacity / 16) this.resize(4 * this.length)
    else if (this.head > this.capacity / 2) this.moveToFront()
  }

  /** The position of the entry's first word. */
  private at(index: number): number {
    if (!this.has(index))
      throw new BrokenInvariant(`journal: index ${index} outside [${this.first}, ${this.last}]`)
    return (this.head + index - this.first) * entryWords
  }

  private put(
    index: number,
    key: number,
    kind: number,
    term: number,
    position: number,
    length: number,
    crc: number,
  ): void {
    const { words } = this
    const at = this.at(index)
    words[at] = term
    words[at + 1] = term / 2 ** 32
    words[at + word.position] = position
    words[at + word.length] = length
    words[at + word.crc] = crc
    words[at + word.location] = key * 256 + kind
    this.count(key, 1)
  }

  /** Precedes every change to existing entries. */
  private release(from: number, to: number): void {
    if (this.blockBytes.size > 0)
      for (let block = Math.floor(from / blockEntries); block * blockEntries < to; block++)
        this.blockBytes.delete(block)
    for (let index = from; index < to; ) {
      const key = this.keyAt(index)
      const start = index
      while (index < to && this.keyAt(index) === key) index++
      this.count(key, start - index)
    }
  }

  private count(key: number, change: number): void {
    if (key === holeKey) return
    this.references.add(key, change)
    this.allReferences.add(key, change)
  }

  private moveToFront(): void {
    this.words.copyWithin(0, this.head * entryWords, (this.head + this.length) * entryWords)
    this.head = 0
  }

  private grow(): void {
    if (this.head + this.length < this.capacity) return
    if (this.head > this.capacity / 4) this.moveToFront()
    else this.resize(2 * this.capacity)
  }

  private resize(capacity: number): void {
    const retained = this.words.subarray(this.head * entryWords, (this.head + this.length) * entryWords)
    this.capacity = Math.max(16, capacity)
    this.words = new Uint32Array(this.capacity * entryWords)
    this.words.set(retained)
    this.head = 0
  }
}
