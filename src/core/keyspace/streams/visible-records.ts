/** The one filter that hides the records of aborted and open transactions. Every reader of a log passes it. */
import { Slices } from '../../../base/lib/slices.ts'
import type { OffsetRanges } from './offset-ranges.ts'

/** The offsets of a partition, in ascending order. None of them ever decreases. */
export interface PartitionRange {
  readonly start: number
  /**
   * `stable` without the aborted records directly before it, so a read below this offset always returns a record. All
   * protocols except Kafka report it as the end, and their clients need not know about transactions.
   */
  readonly visibleEnd: number
  /** The first offset of an open transaction, or `end`. */
  readonly stable: number
  /** The offset that the next record will get. */
  readonly end: number
}

/**
 * How a read treats open transactions: `committed` stops at the first, `uncommitted` returns their records, and `decided`
 * skips them, as if they had been aborted.
 */
export type Isolation = 'committed' | 'uncommitted' | 'decided'

export interface Page {
  /** Stored records (record.ts), starting at the requested offset. */
  readonly records: Slices
  /** The first offset of each item, or null if they are consecutive from the requested offset. */
  readonly offsets: readonly number[] | null
  /** Where to continue. It can advance even if there are no records. */
  readonly next: number
}

export const filterLimits = {
  /** The hidden ranges that one read passes. */
  skipsMax: 256,
} as const

/**
 * Reads the offsets [from, to) that are in none of the `hidden` sets. `readRun` reads consecutive offsets, at least one.
 * Ranges consist of whole batches, so a compressed batch never has a hidden part.
 */
export function readVisible(
  hidden: readonly OffsetRanges[],
  from: number,
  to: number,
  countMax: number,
  bytesMax: number,
  readRun: (from: number, to: number, bytesMax: number) => Page,
): Page {
  if (hidden.length === 0 && from < to) return readRun(from, Math.min(to, from + countMax), bytesMax)
  const heads = hidden.map(ranges => ranges.after(from, 1)[0])
  const records = new Slices()
  const offsets: number[] = []
  let next = from
  for (let skips = 0, countLeft = countMax; next < to; skips++) {
    const hiddenFrom = heads.reduce((least, head) => Math.min(least, head?.from ?? to), to)
    if (next < hiddenFrom) {
      if (countLeft <= 0) break
      const run = readRun(next, Math.min(hiddenFrom, next + countLeft), bytesMax - records.bytes)
      if (records.length > 0 && records.bytes + run.records.bytes > bytesMax) break
      if (next === from && (run.next < hiddenFrom || run.next === to)) return run
      records.addAll(run.records)
      for (let i = 0; i < run.records.length; i++) offsets.push(run.offsets?.[i] ?? next + i)
      countLeft = records.bytes < bytesMax ? countLeft - (run.next - next) : 0
      next = run.next
    }
    if (next < hiddenFrom || next === to || skips >= filterLimits.skipsMax) break
    const at = heads.findIndex(head => head?.from === hiddenFrom)
    next = Math.min(to, heads[at]!.to)
    heads[at] = hidden[at]!.after(next, 1)[0]
  }
  return { records, offsets, next }
}
