import type { Sharding } from '../../base/api/slot.ts'
import { invalid, notReady, RoundhouseError } from '../../base/errors.ts'
import { type ClusterMetadata, metaGroup } from '../../core/metadata/metadata.ts'
import type { Host } from '../shard/loop/host.ts'

/** Unwraps a value that is available once the node has joined a cluster. Throws NOT_READY. */
export function requireJoined<Known>(known: Known | null | undefined): Known {
  if (known === null || known === undefined) throw notReady('it has not joined a cluster yet')
  return known
}

export const unknownAddress = (node: string) =>
  new RoundhouseError('UNREACHABLE', { address: node, why: 'its address is not known' })

/** Throws UNREACHABLE. */
export function requireAddress(node: string, address: string | null): string {
  if (address === null) throw unknownAddress(node)
  return address
}

/** Throws INVALID_ARGUMENT unless a cluster of `count` shards has this one. */
export function requireShard(shard: number, count: number): void {
  if (!(Number.isInteger(shard) && shard >= 0 && shard < count))
    throw invalid(`shard ${shard}`, `0 to ${count - 1}`)
}

/** The nodes that have not left. */
export const presentNodes = ({ nodes }: Pick<ClusterMetadata, 'nodes'>) =>
  nodes.filter(({ state }) => state !== 'left')

export const presentIds = (metadata: Pick<ClusterMetadata, 'nodes'>) =>
  presentNodes(metadata).map(({ nodeId }) => nodeId)

/** The replicas of the data shards that this node leads. */
export const ledReplicas = (host: Pick<Host, 'all'>) =>
  [...host.all()].filter(({ isLeader, group }) => isLeader && group !== metaGroup)

/** Throws UNKNOWN_NODE. */
export function requireNode(node: string, known: readonly string[]): void {
  if (!known.includes(node)) throw new RoundhouseError('UNKNOWN_NODE', { node, known: known.join(' ') })
}

export function requireSharding(node: { sharding(): Sharding }): Sharding {
  const sharding = node.sharding()
  return requireJoined(sharding.shardCount === 0 ? null : sharding)
}
