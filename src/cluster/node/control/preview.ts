/**
 * Predicts what a change of the members or of the replication factor would move. It applies the change to a copy of the metadata
 * and passes that to the controller's own planner, so the two cannot use different rules. The controller plans again after every
 * move, and the order in which moves complete can change a few of its choices.
 */

import type { BrokenRule, RebalancePlan } from '../../../base/api/placement.ts'
import { invalid } from '../../../base/errors.ts'
import { sum } from '../../../base/lib/lists.ts'
import type { ClusterMetadata, NodeRecord } from '../../../core/metadata/metadata.ts'
import { checkFactor } from '../../../core/metadata/placement.ts'
import { loadPercent } from '../../../core/ring/loads.ts'
import { machinesOf } from '../../../core/ring/machines.ts'
import { membersMax } from '../../../core/ring/placement.ts'
import { presentIds, presentNodes, requireNode } from '../require.ts'
import { copySeconds, copySpeeds, shardSizes } from './copy-time.ts'
import { nodeLoads, sampleOf } from './load-samples.ts'
import { type LoadsInput, loadsForChange, withLoads } from './next-loads.ts'
import { nextSizes } from './next-sizes.ts'
import { brokenRules } from './placement-rules.ts'
import type { ClusterChange } from './ports.ts'
import { currentPlacement, planRebalance, type RebalanceInput, targetPlacement } from './rebalancer.ts'

export type PreviewInput = RebalanceInput & LoadsInput

const namePattern = /^[A-Za-z0-9._-]{0,64}$/

export function previewChange(input: PreviewInput, change: ClusterChange): RebalancePlan {
  const { sizes: _, ...unsized } = input.metadata
  const sizes = nextSizes(input, input.survey, change.add.length > 0)
  const isOfMembers = change.add.length + change.remove.length > 0
  const loads = isOfMembers ? loadsForChange(input.metadata, input.survey) : input.metadata.loads
  const metadata = withChange(withLoads({ ...unsized, ...(sizes && { sizes }) }, loads), change)
  // Liveness is about present nodes, and a new one may reuse the ID of one that has left.
  const isNew = (node: string) => change.add.some(({ nodeId }) => nodeId === node)
  const ofPresent = (test: (node: string) => boolean) => (node: string) => !isNew(node) && test(node)
  const [isDown, isLost, isFull] = [ofPresent(input.isDown), ofPresent(input.isLost), ofPresent(input.isFull)]
  const changed = { ...input, metadata, isDown, isLost, isFull }
  const { target } = planRebalance(changed)
  const before = currentPlacement(input.metadata).map(({ replicas }) => replicas)
  const after = target.shards.map(({ replicas }) => replicas)
  const shardBytes = shardSizes(input.survey)
  const bytesOf = (shard: number) => shardBytes.get(shard) ?? 0
  const moves = after.flatMap((nodes, shard) => movesOf(shard, before[shard]!, nodes, bytesOf(shard)))
  const percents = loadPercents({ ...input, isLost }, metadata)
  const nodes = metadata.nodes
    .map(({ nodeId }, i) => ({ ...changeAt(nodeId, before, after, shardBytes), ...percents[i] }))
    .sort((a, b) => a.nodeId.localeCompare(b.nodeId, 'en', { numeric: true }))
  const { bytesPerSecond, busyBytesPerSecond } = copySpeeds(input.bytesPerSecondMax)
  return {
    shardCountBefore: before.length,
    shardCountAfter: after.length,
    brokenRules: brokenRules({ ...changed, before: input.metadata, after: metadata, moves, nodes }),
    moves,
    nodes,
    bytes: sum(moves.map(({ to, bytes }) => (to === null ? 0 : bytes))),
    shardsUnmeasured: after.filter((_, shard) => !shardBytes.has(shard)).length,
    replicas: after[0]!.length,
    seconds: copySeconds(moves, bytesPerSecond),
    bytesPerSecond,
    busySeconds: copySeconds(moves, busyBytesPerSecond),
    busyBytesPerSecond,
  }
}

/** The current load of each node, and what the same calls would cost it after the change. */
function loadPercents({ metadata, survey, isLost, hash64 }: PreviewInput, changed: ClusterMetadata) {
  const sample = sampleOf(metadata.settings.shardCount, survey.reports)
  const nodes = changed.nodes.map(({ nodeId }) => nodeId)
  const before = nodeLoads(sample, currentPlacement(metadata, survey.leaders), nodes)
  const { shards } = targetPlacement(changed, isLost, hash64, survey.leaders, survey.gathering?.hosts)
  const after = nodeLoads(sample, shards, nodes)
  return changed.nodes.map(({ state }, i) => ({
    loadPercentBefore: loadPercent(before[i]!),
    loadPercentAfter: state === 'leaving' ? 0 : loadPercent(after[i]!),
  }))
}

/** Checks one move like any other change. Balancing may move other shards off the node later, but the move must not rely on that. */
export function rulesBrokenByMove(input: PreviewInput, shard: number, node: string): BrokenRule[] {
  const { metadata } = input
  const placement = currentPlacement(metadata).map(({ replicas }) => replicas)
  const shardBytes = shardSizes(input.survey)
  const bytes = shardBytes.get(shard) ?? 0
  const added = placement[shard]!.includes(node) ? [] : [node]
  const after = placement.with(shard, [...placement[shard]!, ...added])
  const nodes = added.map(nodeId => changeAt(nodeId, placement, after, shardBytes))
  const moves = added.map(to => ({ shard, from: null, to, bytes }))
  return brokenRules({ ...input, before: metadata, after: metadata, moves, nodes })
}

/** The metadata once the change has been requested and all joining nodes are admitted. */
export function withChange(metadata: ClusterMetadata, change: ClusterChange): ClusterMetadata {
  const { add, remove } = change
  const replicationFactor = change.replicationFactor ?? metadata.settings.replicationFactor
  checkFactor(replicationFactor)
  const present = presentNodes(metadata)
  if (present.length + add.length > membersMax) throw invalid('nodes to add', `at most ${membersMax} members`)
  for (const node of remove) requireNode(node, presentIds(metadata))
  const nodes = present.map((node): NodeRecord => {
    const isLeaving = node.state === 'leaving' || remove.includes(node.nodeId)
    return { ...node, state: isLeaving ? 'leaving' : 'member' }
  })
  // A new node is assumed to get a machine of its own, unless the cluster runs on a single one. No real machine has a space in its name.
  const neighbor = present.length > 1 && new Set(machinesOf(present)).size === 1 ? present[0] : undefined
  for (const { nodeId, zone } of add) {
    const peerAddress = neighbor?.peerAddress ?? `machine of ${nodeId}`
    if (nodeId === '' || !namePattern.test(nodeId) || !namePattern.test(zone))
      throw invalid('node to add', 'an ID and an optional zone, as for --node-id and --zone')
    if (nodes.some(node => node.nodeId === nodeId))
      throw invalid(`node to add '${nodeId}'`, 'an ID that no other node has')
    nodes.push({
      nodeId,
      zone,
      state: 'member',
      storeId: '',
      peerAddress,
      ...(neighbor?.machine !== undefined && { machine: neighbor.machine }),
      clientAddress: '',
      metaReplica: 0,
    })
  }
  if (!nodes.some(({ state }) => state === 'member'))
    throw invalid('nodes to remove', 'at least one remaining member')
  return { ...metadata, nodes, settings: { ...metadata.settings, replicationFactor } }
}

function movesOf(
  shard: number,
  before: readonly string[],
  after: readonly string[],
  bytes: number,
): RebalancePlan['moves'][number][] {
  const dropped = before.filter(node => !after.includes(node))
  const added = after.filter(node => !before.includes(node))
  return Array.from({ length: Math.max(dropped.length, added.length) }, (_, i) => ({
    shard,
    from: dropped[i] ?? null,
    to: added[i] ?? null,
    bytes,
  }))
}

/** `before` and `after` list the nodes of each shard. */
function changeAt(
  nodeId: string,
  before: readonly (readonly string[])[],
  after: typeof before,
  shardBytes: ReadonlyMap<number, number>,
): RebalancePlan['nodes'][number] {
  const sizesIn = (placement: typeof before) =>
    placement.flatMap((nodes, shard) => (nodes.includes(nodeId) ? (shardBytes.get(shard) ?? 0) : []))
  const [held, kept] = [sizesIn(before), sizesIn(after)]
  const counts = { replicasBefore: held.length, replicasAfter: kept.length }
  return { nodeId, ...counts, bytesBefore: sum(held), bytesAfter: sum(kept) }
}
