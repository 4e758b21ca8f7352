import { hasCode, RoundhouseError } from '../../errors.ts'

/** Classifies the errors of calls for retries. */

/** True if the call never started because no leader was reached. */
export function isWithoutLeader(error: Error): boolean {
  return hasCode(error, 'NOT_LEADER', 'HOP_LIMIT', 'UNREACHABLE')
}

export function isUnknown(error: Error): boolean {
  return hasCode(error) && (error.kind === 'outcome_unknown' || error.code === 'STORAGE_FAILED')
}

function isUnavailable(error: Error): boolean {
  return hasCode(error) && (error.kind === 'unavailable' || error.kind === 'exhausted')
}

/**
 * True if the call was rejected before the shard's session table, which reveals nothing about an earlier attempt. This
 * includes rejections by a node of an older release.
 */
export function isRejectedEarly(error: Error): boolean {
  return isUnavailable(error) || hasCode(error, 'QUARANTINED', 'UNKNOWN_COMMAND', 'LEVEL_TOO_LOW', 'CONFLICT')
}

/** The error of a write that was sent to each of its shards separately. The other parts may have been applied. */
export function partlyFailed(command: string, shards: number, error: Error): Error {
  return new RoundhouseError('OUTCOME_UNKNOWN', {
    why: `${command} is not atomic across its ${shards} shards, and one part failed: ${error.message}`,
  })
}

/** Errors after which nothing was appended, so a retry is safe. */
const rejectionCodes = [
  ...(['NOT_LEADER', 'NO_LEADER', 'HOP_LIMIT', 'UNREACHABLE'] as const),
  ...(['NOT_READY', 'SHUTTING_DOWN', 'QUARANTINED'] as const),
]

/** True if the router may send the call again. OVERLOADED is not included: it is passed on, so that clients back off. */
export function mayResend(error: Error, isRepeatable: boolean): boolean {
  const mayBeDone = hasCode(error, 'OUTCOME_UNKNOWN', 'DEADLINE', 'STORAGE_FAILED')
  return hasCode(error, ...rejectionCodes) || (mayBeDone && isRepeatable)
}
