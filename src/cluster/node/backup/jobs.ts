import type { Job } from '../../../base/api/byte-progress.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import { Leases } from '../../../base/transfer/leases.ts'

/** A job that has not reported for this long has ended. */
const silentMsMax = 5_000
const jobsMax = 16

/** The backups and restores that report their progress to this node. They are only displayed, so they stay in memory. */
export class Jobs {
  private readonly byId: Leases<Job>

  constructor(clock: Pick<Clock, 'now'>) {
    this.byId = new Leases({ clock, idleMsMax: silentMsMax })
  }

  report(job: Job): void {
    if (this.running().length < jobsMax || this.byId.get(job.id) !== undefined) this.byId.set(job.id, job)
  }

  running(): Job[] {
    this.byId.expire()
    return this.byId.entries().map(([, job]) => job)
  }
}
