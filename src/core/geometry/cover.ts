import type { Box } from './area.ts'
import { finestStep, interleaved, type Position } from './cells.ts'

/**
 * Orders positions along a Morton (Z-order) curve. The whole earth, from pole to pole, is halved alternately by
 * longitude and latitude, so a few ranges of the curve cover any area.
 *
 * Invariant: column and row are monotonic in longitude and latitude. A box therefore lies within the cells between its
 * two corners, edges included, regardless of rounding.
 */
const cellsAcross = 2 ** finestStep

/** Returns a safe integer. Only + − × ÷ are used, so every replica computes the same cell. */
export function cellNumberOf({ latitude, longitude }: Position): number {
  return interleaved(columnOf(longitude), rowOf(latitude))
}

const columnOf = (longitude: number) => indexOf((longitude + 180) / 360)
const rowOf = (latitude: number) => indexOf((latitude + 90) / 180)

function indexOf(part: number): number {
  return Math.min(cellsAcross - 1, Math.max(0, Math.floor(part * cellsAcross)))
}

/** Inclusive ranges of columns and rows. */
interface Block {
  readonly west: number
  readonly east: number
  readonly south: number
  readonly north: number
}

export type Ranges = readonly (readonly [from: number, to: number])[]

/** Caches covers, because every shard on a node is queried with the same boxes. */
const known = new WeakMap<readonly Box[], Map<number, Ranges>>()

/**
 * Returns sorted, disjoint, half-open ranges of cell numbers that cover the boxes and some margin. `rangesMax` sets the
 * tradeoff: each range costs a seek, and fewer ranges mean a wider margin with more positions to filter out.
 */
export function rangesOver(boxes: readonly Box[], rangesMax: number): Ranges {
  const covers = known.get(boxes) ?? new Map<number, Ranges>()
  known.set(boxes, covers)
  const ranges = covers.get(rangesMax) ?? rangesOf(boxes, rangesMax)
  covers.set(rangesMax, ranges)
  return ranges
}

function rangesOf(boxes: readonly Box[], rangesMax: number): Ranges {
  const blocks = boxes.map(box => ({
    west: columnOf(box.west),
    east: columnOf(box.east),
    south: rowOf(box.south),
    north: rowOf(box.north),
  }))
  const found: (readonly [number, number])[] = []
  let { size, open } = firstCells(blocks)
  const take = ([x, y]: readonly [number, number]) => {
    const from = interleaved(x, y)
    found.push([from, from + size * size])
  }
  while (open.length > 0) {
    const next: (readonly [number, number])[] = []
    for (const cell of open) {
      const [x, y] = cell
      const isWhole = blocks.some(
        ({ west, east, south, north }) =>
          west <= x && east >= x + size - 1 && south <= y && north >= y + size - 1,
      )
      if (isWhole) take(cell)
      else next.push(cell)
    }
    if (found.length + next.length > rangesMax) {
      next.forEach(take)
      break
    }
    size /= 2
    open = []
    for (const [left, bottom] of next)
      for (let quarter = 0; quarter < 4; quarter++) {
        const [x, y] = [left + (quarter & 1) * size, bottom + (quarter >> 1) * size]
        if (blocks.some(block => touches(block, x, y, size))) open.push([x, y])
      }
  }
  return joined(found)
}

/** Finds the smallest cell that contains all blocks, from the bit prefix that their corners share. */
function firstCells(blocks: readonly Block[]): { size: number; open: (readonly [x: number, y: number])[] } {
  const { west: x = 0, south: y = 0 } = blocks[0] ?? {}
  let differing = 0
  for (const { west, east, south, north } of blocks)
    differing |= (west ^ x) | (east ^ x) | (south ^ y) | (north ^ y)
  const size = 2 ** (32 - Math.clz32(differing))
  return { size, open: blocks.length === 0 ? [] : [[x - (x % size), y - (y % size)]] }
}

function touches({ west, east, south, north }: Block, x: number, y: number, size: number): boolean {
  return west < x + size && east >= x && south < y + size && north >= y
}

function joined(ranges: (readonly [number, number])[]): (readonly [from: number, to: number])[] {
  const joined: [number, number][] = []
  for (const [from, to] of ranges.sort(([a], [b]) => a - b)) {
    const last = joined.at(-1)
    if (last !== undefined && last[1] === from) last[1] = to
    else joined.push([from, to])
  }
  return joined
}
