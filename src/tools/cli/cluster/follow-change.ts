import type { StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { pause } from '../../../base/lib/clock.ts'
import { fetchStatus } from '../core/calls.ts'
import type { Nodes } from '../core/connection.ts'
import { isJson } from '../core/print.ts'
import { detailOf, ProgressBar } from '../core/progress.ts'
import { exitCodes, type Input, interrupted, type Shell } from '../core/shell.ts'
import { pollMs } from './waiting.ts'

export interface Change {
  readonly label: string
  /** What `progressOf` counts. Null if it only sets the length of the bar. */
  readonly unit: string | null
  /** Returns null if the status does not include the change. */
  progressOf(status: StatusResponse): { readonly done: number; readonly total: number } | null
}

/** A committed change that stays invisible for this many polls has been replaced by another. */
const invisiblePollsMax = 10
const paused = 'rebalancing is paused; "roundhouse rebalance resume" resumes it'

/**
 * Shows the progress of a committed change to the placement. Returns null when it is complete, and otherwise why this
 * subcommand does not wait for it any longer.
 */
export async function followChange(
  nodes: Nodes,
  input: Input,
  shell: Shell,
  { label, unit, progressOf }: Change,
): Promise<string | null> {
  const bar = new ProgressBar(shell.stdout, label, unit)
  try {
    for (let invisible = 0; !shell.signal.aborted; await pause(pollMs, shell.signal)) {
      const status = await fetchStatus(nodes)
      const progress = progressOf(status)
      if (progress === null) {
        if (++invisible > invisiblePollsMax) return 'another change has replaced this one'
        continue
      }
      const { rebalance } = status
      const isDone = progress.done === progress.total
      if (!isDone && rebalance?.state === 'paused') return paused
      if (!isJson(input))
        bar.show({ ...progress, detail: isDone ? (unit === null ? 'done' : '') : detailOf(rebalance!) })
      if (isDone) return null
    }
    return 'the change continues; "roundhouse status" shows the progress'
  } finally {
    bar.stop()
  }
}

/** The exit status for a result of `followChange`. During a pause the job is to queue the change, and scripts rely on that. */
export function exitCodeAfter(unfinished: string | null, { signal }: Shell): number {
  if (unfinished === null || unfinished === paused) return exitCodes.done
  return signal.aborted ? interrupted(signal).exitCode : exitCodes.tryAgain
}
