import type { TestContext } from 'node:test'

/** The size of a test. A regular run is small. A full run (`--full`) has the size that the documentation promises. */
export const isFull = process.env.ROUNDHOUSE_FULL === '1'

export function scale(small: number, full: number): number {
  return isFull ? full : small
}

/** Lowers some limits of a table until the test ends, so that it reaches them sooner. A full run keeps the real ones. */
export function scaleLimits<Table extends object>(
  t: TestContext,
  table: Table,
  small: Partial<Record<keyof Table, number>>,
): void {
  if (isFull) return
  const real = { ...table }
  t.after(() => Object.assign(table, real))
  Object.assign(table, small)
}
