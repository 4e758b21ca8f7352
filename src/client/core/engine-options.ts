import type { Sessions } from '../../api/sessions.ts'
import type { Security } from './tls.ts'

export interface EngineOptions {
  readonly addresses: readonly string[]
  readonly security: Security
  readonly userAgent: string
  /** Calls in flight at a time. */
  readonly inFlightMax: number
  /** Calls that may wait behind them, and bytes of arguments of both. */
  readonly queueMax: number
  readonly bytesMax: number
  readonly retry: RetryPolicy
  readonly sessions?: Sessions
}

/** Work beside commands, such as records on their way. */
export interface ActiveCall {
  /** The client is destroyed: ends with CLOSED, and leaves. */
  destroy(): void
}

export interface ActiveCallFacts {
  /** For errors, upper case. */
  readonly name: string
  readonly bytes: number
  readonly signal: AbortSignal | null
}

export interface RetryPolicy {
  /** Attempts of one call; 1: none is repeated (but hints are followed). */
  readonly attemptsMax: number
  /** A node that has not answered after this long is given up and another one asked, ms. */
  readonly attemptMs: number
  /** Pause before an attempt: from min, doubled each time, to max, ms. */
  readonly pauseMs: { readonly min: number; readonly max: number }
}

export const engineDefaults = {
  inFlightMax: 1_024,
  queueMax: Number.POSITIVE_INFINITY,
  bytesMax: 64 * 2 ** 20,
  retry: {
    attemptsMax: Number.POSITIVE_INFINITY,
    attemptMs: 2_000,
    pauseMs: { min: 10, max: 200 },
  },
} as const

/** What a call that waits takes beside its arguments, about. */
const waitingBytes = 512

/** What a client has to do, with the call that is asked for. */
interface Load {
  readonly inFlight: number
  readonly queued: number
  /** Work beside commands. */
  readonly active: number
  readonly bytes: number
  /** Nothing but that call: it may be as large as it likes. */
  readonly isIdle: boolean
}

/** Why it is too much; null: it is not. */
export function overloadOf(
  { inFlight, queued, active, bytes, isIdle }: Load,
  limits: EngineOptions,
): string | null {
  const { inFlightMax, queueMax, bytesMax } = limits
  const hasRoom = queued === 0 && inFlight < inFlightMax
  if (!hasRoom && queued >= queueMax)
    return `too many calls: ${inFlight} are under way and ${queueMax} wait, which is the limit (maxQueued)`
  if (isIdle) return null
  if (bytes > bytesMax) return `too many bytes: calls under way and waiting may hold ${bytesMax} (maxBytes)`
  // Arguments may be short, and calls many.
  const waiting = queued + active
  return bytes + waiting * waitingBytes > Math.max(bytesMax, engineDefaults.bytesMax)
    ? `too many calls: ${waiting} wait, and take more memory than they may (maxBytes)`
    : null
}
