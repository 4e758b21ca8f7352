/** The rules that every plan and every change of the placement is checked against. */
import type { BrokenRule, PlacementRule, RebalancePlan } from '../../../base/api/placement.ts'
import { machinesMin, votersFor } from '../../../base/api/voters.ts'
import { amount, listText } from '../../../base/lib/plural.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { fenceRangesMin } from '../../../core/metadata/fence-ranges.ts'
import type { ClusterMetadata } from '../../../core/metadata/metadata.ts'
import { pinnedNodes, pinsOf } from '../../../core/metadata/placement.ts'
import { useMax } from '../../../core/ring/sizes.ts'
import { votersPerZoneMax } from '../../../core/ring/zones.ts'
import type { Survey } from './next-sizes.ts'
import { machinesByNode, type RebalanceInput } from './rebalancer.ts'

export interface PlannedChange extends Pick<RebalanceInput, 'isDown' | 'isFull'> {
  readonly before: ClusterMetadata
  readonly after: ClusterMetadata
  readonly survey: Survey
  readonly moves: RebalancePlan['moves']
  readonly nodes: RebalancePlan['nodes']
}

/** The rules that apply to moves. The other two concern only the shard count (doubling/needs.ts). */
type MoveRule = Exclude<PlacementRule, 'memory' | 'fence_order'>

const rules: Readonly<Record<MoveRule, (change: PlannedChange) => string[]>> = {
  replication_factor: replicationFactor,
  disk_space: diskSpace,
  zones,
  pins,
  nodes_up: nodesUp,
}

/** A rule that the cluster already breaks is reported only if the change makes that worse. */
export function brokenRules(change: PlannedChange): BrokenRule[] {
  return (Object.keys(rules) as MoveRule[]).flatMap(rule =>
    rules[rule](change).map(message => ({ rule, message })),
  )
}

const remedies: Readonly<Record<PlacementRule, string>> = {
  replication_factor: 'add nodes first',
  disk_space: 'free space or add a node first',
  zones: 'add a node in another zone or on another machine first',
  pins: 'unpin it first',
  nodes_up: 'restart or remove it first',
  memory: 'raise --memory or add nodes first',
  fence_order: `create the fence again with a new stream, which keeps its order up to ${fenceRangesMin} shards`,
}

/** Whether a request waives a rule. A rule that it cannot waive is absent. */
export type Waivers = Readonly<Partial<Record<PlacementRule, boolean>>>

/** Returns why the change must be rejected, or null if the request waives all rules that it breaks. */
export function objection(broken: readonly BrokenRule[], waivers: Waivers): string | null {
  const first = broken.find(({ rule }) => waivers[rule] !== true)
  if (first === undefined) return null
  const { rule, message } = first
  const flag = rule === 'replication_factor' ? '--allow-under-replicated' : '--force'
  return `${message} (rule ${rule}); ${remedies[rule]}${waivers[rule] === false ? `, or pass ${flag}` : ''}`
}

const membersIn = ({ nodes }: ClusterMetadata) => nodes.filter(({ state }) => state === 'member')

const receivers = ({ nodes, moves }: PlannedChange) =>
  nodes.filter(({ nodeId }) => moves.some(({ to }) => to === nodeId))

function replicationFactor({ before, after }: PlannedChange): string[] {
  // The plan assumes that joining nodes become members, but one that has died never does.
  const joining = before.nodes.filter(({ state }) => state === 'joining').map(({ nodeId }) => nodeId)
  const members = membersIn(after).filter(({ nodeId }) => !joining.includes(nodeId)).length
  const factor = after.settings.replicationFactor
  const { replicationFactor: factorBefore } = before.settings
  const wasMet = membersIn(before).length >= factorBefore
  // If the cluster already has fewer members than the factor, a further loss matters only if it reduces the voters.
  const losesVoters = votersFor(factor, members) < votersFor(factor, membersIn(before).length)
  if (members >= factor || !(wasMet || losesVoters || factor > factorBefore)) return []
  return factor > factorBefore
    ? [`the cluster has ${amount(members, 'member')} for a replication factor of ${factor}`]
    : [`${members} members would be left for a replication factor of ${factor}`]
}

function diskSpace(change: PlannedChange): string[] {
  return receivers(change).flatMap(({ nodeId, bytesBefore, bytesAfter }) => {
    if (change.isFull(nodeId)) return `the disk of ${nodeId} is full or nearly full`
    const capacityBytes = change.survey.reports.get(nodeId)?.capacityBytes ?? Number.POSITIVE_INFINITY
    if (bytesAfter <= Math.max(bytesBefore, useMax * capacityBytes)) return []
    return `${nodeId} would hold ${bytesText(bytesAfter)}, but has space for ${bytesText(Math.floor(useMax * capacityBytes))}`
  })
}

function zones({ before, after, isDown }: PlannedChange): string[] {
  const voterCount = (metadata: ClusterMetadata, members: number) =>
    votersFor(metadata.settings.replicationFactor, members)
  const holds = (metadata: ClusterMetadata, nodes: ClusterMetadata['nodes']) =>
    votersPerZoneMax(
      nodes.map(({ zone }) => zone),
      voterCount(metadata, nodes.length),
    ) !== null
  const remaining = membersIn(after)
  // A node that is down protects nothing, so the rule must not stand in the way of its removal.
  const protecting = membersIn(before).filter(
    ({ nodeId }) => !isDown(nodeId) || remaining.some(node => node.nodeId === nodeId),
  )
  // The rule on the replication factor covers a cluster with fewer than three voters.
  if (voterCount(after, remaining.length) < 3) return []
  const broken = (what: string) => [
    `one ${what} would hold a majority of the voters, so shards would not survive its loss`,
  ]
  if (holds(before, protecting) && !holds(after, remaining)) return broken('zone')
  const hasMachines = (metadata: ClusterMetadata, nodes: ClusterMetadata['nodes']) => {
    const machines = machinesByNode(metadata)
    return new Set(nodes.map(({ nodeId }) => machines.get(nodeId))).size >= machinesMin
  }
  return hasMachines(before, protecting) && !hasMachines(after, remaining) ? broken('machine') : []
}

function pins({ before, after, isDown }: PlannedChange): string[] {
  const all = before.pins ?? []
  const shardsOf = (some: typeof all) => [...new Set(some.map(({ shard }) => shard))]
  const shardsText = (shards: readonly number[]) =>
    shards.length === 1 ? `shard ${shards[0]} is` : `shards ${listText(shards.map(String))} are`
  const ofLeavers = after.nodes.flatMap(({ nodeId, state }) => {
    const shards = shardsOf(all.filter(pin => pin.nodeId === nodeId))
    return state !== 'leaving' || isDown(nodeId) || shards.length === 0
      ? []
      : `${shardsText(shards)} pinned to ${nodeId}`
  })
  const factor = after.settings.replicationFactor
  const crowded = shardsOf(all).filter(shard => pinnedNodes(pinsOf(all, shard)).length > factor)
  return crowded.length === 0
    ? ofLeavers
    : [...ofLeavers, `${shardsText(crowded)} pinned to more than ${amount(factor, 'node')}`]
}

function nodesUp(change: PlannedChange): string[] {
  const { before, after, isDown } = change
  // The placement does not know which nodes are down, so with a lower factor, shards would keep replicas there and delete working
  // ones. If a node fails later, `nextStep` still demotes no voter that a majority needs.
  if (after.settings.replicationFactor < before.settings.replicationFactor)
    return membersIn(after).flatMap(({ nodeId }) => (isDown(nodeId) ? `${nodeId} is down` : []))
  return receivers(change).flatMap(({ nodeId }) =>
    isDown(nodeId) ? `${nodeId} is down, so the moves to it would wait` : [],
  )
}
