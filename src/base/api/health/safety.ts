/** What the nodes that are down mean for the data, in plain words. */
import type { ShardStatus, StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { amount } from '../../lib/plural.ts'
import { downNodes, isAvailable, seesMajority, shardState } from './availability.ts'

const keepDirectories = 'Nothing is lost if they return with their data, so keep their data directories.'

/** Says whether the data is safe, and whether the cluster survives another failure. Returns null if no node is down. */
export function safetyOf(status: StatusResponse): string | null {
  const { shards, lagging } = status
  const down = downNodes(status)
  if (down.size === 0) return null
  if (!seesMajority(status))
    return `The latest writes may exist only on the nodes that this node cannot reach. ${keepDirectories}`
  const ofAll = (count: number) => `${count} of ${amount(shards.length, 'shard')}`
  const failed = shards.filter(shard => !isAvailable(shardState(shard, down)))
  if (failed.length > 0)
    return `The latest writes to ${ofAll(failed.length)} may exist only on the nodes that are down. ${keepDirectories}`
  // A write is acknowledged by a majority, which shares a voter with the majority that is up.
  const safe = 'Your data is safe: every acknowledged write is on a node that is up.'
  const behind = new Set(lagging.map(({ shardId, nodeId }) => `${shardId} ${nodeId}`))
  const spareOf = ({ shardId, voters, failuresTolerated = 0 }: ShardStatus) =>
    failuresTolerated - voters.filter(node => down.has(node) || behind.has(`${shardId} ${node}`)).length
  const spares = shards.map(spareOf)
  const exposed = spares.filter(spare => spare <= 0).length
  return exposed === 0
    ? `${safe} The cluster survives the failure of ${amount(Math.min(...spares), 'more node')}.`
    : `${safe} But ${ofAll(exposed)} cannot survive another failure, and would stop serving until a node returns.`
}
