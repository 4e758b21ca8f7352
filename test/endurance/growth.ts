/**
 * Decides whether a measure still grows in the second half of a run, by comparing its last two quarters.
 *
 * Healthy measures are noisy: a pause makes a spike, and a journal or a stream grows until a whole file is deleted. Both
 * raise the upper values of a quarter. A leak raises the lower ones too, so the lower quartile and the median must
 * both have risen.
 */

export interface Point {
  readonly atMs: number
  readonly value: number
}

/** A rise is tolerated up to the greater of the two. */
export interface Tolerance {
  readonly absolute: number
  /** A fraction of the third quarter's median. */
  readonly relative: number
}

export type Growth =
  | { readonly verdict: 'too few samples' }
  | {
      readonly verdict: 'steady' | 'grows'
      /** The medians of the four quarters. Null for one without samples. */
      readonly medians: readonly (number | null)[]
      readonly rise: number
      readonly riseMax: number
    }

/** With fewer samples in a quarter, one outlier would decide. */
export const samplesMin = 4

export function growthOf(points: readonly Point[], durationMs: number, tolerance: Tolerance): Growth {
  const quarters: [number[], number[], number[], number[]] = [[], [], [], []]
  for (const { atMs, value } of points)
    quarters[Math.min(3, Math.floor((4 * atMs) / durationMs))]!.push(value)
  const [, , third, last] = quarters
  if (third.length < samplesMin || last.length < samplesMin) return { verdict: 'too few samples' }
  const riseAt = (fraction: number) => quantile(last, fraction) - quantile(third, fraction)
  const rise = Math.min(riseAt(0.25), riseAt(0.5))
  const riseMax = Math.max(tolerance.absolute, tolerance.relative * quantile(third, 0.5))
  const medians = quarters.map(values => (values.length === 0 ? null : quantile(values, 0.5)))
  return { verdict: rise > riseMax ? 'grows' : 'steady', medians, rise, riseMax }
}

/** Returns the smallest value that this fraction of the values does not exceed. `values` must not be empty. */
export function quantile(values: readonly number[], fraction: number): number {
  return values.toSorted((a, b) => a - b)[Math.ceil(fraction * values.length) - 1]!
}
