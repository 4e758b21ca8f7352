/** Which nodes and shards can serve, according to one node's status. */
import type { NodeStatus, ShardStatus, StatusResponse } from '../../gen/roundhouse/v1/admin.ts'

/** A shard may be without a leader for this long before it counts as unavailable. Elections and transfers are faster. */
export const electionMsMax = 5_000

/** `electing`: a majority of the voters is up, and requests wait briefly for the next leader. */
export type ShardState = 'serving' | 'electing' | 'no_leader' | 'no_quorum'

export function isDown({ state, unreachable }: NodeStatus): boolean {
  return state === 'dead' || state === 'suspect' || unreachable === true
}

/** The state that `status` and the web UI show. A node that the cluster considers alive can be unreachable from this one. */
export function stateWord(state: string, isNodeDown: boolean): string {
  return isNodeDown && state === 'alive' ? 'unreachable' : state
}

export function downNodes(status: StatusResponse): ReadonlySet<string> {
  return new Set(status.nodes.filter(isDown).map(({ nodeId }) => nodeId))
}

export function hasQuorumWithout({ voters }: ShardStatus, excluded: ReadonlySet<string>): boolean {
  return voters.filter(node => !excluded.has(node)).length > voters.length / 2
}

export function shardState(shard: ShardStatus, down: ReadonlySet<string>): ShardState {
  if (shard.voters.length > 0 && !hasQuorumWithout(shard, down)) return 'no_quorum'
  if (shard.leader !== '') return 'serving'
  return (shard.leaderlessMs ?? electionMsMax) < electionMsMax ? 'electing' : 'no_leader'
}

/** Without a majority, the node cannot tell whether the others are down or it is cut off, and its view may be outdated. */
export function seesMajority(status: StatusResponse): boolean {
  return status.meta === undefined || shardState(status.meta, downNodes(status)) !== 'no_quorum'
}

export function isAvailable(state: ShardState): boolean {
  return state === 'serving' || state === 'electing'
}
