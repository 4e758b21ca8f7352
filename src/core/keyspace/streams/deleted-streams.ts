/**
 * The streams that a shard knows to be deleted. IDs are never reused, so the set only grows. It is the union of two parts:
 *
 *     'c' gone to(8)   →  from(8)          the IDs in [from, to)
 *     'c' streams      →  next(8) id(8) …  the IDs below `next`, except those listed in ascending order
 *
 * The ranges neither overlap nor touch, so there is at most one more of them than there are live streams, and a deletion changes
 * at most two. The list is the only part below the feature level `droppedRanges`.
 */
import { firstWhere } from '../../../base/lib/bisect.ts'
import type { Keys } from '../keys.ts'
import {
  endOf,
  numberKey,
  readNumber,
  readNumberKey,
  systemRows,
  writeCount,
  writeNumber,
} from '../rows/rows.ts'

/** The stream IDs in [from, to). */
export type IdRange = readonly [from: number, to: number]

/** The deleted streams: all IDs below `next` except those in `alive`. */
export interface GoneStreams {
  readonly next: number
  /** Ascending. */
  readonly alive: readonly number[]
}

export class DeletedStreams {
  private readonly keys: Keys

  constructor(keys: Keys) {
    this.keys = keys
  }

  has(stream: number): boolean {
    for (const [from] of this.endingFrom(stream + 1)) {
      if (from <= stream) return true
      break
    }
    const list = this.keys.rows.get(systemRows.streams)
    if (list === undefined || stream >= readNumber(list, 0)) return false
    const count = list.length / 8
    const at = firstWhere(1, count, each => readNumber(list, 8 * each) >= stream)
    return at === count || readNumber(list, 8 * at) !== stream
  }

  add([from, to]: IdRange): void {
    const touched: IdRange[] = []
    for (const range of this.endingFrom(from)) {
      if (range[0] > to) break
      if (range[0] <= from && range[1] >= to) return
      touched.push(range)
    }
    const { rows } = this.keys
    for (const [, end] of touched) rows.delete(rangeRow(end))
    writeCount(
      rows,
      rangeRow(Math.max(to, touched.at(-1)?.[1] ?? to)),
      Math.min(from, touched[0]?.[0] ?? from),
    )
  }

  /** Both parts as ascending ranges that do not overlap. */
  ranges(): IdRange[] {
    const stored = [...this.endingFrom(0)]
    return [...stored, ...without(rangesOf(this.list()), stored)].sort(([a], [b]) => a - b)
  }

  list(): GoneStreams {
    const bytes = this.keys.rows.get(systemRows.streams)
    if (bytes === undefined) return { next: 1, alive: [] }
    const alive = Array.from({ length: bytes.length / 8 - 1 }, (_, i) => readNumber(bytes, 8 * (i + 1)))
    return { next: readNumber(bytes, 0), alive }
  }

  /** The caller's view of the catalog may be stale, so it is merged with the list. Returns null if that changes nothing. */
  addToList(reported: GoneStreams): GoneStreams | null {
    const known = this.list()
    const [longer, shorter] = known.next > reported.next ? [known, reported] : [reported, known]
    const { next } = longer
    const alive = [...new Set(longer.alive.filter(id => id < next && !isGone(shorter, id)))]
    if (next === known.next && alive.length === known.alive.length) return null
    const bytes = new Uint8Array(8 + 8 * alive.length)
    for (const [i, id] of [next, ...alive].entries()) writeNumber(bytes, 8 * i, id)
    this.keys.rows.put(systemRows.streams, bytes)
    return { next, alive }
  }

  private *endingFrom(end: number): Generator<IdRange> {
    for (const [row, bytes] of this.keys.rows.range(rangeRow(end), endOf(systemRows.gone)))
      yield [readNumber(bytes, 0), readNumberKey(row, systemRows.gone.length)]
  }
}

const rangeRow = (to: number) => systemRows.gone + numberKey(to)

export function isGone({ next, alive }: GoneStreams, stream: number): boolean {
  return stream < next && alive[firstWhere(0, alive.length, at => alive[at]! >= stream)] !== stream
}

export function rangesOf({ next, alive }: GoneStreams): IdRange[] {
  const ranges: IdRange[] = []
  let from = 1
  for (const id of [...alive, next]) {
    const to = Math.min(id, next)
    if (to > from) ranges.push([from, to])
    from = id + 1
  }
  return ranges
}

/** Returns the parts of `ranges` that `others` do not cover. Each must be ascending, without overlaps. */
export function without(ranges: readonly IdRange[], others: readonly IdRange[]): IdRange[] {
  const left: IdRange[] = []
  let at = 0
  for (let [from, to] of ranges) {
    for (; from < to && at < others.length && others[at]![0] < to; at++) {
      const [start, end] = others[at]!
      if (start > from) left.push([from, start])
      from = Math.max(from, end)
      // It may cover part of the next range too.
      if (end > to) break
    }
    if (from < to) left.push([from, to])
  }
  return left
}

/** The inverse of `flat`. */
export function rangesIn(bounds: readonly number[]): IdRange[] {
  return Array.from({ length: bounds.length / 2 }, (_, i) => [bounds[2 * i]!, bounds[2 * i + 1]!])
}
