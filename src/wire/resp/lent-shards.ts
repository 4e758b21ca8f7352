/**
 * Gives slots to the nodes that lead no shard. A cluster client fetches the map again only after MOVED or a failure, and some clients keep
 * only the nodes that have slots. If one node led all shards, such a client would learn of no other, and could not survive that node.
 * The map therefore assigns one shard to each such node, which forwards the calls. Every node derives the same loans from the status.
 */
import type { ClusterStatus } from '../../cluster/node/control/ports.ts'

/** Returns the borrower of each lent shard. A member can borrow only the shard whose number is its rank, so members never compete. */
export function lentShards(
  { nodes, shards }: Pick<ClusterStatus, 'nodes' | 'shards'>,
  mayBorrow: (nodeId: string) => boolean,
): Map<number, string> {
  const members = nodes.flatMap(({ nodeId, state }) => (state === 'left' ? [] : [nodeId])).sort()
  const lent = new Map<number, string>()
  // A loan can take the only shard of its leader, which then borrows one too.
  for (let before = -1; before < lent.size; ) {
    before = lent.size
    const masters = new Set(shards.map(({ shardId, leader }) => lent.get(shardId) ?? leader))
    for (const [shard, nodeId] of members.slice(0, shards.length).entries())
      if (!masters.has(nodeId) && mayBorrow(nodeId)) lent.set(shard, nodeId)
  }
  return lent
}
