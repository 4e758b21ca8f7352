/**
 * A node's *load* is the time of its main thread that calls take, in microseconds per second. It is the sum of what its
 * leaders and followers cost, plus a part that no move changes.
 */

import type { BusyShard, PlacementLoads } from '../../base/api/loads.ts'
import { sum } from '../../base/lib/lists.ts'

/**
 * Returns the CPU time of a node with this load, divided by the load. Loads count what calls cost on a busy node, so that they can be added
 * up. A quieter node also pays for waking up and for small batches, up to a fifth of a core.
 */
export function overheadFactor(load: number): number {
  return 1 + 200_000 / (load + 15_000)
}

/** Converts a node's load to percent of a core, with one decimal. It preserves the order of the nodes, so balancing uses plain loads. */
export function loadPercent(load: number): number {
  return Math.round((load * overheadFactor(load)) / 1_000) / 10
}

/**
 * The extra load on each node when several nodes lead shards. Each leading node sends, acknowledges and syncs out of step with the others,
 * whereas a single leading node needs one message and one sync for all shards. `leaderLoad` is the load of all leaders together. The factor
 * matches measurements: spreading plain writes relieves a node only if the clients send them to the leaders.
 */
export function leadingCost(leaderLoad: number, leadingNodes: number): number {
  return 0.15 * leaderLoad * Math.max(0, leadingNodes - 1)
}

/** The load above which a node is worth relieving. It is never below half of the highest load. */
export function ceilingOf(loads: readonly number[], timesMean: number): number {
  return Math.max((timesMean * sum(loads)) / loads.length, Math.max(...loads) / 2)
}

/**
 * Whether a load above `ceiling` falls by the factor `gain`, while the highest does not rise noticeably. It compares ranks and not
 * nodes, so passing an overload on to the next node is no relief.
 */
export function isRelief(
  before: readonly number[],
  after: readonly number[],
  ceiling: number,
  gain: number,
): boolean {
  const was = before.toSorted((a, b) => b - a)
  const is = after.toSorted((a, b) => b - a)
  return is[0]! <= 1.02 * was[0]! && was.some((load, rank) => load > ceiling && load >= gain * is[rank]!)
}

/** The loads in a replica table. Nodes are indexes. */
export class NodeLoads {
  /** Whole numbers, so that undoing a move restores them exactly. */
  readonly byNode: number[]
  readonly busy: ReadonlyMap<number, BusyShard>
  /** The leader of each busy shard, or -1. That node may have lost its replica since. */
  readonly leaders: Map<number, number>
  readonly pinnedLeaders: ReadonlyMap<number, number>
  readonly mayCopy: boolean
  readonly mean: number
  /** By node: how far its fixed load is above the mean of the fixed loads. */
  private readonly fixedExcess: readonly number[]
  /** By shard and node: the forwarding that the node saves as the leader. */
  private readonly savings: ReadonlyMap<number, ReadonlyMap<number | undefined, number>>

  constructor(
    { shards, fixed, mayCopy }: PlacementLoads,
    indexOf: ReadonlyMap<string, number>,
    replicas: number,
    pinnedLeaders: ReadonlyMap<number, number>,
  ) {
    this.byNode = new Array<number>(indexOf.size).fill(0)
    for (const { nodeId, load } of fixed) if (indexOf.has(nodeId)) this.byNode[indexOf.get(nodeId)!] = load
    const fixedMean = sum(this.byNode) / indexOf.size
    this.fixedExcess = this.byNode.map(load => load - fixedMean)
    this.busy = new Map(shards.map(each => [each.shard, each]))
    this.leaders = new Map(
      shards.map(({ shard, leader }) => [shard, pinnedLeaders.get(shard) ?? indexOf.get(leader) ?? -1]),
    )
    this.pinnedLeaders = pinnedLeaders
    this.mayCopy = mayCopy
    this.savings = new Map(
      shards.map(({ shard, forwarding = [] }) => [
        shard,
        new Map(forwarding.map(({ nodeId, load }) => [indexOf.get(nodeId), load])),
      ]),
    )
    const totals = shards.map(
      ({ shard, followerLoad }) =>
        this.asLeader(shard, this.leaders.get(shard)!) + (replicas - 1) * followerLoad,
    )
    this.mean = (sum(this.byNode) + sum(totals)) / indexOf.size
  }

  /** What a replica of the shard costs the node. */
  of(shard: number, node: number): number {
    const busy = this.busy.get(shard)
    if (busy === undefined) return 0
    return this.leaders.get(shard) === node ? this.asLeader(shard, node) : busy.followerLoad
  }

  /** What a busy shard would cost the node as its leader. */
  asLeader(shard: number, node: number): number {
    return this.busy.get(shard)!.leaderLoad - (this.savings.get(shard)!.get(node) ?? 0)
  }

  /**
   * Whether the node's replicas cost it more than those of the average node. If not, only its own clients overload it, and moving its
   * replicas away would not help: the node would then have to forward the clients' reads too, which the fixed load does not include.
   */
  hasCostlyReplicas(node: number): boolean {
    return this.byNode[node]! - this.fixedExcess[node]! > this.mean
  }

  appoint(shard: number, leader: number, replicas: readonly number[]): void {
    for (const node of replicas) this.byNode[node]! -= this.of(shard, node)
    this.leaders.set(shard, leader)
    for (const node of replicas) this.byNode[node]! += this.of(shard, node)
  }

  /** Whether a move for another reason keeps the balance: it displaces no busy leader, and takes no node above the mean. */
  allows(shard: number, from: number, to: number): boolean {
    if (!this.busy.has(shard)) return true
    return this.leaders.get(shard) !== from && this.byNode[to]! + this.of(shard, to) <= this.mean
  }
}
