/**
 * The size of a test. The regular tiers run it small. The soak tier runs every file that imports this module again with
 * ROUNDHOUSE_FULL=1, at the size that the documentation promises.
 */
export const isFull = process.env.ROUNDHOUSE_FULL === '1'

export function scale(small: number, full: number): number {
  return isFull ? full : small
}
