/** Write transactions, and what their failures mean. */
import { constants } from 'node:os'
import { RoundhouseError } from '../../../base/errors.ts'
import { libc } from '../../../base/system/libc.ts'
import type { Root, Rows } from './lmdb-env.ts'

/** MDB_PANIC from lmdb.h. */
const panic = -30_795
const panicText = 'the meta page could not be written'

/**
 * Runs a write transaction, and reports a short write of its pages as ENOSPC.
 *
 * LMDB reports both a short write and a failed sync as EIO. The free space cannot tell them apart: it does not show a
 * quota, and other files can be deleted at any moment. But a failed system call sets `errno`, a short write does not, and
 * nothing in the commit resets it. If it is still 0, no sync has failed. Any other value leaves the error as it is.
 */
export function transact<T>(root: Root, work: () => T): T {
  const errno = libc()?.errnoCell()
  let isCommitting = false
  try {
    return root.transactionSync(() => {
      const result = work()
      isCommitting = true
      errno?.fill(0)
      return result
    })
  } catch (error) {
    // Within `work`, `errno` proves nothing, because each of Node.js's file operations resets it.
    const isShort =
      isCommitting && errno?.[0] === 0 && (error as { code?: unknown }).code === constants.errno.EIO
    // This error has no code, because no retry can succeed, whatever the cause was.
    if (hasPanicked(root)) throw new Error(`${panicText}: ${(error as Error).message}`)
    if (isShort) throw Object.assign(new Error('no space for the rest of a write'), { code: 'ENOSPC' })
    throw error
  }
}

/** The error for a read of LMDB that has failed with `what`. A panic is no reason to quarantine a replica. */
export function readFailure(rows: Rows, replica: number, what: string): RoundhouseError {
  if (hasPanicked(rows)) return new RoundhouseError('STORAGE_FAILED', { what: 'state', why: panicText })
  return new RoundhouseError('CORRUPT', { where: `replica ${replica}'s state`, what })
}

/** After a failed write of its meta page, LMDB rejects all new transactions in all threads, although the file is intact. */
function hasPanicked(rows: Rows): boolean {
  try {
    rows.resetReadTxn()
    // lmdb-js reports a panic in other reads as EINVAL.
    rows.useReadTransaction().done()
    return false
  } catch (error) {
    return (error as { code?: unknown }).code === panic
  }
}
