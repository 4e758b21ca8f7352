/**
 * In MULTI and in a script, a command that fails leaves the others applied, as in Redis. That does not hold for a command
 * that exceeds a limit of Roundhouse: it would have succeeded in Redis, so its caller counts on all or nothing.
 */
import { type ErrorCode, isError, LimitError, RoundhouseError } from '../../../base/errors.ts'
import type { Reply } from '../command.ts'
import { rejectedReply, rejectionIn } from './exec.ts'

const limitCodes: ReadonlySet<ErrorCode> = new Set([
  'SCRIPT_LIMIT',
  'REPLY_TOO_LARGE',
  'TOO_LARGE',
  'OVERLOADED',
])

export function isLimitError(error: unknown): error is RoundhouseError {
  return (
    isError(error) && (limitCodes.has(error.code) || error instanceof LimitError || 'isLimit' in error.facts)
  )
}

/** Like `rejectedReply`, but `isLimitError` recognizes the decoded error too. */
export function errorReply(error: RoundhouseError): Reply {
  if (!(error instanceof LimitError)) return rejectedReply(error)
  return rejectedReply(new RoundhouseError(error.code, { ...(error.facts as object), isLimit: true }))
}

/** Throws the error in the reply if it is that of a limit. */
export function checkNoLimitError(reply: Reply): void {
  const error = rejectionIn(reply)
  if (isLimitError(error)) throw error
}
