import { hasCode } from '../../errors.ts'

/** What the error of a call says about trying it again. */

/** It was not begun, for want of a leader. */
export function isWithoutLeader(error: Error): boolean {
  return hasCode(error, 'NOT_LEADER', 'HOP_LIMIT', 'UNREACHABLE')
}

export function isUnknown(error: Error): boolean {
  return hasCode(error) && (error.kind === 'outcome_unknown' || error.code === 'STORAGE_FAILED')
}

function isUnavailable(error: Error): boolean {
  return hasCode(error) && (error.kind === 'unavailable' || error.kind === 'exhausted')
}

/** It did not reach the shard's sessions, so it says nothing of an earlier attempt. A node of an older release refuses early, too. */
export function isRefusedEarly(error: Error): boolean {
  return isUnavailable(error) || hasCode(error, 'QUARANTINED', 'UNKNOWN_COMMAND', 'LEVEL_TOO_LOW')
}

/** Nothing was appended: another try does no harm. */
const refusals = [
  ...(['NOT_LEADER', 'NO_LEADER', 'HOP_LIMIT', 'UNREACHABLE'] as const),
  ...(['NOT_READY', 'SHUTTING_DOWN', 'QUARANTINED'] as const),
]

/** True if the router may send the call again. OVERLOADED is not included: it is passed on, so that clients back off. */
export function mayResend(error: Error, isRepeatable: boolean): boolean {
  const mayBeDone = hasCode(error, 'OUTCOME_UNKNOWN', 'DEADLINE', 'STORAGE_FAILED')
  return hasCode(error, ...refusals) || (mayBeDone && isRepeatable)
}
