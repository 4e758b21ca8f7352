/** Counts what the cluster moves by itself, between the faults of the endurance run. */
import type { StatusResponse } from '../../src/base/gen/roundhouse/v1/admin.ts'

export class UnforcedMoves {
  leaders = 0
  replicas = 0

  /** Adds an interval without a fault. Each new term counts, so that a leader that leaves and returns is not missed. */
  add(before: StatusResponse, after: StatusResponse): void {
    for (const [shard, { term, voters }] of after.shards.entries()) {
      const earlier = before.shards[shard]!
      this.leaders += Number(term) - Number(earlier.term)
      this.replicas += voters.filter(node => !earlier.voters.includes(node)).length
    }
  }
}
