import { constants } from 'node:os'

/** Error codes for a full disk, an exceeded quota and the file size limit. */
const codes = ['ENOSPC', 'EDQUOT', 'EFBIG']
const numbers = codes.map(code => constants.errno[code as 'ENOSPC'])

/**
 * Whether a call failed for lack of space and may succeed later. A failed sync never qualifies, because writes that
 * were already accepted may be lost.
 */
export function isNoSpace(error: unknown): boolean {
  const { code, syscall } = error as { code?: unknown; syscall?: unknown }
  const matches = typeof code === 'number' ? numbers.includes(code) : codes.includes(String(code))
  return matches && syscall !== 'fdatasync' && syscall !== 'fsync'
}
