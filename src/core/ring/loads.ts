/** Converts a load, in microseconds per second, to percent of a core with one decimal. */
export function loadPercent(load: number): number {
  return Math.round(load / 1_000) / 10
}
