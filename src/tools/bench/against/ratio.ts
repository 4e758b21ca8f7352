/**
 * Summarizes the alternating runs of two sides. A machine's speed varies over time, so the ratio comes from the medians
 * of all runs, and the ratios of adjacent runs show how reliable it is.
 */
import type { Ratio, SideName } from './ports.ts'

export interface Reading {
  readonly side: SideName
  readonly value: number
}

/** Returns null for an empty list. For an even count, returns the mean of the two middle values. */
export function median(values: readonly number[]): number | null {
  if (values.length === 0) return null
  const sorted = [...values].sort((a, b) => a - b)
  const middle = sorted.length >> 1
  return sorted.length % 2 === 1 ? sorted[middle]! : (sorted[middle - 1]! + sorted[middle]!) / 2
}

/** Returns the schedule A B A B …, with `rounds` runs per side. */
export function inTurn(rounds: number): { readonly side: SideName; readonly round: number }[] {
  return Array.from({ length: rounds }, (_, round) => [
    { side: 'roundhouse' as const, round },
    { side: 'etcd' as const, round },
  ]).flat()
}

/** `readings` must be in chronological order. Returns null if a side has no readings or etcd's median is 0. */
export function ratioOf(readings: readonly Reading[]): Ratio | null {
  const ofSide = (side: SideName) => readings.filter(each => each.side === side).map(each => each.value)
  const [our, their] = [ofSide('roundhouse'), ofSide('etcd')]
  const [ours, theirs] = [median(our), median(their)]
  if (ours === null || theirs === null || theirs === 0) return null
  const pairs = our.flatMap((value, round) => {
    const other = their[round]
    return other === undefined || other === 0 ? [] : [value / other]
  })
  const ratio = ours / theirs
  return { ours, theirs, ratio, min: Math.min(ratio, ...pairs), max: Math.max(ratio, ...pairs) }
}
