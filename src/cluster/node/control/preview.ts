/**
 * Predicts what a change of the members or of the replication factor would move. It applies the change to a copy of the metadata
 * and passes that to the controller's own planner, so the two cannot use different rules. The controller plans again after every
 * move, and the order in which moves complete can change a few of its choices.
 */
import type { BrokenRule, RebalancePlan } from '../../../base/api/placement.ts'
import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { sum } from '../../../base/lib/lists.ts'
import { shareMin } from '../../../base/transfer/bulk-share.ts'
import type { ClusterMetadata, NodeRecord } from '../../../core/metadata/metadata.ts'
import { checkFactor } from '../../../core/metadata/placement.ts'
import { membersMax } from '../../../core/ring/placement.ts'
import { nextSizes, type Survey } from './next-sizes.ts'
import { brokenRules } from './placement-rules.ts'
import type { ClusterChange } from './ports.ts'
import { currentPlacement, planRebalance, type RebalanceInput } from './rebalancer.ts'

export interface PreviewInput extends RebalanceInput {
  readonly survey: Survey
  /** The configured limit of what a node receives. */
  readonly bytesPerSecondMax: number
}

/** About what a node of two cores receives without clients (docs/reference/benchmarks.md). */
const typicalBytesPerSecond = 32 * 1024 * 1024
const pacedBytesPerSecond = shareMin * typicalBytesPerSecond
/** The time that even empty replicas take for their configuration changes. */
const overheadSeconds = 2
const namePattern = /^[A-Za-z0-9._-]{0,64}$/

export function previewChange(input: PreviewInput, change: ClusterChange): RebalancePlan {
  const { sizes: _, ...unsized } = input.metadata
  const sizes = nextSizes(input, input.survey, change.add.length > 0)
  const metadata = withChange({ ...unsized, ...(sizes && { sizes }) }, change)
  // Liveness is about present nodes, and a new one may reuse the ID of one that has left.
  const isNew = (node: string) => change.add.some(({ nodeId }) => nodeId === node)
  const ofPresent = (test: (node: string) => boolean) => (node: string) => !isNew(node) && test(node)
  const [isDown, isLost, isFull] = [ofPresent(input.isDown), ofPresent(input.isLost), ofPresent(input.isFull)]
  const { target } = planRebalance({ ...input, metadata, isDown, isLost, isFull })
  const before = currentPlacement(input.metadata).map(({ replicas }) => replicas)
  const after = target.shards.map(({ replicas }) => replicas)
  const shardBytes = shardSizes(input)
  const bytesOf = (shard: number) => shardBytes.get(shard) ?? 0
  const moves = after.flatMap((nodes, shard) => movesOf(shard, before[shard]!, nodes, bytesOf(shard)))
  const nodes = metadata.nodes
    .toSorted((a, b) => a.nodeId.localeCompare(b.nodeId, 'en', { numeric: true }))
    .filter(({ state }) => state !== 'left')
    .map(({ nodeId }) => {
      const [held, kept] = [shardsOn(before, nodeId), shardsOn(after, nodeId)]
      return {
        nodeId,
        replicasBefore: held.length,
        replicasAfter: kept.length,
        bytesBefore: sum(held.map(bytesOf)),
        bytesAfter: sum(kept.map(bytesOf)),
      }
    })
  // Nodes receive in parallel, each at its own pace, so the one that receives the most decides.
  const received = nodes.map(({ nodeId }) => sum(moves.filter(({ to }) => to === nodeId).map(m => m.bytes)))
  const secondsAt = (rate: number) =>
    moves.length === 0 ? 0 : overheadSeconds + Math.ceil(Math.max(...received) / rate)
  const bytesPerSecond = Math.min(input.bytesPerSecondMax, typicalBytesPerSecond)
  const busyBytesPerSecond = Math.round(Math.min(input.bytesPerSecondMax, pacedBytesPerSecond))
  return {
    brokenRules: brokenRules({
      ...input,
      before: input.metadata,
      after: metadata,
      moves,
      nodes,
      isDown,
      isFull,
    }),
    moves,
    nodes,
    bytes: sum(received),
    shardsUnmeasured: after.filter((_, shard) => !shardBytes.has(shard)).length,
    replicas: after[0]!.length,
    seconds: secondsAt(bytesPerSecond),
    bytesPerSecond,
    busySeconds: secondsAt(busyBytesPerSecond),
    busyBytesPerSecond,
  }
}

/** Checks one move like any other change. Balancing may move other shards off the node later, but the move must not rely on that. */
export function rulesBrokenByMove(input: PreviewInput, shard: number, node: string): BrokenRule[] {
  const { metadata } = input
  const placement = currentPlacement(metadata).map(({ replicas }) => replicas)
  const shardBytes = shardSizes(input)
  const bytes = shardBytes.get(shard) ?? 0
  const added = placement[shard]!.includes(node) ? [] : [node]
  const nodes = added.map(nodeId => {
    const held = shardsOn(placement, nodeId)
    const bytesBefore = sum(held.map(each => shardBytes.get(each) ?? 0))
    return {
      nodeId,
      replicasBefore: held.length,
      replicasAfter: held.length + 1,
      bytesBefore,
      bytesAfter: bytesBefore + bytes,
    }
  })
  const moves = added.map(to => ({ shard, from: null, to, bytes }))
  return brokenRules({ ...input, before: metadata, after: metadata, moves, nodes })
}

/** The size of each shard's largest replica. Those that are still being filled are smaller. */
function shardSizes({ survey }: PreviewInput): Map<number, number> {
  const sizes = new Map<number, number>()
  for (const { shards } of survey.reports.values())
    for (const [shard, flushedBytes, bytes = flushedBytes] of shards)
      sizes.set(shard, Math.max(sizes.get(shard) ?? 0, bytes))
  return sizes
}

/** The metadata once the change has been requested and all joining nodes are admitted. */
function withChange(metadata: ClusterMetadata, change: ClusterChange): ClusterMetadata {
  const { add, remove } = change
  const replicationFactor = change.replicationFactor ?? metadata.settings.replicationFactor
  checkFactor(replicationFactor)
  const present = metadata.nodes.filter(({ state }) => state !== 'left')
  const known = present.map(({ nodeId }) => nodeId)
  if (known.length + add.length > membersMax) throw invalid('nodes to add', `at most ${membersMax} members`)
  for (const node of remove)
    if (!known.includes(node)) throw new RoundhouseError('UNKNOWN_NODE', { node, known: known.join(' ') })
  const nodes = present.map((node): NodeRecord => {
    const isLeaving = node.state === 'leaving' || remove.includes(node.nodeId)
    return { ...node, state: isLeaving ? 'leaving' : 'member' }
  })
  for (const { nodeId, zone } of add) {
    if (nodeId === '' || !namePattern.test(nodeId) || !namePattern.test(zone))
      throw invalid('node to add', 'an ID and an optional zone, as for --node-id and --zone')
    if (nodes.some(node => node.nodeId === nodeId))
      throw invalid(`node to add '${nodeId}'`, 'an ID that no other node has')
    nodes.push({
      nodeId,
      zone,
      state: 'member',
      storeId: '',
      peerAddress: '',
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

const shardsOn = (placement: readonly (readonly string[])[], node: string) =>
  [...placement.keys()].filter(shard => placement[shard]!.includes(node))
