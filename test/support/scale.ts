/** The size of a test. A regular run is small. A full run (`--full`) has the size that the documentation promises. */
export const isFull = process.env.ROUNDHOUSE_FULL === '1'

export function scale(small: number, full: number): number {
  return isFull ? full : small
}
