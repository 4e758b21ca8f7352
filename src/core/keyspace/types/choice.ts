/** Chooses random elements, by one of the methods in draw-method.ts. */
import { featureLevels } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { Random } from '../../../base/lib/prng.ts'
import { drawLimits, isPauseDue } from '../draw-method.ts'
import type { Keys } from '../keys.ts'
import { sampledKeys } from '../rows/lots.ts'
import type { RowStore } from '../rows/row-store.ts'
import { endOf } from '../rows/rows.ts'
import { chooseByDescent, neighborsMax } from './descent.ts'

/** Below `featureLevels.proportionalCosts`, a collection up to this size is read in full. */
const fairMax = 1_000
/** Drawing one row costs about as much as reading this many in order. */
const rowsPerDraw = 16

export interface Choice {
  readonly count: number
  /** The same element may be chosen more than once. */
  readonly mayRepeat: boolean
  /** Each attempt to choose rows gets a new budget, which throws as soon as their names cannot fit in the reply. */
  readonly budget?: (() => { spendBytes(bytes: number): void }) | undefined
}

/** Chooses uniformly among the indexes below `size`. */
export function* chooseIndexes(
  size: number,
  { count, mayRepeat }: Choice,
  random: Random,
): Pausable<number[]> {
  if (size === 0) return []
  const indexes = new RandomIndexes(size, mayRepeat, random)
  const chosen: number[] = []
  for (let left = mayRepeat ? count : Math.min(count, size); left > 0; left--) {
    if (isPauseDue(chosen.length)) yield
    chosen.push(indexes.next())
  }
  return chosen
}

/** Without `mayRepeat`, this is a Fisher-Yates shuffle that stores only the indexes that it has moved. */
export class RandomIndexes {
  private readonly size: number
  private readonly random: Random
  private readonly moved: Map<number, number> | null
  private taken = 0

  constructor(size: number, mayRepeat: boolean, random: Random) {
    this.size = size
    this.random = random
    this.moved = mayRepeat ? null : new Map()
  }

  /** Without `mayRepeat`, it may be called `size` times. */
  next(): number {
    const { size, random, moved } = this
    if (moved === null) return random.below(size)
    const first = this.taken++
    const other = first + random.below(size - first)
    const index = moved.get(other) ?? other
    moved.set(other, moved.get(first) ?? first)
    return index
  }
}

type Row = readonly [row: string, value: Bytes]

export interface RowFilter {
  isLive(value: Bytes): boolean
  /** Returns a function that reduces each chosen row to what is needed of it. Each attempt to choose gets a new one. */
  retainer(): (row: Row) => Row
}

/** Decodes a row only once however often it was chosen, so that repeats take no memory. */
export function decodeChosen<Element>(
  chosen: readonly Row[],
  { mayRepeat }: Choice,
  decode: (row: Row) => Element,
): Element[] {
  if (!mayRepeat) return chosen.map(decode)
  const decoded = new Map<string, Element>()
  return chosen.map(row => decoded.get(row[0]) ?? decoded.set(row[0], decode(row)).get(row[0])!)
}

/**
 * Chooses random live rows among the `size` rows under `prefix`. Without `mayRepeat`, each is returned at most once.
 * The rows must not change during a pause, and a sample may be resumed only in the same turn (rows/lots.ts).
 */
export function* chooseRows(
  keys: Keys,
  prefix: string,
  size: number,
  choice: Choice,
  filter: RowFilter,
): Pausable<Row[]> {
  const { rows, random, drawMethod } = keys
  if (choice.count === 0) return []
  if (drawMethod.kind === 'seed') return yield* chooseBySeed(keys, prefix, size, choice, filter)
  const inOrder = () => chooseInOrder(rows, prefix, choice, filter, random)
  if (choice.count * rowsPerDraw >= size) {
    if (drawMethod.kind === 'sample') drawMethod.onDrawn?.([])
    return yield* inOrder()
  }
  if (drawMethod.kind === 'given')
    return (yield* chooseGiven(rows, prefix, drawMethod.rowNames, choice, filter)) ?? (yield* inOrder())
  const found = (yield* chooseBySample(keys, prefix, size, choice, filter)) ?? (yield* inOrder())
  drawMethod.onDrawn?.(found.map(([row]) => row.slice(prefix.length)))
  return found
}

/** Returns null if the rows cannot be sampled, or so many have expired that reading all of them costs less. */
function* chooseBySample(
  { rows, random }: Keys,
  prefix: string,
  size: number,
  { count, mayRepeat }: Choice,
  filter: RowFilter,
): Pausable<Row[] | null> {
  const found: Row[] = []
  const retain = filter.retainer()
  const taken = new Set<string>()
  let expired = 0
  let tries = 0
  for (const row of sampledKeys(() => rows.lots?.(prefix, endOf(prefix)), random)) {
    if (isPauseDue(tries++)) yield
    const value = taken.has(row) ? undefined : rows.get(row)
    if (value === undefined) continue
    if (filter.isLive(value)) {
      if (found.push(retain([row, value])) === count) return found
      if (!mayRepeat) taken.add(row)
    } else if (++expired * rowsPerDraw >= size) break
  }
  return null
}

/**
 * The names were drawn before the key was locked. If one is gone, the next row stands in for it, so that concurrent draws do not
 * conflict. Returns null if the collection has changed too much. The result depends only on the rows and the names.
 */
function* chooseGiven(
  rows: RowStore,
  prefix: string,
  rowNames: readonly string[],
  { count, mayRepeat }: Choice,
  filter: RowFilter,
): Pausable<Row[] | null> {
  if (rowNames.length !== count) return null
  const found: Row[] = []
  const retain = filter.retainer()
  const taken = new Set<string>()
  const isFree = ([row, value]: Row) => !taken.has(row) && filter.isLive(value)
  for (const name of rowNames) {
    if (isPauseDue(found.length)) yield
    const row = firstFrom(rows, prefix + name, endOf(prefix), isFree)
    if (row === null) return null
    found.push(retain(row))
    if (!mayRepeat) taken.add(row[0])
  }
  return found
}

function firstFrom(rows: RowStore, from: string, to: string, isWanted: (row: Row) => boolean): Row | null {
  const value = rows.get(from)
  if (value !== undefined && isWanted([from, value])) return [from, value]
  let visited = 0
  for (const row of rows.range(from, to)) {
    if (isWanted(row)) return row
    if (++visited === neighborsMax) break
  }
  return null
}

function* chooseBySeed(
  keys: Keys,
  prefix: string,
  size: number,
  choice: Choice,
  filter: RowFilter,
): Pausable<Row[]> {
  const { rows, random, level } = keys
  const { count, mayRepeat } = choice
  if (level >= featureLevels.proportionalCosts) {
    const found: Row[] = []
    const retain = filter.retainer()
    const ranks = new RandomIndexes(size, mayRepeat, random)
    // If many rows are wanted or have expired, reading all of them costs less.
    for (let tries = count; tries * rowsPerDraw < size; tries++) {
      const row = rows.rowAt?.(prefix, size, ranks.next())
      if (row == null) break
      if (!filter.isLive(row[1])) continue
      if (found.push(retain(row)) === count) return found
      tries--
    }
    return yield* chooseInOrder(rows, prefix, choice, filter, random)
  }
  if (size <= fairMax || (!mayRepeat && 4 * count >= size)) {
    const all = [...rows.range(prefix, endOf(prefix))].filter(([, value]) => filter.isLive(value))
    return (yield* chooseIndexes(all.length, choice, random)).map(index => all[index]!)
  }
  // Each descent reads `neighborsMax` rows and more, so many of them would block the node for longer than reading all.
  return level >= featureLevels.orderedChoices && count * neighborsMax >= size
    ? yield* chooseInOrder(rows, prefix, choice, filter, random)
    : chooseByDescent(keys, prefix, choice, filter.isLive)
}

/** Chooses uniformly in two passes over the rows, and keeps only the chosen ones. */
function* chooseInOrder(
  rows: RowStore,
  prefix: string,
  choice: Choice,
  filter: RowFilter,
  random: Random,
): Pausable<Row[]> {
  let size = 0
  yield* visitAll(rows, prefix, ([, value]) => {
    if (filter.isLive(value)) size++
  })
  const indexes = yield* chooseIndexes(size, choice, random)
  const wanted = new Set(indexes)
  const found = new Map<number, Row>()
  const retain = filter.retainer()
  let index = 0
  yield* visitAll(rows, prefix, row => {
    if (!filter.isLive(row[1])) return
    if (wanted.has(index)) found.set(index, retain(row))
    index++
  })
  return indexes.map(each => found.get(each)!)
}

/** Each increment opens a cursor of its own, because none may outlive a turn. */
function* visitAll(rows: RowStore, prefix: string, visit: (row: Row) => void): Pausable<void> {
  for (let from = prefix; ; yield) {
    let left = rowsPerDraw * drawLimits.incrementElementsMax
    for (const row of rows.range(from, endOf(prefix))) {
      visit(row)
      if (--left > 0) continue
      from = `${row[0]}\0`
      break
    }
    if (left > 0) return
  }
}
