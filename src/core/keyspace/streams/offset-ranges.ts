import type { RowStore } from '../rows/row-store.ts'
import { endOf, numberKey, readNumber, readNumberKey, writeCount } from '../rows/rows.ts'

/** The offsets [from, to). */
export interface OffsetRange {
  readonly from: number
  readonly to: number
}

/**
 * A set of offsets, as ranges that neither overlap nor touch. A range is keyed by its end, so one forward step finds the
 * range at or after an offset.
 *
 * ```
 *  prefix to(8)  →  from(8)
 * ```
 */
export class OffsetRanges {
  private readonly rows: RowStore
  private readonly prefix: string

  constructor(rows: RowStore, prefix: string) {
    this.rows = rows
    this.prefix = prefix
  }

  /** Returns the first ranges that end after `offset`. */
  after(offset: number, countMax: number): OffsetRange[] {
    const found: OffsetRange[] = []
    for (const [row, bytes] of this.rows.range(this.rowOf(offset + 1), endOf(this.prefix))) {
      const range = { from: readNumber(bytes, 0), to: readNumberKey(row, this.prefix.length) }
      if (found.push(range) >= countMax) break
    }
    return found
  }

  covers({ from, to }: OffsetRange): boolean {
    const [found] = this.after(from, 1)
    return found !== undefined && found.from <= from && to <= found.to
  }

  /** Adds a range that no other follows directly. */
  append({ from, to }: OffsetRange): void {
    const previous = this.rows.get(this.rowOf(from))
    writeCount(this.rows, this.rowOf(to), previous === undefined ? from : readNumber(previous, 0))
    if (previous !== undefined) this.rows.delete(this.rowOf(from))
  }

  /** Adds a range that is either wholly new or wholly present, and returns whether it was new. */
  add({ from, to }: OffsetRange): boolean {
    const [next] = this.after(from, 1)
    if (next !== undefined && next.from < to) return false
    this.append({ from, to: next?.from === to ? next.to : to })
    return true
  }

  /** Removes a range that `after` has returned. */
  delete({ to }: OffsetRange): void {
    this.rows.delete(this.rowOf(to))
  }

  private rowOf(to: number): string {
    return this.prefix + numberKey(to)
  }
}
