import { RoundhouseError } from '../../../errors.ts'
import type { Bytes } from '../../../lib/bytes.ts'
import type { TransactionState } from '../attempt.ts'
import type { RecentWrites } from '../recent-writes.ts'
import type { Steps } from '../steps.ts'
import { Listings } from './listings.ts'

/** A transaction gets more time as it turns out to be large: several times what its trial and commit take on idle nodes. */
const addedMs = { perArgument: 0.5, perPage: 50, max: 120_000 } as const

/** What the trials of one transaction share. */
export class TrialScope {
  readonly steps: Steps
  readonly recent: RecentWrites
  readonly state: TransactionState
  readonly listings: Listings
  /** The results of searches for cursors, by their IDs. */
  readonly positions = new Map<string, Bytes>()
  searchedPages = 0
  /** The arguments of all commands of the largest pass so far. */
  argumentCount = 0
  private readonly firstDeadline: number

  constructor(steps: Steps, recent: RecentWrites, state: TransactionState) {
    this.steps = steps
    this.recent = recent
    this.state = state
    this.listings = new Listings(steps)
    this.firstDeadline = state.deadline
  }

  extendDeadline(): void {
    const pages = this.listings.pageCount + this.searchedPages
    const ms = Math.floor(addedMs.perArgument * this.argumentCount + addedMs.perPage * pages)
    this.state.deadline = this.firstDeadline + Math.min(addedMs.max, ms)
  }

  /** Throws NOT_READY. */
  checkTime(): void {
    this.extendDeadline()
    if (this.steps.options.clock.now() >= this.state.deadline)
      throw new RoundhouseError('NOT_READY', { why: 'the transaction timed out running its commands' })
  }
}
