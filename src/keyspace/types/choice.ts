import type { Bytes } from '../../lib/bytes.ts'
import type { Random } from '../../lib/prng.ts'
import type { RowStore } from '../rows/row-store.ts'
import { endOf } from '../rows/rows.ts'

/** Rows that a random choice visits before it takes what it has. */
const probesMax = 500
/** Rows behind the place that was found, of which one is taken. */
const neighboursMax = 64
/** A collection of so many elements is read whole, and each has the same chance. */
const fairMax = 1_000

/**
 * A place among the rows below `start`, found byte by byte: each is taken from those that names go on with there. Every
 * row can be met, one with few neighbours more often. (A fair choice needs a count over all names, which every write
 * would pay for.)
 */
export function randomPlace(rows: RowStore, start: string, random: Random): string {
  let probes = 0
  let place = start
  while (probes < probesMax) {
    const next: string[] = []
    const end = endOf(place)
    for (let from = place; from < end && probes < probesMax; probes++) {
      const row = firstRow(rows, from, end)
      if (row === undefined) break
      if (row.length === place.length) {
        next.push('')
        from = `${place}\0`
        continue
      }
      next.push(row[place.length]!)
      from = endOf(row.slice(0, place.length + 1))
    }
    const chosen = next[random.below(Math.max(1, next.length))]
    if (chosen === undefined || chosen === '') return place
    place += chosen
  }
  return place
}

function firstRow(rows: RowStore, from: string, to: string): string | undefined {
  for (const [row] of rows.range(from, to)) return row
  return undefined
}

export interface Choice {
  readonly count: number
  /** The same one may come again. */
  readonly mayRepeat: boolean
}

type Row = readonly [row: string, value: Bytes]

/**
 * Random rows below `prefix`, of which there are `size`; without repeats no more than there are. `isLive` says which count.
 */
export function chooseRows(
  rows: RowStore,
  prefix: string,
  size: number,
  { count, mayRepeat }: Choice,
  isLive: (value: Bytes) => boolean,
  random: Random,
): Row[] {
  if (count === 0) return []
  const isWhole = size <= fairMax || (!mayRepeat && 4 * count >= size)
  if (isWhole) {
    const all = [...rows.range(prefix, endOf(prefix))].filter(([, value]) => isLive(value))
    if (all.length === 0) return []
    if (mayRepeat) return Array.from({ length: count }, () => all[random.below(all.length)]!)
    return shuffled(all, count, random)
  }
  const chosen = new Map<string, Row>()
  const found: Row[] = []
  // Some places come again and again, and behind some all is expired: what is missing after many tries is taken in order.
  for (let tries = 0; found.length < count && tries < 8 * count; tries++) {
    const near = neighbours(rows, randomPlace(rows, prefix, random), prefix, isLive)
    if (near.length === 0) continue
    const row = near[random.below(near.length)]!
    if (!mayRepeat && chosen.has(row[0])) continue
    chosen.set(row[0], row)
    found.push(row)
  }
  if (found.length < count)
    for (const row of rows.range(prefix, endOf(prefix))) {
      if (found.length === count) break
      if (isLive(row[1]) && (mayRepeat || !chosen.has(row[0]))) found.push(row)
    }
  return found
}

/** The live rows at and behind a place; none where the end is near. */
function neighbours(rows: RowStore, place: string, prefix: string, isLive: (value: Bytes) => boolean): Row[] {
  const found: Row[] = []
  for (const row of rows.range(place, endOf(prefix))) {
    if (isLive(row[1])) found.push(row)
    if (found.length >= neighboursMax) break
  }
  return found
}

/** `count` of them, in random order (Fisher and Yates, begun from the front and left early). */
export function shuffled<Item>(items: Item[], count: number, random: Random): Item[] {
  const taken = Math.min(count, items.length)
  for (let i = 0; i < taken; i++) {
    const other = i + random.below(items.length - i)
    const item = items[i]!
    items[i] = items[other]!
    items[other] = item
  }
  return items.slice(0, taken)
}
