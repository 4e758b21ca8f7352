/**
 * Notifies the nodes that hold the pieces of a slow attempt that its coordinator is still working, so that they do not abort the attempt
 * (resolver.ts). An attempt that ends within `renewalMs` costs no message. Only progress depends on a lease.
 *
 * A fixed age for abandoned locks would abort live transactions on an overloaded cluster, and the caller's timeout would
 * keep the locks of a crashed coordinator for too long.
 */
import { transactionLimits } from '../../../core/keyspace/transactions/limits.ts'
import { Component } from '../part.ts'
import { callNode } from '../peer-methods.ts'
import type { ShardContext } from '../routing/context.ts'

export interface Lease {
  /** The attempt's transaction ID. */
  readonly id: string
  /** The shards that may hold its locks. */
  readonly shards: ReadonlySet<number>
  /** Both are on the node's monotonic clock. */
  readonly startedMs: number
  deadline: number
}

/** The IDs in one message. The oldest attempts come first. */
const renewedIdsMax = 5_000

/** A lease survives two renewals that are lost or late. */
export const renewalMs = () => transactionLimits.abandonedMs / 4

export class Leases extends Component<Pick<ShardContext, 'clock' | 'peers' | 'candidates' | 'addressOf'>> {
  readonly held = new Set<Lease>()
  private renewedMs = 0

  /** Must be called every few ticks. Sends the renewals that are due, and returns their IDs for this node's own resolver. */
  renew(): string[] {
    const { clock, candidates } = this.options
    const nowMs = clock.now()
    if (nowMs - this.renewedMs < renewalMs()) return []
    this.renewedMs = nowMs
    const due = [...this.held]
      .filter(({ startedMs, deadline }) => nowMs - startedMs >= renewalMs() && nowMs < deadline)
      .slice(0, renewedIdsMax)
    // Followers are notified too, so that a new leader does not abort the attempt at once.
    const idsByNode = new Map<string, string[]>()
    for (const { id, shards } of due)
      for (const node of new Set([...shards].flatMap(shard => candidates(shard)))) {
        if (!idsByNode.has(node)) idsByNode.set(node, [])
        idsByNode.get(node)!.push(id)
      }
    for (const [node, ids] of idsByNode)
      callNode(this.options, node, 'renew-leases', { ids }, transactionLimits.abandonedMs).catch(() => {})
    return due.map(({ id }) => id)
  }
}
