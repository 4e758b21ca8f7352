import type { Job } from '../../api/byte-progress.ts'
import type { Clock } from '../../lib/clock.ts'

/** A job that has not reported for this long has ended. */
const silentMsMax = 5_000
const jobsMax = 16

/** The backups and restores that report their progress to this node. They are only displayed, so they stay in memory. */
export class Jobs {
  private readonly clock: Pick<Clock, 'now'>
  private readonly byId = new Map<string, { readonly job: Job; readonly atMs: number }>()

  constructor(clock: Pick<Clock, 'now'>) {
    this.clock = clock
  }

  report(job: Job): void {
    if (this.running().length < jobsMax || this.byId.has(job.id))
      this.byId.set(job.id, { job, atMs: this.clock.now() })
  }

  running(): Job[] {
    for (const [id, { atMs }] of this.byId) if (this.clock.now() - atMs > silentMsMax) this.byId.delete(id)
    return Array.from(this.byId.values(), ({ job }) => job)
  }
}
