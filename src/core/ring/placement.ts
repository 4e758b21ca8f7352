/**
 * Computes the target placement of shards as a pure function of the members and the current placement. Replicas within
 * the bounds stay. The rest is fixed with the fewest moves, and each shard prefers nodes in its ring order. (A plain
 * ring walk that ignores the current placement strands shards under a tight bound, and moves up to 1.5 × the minimum.)
 *
 * Replicas are placed in five steps, and leaders after that:
 *   keep     retain the current replicas on eligible nodes, at most k per shard
 *   fill     add the missing replicas
 *   relieve  if loads or sizes are given, move load and bytes off nodes that have too much (load-relief.ts, relief.ts)
 *   balance  move replicas off nodes above their upper bound and onto nodes below their lower bound
 *   spread   distribute each shard over more zones where the bounds allow it
 *
 * Invariants: each shard has k = min(replication factor, eligible nodes) distinct nodes, and every node is within its
 * bounds. The result depends only on the input, and passing it back as `today` changes nothing. The zone rule
 * (zones.ts) takes priority over equal load: each shard has enough replicas in different zones to choose its voters by
 * that rule. Beyond the rule, distinct zones are a preference within the bounds. In one zone, a join copies exactly the
 * new node's share; with zones, further moves may be needed. Pins (pins.ts), loads and sizes take priority over the bounds,
 * but not over the zone rule. As an exception, a search for load, or one that exhausts its budget, may find more moves when repeated.
 */

import type { PlacementLoads } from '../../base/api/loads.ts'
import { isShardCount, shardCountMax } from '../../base/api/slot.ts'
import { votersFor } from '../../base/api/voters.ts'
import { assert } from '../../base/lib/assert.ts'
import { chooseLeaders } from './leaders.ts'
import { NodeLoads } from './loads.ts'
import { type Pin, pinsInEffect } from './pins.ts'
import type { Overload } from './relief.ts'
import { ReplicaTable } from './replica-table.ts'
import { type Hash64, ringOf, vNodeCountDefault } from './ring.ts'
import { ByteLoads, type PlacementSizes } from './sizes.ts'
import { type LocatedNode, layoutOf, zoneLimitsFor } from './zones.ts'

export interface PlacementMember extends LocatedNode {
  readonly nodeId: string
  /** The node's relative share of the data. Positive, and usually 1. */
  readonly weight: number
  /** False for nodes that are leaving, drained or considered dead. They are assigned no replicas. */
  readonly isEligible: boolean
}

export interface ShardPlacement {
  /** Distinct node ids. The first `voterCount` hold voters, the rest learners. */
  readonly replicas: readonly string[]
  /** One of the voters; null only in a shard without replicas. */
  readonly leader: string | null
  /** Set if a pin or the load chose the leader. Otherwise, any replica may vote in its place. */
  readonly isLeaderPinned?: true
  /** Set if the shard moves to relieve a node, either by leaving that node or by freeing space for a replica that leaves it. */
  readonly overload?: Overload<string>
}

export interface Placement {
  /** Voters per shard: `votersFor(replicationFactor, eligible members)`, or fewer if a machine would hold a majority. */
  readonly voterCount: number
  /** Indexed by shard. */
  readonly shards: readonly ShardPlacement[]
}

export interface PlacementInput {
  /** In any order, with distinct ids. */
  readonly members: readonly PlacementMember[]
  readonly shardCount: number
  /** The shard epoch, which decides where the databases are. Absent: 0. */
  readonly shardEpoch?: number | undefined
  readonly replicationFactor: number
  /** The current placement, indexed by shard, with voters first. Empty for a new cluster. */
  readonly today: readonly ShardPlacement[]
  /** If a shard's pins conflict, its first leader pin takes priority, and then the earlier ones. */
  readonly pins?: readonly Pin[]
  /** If absent, only the number of replicas is balanced. */
  readonly sizes?: PlacementSizes | undefined
  readonly loads?: PlacementLoads | undefined
  /** The nodes on which the leaders may gather, best first (leaders.ts). Used if every node holds every shard and `loads` is absent. */
  readonly hosts?: readonly string[]
  /** Skips the last three steps, for a placement that is known to be their result. */
  readonly isSettled?: boolean
  readonly hash64: Hash64
  readonly vNodeCount?: number
}

export const membersMax = 1000

/** Returns the target placement, or the current one if no member is eligible. */
export function computePlacement(input: PlacementInput): Placement {
  const { shardCount, replicationFactor, today } = input
  assert(
    isShardCount(shardCount),
    `shard count ${shardCount} is not a power of two from 1 to ${shardCountMax}`,
  )
  assert(
    Number.isInteger(replicationFactor) && replicationFactor >= 1,
    `replication factor ${replicationFactor}`,
  )
  assert(today.length <= shardCount, `the current placement has ${today.length} shards of ${shardCount}`)
  assert(input.members.length <= membersMax, `${input.members.length} members, at most ${membersMax}`)

  const nodes = input.members.filter(member => member.isEligible).sort(byNodeId)
  assert(
    nodes.every((node, i) => i === 0 || nodes[i - 1]!.nodeId !== node.nodeId),
    'duplicate node id among the members',
  )
  const { domains, zones, voterCount } = layoutOf(nodes, votersFor(replicationFactor, nodes.length))
  const shardsToday = Array.from({ length: shardCount }, (_, shard) => today[shard] ?? unplaced)
  if (nodes.length === 0) return { voterCount, shards: shardsToday }

  const ring = ringOf(nodes, input.vNodeCount ?? vNodeCountDefault, input.hash64)
  const indexOf = new Map(nodes.map((node, index) => [node.nodeId, index]))
  const indexesOf = (shard: ShardPlacement) => [
    ...new Set(shard.replicas.flatMap(nodeId => indexOf.get(nodeId) ?? [])),
  ]

  const replicas = Math.min(replicationFactor, nodes.length)
  const pinned = pinsInEffect(input.pins ?? [], { indexOf, zones: domains, shardCount, replicas, voterCount })

  const loads = input.sizes === undefined ? null : loadsFor(nodes, replicationFactor, input.sizes)
  assert(loads === null || loads.shardBytes.length === shardCount, 'the sizes are not those of these shards')

  const nodeLoads =
    input.loads === undefined ? null : new NodeLoads(input.loads, indexOf, replicas, pinned.leaders)

  const table = new ReplicaTable({
    zones,
    domains,
    weights: loads?.weights ?? nodes.map(node => node.weight),
    loads,
    nodeLoads,
    replicas,
    voterCount,
    ring,
    today: shardsToday.map(indexesOf),
    pinned: pinned.replicas,
  })
  table.keep()
  table.fill()
  if (input.isSettled !== true) table.settle()

  const chosenLeaders = new Map([...(nodeLoads?.leaders ?? []), ...pinned.leaders])
  const gathers = replicas === nodes.length && nodeLoads === null
  const shards = chooseLeaders({
    weights: nodes.map(node => node.weight),
    replicas: table.replicas,
    voterCount,
    shardEpoch: input.shardEpoch,
    today: shardsToday.map(shard => (shard.leader === null ? -1 : (indexOf.get(shard.leader) ?? -1))),
    pinned: chosenLeaders,
    hosts: gathers ? input.hosts?.flatMap(nodeId => indexOf.get(nodeId) ?? []) : [],
  })
  return {
    voterCount,
    shards: shards.map(({ replicas, leader }, shard) => {
      const overload = table.relief?.overloads.get(shard) ?? table.loadRelief?.overloads.get(shard)
      return {
        replicas: replicas.map(index => nodes[index]!.nodeId),
        leader: nodes[leader]!.nodeId,
        ...(chosenLeaders.has(shard) && { isLeaderPinned: true }),
        ...(overload && { overload: { ...overload, node: nodes[overload.node]!.nodeId } }),
      }
    }),
  }
}

/** The bytes that each eligible node holds in `shards`, divided by its fair share of them. */
export function fillsOf(
  input: Pick<PlacementInput, 'members' | 'replicationFactor'>,
  sizes: PlacementSizes,
  shards: readonly ShardPlacement[],
): Map<string, number> {
  const nodes = input.members.filter(member => member.isEligible).sort(byNodeId)
  const { shareBytes } = loadsFor(nodes, input.replicationFactor, sizes)
  const bytes = new Map<string, number>()
  for (const [shard, { replicas }] of shards.entries())
    for (const node of replicas) bytes.set(node, (bytes.get(node) ?? 0) + sizes.shardBytes[shard]!)
  return new Map(nodes.map(({ nodeId }, i) => [nodeId, (bytes.get(nodeId) ?? 0) / shareBytes[i]!]))
}

function loadsFor(
  nodes: readonly PlacementMember[],
  replicationFactor: number,
  sizes: PlacementSizes,
): ByteLoads {
  const replicas = Math.min(replicationFactor, nodes.length)
  const { domains, voterCount } = layoutOf(nodes, votersFor(replicas, replicas))
  const limits = zoneLimitsFor(domains, sizes.shardBytes.length, replicas, voterCount)
  return new ByteLoads({ sizes, nodes, replicas, limits })
}

const unplaced: ShardPlacement = { replicas: [], leader: null }

/** Compares by code units, so that the order does not depend on the locale. */
function byNodeId(a: PlacementMember, b: PlacementMember): number {
  return a.nodeId < b.nodeId ? -1 : a.nodeId > b.nodeId ? 1 : 0
}
