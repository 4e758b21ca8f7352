import { notReady } from '../../../../base/errors.ts'
import type { Bytes } from '../../../../base/lib/bytes.ts'
import type { TransactionState } from '../attempt.ts'
import type { RecentWrites } from '../recent-writes.ts'
import type { Steps } from '../steps.ts'
import { Listings } from './listings.ts'

/** A transaction gets more time as it turns out to be large: several times what its commit takes on idle nodes. */
const addedMs = { perArgument: 0.5, max: 120_000 } as const

/** What the trials of one transaction share. */
export class TrialScope {
  readonly steps: Steps
  readonly recent: RecentWrites
  readonly state: TransactionState
  readonly listings: Listings
  /** The results of searches for cursors, by their IDs. */
  readonly positions = new Map<string, Bytes>()
  /** The arguments of all commands of the largest pass so far. */
  argumentCount = 0
  private readonly firstDeadline: number
  /** The time that long trials have spent making progress, and when the current one last did. */
  private workedMs = 0
  private progressMs = 0

  constructor(steps: Steps, recent: RecentWrites, state: TransactionState) {
    this.steps = steps
    this.recent = recent
    this.state = state
    this.listings = new Listings({ steps, scope: state, onPage: () => this.noteProgress() })
    this.firstDeadline = state.deadline
  }

  startTrial(): void {
    this.progressMs = this.steps.options.clock.now()
  }

  /** As in a busy shard, the time up to a pause or a page does not count toward the timeout. */
  noteProgress(): void {
    const nowMs = this.steps.options.clock.now()
    this.workedMs += nowMs - this.progressMs
    this.progressMs = nowMs
    this.extendDeadline()
  }

  extendDeadline(): void {
    const ms = Math.floor(addedMs.perArgument * this.argumentCount + this.workedMs)
    this.state.deadline = this.firstDeadline + Math.min(addedMs.max, ms)
  }

  /** Throws NOT_READY. */
  checkTime(): void {
    this.extendDeadline()
    if (this.steps.options.clock.now() >= this.state.deadline)
      throw notReady('the transaction timed out running its commands')
  }
}
