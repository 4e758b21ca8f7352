import { constants } from 'node:os'
import { libc } from '../../../base/system/libc.ts'
import type { Root } from './lmdb-env.ts'

/**
 * Runs a write transaction, and reports a short write as ENOSPC.
 *
 * LMDB reports both a short write and a failed sync as EIO. The first is worth a retry, and the second must stop the
 * node. The free space cannot tell them apart: it does not show a quota, and other files can be deleted at any moment.
 * But a failed system call sets `errno`, a short write does not, and nothing in the commit resets it. If it is still 0,
 * no sync has failed. Any other value leaves the error as it is.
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
    if (!isCommitting || errno?.[0] !== 0 || (error as { code?: unknown }).code !== constants.errno.EIO)
      throw error
    throw Object.assign(new Error('no space for the rest of a write', { cause: error }), { code: 'ENOSPC' })
  }
}
