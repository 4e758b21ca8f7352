/** A write is atomic, so all rows that it changes are in memory at once, on every replica. This limits their size. */
import { LimitError, RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { commandLimits } from '../limits.ts'
import { LongRow, type RowValue } from './long-row.ts'

/** What an entry or piece records, so that all replicas reject the same writes whatever their own memory. */
export interface WriteLimit {
  readonly level: number
  /** The result of `writeMebibytesOf` at the proposing node. With 0, and below feature level 11, the least limits apply. */
  readonly writeMebibytes: number
}

const mebibyte = 1024 * 1024
/** Half of what one memtable can address. */
const writeMebibytesMax = 2_048
/** What a busy node needs for everything else. */
const reservedMebibytes = 192

/** Returns the share of a node's memory that one write may take. Successive large writes peak at three times their size. */
export function writeMebibytesOf(memoryBytes: number): number {
  return Math.min(writeMebibytesMax, Math.floor(Math.max(0, memoryBytes / mebibyte - reservedMebibytes) / 4))
}

function hintOf(writeMebibytes: number): string {
  if (writeMebibytes === 0)
    return 'split the work, or retry when every node is up and has reported its --memory'
  if (writeMebibytes >= writeMebibytesMax) return 'split the work'
  return 'split the work, or raise --memory on the node that has the least'
}

/** Rejects a whole write or piece, even if its commands are independent. */
export class WriteTooLarge extends RoundhouseError<'TOO_LARGE'> {
  constructor(what: string, bytes: number, max: number, { level, writeMebibytes }: WriteLimit) {
    const hint = hintOf(writeMebibytes)
    // Sessions store the facts, so those of earlier levels must not change.
    super('TOO_LARGE', level < featureLevels.writeMemory ? { what, bytes, max } : { what, bytes, max, hint })
  }
}

/** Throws WriteTooLarge. */
export function checkChangedBytes(bytes: number, limit: WriteLimit): void {
  if (bytes <= commandLimits.changedBytesMax || limit.level < featureLevels.boundedWrites) return
  const recorded = limit.level < featureLevels.writeMemory ? 0 : limit.writeMebibytes * mebibyte
  const max = Math.max(commandLimits.changedBytesMax, recorded)
  if (bytes > max)
    throw new WriteTooLarge('data changed by one command, transaction or script', bytes, max, limit)
}

/** A sort gets half of the memory, because it also holds each value as text. Throws WriteTooLarge, INVALID_ARGUMENT. */
export function checkSortedBytes(bytes: number, least: number, limit: WriteLimit): void {
  if (bytes <= least || limit.level < featureLevels.boundedWrites) return
  if (limit.level < featureLevels.writeMemory)
    throw new LimitError('INVALID_ARGUMENT', {
      what: 'sort of large values',
      accepted: `at most ${least} bytes`,
    })
  const max = Math.max(least, (limit.writeMebibytes * mebibyte) / 2)
  if (bytes > max) throw new WriteTooLarge('data sorted by one command', bytes, max, limit)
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
