/** Runs a script or a command that may be long on the main thread, for as long as that is allowed. */

import { isError, RoundhouseError } from '../../../base/errors.ts'
import { BrokenInvariant } from '../../../base/lib/assert.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import type { Logger } from '../../../base/lib/logger.ts'
import { unloadEngine } from '../../../core/commands/scripts/engine.ts'
import { Outlasted, type Supervisor, shortRun } from '../../../core/commands/scripts/supervision.ts'

/**
 * Returns null if the work must start again in another thread, and the caller's error after a fault, such as one of the
 * interpreter. `work` must change no shared state. Its expected errors and broken invariants are thrown.
 */
export function runShort<Result>(
  { clock, log }: { readonly clock: Clock; readonly log: Logger },
  group: number,
  work: (supervisor: Supervisor) => Result,
): Result | RoundhouseError | null {
  try {
    return work(shortRun(() => clock.now()))
  } catch (error) {
    if (error instanceof Outlasted) return null
    if (isError(error) || error instanceof BrokenInvariant) throw error
    // No other replica repeats the fault, so only this call fails.
    log.error('a script or command failed unexpectedly', { group, error: (error as Error).stack })
    unloadEngine()
    return new RoundhouseError('SCRIPT_ERROR', { text: 'ERR internal error: the leader logged the cause' })
  }
}
