import type { Sessions } from '../../base/api/sessions.ts'
import type { ClusterIdentity } from './cluster-identity.ts'
import type { Security } from './tls.ts'

export interface EngineOptions {
  readonly addresses: readonly string[]
  readonly identity: ClusterIdentity
  readonly security: Security
  readonly userAgent: string
  /** The database of all keys. The default is 0. */
  readonly database?: number | undefined
  /** The maximum number of calls in flight. */
  readonly inFlightMax: number
  /** The maximum number of waiting calls. `bytesMax` limits the arguments of waiting and in-flight calls together. */
  readonly queueMax: number
  readonly bytesMax: number
  readonly retry: RetryPolicy
  readonly sessions?: Sessions
}

/** Pending work other than a command, such as records that are being produced. */
export interface ActiveCall {
  /** Called when the client is destroyed. The call must fail with CLOSED and call `leave`. */
  destroy(): void
}

/** Work without an end of its own, such as a watch. */
export interface Closer {
  close(): unknown
  /** Makes `close` stop waiting for the application. */
  destroy?(): void
  /** If `close` has stopped waiting for the application and the work is still registered, returns a promise for the rest of the closing. */
  unfinished?(): Promise<void> | null
  /** True for a lock, which must outlast the pending calls that it protects. */
  readonly isLast?: boolean
}

export interface ActiveCallFacts {
  /** The name in errors, in uppercase. */
  readonly name: string
  readonly bytes: number
  readonly signal: AbortSignal | null
  readonly isContinuation?: boolean | undefined
}

export interface RetryPolicy {
  /** The maximum number of attempts per call. 1 disables retries, but redirects are still followed. */
  readonly attemptsMax: number
  /** How long to wait for a node before trying another one. */
  readonly attemptMs: number
  /** The pause before a retry starts at `min` and doubles up to `max`. */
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

/** The approximate memory of a waiting call, apart from its arguments. */
const waitingBytes = 512

/** The load on a client, including the bytes of the new call. */
interface Load {
  readonly inFlight: number
  readonly queued: number
  /** The number of pending operations other than commands. */
  readonly active: number
  readonly bytes: number
  /** True if the new call is the only one. It is then exempt from the size limit. */
  readonly isIdle: boolean
}

/** Returns the message for an exceeded limit, or null. */
export function overloadOf(
  { inFlight, queued, active, bytes, isIdle }: Load,
  limits: EngineOptions,
): string | null {
  const { inFlightMax, queueMax, bytesMax } = limits
  const hasCapacity = queued === 0 && inFlight < inFlightMax
  if (!hasCapacity && queued >= queueMax)
    return `too many calls: ${inFlight} are in flight and ${queueMax} are queued, which is the limit (maxQueued)`
  if (isIdle) return null
  if (bytes > bytesMax)
    return `too many bytes: the arguments of pending calls are limited to ${bytesMax} bytes (maxBytes)`
  // Many calls with short arguments also use up memory.
  const waiting = queued + active
  return bytes + waiting * waitingBytes > Math.max(bytesMax, engineDefaults.bytesMax)
    ? `too many calls: ${waiting} are queued, which exceeds the memory limit (maxBytes)`
    : null
}
