/** The deadline of a call, from its header `grpc-timeout`. Deadlines are wall-clock times in ms, and Infinity is none. */
import { status } from '@grpc/grpc-js'
import { RoundhouseError } from '../../base/errors.ts'
import { type GrpcStatus, plainTrailers } from '../../base/net/grpc/status.ts'

/** One to eight digits and a unit, as the gRPC protocol defines it. */
const timeoutPattern = /^(\d{1,8})([HMSmun])$/
const unitMs: Readonly<Record<string, number>> = { H: 3_600_000, M: 60_000, S: 1_000, m: 1, u: 1e-3, n: 1e-6 }
/** A Node.js timer with a longer delay fires at once. */
const timerMsMax = 2 ** 31 - 1

/** Returns null if the header is malformed. */
export function deadlineOf(header: string | undefined): number | null {
  if (header === undefined) return Number.POSITIVE_INFINITY
  const found = timeoutPattern.exec(header)
  return found === null ? null : Date.now() + Math.floor(Number(found[1]) * unitMs[found[2]!]!)
}

/** The time left until the deadline, from 1 to `timeoutMsMax`. */
export function timeLeftMs(deadlineMs: number, timeoutMsMax: number): number {
  if (deadlineMs === Number.POSITIVE_INFINITY) return timeoutMsMax
  return Math.max(1, Math.min(timeoutMsMax, deadlineMs - Date.now()))
}

/**
 * Throws DEADLINE if the deadline has passed. The caller may have sent a newer write since then, which the late request must not overwrite.
 */
export function requireTimeLeft(deadlineMs: number): void {
  if (deadlineMs !== Number.POSITIVE_INFINITY && deadlineMs <= Date.now())
    throw new RoundhouseError('DEADLINE', { afterMs: 0, what: 'no time was left to start the request' })
}

/** Calls `fail` at the deadline. Returns the timer, or null if there is no deadline. */
export function atDeadline(deadlineMs: number, fail: (status: GrpcStatus) => void): NodeJS.Timeout | null {
  if (deadlineMs === Number.POSITIVE_INFINITY) return null
  const late = () =>
    fail({
      code: status.DEADLINE_EXCEEDED,
      details: 'the deadline has passed',
      metadata: plainTrailers('DEADLINE'),
    })
  return setTimeout(late, timeLeftMs(deadlineMs, timerMsMax))
}
