/** A write is atomic, so all rows that it changes are in memory at once, on every replica. This limits their size. */
import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { commandLimits } from '../limits.ts'
import { LongRow, type RowValue } from './long-row.ts'

/** Rejects a whole write or piece, even if its commands are independent. */
export class WriteTooLarge extends RoundhouseError<'TOO_LARGE'> {
  constructor(bytes: number, max: number) {
    super('TOO_LARGE', { what: 'data changed by one command, transaction or script', bytes, max })
  }
}

export function changedBytesMaxOf(level: number): number | null {
  return level >= featureLevels.boundedWrites ? commandLimits.changedBytesMax : null
}

/** Returns how much a write buffer grows. `old` is undefined for a row that it does not have yet, and null is a deletion. */
export type Growth = (key: string, value: RowValue | null, old: RowValue | null | undefined) => number

/** The results of entries depend on this. */
const rowBytes = 32

export const growthOfRows: Growth = (key, value, old) =>
  (value === null ? 0 : value.length) + (old === undefined ? rowBytes + key.length : -(old?.length ?? 0))

/**
 * For a write that only the leader runs. Its supervisor limits the memory of other rows, but a long string in pages can cost
 * next to nothing until it is encoded or checkpointed.
 */
export const growthOfLongRows: Growth = (_, value, old) =>
  value instanceof LongRow || old instanceof LongRow ? (value?.length ?? 0) - (old?.length ?? 0) : 0
