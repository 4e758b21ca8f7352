/** The periodic work on a node's replicas that belongs to no feature, and their statistics. */
import type { Replica } from '../shard/replica/replica.ts'
import { scaleCheckMs, scaleLimits } from './limit-scales.ts'
import { Component, every, type Part, promptMs, type Task } from './part.ts'
import type { NodeContext } from './routing/context.ts'

export interface ReplicaUpkeepOptions extends Pick<NodeContext, 'host' | 'metadata' | 'hasQuorum'> {
  readonly sweepMs: number
}

export class ReplicaUpkeep extends Component<ReplicaUpkeepOptions> implements Part {
  readonly periodic: readonly Task[] = [
    every(promptMs, () => this.reviewDeposed()),
    every(this.options.sweepMs, () => this.options.host.sweep()),
    every(scaleCheckMs, () => scaleLimits(this.options.host, this.options.metadata())),
  ]
  /** Former leaders whose writes wait to learn from the next leader whether they have committed. */
  readonly deposed = new Set<Replica>()

  stats() {
    const { host } = this.options
    const { counters, snapshotter, snapshotReceiver } = host
    return {
      loop_turns: counters.turns,
      messages_in: counters.messagesIn,
      messages_dropped: counters.messagesDropped,
      messages_without_space: counters.messagesWithoutSpace,
      leader_changes: counters.leaderChanges,
      checkpoints: host.checkpointer.count,
      entries_applied: host.applier.count,
      keys_expired: host.applier.expiredKeys,
      sweep_backlog_ms: host.sweepBacklogMs(),
      snapshots_sent: snapshotter.counters.sent,
      snapshots_received: snapshotReceiver.counters.received,
      snapshot_bytes_sent: snapshotter.counters.bytesSent,
      snapshot_bytes_received: snapshotReceiver.counters.bytesReceived,
      snapshot_bytes_reused: snapshotReceiver.counters.bytesReused,
    }
  }

  /** A node that is cut off cannot learn the outcome of its writes, so their callers should not wait for it. */
  private reviewDeposed(): void {
    const { host, hasQuorum } = this.options
    for (const replica of this.deposed) {
      const { group, writes, leaderNode } = replica
      if (leaderNode !== null || !writes.isWaiting || host.group(group) !== replica)
        this.deposed.delete(replica)
      else if (!hasQuorum(group))
        writes.abandonUpTo(Number.POSITIVE_INFINITY, `this node has lost the quorum of shard ${group}`)
    }
  }
}
