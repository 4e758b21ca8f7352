import { votersFor } from '../../../base/api/voters.ts'
import type { OpenRequest } from '../../../core/metadata/commands.ts'
import {
  type ClusterMetadata,
  membersOf,
  metaGroup,
  namedBy,
  type Operation,
  type ShardRecord,
} from '../../../core/metadata/metadata.ts'
import type { Member } from '../../../core/raft/member.ts'
import { machinesOf } from '../../../core/ring/machines.ts'
import { computePlacement, type PlacementMember, type ShardPlacement } from '../../../core/ring/placement.ts'
import type { Hash64 } from '../../../core/ring/ring.ts'
import { dependsOnMachines, layoutOf, votersAcrossZones } from '../../../core/ring/zones.ts'
import type { NodeContext } from '../routing/context.ts'
import { SpaceLeft, sizedTarget, type Target } from './sized-target.ts'

/**
 * The input of the rebalancing plan. The plan is a pure function of this input, so it does not matter which node leads
 * the meta shard. `computePlacement` computes where replicas belong, and the plan turns the difference into a few operations at a
 * time.
 */
export interface RebalanceInput extends Pick<NodeContext, 'isDown' | 'isLost' | 'isFull' | 'hash64'> {
  readonly metadata: ClusterMetadata
  /** The maximum number of open operations. Each one costs its nodes the I/O of a snapshot. */
  readonly movesMax: number
}

/** A replica that remains to be created. It has no ID until its operation is open. */
export interface Move {
  readonly shard: number
  readonly node: string
  readonly replica: number | null
}

export interface RebalancePlan {
  readonly target: Target
  readonly operations: readonly OpenRequest[]
  /** Includes those in progress. */
  readonly moves: readonly Move[]
  /** How many of those wait for a node that is down or full. */
  readonly movesBlocked: number
  /** Whether a move that can proceed replaces a lost replica. */
  readonly isRebuilding: boolean
  /** Why the remaining work cannot proceed, or null if it can. */
  readonly blockedBy: string | null
}

/** A member that a request names. A new replica has no ID yet. */
type Planned = OpenRequest['voters'][number]

/** The maximum number of replicas that one node receives at a time. */
const receivingMax = 12
/** The number of voters in the meta shard, unless the data shards have more. */
const metaVotersUsual = 5
/** The fewest voters that survive the loss of a zone. */
const metaVotersMin = 3

/**
 * The nodes that should hold data: all members except the lost ones. Joining and leaving nodes are not included. A lost
 * node keeps its replicas if no other node can take them, because dropping them would gain nothing.
 */
function holders(metadata: ClusterMetadata, isLost: (node: string) => boolean): ReadonlySet<string> {
  const members = metadata.nodes.filter(node => node.state === 'member').map(node => node.nodeId)
  const remaining = members.filter(node => !isLost(node))
  const missing = Math.max(0, metadata.settings.replicationFactor - remaining.length)
  return new Set([...remaining, ...members.filter(isLost).slice(0, missing)])
}

export function currentPlacement(
  metadata: ClusterMetadata,
  leaders: readonly (string | null)[] = [],
): ShardPlacement[] {
  return Array.from({ length: metadata.settings.shardCount }, (_, shard) => {
    const record = metadata.shards.get(shard)
    return {
      replicas: record === undefined ? [] : membersOf(record).map(member => member.node),
      leader: leaders[shard] ?? null,
    }
  })
}

export function placementMembers(
  metadata: ClusterMetadata,
  isLost: (node: string) => boolean,
): PlacementMember[] {
  const held = holders(metadata, isLost)
  const machines = machinesByNode(metadata)
  const members = metadata.nodes
    .filter(node => node.state === 'member' || node.state === 'leaving')
    .map(({ nodeId, zone }) => ({ nodeId, zone, weight: 1, isEligible: held.has(nodeId) }))
  const located = members.map(each => ({ ...each, machine: machines.get(each.nodeId) ?? '' }))
  // A recorded target depends on the members (sized-target.ts), and machines that restrict nothing must not outdate it.
  return dependsOnMachines(located) ? located : members
}

export function machinesByNode({ nodes }: ClusterMetadata): ReadonlyMap<string, string> {
  const present = nodes.filter(({ state }) => state !== 'left')
  return new Map(machinesOf(present).map((machine, i) => [present[i]!.nodeId, machine]))
}

/** Returns a function that gives each node's failure domain under the zone rule, for groups with this many voters. */
function domainsFor(members: readonly PlacementMember[], voterCount: number): (node: string) => string {
  const eligible = members.filter(({ isEligible }) => isEligible)
  const { domains } = layoutOf(eligible, voterCount)
  const byNode = new Map(eligible.map(({ nodeId }, i) => [nodeId, domains[i]!]))
  // A shard may still depend on a node that leaves.
  return node => byNode.get(node) ?? members.find(({ nodeId }) => nodeId === node)?.zone ?? ''
}

export function targetPlacement(
  metadata: ClusterMetadata,
  isLost: (node: string) => boolean,
  hash64: Hash64,
  leaders: readonly (string | null)[] = [],
  hosts: readonly string[] = [],
): Target {
  const { shardCount, replicationFactor, vNodeCount } = metadata.settings
  const members = placementMembers(metadata, isLost)
  const today = currentPlacement(metadata, leaders)
  const { pins = [], sizes, loads } = metadata
  const { doublings: shardEpoch } = metadata
  const input = { members, shardCount, shardEpoch, replicationFactor, today, pins, hosts, hash64, vNodeCount }
  return (sizes ?? loads) === undefined ? computePlacement(input) : sizedTarget(metadata, input)
}

export function planRebalance(input: RebalanceInput): RebalancePlan {
  const { metadata, isDown, isLost, isFull, hash64, movesMax } = input
  /** Why the node cannot receive a replica now, or null if it can. */
  const blockerOf = (node: string) =>
    isDown(node) ? 'which is down' : isFull(node) ? 'whose disk is full or nearly full' : null
  const held = holders(metadata, isLost)
  const hasLost = (shard: number) =>
    hasLostReplica(metadata.shards.get(shard), node => isDown(node) && !held.has(node))
  // Repair must not wait for a pinned node that cannot receive its replica.
  const pins = (metadata.pins ?? []).filter(
    ({ shard, nodeId }) =>
      blockerOf(nodeId) === null ||
      !hasLost(shard) ||
      membersOf(metadata.shards.get(shard)!).some(({ node }) => node === nodeId),
  )
  const target = targetPlacement({ ...metadata, pins }, isLost, hash64)
  const operations: OpenRequest[] = []
  const members = placementMembers(metadata, isLost)
  const meta = planMeta(metadata, held, isDown, domainsFor(members, metaVotersMin))
  if (meta !== null) operations.push(meta)
  const receiving = new Map<string, number>()
  let open = 0
  const moves: Move[] = []
  const blocked: string[] = []
  const waitingForSpace: string[] = []
  for (const [group, record] of metadata.shards) {
    if (group === metaGroup || record.operation === null) continue
    open++
    const { voters, learners } = record.operation
    for (const member of without([...voters, ...learners], membersOf(record))) {
      moves.push({ shard: group, node: member.node, replica: member.replica })
      receiving.set(member.node, (receiving.get(member.node) ?? 0) + 1)
      const blocker = blockerOf(member.node)
      if (blocker !== null) blocked.push(`shard ${group} is waiting for ${member.node}, ${blocker}`)
    }
  }
  const { replicationFactor } = metadata.settings
  const { voterCount } = target
  const domainOf = domainsFor(members, voterCount)
  const space = new SpaceLeft(metadata)
  const today = currentPlacement(metadata)
  // Shards that have lost a replica get the free slots first, and those that must wait for space last.
  const ranks = target.shards.map(({ replicas }, shard) => {
    const added = replicas.filter(node => !today[shard]!.replicas.includes(node))
    return hasLost(shard) ? 0 : space.lacking(shard, added, false) === null ? 1 : 2
  })
  const shards = [...ranks.keys()].sort((a, b) => ranks[a]! - ranks[b]!)
  for (const shard of shards) {
    const record = metadata.shards.get(shard)
    if (record === undefined) continue
    const wanted = target.shards[shard]!
    const complete = difference(shard, record, wanted, voterCount, domainOf)
    const current = record.operation
    if (current === null && complete !== null) {
      for (const { node } of addedBy(complete, record)) {
        moves.push({ shard, node, replica: null })
        const blocker = blockerOf(node)
        if (blocker !== null) blocked.push(`shard ${shard} must move to ${node}, ${blocker}`)
      }
    }
    const interim = interimNodes(record, wanted.replicas, node => blockerOf(node) === null)
    const moveTo = (replicas: readonly string[]) => {
      const count = Math.min(voterCount, votersFor(replicationFactor, replicas.length))
      return difference(shard, record, { ...wanted, replicas }, count, domainOf)
    }
    const request = interim === null ? complete : moveTo(interim)
    if (request === null) continue
    // An operation that gives a leaving node a replica or a vote is canceled by a return to the present members. That copies nothing, so it
    // waits for no receiver and no pause. A later plan continues from there.
    if (current !== null && gainers(record, current).some(({ node }) => isLeaving(metadata, node))) {
      const { voters, learners } = record
      operations.push({ group: shard, replaces: current.id, voters, learners })
      continue
    }
    const added = addedBy(request, record)
    if (added.some(member => blockerOf(member.node) !== null)) continue
    // A shard has one open operation at a time. A new target waits for it to close, unless it is stuck on a dead node
    // or an unfit replica.
    const isStuck = (member: Member) => isDown(member.node) || record.unfit.includes(member.replica)
    if (current !== null && ![...current.voters, ...current.learners].some(isStuck)) continue
    // Replacing an operation does not increase the number of open ones.
    if (metadata.isPaused || (current === null && open >= movesMax)) continue
    if (added.some(member => (receiving.get(member.node) ?? 0) >= receivingMax)) continue
    const receivers = added.map(({ node }) => node)
    const isRepair = hasLost(shard) || membersOf(record).length < wanted.replicas.length
    const lacking = space.lacking(shard, receivers, isRepair)
    if (current === null && lacking !== null) {
      waitingForSpace.push(`shard ${shard} must move to ${lacking}, whose disk has no space for it`)
      continue
    }
    space.take(shard, receivers)
    for (const member of added) receiving.set(member.node, (receiving.get(member.node) ?? 0) + 1)
    if (current === null) open++
    operations.push(request)
  }
  // Moves in progress may still free the space.
  if (open === 0) blocked.push(...waitingForSpace)
  return {
    target,
    operations,
    moves,
    movesBlocked: blocked.length,
    isRebuilding: moves.some(({ shard, node }) => hasLost(shard) && blockerOf(node) === null),
    blockedBy: blocked[0] ?? null,
  }
}

export function isLeaving({ nodes }: ClusterMetadata, node: string): boolean {
  return nodes.some(({ nodeId, state }) => nodeId === node && state === 'leaving')
}

/** The members that get a replica or a vote from the operation. */
function gainers(record: ShardRecord, { voters, learners }: Operation): Member[] {
  return [...without(voters, record.voters), ...without(learners, membersOf(record))]
}

/** Omits the members whose replica IDs are among those of `others`. */
export function without<Each extends Planned>(members: readonly Each[], others: readonly Planned[]): Each[] {
  return members.filter(({ replica }) => !others.some(each => each.replica === replica))
}

function hasLostReplica(record: ShardRecord | undefined, isGone: (node: string) => boolean): boolean {
  if (record === undefined) return false
  return membersOf(record).some(({ node, replica }) => record.unfit.includes(replica) || isGone(node))
}

/** The receivers of a request. A replica that only a replaced operation names may still be empty. */
function addedBy({ voters, learners }: OpenRequest, record: ShardRecord): Planned[] {
  return without([...voters, ...learners], namedBy({ ...record, former: [] }))
}

/**
 * A shard that lacks replicas must not wait for all of its new nodes before it gets another copy. Returns its present nodes and
 * the new ones that can receive, or null if the shard can simply move to `wanted` or gains nothing.
 */
function interimNodes(
  record: ShardRecord,
  wanted: readonly string[],
  canReceive: (node: string) => boolean,
): string[] | null {
  const fit = membersOf(record).filter(({ replica }) => !record.unfit.includes(replica))
  const present = [...new Set(fit.map(({ node }) => node))]
  const missing = wanted.filter(node => !present.includes(node))
  const usable = missing.filter(canReceive)
  if (present.length >= wanted.length || usable.length === 0 || usable.length === missing.length) return null
  return [...present, ...usable]
}

/** The operation that moves a shard to its target, or null if none is needed. */
function difference(
  shard: number,
  record: ShardRecord,
  wanted: ShardPlacement,
  voterCount: number,
  domainOf: (node: string) => string,
): OpenRequest | null {
  // A node keeps its replica as long as the record names it. A second replica on that node would hide the first, even if that leads.
  const byNode = new Map<string, Member>()
  for (const member of namedBy(record)) {
    if (!byNode.has(member.node) && !record.unfit.includes(member.replica)) byNode.set(member.node, member)
  }
  const votes = new Set(record.voters.map(member => member.node))
  // A pinned leader must vote. After it, existing voters are preferred, because a promotion costs a joint change.
  const claimOf = (node: string) =>
    wanted.isLeaderPinned && node === wanted.leader ? 2 : Number(votes.has(node))
  const nodes = [...wanted.replicas].sort((a, b) => claimOf(b) - claimOf(a))
  const named = (node: string) => ({ node, replica: byNode.get(node)?.replica ?? null })
  const chosen = votersAcrossZones(nodes, domainOf, voterCount) ?? nodes.slice(0, voterCount)
  const voters = chosen.map(named)
  const learners = nodes.filter(node => !chosen.includes(node)).map(named)
  return requestFor(shard, record, voters, learners)
}

/** Returns null if the group is going to have these members anyway. */
function requestFor(group: number, record: ShardRecord, voters: Planned[], learners: Planned[]) {
  const isSame = (wanted: Planned[], now: readonly Member[]) =>
    wanted.length === now.length && without(wanted, now).length === 0
  // Compare with the outcome of the open operation. Returning to the previous members also takes an operation.
  const next = record.operation ?? record
  if (isSame(voters, next.voters) && isSame(learners, next.learners)) return null
  return { group, replaces: record.operation?.id ?? 0, voters, learners }
}

/** Plans the meta shard. Every node has a replica of it, and five of them vote, or seven at that replication factor. */
function planMeta(
  metadata: ClusterMetadata,
  held: ReadonlySet<string>,
  isDown: (node: string) => boolean,
  domainOf: (node: string) => string,
): OpenRequest | null {
  const record = metadata.shards.get(metaGroup)
  if (record === undefined) return null
  const nodes = metadata.nodes.filter(node => node.state !== 'left')
  const mayVote = nodes.filter(node => held.has(node.nodeId))
  const votersMax = Math.max(metaVotersUsual, metadata.settings.replicationFactor)
  const voterCount = votersFor(votersMax, mayVote.length)
  const votes = new Set(record.voters.map(member => member.node))
  const ranked = [...mayVote].sort(
    (a, b) =>
      Number(votes.has(b.nodeId)) - Number(votes.has(a.nodeId)) ||
      Number(isDown(a.nodeId)) - Number(isDown(b.nodeId)),
  )
  // Promoting a node that is down would stall the operation until that node returns.
  const available = ranked.filter(({ nodeId }) => votes.has(nodeId) || !isDown(nodeId))
  const spread = (count: number) => votersAcrossZones(available, node => domainOf(node.nodeId), count)
  // Three voters in three zones are safer than five of which one zone holds three.
  const elected =
    spread(voterCount) ?? spread(metaVotersUsual) ?? spread(metaVotersMin) ?? ranked.slice(0, voterCount)
  const chosen = new Set(elected.map(node => node.nodeId))
  const named = nodes.map(node => ({ node: node.nodeId, replica: node.metaReplica }))
  const voters = named.filter(member => chosen.has(member.node))
  const learners = named.filter(member => !chosen.has(member.node))
  return requestFor(metaGroup, record, voters, learners)
}
