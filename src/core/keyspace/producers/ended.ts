/**
 * The latest transaction of each producer that has ended in the groups of this shard. Offsets that arrive after the end would stay
 * pending forever, so they are rejected: by these rows until the transaction's deadline, and by the log clock afterward.
 *
 * ```
 *  'T' 'f' producer(8)              number(8) deadline(8)
 *  'T' 'g' deadline(8) producer(8)  –
 * ```
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { fromLatin1 } from '../../../base/lib/bytes.ts'
import type { Keys } from '../keys.ts'
import type { RowStore } from '../rows/row-store.ts'
import { emptyRow, numberKey, readNumber } from '../rows/rows.ts'
import { dueIn, producerKeys, type TransactionRef, transactionalLimits } from './rows.ts'

const { ended, endedByDeadline } = producerKeys

/** Throws TRANSACTION_ENDED. */
export function rejectEnded(
  { rows, logNowMs }: Keys,
  { producer, number, deadlineMs }: TransactionRef,
): void {
  const row = rows.get(ended + numberKey(producer))
  if (logNowMs >= deadlineMs || (row !== undefined && number <= readNumber(row, 0)))
    throw new RoundhouseError('TRANSACTION_ENDED', { producer })
}

export function noteEnded({ rows }: Keys, { producer, number, deadlineMs }: TransactionRef): void {
  const name = numberKey(producer)
  const row = rows.get(ended + name)
  if (row !== undefined && number < readNumber(row, 0)) return
  // The row also stands for earlier transactions, whose timeout may have been longer.
  const until = numberKey(Math.max(deadlineMs, remove(rows, name)))
  rows.put(ended + name, fromLatin1(numberKey(number) + until))
  rows.put(endedByDeadline + until + name, emptyRow)
}

export function expireEnded({ rows, logNowMs }: Keys): void {
  for (const name of dueIn(rows, endedByDeadline, logNowMs, transactionalLimits.pageIds)) remove(rows, name)
}

/** Returns the deadline of the row, or 0 if there was none. */
function remove(rows: RowStore, name: string): number {
  const row = rows.get(ended + name)
  if (row === undefined) return 0
  const deadlineMs = readNumber(row, 8)
  rows.delete(ended + name)
  rows.delete(endedByDeadline + numberKey(deadlineMs) + name)
  return deadlineMs
}
