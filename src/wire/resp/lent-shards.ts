/**
 * Gives slots to the nodes that lead no shard. A cluster client fetches the map again only after MOVED or a failure, and some clients keep
 * only the nodes that have slots. If one node led all shards, such a client would know no other node, and could not continue after that
 * node failed. The map therefore lends one shard to each node that leads none, and the borrower forwards the calls. Every node derives the
 * same loans from the status.
 */
import type { ClusterStatus } from '../../cluster/node/control/ports.ts'

/** Returns the borrower of each lent shard. The nth member in ID order can borrow only shard n, so members never compete. */
export function lentShards(
  { nodes, shards }: Pick<ClusterStatus, 'nodes' | 'shards'>,
  mayBorrow: (nodeId: string) => boolean,
): Map<number, string> {
  const members = nodes.flatMap(({ nodeId, state }) => (state === 'left' ? [] : [nodeId])).sort()
  const lent = new Map<number, string>()
  // A loan can take away a leader's only shard. That leader then borrows a shard in the next pass.
  for (let before = -1; before < lent.size; ) {
    before = lent.size
    const masters = new Set(shards.map(({ shardId, leader }) => lent.get(shardId) ?? leader))
    for (const [shard, nodeId] of members.slice(0, shards.length).entries())
      if (!masters.has(nodeId) && mayBorrow(nodeId)) lent.set(shard, nodeId)
  }
  return lent
}
