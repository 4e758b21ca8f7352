/** The port for the jobs that take too long for the main thread. server/script-threads implements it. */

import type { RoundhouseError } from '../../../base/errors.ts'
import type { Effects, LongJob } from '../../../core/commands/effects/job.ts'
import type { ReplicaState } from '../ports.ts'

export interface LongRun {
  readonly group: number
  readonly replica: number
  /**
   * A read gets a snapshot of these rows. For a write, no entry changes what it may read until it is done or canceled.
   * Checkpoints continue.
   */
  readonly rows: ReplicaState
  readonly job: LongJob
  /**
   * The job has no script and no long command, so it ends by itself. Neither its wait nor its run has a time limit. A read of this
   * kind never fails for its memory either, because the limit on its reply bounds it.
   */
  readonly isBounded?: boolean
  /** The reads of different clients take turns. */
  readonly client?: object | undefined
  /** Called when a thread is free. It calls `start` at a good moment for the snapshot, possibly at once. */
  readonly whenReady?: ((start: () => void) => void) | undefined
  /** Called at the moment from which the run would see the rows. An error ends the run. During `start`, there is none. */
  readonly checkRows?: () => RoundhouseError | null
  /** Gets the time for which the run has had a thread, before `done`, and also if it is canceled. */
  readonly onSpent?: (us: number) => void
}

/** A replica has at most one long write at a time. */
export interface LongRunner {
  /**
   * Calls `done` once, and not before it returns. An error, such as a timeout, becomes the call's rejection. Returns a
   * function that cancels the run, after which `done` is not called.
   */
  start(run: LongRun, done: (outcome: Effects | RoundhouseError) => void): () => void
}
