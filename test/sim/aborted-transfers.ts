/**
 * Transfers of leadership that run out of time just after Raft has rejected a proposal, while other writes wait behind that one.
 * The pipelines check that these do not overtake the retries of the rejected writes.
 */
import type { Prng } from '../../src/base/lib/prng.ts'
import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import type { SimCluster } from './sim-cluster.ts'

const pollMs = 250
const abortRate = 0.3

export class AbortedTransfers {
  private readonly cluster: SimCluster
  private readonly random: Prng
  private readonly disturbed = new WeakSet<Replica>()
  private isOver = false

  constructor(cluster: SimCluster, random: Prng) {
    this.cluster = cluster
    this.random = random
    this.poll()
  }

  end(): void {
    this.isOver = true
  }

  private poll(): void {
    const { machines, world } = this.cluster
    for (const { node } of machines)
      for (const replica of node?.host.all() ?? []) if (!this.disturbed.has(replica)) this.disturb(replica)
    if (!this.isOver) world.at(pollMs, () => this.poll())
  }

  /** A transfer whose messages are lost has no other effect than these rejections. */
  private disturb(replica: Replica): void {
    this.disturbed.add(replica)
    const proposeAll = replica.raft.proposeAll.bind(replica.raft)
    replica.raft.proposeAll = data => {
      if (this.isOver || replica.writes.queuedCount === 0 || this.random.next() > abortRate)
        return proposeAll(data)
      this.cluster.coverage.see('transferAborted')
      return 'transferring'
    }
  }
}
