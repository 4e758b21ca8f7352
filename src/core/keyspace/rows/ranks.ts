/**
 * Finds the row with a given rank, which is how the entries and pieces of feature level 9 draw. Everything else samples (lots.ts).
 *
 * A range is counted once, in blocks. The row with a rank depends only on the rows, so replicas agree whatever they have cached.
 */
import { firstWhere } from '../../../base/lib/bisect.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Cursor } from './cursor.ts'
import { endOf } from './rows.ts'

export const rankLimits = {
  blockRowsMin: 32,
  /** Blocks grow so that a range has about this many. */
  blocksMax: 8_192,
  blockBytesMax: 1024 * 1024,
  /** Even a store without other caches has this much for counts, or an archive would take one count per entry. */
  cacheBytesMin: 8 * 1024 * 1024,
} as const

/** A range is counted again when inserts have enlarged one of its blocks by this factor. */
const outgrownFactor = 64

type Range = (from: string, to: string) => Cursor

/** Invariant: its owner reports every insert and deletion in the range to `shift`. */
export class BlockCounts {
  /** The counts are still right, but no longer worth keeping. */
  isWorn = false
  /** The lowest key of each block. The first is the prefix. */
  private readonly starts: readonly string[]
  private readonly counts: number[]
  private readonly blockRows: number
  private writes = 0

  private constructor(starts: readonly string[], counts: number[], blockRows: number) {
    this.starts = starts
    this.counts = counts
    this.blockRows = blockRows
  }

  /** `size` is the expected number of rows. */
  static of(range: Range, prefix: string, size: number): BlockCounts {
    const { blockRowsMin, blocksMax, blockBytesMax } = rankLimits
    const blockRows = Math.max(blockRowsMin, Math.ceil(size / blocksMax))
    const starts = [prefix]
    const counts: number[] = []
    const rows = range(prefix, endOf(prefix))
    let [count, bytes] = [0, 0]
    for (let row = rows.next(); row !== null; row = rows.next()) {
      if (count >= blockRows || bytes >= blockBytesMax) {
        starts.push(row.key)
        counts.push(count)
        count = bytes = 0
      }
      count++
      bytes += row.valueLength
    }
    return new BlockCounts(starts, [...counts, count], blockRows)
  }

  /** Approximate. */
  get bytes(): number {
    return this.starts.reduce((sum, { length }) => sum + length + 40, 256)
  }

  copy(): BlockCounts {
    return new BlockCounts(this.starts, this.counts.slice(), this.blockRows)
  }

  /** A row was added (1), replaced (0) or removed (-1). */
  shift(key: string, by: number): void {
    const { starts, counts, blockRows } = this
    const block = firstWhere(1, starts.length, at => starts[at]! > key) - 1
    counts[block]! += by
    this.isWorn ||= counts[block]! > outgrownFactor * blockRows || ++this.writes > starts.length * blockRows
  }

  /** Returns null if there are too few rows. */
  rowAt(range: Range, rank: number): readonly [row: string, value: Bytes] | null {
    const { starts, counts } = this
    let block = 0
    let left = rank
    while (block < counts.length - 1 && left >= counts[block]!) left -= counts[block++]!
    const rows = range(starts[block]!, starts[block + 1] ?? endOf(starts[0]!))
    let row = rows.next()
    for (; left > 0 && row !== null; left--) row = rows.next()
    return row && [row.key, row.value]
  }
}
