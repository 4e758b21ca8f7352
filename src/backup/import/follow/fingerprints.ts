import { randomInt } from 'node:crypto'
import { mixedBits } from '../../../base/lib/hashes.ts'

const slotsMin = 1_024

/** A set of names in 11 to 22 bytes each. It takes a new name for one of a million others with a probability of 10^-13. */
export class Fingerprints {
  size = 0
  /** A hash table with linear probing. A slot has two 32-bit hashes, of which the second is odd unless the slot is empty. */
  private table = new Int32Array(2 * slotsMin)
  private readonly seeds = [randomInt(2 ** 31), randomInt(2 ** 31)] as const

  has(name: Buffer, database = 0): boolean {
    return this.table[this.find(...this.hashesOf(name, database)) + 1] !== 0
  }

  add(name: Buffer, database = 0): void {
    this.put(...this.hashesOf(name, database))
    if (8 * this.size <= 3 * this.table.length) return
    const old = this.table
    this.table = new Int32Array(2 * old.length)
    this.size = 0
    for (let at = 0; at < old.length; at += 2) if (old[at + 1] !== 0) this.put(old[at]!, old[at + 1]!)
  }

  delete(name: Buffer, database = 0): void {
    const { table } = this
    const first = this.find(...this.hashesOf(name, database))
    // The following slots are filled again, so that no search ends at the gap.
    for (let at = first; table[at + 1] !== 0; at = (at + 2) % table.length) {
      const second = table[at + 1]!
      table[at + 1] = 0
      this.size--
      if (at !== first) this.put(table[at]!, second)
    }
  }

  private put(first: number, second: number): void {
    const at = this.find(first, second)
    if (this.table[at + 1] === 0) this.size++
    this.table[at] = first
    this.table[at + 1] = second
  }

  /** Returns the slot with these hashes, or the empty one where they belong. */
  private find(first: number, second: number): number {
    const { table } = this
    let at = (first << 1) & (table.length - 1)
    while (table[at + 1] !== 0 && (table[at] !== first || table[at + 1] !== second))
      at = (at + 2) % table.length
    return at
  }

  private hashesOf(name: Buffer, database: number): [number, number] {
    let [first, second] = [mixedBits(this.seeds[0] + database), this.seeds[1]]
    for (let i = 0; i < name.length; i++) {
      first = mixedBits(first ^ name[i]!)
      second = mixedBits(second + first)
    }
    return [first, second | 1]
  }
}
