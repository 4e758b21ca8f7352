/**
 * The client's retry rules: whether a failed attempt ends its call, and how long to pause before the next one. They apply
 * to commands (engine.ts) and to all other requests (pending-call.ts).
 */
import type { RetryPolicy } from './engine-options.ts'
import type { Failure } from './failure.ts'

/** No attempt starts with less than this left until the deadline. */
const attemptMsMin = 5
/** See `isTooLateToWrite`. A short timeout reserves only a share of itself. */
const writeReserve = { msMax: 250, share: 0.2 }

/** The failures of a call so far. */
export interface Failures {
  last: Failure | null
  /** The first failure that left the outcome of a write unknown. */
  undecided: Failure | null
}

export function recordFailure(failures: Failures, access: 'read' | 'write', failure: Failure): void {
  failures.last = failure
  if (access === 'write' && failure.outcome === 'unknown') failures.undecided ??= failure
}

/** False if the error is final, or if a write that is not safe to repeat may already have been applied. */
export function mayRetry({ last, undecided }: Failures, isRepeatable: boolean): boolean {
  return last?.retry !== 'never' && (isRepeatable || undecided === null)
}

export function hasTimeForAttempt(deadlineMs: number, pauseMs = 0): boolean {
  return performance.now() + pauseMs + attemptMsMin < deadlineMs
}

/**
 * True if a write that certainly has not been applied should fail now, because an attempt could time out and leave its outcome
 * unknown. One whose outcome is already unknown has nothing to lose.
 */
export function isTooLateToWrite({ undecided }: Failures, startedMs: number, deadlineMs: number): boolean {
  const reserveMs = Math.min(writeReserve.msMax, writeReserve.share * (deadlineMs - startedMs))
  return undecided === null && performance.now() + reserveMs > deadlineMs
}

/**
 * Returns the pause after `tries` failed attempts, or null if the call has run out of attempts or time. The first retry
 * goes to another node, so it needs no pause unless the cluster is overloaded.
 */
export function retryPauseMs(
  policy: RetryPolicy,
  tries: number,
  failure: Failure,
  deadlineMs: number,
): number | null {
  const isImmediate = tries === 1 && failure.code !== 'OVERLOADED'
  const pauseMs = isImmediate ? 0 : backoffMs(policy.pauseMs, Math.max(0, tries - 2))
  return tries < policy.attemptsMax && hasTimeForAttempt(deadlineMs, pauseMs) ? pauseMs : null
}

/**
 * Returns the time limit of the next attempt, given that of the attempt that has just failed. Abandoning an attempt cancels
 * its work, so with a fixed limit, a call that needs longer would never finish, and its retries would only add load.
 */
export function nextAttemptMs(limitMs: number, sentMs: number): number {
  return Math.max(limitMs, 2 * Math.min(limitMs, performance.now() - sentMs))
}

export function backoffMs({ min, max }: RetryPolicy['pauseMs'], doublings: number): number {
  return Math.min(max, min * 2 ** doublings)
}
