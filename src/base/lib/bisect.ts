/**
 * Binary search for the first integer in [from, to) that satisfies `holds`, or `to` if none does. Once `holds` is true,
 * it must be true for all larger integers.
 */
export function firstWhere(from: number, to: number, holds: (at: number) => boolean): number {
  let low = from
  let high = to
  while (low < high) {
    const middle = Math.floor((low + high) / 2)
    if (holds(middle)) high = middle
    else low = middle + 1
  }
  return low
}
