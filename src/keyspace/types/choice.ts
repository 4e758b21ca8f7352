/** Chooses random elements and keys. Each is equally likely, because it is found by a random rank (rows/landmarks.ts). */
import { featureLevels } from '../../feature-levels.ts'
import { type Bytes, toLatin1 } from '../../lib/bytes.ts'
import type { Random } from '../../lib/prng.ts'
import { type Keys, sizeOf } from '../keys.ts'
import { countAhead, rowAt } from '../rows/ranks.ts'
import type { RowStore } from '../rows/row-store.ts'
import { endOf, hasRows, prefixes } from '../rows/rows.ts'
import { chooseByDescent, neighborsMax } from './descent.ts'

/** Below `featureLevels.proportionalCosts`, a collection up to this size is read in full. */
const fairMax = 1_000
/** Finding a row by its rank costs about as much as reading this many in order. */
const rowsPerRank = 16

export interface Choice {
  readonly count: number
  /** The same element may be chosen more than once. */
  readonly mayRepeat: boolean
}

/** Chooses uniformly among the indexes below `size`. */
export function chooseIndexes(size: number, { count, mayRepeat }: Choice, random: Random): number[] {
  if (size === 0) return []
  const indexes = new RandomIndexes(size, mayRepeat, random)
  const chosen: number[] = []
  for (let left = mayRepeat ? count : Math.min(count, size); left > 0; left--) chosen.push(indexes.next())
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

/**
 * Chooses random live rows among the `size` rows under `prefix`. Without `mayRepeat`, each is returned at most once.
 */
export function chooseRows(
  keys: Pick<Keys, 'rows' | 'random' | 'level'>,
  prefix: string,
  size: number,
  choice: Choice,
  isLive: (value: Bytes) => boolean,
): Row[] {
  const { rows, random, level } = keys
  const { count, mayRepeat } = choice
  if (count === 0) return []
  if (level >= featureLevels.proportionalCosts) {
    const found: Row[] = []
    const ranks = new RandomIndexes(size, mayRepeat, random)
    // If many rows are wanted or have expired, reading all of them costs less.
    for (let tries = count; tries * rowsPerRank < size; tries++) {
      const row = rowAt(rows, prefix, size, ranks.next())
      if (row === null) break
      if (!isLive(row[1])) continue
      if (found.push(row) === count) return found
      tries--
    }
    return chooseInOrder(rows, prefix, choice, isLive, random)
  }
  if (size <= fairMax || (!mayRepeat && 4 * count >= size)) {
    const all = [...rows.range(prefix, endOf(prefix))].filter(([, value]) => isLive(value))
    return chooseIndexes(all.length, choice, random).map(index => all[index]!)
  }
  // Each descent reads `neighborsMax` rows and more, so many of them would block the node for longer than reading all.
  return level >= featureLevels.orderedChoices && count * neighborsMax >= size
    ? chooseInOrder(rows, prefix, choice, isLive, random)
    : chooseByDescent(keys, prefix, choice, isLive)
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

/** See `StateMachine.countAhead`. Throws DAMAGED_KEY. */
export function countForDraws(keys: Keys, key: Bytes | null): boolean {
  if (key === null) return countAhead(keys.rows, prefixes.header, keys.count)
  const header = keys.find(toLatin1(key))
  if (header === undefined || !hasRows(header) || (header.type !== 'set' && header.type !== 'hash'))
    return true
  return countAhead(keys.rows, prefixes.field + header.generation, sizeOf(header))
}
