/**
 * The outcome of a call to a shard, over all its attempts. This file is the only place where a node derives it from an error
 * code, which is all that another node reports. The layers above switch on `status`.
 */
import { hasCode, isTransient, outcomeUnknown, RoundhouseError, reasonIn } from '../../../base/errors.ts'
import type { CallResult } from '../ports.ts'

export type CallOutcome<Result = CallResult> =
  | { readonly status: 'applied'; readonly result: Result }
  | Failure

export interface Failure {
  /**
   * - `rejected`: the shard evaluated the call, and the error is its result.
   * - `notSent`: no attempt has run or ever will. This reveals nothing about the data or about other calls of the session.
   * - `unknown`: an attempt may have been applied, or may still be.
   */
  readonly status: 'rejected' | 'notSent' | 'unknown'
  /** The error for the client. */
  readonly error: Error
}

export const applied = <Result>(result: Result): CallOutcome<Result> => ({ status: 'applied', result })

export const notSent = (error: Error): Failure => ({ status: 'notSent', error })

/** Returns the result, or throws the error. */
export function unwrap<Result>(outcome: CallOutcome<Result>): Result {
  if (outcome.status === 'applied') return outcome.result
  throw outcome.error
}

/** Classifies the error of one attempt. A caller that knows whether the failure is definite passes that too. */
export function failureOf(error: Error, isDefinite = !isIndefinite(error)): Failure {
  return { status: !isDefinite ? 'unknown' : precedesExecution(error) ? 'notSent' : 'rejected', error }
}

function isIndefinite(error: Error): boolean {
  return hasCode(error) && (error.kind === 'outcome_unknown' || error.code === 'STORAGE_FAILED')
}

/** The last two codes come from a node of an older release. */
function precedesExecution(error: Error): boolean {
  if (!hasCode(error) || error.code === 'REPLY_TOO_LARGE') return false
  if (error.kind === 'unavailable' || error.kind === 'exhausted') return true
  return hasCode(error, 'QUARANTINED', 'UNKNOWN_COMMAND', 'LEVEL_TOO_LOW')
}

/**
 * Combines an attempt whose outcome is unknown with a later one that failed. Only a session can remove the doubt: it returns
 * the result of the earlier attempt, or else stores the rejection for it. No session stores CONFLICT.
 */
export function afterUnknown(earlier: Failure, later: Failure, hasSession: boolean): Failure {
  const isStored = later.status === 'rejected' && hasSession && !hasCode(later.error, 'CONFLICT')
  return isStored || later.status === 'unknown' ? later : earlier
}

/** Reports a write that may have been applied as OUTCOME_UNKNOWN. An error such as STORAGE_FAILED would invite a client to repeat it. */
export function withDoubtShown(failure: Failure): Failure {
  const { status, error } = failure
  const hidesDoubt = status === 'unknown' && hasCode(error) && error.kind !== 'outcome_unknown'
  return hidesDoubt ? { status, error: outcomeUnknown(error.message) } : failure
}

/** True if the call never started because no leader was reached. */
export function isWithoutLeader({ error }: Failure): boolean {
  return hasCode(error, 'NOT_LEADER', 'HOP_LIMIT', 'UNREACHABLE')
}

/** True if the router may send the call again. OVERLOADED is not included: it is passed on, so that clients back off. */
export function mayResend(failure: Failure, isRepeatable: boolean): boolean {
  if (failure.status !== 'notSent') return failure.status === 'unknown' && isRepeatable
  return (
    isWithoutLeader(failure) ||
    hasCode(
      failure.error,
      'NO_LEADER',
      'NOT_READY',
      'SHUTTING_DOWN',
      'QUARANTINED',
      'STORAGE_FAILED',
      'DOUBLING',
    )
  )
}

/**
 * The least time that must be left to retry a write that certainly was not applied. An attempt with less would probably
 * time out, which would replace a clear rejection with an unknown outcome.
 */
export const retryReserveMs = (timeoutMs: number) => Math.min(100, timeoutMs / 5)

/** The error of a write that was sent to each of its shards separately. The other parts may have been applied. */
export function partlyFailed(command: string, shards: number, error: Error): Error {
  return outcomeUnknown(
    `${command} is not atomic across its ${shards} shards, and one part failed: ${reasonIn(error)}`,
  )
}

/**
 * The error of a command that deletes in steps, such as FLUSHALL, if one of them fails. Even a step that was not applied leaves
 * the others in effect. An error that a repetition would not resolve is returned as it is.
 */
export function stoppedEarly(command: string, error: unknown): unknown {
  if (!hasCode(error) || !isTransient(error)) return error
  return new RoundhouseError('OUTCOME_UNKNOWN', {
    why: `${command} stopped early (${reasonIn(error)})`,
    advice: 'it may have deleted only a part, so repeat it',
  })
}
