import { featureLevels } from '../../feature-levels.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { Random } from '../../lib/prng.ts'
import type { Keys } from '../keys.ts'
import type { RowStore } from '../rows/row-store.ts'
import { endOf } from '../rows/rows.ts'

/** The most rows that one random descent visits. */
const probesMax = 500
/** The number of rows after a random position from which one is picked. */
const neighborsMax = 64
/** A collection up to this size is read in full, so that the choice is uniform. */
const fairMax = 1_000

/**
 * Picks a random position among the rows with the prefix `start`. It descends byte by byte, choosing among the bytes
 * that occur at each depth. Every row is reachable, but rows with few neighbors are more likely. A uniform choice would
 * need an index of counts, which would slow down every write.
 */
export function randomPosition(rows: RowStore, start: string, random: Random): string {
  let probes = 0
  let location = start
  while (probes < probesMax) {
    const next: string[] = []
    const end = endOf(location)
    for (let from = location; from < end && probes < probesMax; probes++) {
      const row = rows.range(from, end).next()?.key
      if (row === undefined) break
      if (row.length === location.length) {
        next.push('')
        from = `${location}\0`
        continue
      }
      next.push(row[location.length]!)
      from = endOf(row.slice(0, location.length + 1))
    }
    const chosen = next[random.below(Math.max(1, next.length))]
    if (chosen === undefined || chosen === '') return location
    location += chosen
  }
  return location
}

export interface Choice {
  readonly count: number
  /** The same element may be chosen more than once. */
  readonly mayRepeat: boolean
}

/** Chooses uniformly among the indexes below `size`. */
export function chooseIndexes(size: number, { count, mayRepeat }: Choice, random: Random): number[] {
  if (size === 0) return []
  if (mayRepeat) return Array.from({ length: count }, () => random.below(size))
  const all: number[] = []
  for (let index = 0; index < size; index++) all.push(index)
  return shuffled(all, count, random)
}

type Row = readonly [row: string, value: Bytes]

/**
 * Chooses random live rows among the `size` rows under `prefix`. Without `mayRepeat`, each is returned at most once.
 */
export function chooseRows(
  { rows, random, level }: Pick<Keys, 'rows' | 'random' | 'level'>,
  prefix: string,
  size: number,
  { count, mayRepeat }: Choice,
  isLive: (value: Bytes) => boolean,
): Row[] {
  if (count === 0) return []
  const isWhole = size <= fairMax || (!mayRepeat && 4 * count >= size)
  if (isWhole) {
    const all = [...rows.range(prefix, endOf(prefix))].filter(([, value]) => isLive(value))
    return chooseIndexes(all.length, { count, mayRepeat }, random).map(index => all[index]!)
  }
  // Each descent reads `neighborsMax` rows and more, so many of them would block the node for longer than reading all.
  if (level >= featureLevels.orderedChoices && count * neighborsMax >= size)
    return chooseInOrder(rows, prefix, { count, mayRepeat }, isLive, random)
  const chosen = new Map<string, Row>()
  const found: Row[] = []
  // Some positions repeat and some have only expired rows, so the tries are bounded. The rest is filled in key order.
  for (let tries = 0; found.length < count && tries < 8 * count; tries++) {
    const near = neighbors(rows, randomPosition(rows, prefix, random), prefix, isLive)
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

/** Chooses uniformly in two passes over the rows, and keeps only the chosen ones. */
function chooseInOrder(
  rows: RowStore,
  prefix: string,
  choice: Choice,
  isLive: (value: Bytes) => boolean,
  random: Random,
): Row[] {
  let size = 0
  for (const [, value] of rows.range(prefix, endOf(prefix))) if (isLive(value)) size++
  const indexes = chooseIndexes(size, choice, random)
  const wanted = new Set(indexes)
  const found = new Map<number, Row>()
  let index = 0
  for (const row of rows.range(prefix, endOf(prefix))) {
    if (!isLive(row[1])) continue
    if (wanted.has(index)) found.set(index, row)
    index++
  }
  return indexes.map(each => found.get(each)!)
}

/** Returns the first live rows at or after a position. The result may be empty near the end. */
function neighbors(
  rows: RowStore,
  location: string,
  prefix: string,
  isLive: (value: Bytes) => boolean,
): Row[] {
  const found: Row[] = []
  for (const row of rows.range(location, endOf(prefix))) {
    if (isLive(row[1])) found.push(row)
    if (found.length >= neighborsMax) break
  }
  return found
}

/** Returns `count` random items in random order (a partial Fisher-Yates shuffle, in place). */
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
