import { Fifo } from '../../../base/lib/fifo.ts'
import { Component } from '../part.ts'
import type { ShardContext } from './context.ts'

/** Calls that arrive within this time count as equally old. */
const cohortMs = 250

/** The unfinished calls among those that have arrived together. Each call decrements `count` when it ends. */
export interface Cohort {
  readonly sinceMs: number
  count: number
}

/**
 * Knows the age of the oldest call that another node has forwarded to this one. A node whose call is older than that will get no
 * response from here, unless one is already on its way (forwarded-calls.ts).
 */
export class HeldCalls extends Component<Pick<ShardContext, 'clock'>> {
  /** Oldest first, without `newest`. */
  private readonly cohorts = new Fifo<Cohort>()
  private newest: Cohort = { sinceMs: Number.NEGATIVE_INFINITY, count: 0 }

  /** At least the age of every unfinished call. */
  get oldestMs(): number {
    const oldest = this.oldest()
    return oldest.count === 0 ? 0 : Math.ceil(this.options.clock.now() - oldest.sinceMs)
  }

  add(nowMs: number): Cohort {
    if (nowMs - this.newest.sinceMs >= cohortMs) {
      this.cohorts.push(this.newest)
      this.newest = { sinceMs: nowMs, count: 0 }
      this.oldest()
    }
    this.newest.count++
    return this.newest
  }

  async during<Result>(serve: () => Promise<Result>): Promise<Result> {
    const cohort = this.add(this.options.clock.now())
    try {
      return await serve()
    } finally {
      cohort.count--
    }
  }

  private oldest(): Cohort {
    while (this.cohorts.first?.count === 0) this.cohorts.shift()
    return this.cohorts.first ?? this.newest
  }
}
