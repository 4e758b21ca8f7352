/**
 * The set of configurations that a search has visited. A configuration is a row of 32-bit words:
 *
 *   | event | state | linearized: one bit per slot … | used: one counter per optional class … |
 *
 * Rows that differ only in `used` are comparable: the row that has used no more optional operations in any class can do
 * everything the other can. A row is therefore new only if no earlier row dominates it in this way. Without this rule,
 * each crashed operation would double the search.
 *
 * Each counter has a guard bit above it that is always 0, and no counter crosses a word boundary. All counters in a
 * word can then be compared at once: `b ≤ a` holds for each if and only if ((a | guards) − b) preserves every guard
 * bit.
 */

/** Approximate size of a block of rows, in words. */
const blockWords = 1 << 16

export class Configurations {
  /** Number of words in a row passed to `add`. */
  readonly width: number
  private readonly usedFrom: number
  private readonly guards: Int32Array
  /** The rows, each preceded by the index of the next row in its bucket. */
  private readonly blocks: Int32Array[] = []
  private readonly stride: number
  private readonly blockShift: number
  /** The index of each bucket's first row, or −1. */
  private buckets = new Int32Array(1024).fill(-1)
  private count = 0

  /** `guards` holds the guard bits for each word of counters. */
  constructor(slotWords: number, guards: Int32Array) {
    this.usedFrom = 2 + slotWords
    this.guards = guards
    this.width = this.usedFrom + guards.length
    this.stride = this.width + 1
    this.blockShift = Math.max(0, 31 - Math.clz32(Math.max(1, Math.floor(blockWords / this.stride))))
  }

  get size(): number {
    return this.count
  }

  get bytes(): number {
    return 4 * (this.buckets.length + this.blocks.length * (this.stride << this.blockShift))
  }

  /** Adds a row and returns its index, or returns −1 if an earlier row dominates it. */
  add(row: Int32Array): number {
    const bucket = this.hash(row, 0) & (this.buckets.length - 1)
    for (let number = this.buckets[bucket]!; number !== -1; ) {
      const block = this.blocks[number >> this.blockShift]!
      const at = this.indexOf(number)
      if (this.covers(block, at + 1, row)) return -1
      number = block[at]!
    }
    const number = this.count++
    if (number >> this.blockShift === this.blocks.length) {
      this.blocks.push(new Int32Array(this.stride << this.blockShift))
    }
    const block = this.blocks[number >> this.blockShift]!
    const at = this.indexOf(number)
    block[at] = this.buckets[bucket]!
    block.set(row, at + 1)
    this.buckets[bucket] = number
    if (this.count > this.buckets.length) this.grow()
    return number
  }

  /** Copies row `number` into `row`. */
  load(number: number, row: Int32Array): void {
    const block = this.blocks[number >> this.blockShift]!
    const at = this.indexOf(number) + 1
    for (let i = 0; i < this.width; i++) row[i] = block[at + i]!
  }

  private indexOf(number: number): number {
    return (number & ((1 << this.blockShift) - 1)) * this.stride
  }

  private covers(block: Int32Array, at: number, row: Int32Array): boolean {
    for (let i = 0; i < this.usedFrom; i++) if (block[at + i] !== row[i]) return false
    for (let i = 0; i < this.guards.length; i++) {
      const guards = this.guards[i]!
      const used = row[this.usedFrom + i]!
      if (((((used | guards) >>> 0) - block[at + this.usedFrom + i]!) & guards) !== guards) return false
    }
    return true
  }

  /** Hashes only the event, state and slot bits, so that comparable rows share a bucket. */
  private hash(words: Int32Array, at: number): number {
    let hash = 0x9e3779b9 | 0
    for (let i = 0; i < this.usedFrom; i++) {
      hash = Math.imul(hash ^ words[at + i]!, 0x85ebca6b)
      hash ^= hash >>> 15
    }
    return hash ^ (hash >>> 13)
  }

  private grow(): void {
    this.buckets = new Int32Array(2 * this.buckets.length).fill(-1)
    for (let number = 0; number < this.count; number++) {
      const block = this.blocks[number >> this.blockShift]!
      const at = this.indexOf(number)
      const bucket = this.hash(block, at + 1) & (this.buckets.length - 1)
      block[at] = this.buckets[bucket]!
      this.buckets[bucket] = number
    }
  }
}
