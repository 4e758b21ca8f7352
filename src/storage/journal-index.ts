/**
 * Where the entries of one replica's log lie in the journal's segments: 24 bytes an entry, side by side in one array.
 *
 * An entry that is known to exist but can't be read (its frame is rotten, or a copy of it is still to come in a replay)
 * is a *hole*. What is dropped or overwritten is released from its segment: a segment that nothing pins may go.
 */
import { BrokenInvariant } from '../lib/assert.ts'

const holeKey = 0
const keyLimit = 2 ** 24

/** An entry's words of 32 bits. The first two are its term; `place` is its segment's key × 256 + its kind. */
const word = { position: 2, length: 3, crc: 4, place: 5 } as const
const entryWords = 6

/** A segment's number in 24 bits, never that of a hole. Far fewer segments live at a time. */
export function segmentKey(segment: number): number {
  return 1 + (segment % (keyLimit - 1))
}

/** How many entries of all replicas lie in each segment. */
export class SegmentReferences {
  private readonly counts = new Map<number, number>()

  add(key: number, count: number): void {
    const sum = (this.counts.get(key) ?? 0) + count
    if (sum < 0) throw new BrokenInvariant(`journal: ${sum} entries in a segment`)
    if (sum === 0) this.counts.delete(key)
    else this.counts.set(key, sum)
  }

  count(key: number): number {
    return this.counts.get(key) ?? 0
  }
}

export class JournalIndex {
  /** Of the first entry; `first + length` is the next to come. */
  first: number
  length = 0
  readonly pins = new SegmentReferences()
  private readonly allPins: SegmentReferences
  /** The slot of the first entry: what is compacted leaves room at the front until it is half of it all. */
  private head = 0
  private capacity = 0
  private words = new Uint32Array(0)

  constructor(first: number, allPins: SegmentReferences) {
    this.first = first
    this.allPins = allPins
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
    return this.words[this.at(index) + word.place]! >>> 8
  }

  kindAt(index: number): number {
    return this.words[this.at(index) + word.place]! & 0xff
  }

  /** 0 where a hole hides it. */
  termAt(index: number): number {
    const at = this.at(index)
    // As a small integer. V8 may compute a boxed number here, and would box the term of every message and entry from then on.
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

  push(segment: number, kind: number, term: number, position: number, length: number, crc: number): void {
    this.grow()
    this.length++
    this.put(this.last, segmentKey(segment), kind, term, position, length, crc)
  }

  /** An entry of which at most the term is known. */
  pushHole(term = 0): void {
    this.grow()
    this.length++
    this.put(this.last, holeKey, 0, term, 0, 0, 0)
  }

  /** Tells that `index` lies elsewhere now: a copy. */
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

  makeHole(index: number): void {
    this.release(index, index + 1)
    this.put(index, holeKey, 0, this.termAt(index), 0, 0, 0)
  }

  /** Drops `index` and all after it. */
  truncate(index: number): void {
    const from = Math.max(index, this.first)
    if (from > this.last) return
    this.release(from, this.last + 1)
    this.length = from - this.first
  }

  /** Drops all up to `index`; the log goes on, or begins, after it. */
  compact(index: number): void {
    if (index >= this.last) {
      this.release(this.first, this.last + 1)
      this.first = index + 1
      this.length = 0
      this.head = 0
      return
    }
    if (index < this.first) return
    this.release(this.first, index + 1)
    this.length -= index + 1 - this.first
    this.head += index + 1 - this.first
    this.first = index + 1
    if (this.head > this.capacity / 2) this.moveToFront()
  }

  /** Where the entry's words begin. */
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
    words[at + word.place] = key * 256 + kind
    this.count(key, 1)
  }

  private release(from: number, to: number): void {
    for (let index = from; index < to; ) {
      const key = this.keyAt(index)
      const start = index
      while (index < to && this.keyAt(index) === key) index++
      this.count(key, start - index)
    }
  }

  private count(key: number, change: number): void {
    if (key === holeKey) return
    this.pins.add(key, change)
    this.allPins.add(key, change)
  }

  private moveToFront(): void {
    this.words.copyWithin(0, this.head * entryWords, (this.head + this.length) * entryWords)
    this.head = 0
  }

  private grow(): void {
    if (this.head + this.length < this.capacity) return
    if (this.head > this.capacity / 4) {
      this.moveToFront()
      return
    }
    const kept = this.words.subarray(this.head * entryWords)
    this.capacity = Math.max(16, this.capacity * 2)
    this.words = new Uint32Array(this.capacity * entryWords)
    this.words.set(kept)
    this.head = 0
  }
}
