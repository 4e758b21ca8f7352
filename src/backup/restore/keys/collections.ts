import { firstWhere } from '../../../lib/bisect.ts'

/**
 * Numbers the collections of one shard in the order of their generations, and maps each to its new shard. It takes about
 * 20 bytes per collection, a tenth of what a Map would.
 */
export class Collections {
  /** Two numbers per collection: its revision, and then its birth, database and new shard. */
  private entries = new Float64Array(1_024)
  private order = new Uint32Array(0)
  private count = 0

  add(revision: number, birth: number, database: number, shard: number): void {
    if (2 * this.count === this.entries.length) {
      const grown = new Float64Array(2 * this.entries.length)
      grown.set(this.entries)
      this.entries = grown
    }
    this.entries[2 * this.count] = revision
    this.entries[2 * this.count++ + 1] = restOf(birth, database) + shard
  }

  /** Ends the additions. */
  sort(): void {
    const { entries } = this
    this.order = Uint32Array.from({ length: this.count }, (_, i) => i).sort(
      (a, b) => entries[2 * a]! - entries[2 * b]! || entries[2 * a + 1]! - entries[2 * b + 1]!,
    )
  }

  /** Returns the collection's number, or -1. */
  find(revision: number, birth: number, database: number): number {
    const { entries, order, count } = this
    const rest = restOf(birth, database)
    const difference = (i: number) =>
      entries[2 * order[i]!]! - revision || entries[2 * order[i]! + 1]! - this.shardOf(i) - rest
    const number = firstWhere(0, count, i => difference(i) >= 0)
    return number < count && difference(number) === 0 ? number : -1
  }

  /** Whether two keys claim the collection's generation, which only damage can cause. */
  isShared(number: number): boolean {
    const { entries, order } = this
    const [own, next] = [2 * order[number]!, 2 * (order[number + 1] ?? -1)]
    return entries[own] === entries[next] && Math.abs(entries[own + 1]! - entries[next + 1]!) < shardsMax
  }

  shardOf(number: number): number {
    return this.entries[2 * this.order[number]! + 1]! % shardsMax
  }
}

const shardsMax = 2 ** 12
/** The gap keeps the entries of different generations at least `shardsMax` apart. */
const restOf = (birth: number, database: number) => (birth * 16 + database) * 2 * shardsMax
