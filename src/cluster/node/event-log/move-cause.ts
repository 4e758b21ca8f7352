import { amount } from '../../../base/lib/plural.ts'
import type { OpenRequest } from '../../../core/metadata/commands.ts'
import {
  type ClusterMetadata,
  membersOf,
  metaGroup,
  storeExpected,
  type TargetMove,
} from '../../../core/metadata/metadata.ts'
import { without } from '../control/rebalancer.ts'
import type { NodeContext } from '../routing/context.ts'

export function causeOfRelief({ nodeId, percent, isLoad }: NonNullable<TargetMove['relieves']>): string {
  return isLoad
    ? `balancing by load: ${nodeId} had ${percent} % of the mean load`
    : `balancing by size: ${nodeId} held ${percent} % of its share of the bytes`
}

/** Explains an operation whose request has no `cause`, by the most urgent need that it meets. */
export function causeOfMove(
  metadata: ClusterMetadata,
  request: OpenRequest,
  { isDown, isLost }: Pick<NodeContext, 'isDown' | 'isLost'>,
): string {
  const record = metadata.shards.get(request.group)!
  const wanted = [...request.voters, ...request.learners]
  const present = membersOf(record)
  const planned = record.operation === null ? [] : [...record.operation.voters, ...record.operation.learners]
  const removed = without([...present, ...planned], wanted)
  const demoted = without(record.voters, request.voters)
  const nodeOf = (node: string) => metadata.nodes.find(({ nodeId }) => nodeId === node)
  for (const { node, replica } of [...removed, ...demoted]) {
    if (record.unfit.includes(replica)) {
      const { storeId, lostStoreId } = nodeOf(node) ?? {}
      if (storeId === storeExpected) return `the data directory of ${node} was declared lost`
      return `the replica on ${node} was quarantined${lostStoreId === undefined ? '' : ' or lost with its directory'}`
    }
    if (['leaving', 'left'].includes(nodeOf(node)?.state ?? 'left')) return `${node} is leaving`
    if (isLost(node)) return `${node} has been down for longer than node_down_after`
    if (isDown(node) && !present.some(each => each.replica === replica)) return `${node} is down`
  }
  const added = without(wanted, present)
  const promoted = without(request.voters, record.voters)
  const pin = metadata.pins?.find(
    ({ shard, nodeId, role }) =>
      shard === request.group &&
      [...added, ...(role === 'leader' ? promoted : [])].some(({ node }) => node === nodeId),
  )
  if (pin !== undefined) return `an operator pinned its ${pin.role} to ${pin.nodeId}`
  if (added.length === 0 && removed.length === 0) return 'the voters follow the members and their zones'
  if (request.group === metaGroup) return 'every member has a replica of the meta shard'
  const { replicationFactor } = metadata.settings
  if (wanted.length !== present.length)
    return `the replication factor is ${replicationFactor}, and the shard had ${amount(present.length, 'replica')}`
  const relieved = metadata.target?.moves.find(({ shard }) => shard === request.group)?.relieves
  if (relieved !== undefined) return causeOfRelief(relieved)
  return `balancing: ${added.map(({ node }) => node).join(', ')} had less than an even share of the replicas`
}
