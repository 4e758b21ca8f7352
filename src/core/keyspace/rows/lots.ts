/**
 * Samples a range without counting its rows, by acceptance and rejection (Olken and Rotem, "Random Sampling from B+ Trees",
 * VLDB 1989). A store offers numbered *lots*. Each row has one, and all others are blank, so the first random lot that is not
 * blank gives a uniform row. The lots depend on how a replica has stored its rows, so no replica can repeat another's draw.
 */
import type { Random } from '../../../base/lib/prng.ts'

/** Valid until the next write or turn. */
export interface Lots {
  readonly count: number
  /** Returns null for a blank. The key may be that of a deleted row, so the caller must look it up. */
  keyAt(lot: number): string | null
}

export const listedLots = (keys: readonly string[]): Lots => ({
  count: keys.length,
  keyAt: lot => keys[lot]!,
})

export const noLots = listedLots([])

/** Lays one layer over another. A key that both have keeps only its upper lot. */
export function layeredLots(
  upper: Lots,
  isInUpper: (key: string) => boolean,
  lower: Lots | null,
): Lots | null {
  if (upper.count === 0 || lower === null) return lower
  return {
    count: upper.count + lower.count,
    keyAt(lot) {
      if (lot < upper.count) return upper.keyAt(lot)
      const key = lower.keyAt(lot - upper.count)
      return key === null || isInUpper(key) ? null : key
    },
  }
}

export const lotLimits = {
  /** After this many tries the lots are requested again, because a store refines them, and a script thread renews its view. */
  roundTriesMax: 128,
} as const

/** Yields random keys, with repeats. It ends after as many tries as there are lots, when a scan would have been faster. */
export function* sampledKeys(lotsOf: () => Lots | null | undefined, random: Random): Generator<string> {
  let lots = lotsOf()
  for (let tries = 1; lots != null && tries <= lots.count; tries++) {
    const key = lots.keyAt(random.below(lots.count))
    if (key !== null) yield key
    if (tries % lotLimits.roundTriesMax === 0) lots = lotsOf()
  }
}
