/** How entries below `featureLevels.proportionalCosts` choose from many rows. It favors rows with few neighbors. */
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Random } from '../../../base/lib/prng.ts'
import type { RowStore } from '../rows/row-store.ts'
import { endOf } from '../rows/rows.ts'

/** The most rows that one random descent visits. */
const probesMax = 500
/** The number of rows after a random position from which one is picked. */
export const neighborsMax = 64

type Row = readonly [row: string, value: Bytes]

/** Picks a random position among the rows with the prefix `start`. It descends byte by byte, choosing among the bytes that occur at each depth. */
export function randomPosition(rows: RowStore, start: string, random: Random): string {
  let probes = 0
  let path = start
  while (probes < probesMax) {
    const next: string[] = []
    const end = endOf(path)
    for (let from = path; from < end && probes < probesMax; probes++) {
      const row = rows.range(from, end).next()?.key
      if (row === undefined) break
      if (row.length === path.length) {
        next.push('')
        from = `${path}\0`
        continue
      }
      next.push(row[path.length]!)
      from = endOf(row.slice(0, path.length + 1))
    }
    const chosen = next[random.below(Math.max(1, next.length))]
    if (chosen === undefined || chosen === '') return path
    path += chosen
  }
  return path
}

export function chooseByDescent(
  { rows, random }: { readonly rows: RowStore; readonly random: Random },
  prefix: string,
  { count, mayRepeat }: { readonly count: number; readonly mayRepeat: boolean },
  isLive: (value: Bytes) => boolean,
): Row[] {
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

/** Returns the first live rows at or after a position. The result may be empty near the end. */
function neighbors(rows: RowStore, path: string, prefix: string, isLive: (value: Bytes) => boolean): Row[] {
  const found: Row[] = []
  for (const row of rows.range(path, endOf(prefix))) {
    if (isLive(row[1])) found.push(row)
    if (found.length >= neighborsMax) break
  }
  return found
}
