/**
 * The second pass of `place` chooses each shard's leader. The current leader stays if its node is within the leader
 * bounds. Imbalances are fixed with the fewest transfers, along shortest paths as in the replica table. Only voters are
 * candidates, because the rebalancer promotes a learner only for a pin. A pinned learner swaps places with the last voter.
 *
 * The shards of databases 1 to 15 can each be far busier than any other, so their leaders are also spread among
 * themselves, as far as the bounds allow. Balancing by load comes too late for them: a Sentinel client stays with the node
 * that led its database when it connected.
 *
 * While every node holds every shard, the leaders *gather* on one node instead, because each further leading node has a cost
 * (`leadingCost` in loads.ts). They gather on the node that leads the most shards, so a node that returns takes none back.
 */
import { shardOfDatabase, singleShardDatabases } from '../../base/api/databases.ts'
import { type Bounds, boundsFor } from './bounds.ts'

export interface LeadersInput {
  /** One entry per node. */
  readonly weights: readonly number[]
  /** The nodes of each shard, voters first. Never empty. */
  readonly replicas: readonly (readonly number[])[]
  readonly voterCount: number
  /** As in `PlacementInput`. */
  readonly shardEpoch?: number | undefined
  /** The current leader of each shard, or -1. */
  readonly today: readonly number[]
  /** The node that must lead the shard. It is one of the shard's replicas. */
  readonly pinned: ReadonlyMap<number, number>
  /** The candidates for the node on which the leaders gather, best first. If there are none, the leaders are spread. */
  readonly hosts?: readonly number[] | undefined
}

export interface LedShard {
  readonly replicas: readonly number[]
  readonly leader: number
}

export function chooseLeaders(input: LeadersInput): LedShard[] {
  return new LeaderTable(input).choose()
}

class LeaderTable {
  private readonly input: LeadersInput
  private readonly nodeCount: number
  private readonly leader: Int32Array
  private readonly load: Int32Array
  /** The shards that each node leads. */
  private readonly led: Set<number>[]
  private readonly databaseShards: ReadonlySet<number>
  private readonly hasDatabase = (shard: number) => this.databaseShards.has(shard)
  private readonly hasNoDatabase = (shard: number) => !this.databaseShards.has(shard)

  constructor(input: LeadersInput) {
    this.input = input
    this.nodeCount = input.weights.length
    this.leader = new Int32Array(input.replicas.length).fill(-1)
    this.load = new Int32Array(this.nodeCount)
    this.led = input.weights.map(() => new Set())
    this.databaseShards = new Set(
      singleShardDatabases.map(each =>
        shardOfDatabase(each, { shardCount: input.replicas.length, shardEpoch: input.shardEpoch ?? 0 }),
      ),
    )
  }

  choose(): LedShard[] {
    const { replicas, voterCount, hosts = [] } = this.input
    if (hosts.length > 0) this.gather(hosts)
    else this.spread()
    return replicas.map((each, shard) => ({
      replicas: withVoter(each, this.leader[shard]!, voterCount),
      leader: this.leader[shard]!,
    }))
  }

  private gather(hosts: readonly number[]): void {
    const { today, pinned } = this.input
    const ledBy = (node: number) =>
      today.filter((leader, shard) => leader === node && !pinned.has(shard)).length
    // Each transfer gives the chosen node one more leader, so the choice stays the same until all transfers are done.
    const host = hosts.reduce((best, node) => (ledBy(node) > ledBy(best) ? node : best))
    for (const [shard, leader] of today.entries()) {
      const able = [host, leader].find(node => this.canLead(shard, node))
      this.appoint(shard, able ?? this.candidatesOf(shard)[0]!)
    }
  }

  private spread(): void {
    const { weights, replicas } = this.input
    const shardCount = replicas.length
    const pinCounts = new Int32Array(this.nodeCount)
    for (const node of this.input.pinned.values()) pinCounts[node]! += 1
    const bounds = boundsFor(weights, shardCount, shardCount, null, pinCounts)
    const { mean, share, lower, upper } = bounds
    const excess = (node: number) => this.load[node]! / mean[node]!

    const orphans: number[] = []
    for (let shard = 0; shard < shardCount; shard++) {
      const today = this.input.today[shard]!
      if (this.canLead(shard, today)) this.appoint(shard, today)
      else orphans.push(shard)
    }
    for (const shard of orphans) {
      // On a tie, prefer the earlier replica, since those that have the data come first.
      const candidates = this.candidatesOf(shard)
      this.appoint(
        shard,
        candidates.reduce((best, node) => (excess(node) < excess(best) ? node : best)),
      )
    }

    const nodes = weights.map((_, node) => node)
    const emptiest = (accepts: (node: number) => boolean) =>
      nodes.filter(accepts).sort((a, b) => excess(a) - excess(b) || a - b)
    // The bounds may be unreachable because learners cannot lead, or if a manual placement is uneven. Stop if no path exists.
    for (const node of nodes) {
      while (this.load[node]! > upper[node]!) {
        const below = emptiest(each => this.load[each]! < share[each]!)
        if (this.handOn([node], below)) continue
        if (
          !this.handOn(
            [node],
            emptiest(each => this.load[each]! < upper[each]!),
          )
        )
          break
      }
    }
    for (const node of nodes.filter(each => this.load[each]! < lower[each]!)) {
      while (this.load[node]! < share[node]!) {
        const donors = emptiest(each => this.load[each]! > share[each]!).reverse()
        if (!this.handOn(donors, [node])) break
      }
    }
    while (nodes.some(node => this.shedDatabase(node, bounds)));
  }

  /**
   * Moves the leadership of one database shard from `giver` to a node that leads at least two fewer. If that breaks the
   * bounds, another shard moves the opposite way. Each success lowers the sum of the squared counts, so repeating it ends.
   */
  private shedDatabase(giver: number, { lower, upper }: Bounds): boolean {
    const { weights } = this.input
    const counts = new Int32Array(this.nodeCount)
    for (const shard of this.databaseShards) counts[this.leader[shard]!]! += 1
    const gain = (2 * counts[giver]! - 1) / weights[giver]!
    if (gain < 0) return false
    const takers = [...counts.keys()]
      .filter(node => (2 * counts[node]! + 1) / weights[node]! < gain)
      .sort((a, b) => counts[a]! - counts[b]! || a - b)
    const before = this.leader.slice()
    for (const taker of takers) {
      if (!this.handOnAmong([giver], [taker], this.hasDatabase)) continue
      const isWithinBounds = this.load[giver]! >= lower[giver]! && this.load[taker]! <= upper[taker]!
      if (isWithinBounds || this.handOnAmong([taker], [giver], this.hasNoDatabase)) return true
      for (const shard of this.databaseShards) this.appoint(shard, before[shard]!)
    }
    return false
  }

  /** Transfers take several rounds. Moving other shards first keeps a later round from undoing `shedDatabase`. */
  private handOn(givers: readonly number[], takers: readonly number[]): boolean {
    return (
      this.handOnAmong(givers, takers, this.hasNoDatabase) || this.handOnAmong(givers, takers, () => true)
    )
  }

  /** Moves one leadership from one of `givers` to one of `takers` along a shortest path. False if there is none. */
  private handOnAmong(
    givers: readonly number[],
    takers: readonly number[],
    mayMove: (shard: number) => boolean,
  ): boolean {
    const cameBy = new Int32Array(this.nodeCount).fill(-1)
    const isSource = new Uint8Array(this.nodeCount)
    for (const node of givers) isSource[node] = 1
    const queue = [...givers]
    for (let at = 0; at < queue.length; at++) {
      const from = queue[at]!
      const offers = this.offersOf(from, mayMove)
      const taker = takers.find(node => offers[node] !== -1)
      for (const to of taker === undefined ? offers.keys() : [taker]) {
        if (offers[to] === -1 || isSource[to] || cameBy[to] !== -1) continue
        cameBy[to] = offers[to]!
        queue.push(to)
      }
      if (taker === undefined || isSource[taker]) continue
      for (let to = taker; !isSource[to]; ) {
        const shard = cameBy[to]!
        const giver = this.leader[shard]!
        this.appoint(shard, to)
        to = giver
      }
      return true
    }
    return false
  }

  /** For each node, the best shard for it to take over from `from`, or -1. */
  private offersOf(from: number, mayMove: (shard: number) => boolean): Int32Array {
    const offers = new Int32Array(this.nodeCount).fill(-1)
    const costs = new Int32Array(this.nodeCount)
    for (const shard of this.led[from]!) {
      if (!mayMove(shard)) continue
      for (const to of this.candidatesOf(shard)) {
        if (to === from) continue
        const cost = this.transferCost(shard, from, to)
        const isBetter = cost < costs[to]! || (cost === costs[to] && shard < offers[to]!)
        if (offers[to] !== -1 && !isBetter) continue
        offers[to] = shard
        costs[to] = cost
      }
    }
    return offers
  }

  /** 0 restores the current leader, 1 redirects a transfer that is already planned, and 2 adds a transfer. */
  private transferCost(shard: number, from: number, to: number): number {
    const today = this.input.today[shard]!
    return today === to ? 0 : today === from ? 2 : 1
  }

  private canLead(shard: number, node: number): boolean {
    return node !== -1 && this.candidatesOf(shard).includes(node)
  }

  private candidatesOf(shard: number): readonly number[] {
    const pinned = this.input.pinned.get(shard)
    if (pinned !== undefined) return [pinned]
    const { replicas, voterCount } = this.input
    const nodes = replicas[shard]!
    return nodes.length <= voterCount ? nodes : nodes.slice(0, voterCount)
  }

  private appoint(shard: number, node: number): void {
    const before = this.leader[shard]!
    if (before !== -1) {
      this.load[before]! -= 1
      this.led[before]!.delete(shard)
    }
    this.leader[shard] = node
    this.load[node]! += 1
    this.led[node]!.add(shard)
  }
}

/** Returns `nodes` with `leader` among the first `voterCount`, swapping it with the last voter if necessary. */
function withVoter(nodes: readonly number[], leader: number, voterCount: number): readonly number[] {
  const at = nodes.indexOf(leader)
  if (at < voterCount) return nodes
  const reordered = [...nodes]
  reordered[at] = nodes[voterCount - 1]!
  reordered[voterCount - 1] = leader
  return reordered
}
