/**
 * The working table of `place`. It tracks which nodes (by index) hold which shards, and implements the steps from
 * the current placement to the target. A replica move is an edge between two nodes. If no single move helps, a shortest
 * path of moves does: u moves one replica to w, and w moves another to v. This is an augmenting path in a bipartite
 * flow. A fractional placement by weight exists, so an integral one within the bounds is always reached.
 *
 * The zone rule (zones.ts) adds a capacity between each shard and each domain. No move breaks it, and the bounds are derived
 * from it, so the fractional placement still exists. Pinned replicas never move, and can put the bounds out of reach.
 * So can sizes: bytes take priority (relief.ts), and a move for the count needs a node that accepts its bytes.
 * Load (load-relief.ts) takes priority over the count, and over the bytes of a disk that is not filling up.
 */

import { assert } from '../../base/lib/assert.ts'
import { type Bounds, boundsFor } from './bounds.ts'
import { type LoadedReplicas, LoadRelief } from './load-relief.ts'
import type { NodeLoads } from './loads.ts'
import { Relief, type Replicas } from './relief.ts'
import type { Ring } from './ring.ts'
import { type ByteLoads, fills } from './sizes.ts'
import { votersPerZoneMax, zoneLimitsFor } from './zones.ts'

/** The most passes that `spread` makes. It stops early after a pass without changes. */
const spreadSweepsMax = 8

export interface ReplicaTableInput {
  /** One entry per node, in node id order. See `Layout`. */
  readonly zones: readonly string[]
  readonly domains: readonly string[]
  readonly weights: readonly number[]
  /** Replicas per shard, at most the number of nodes. */
  readonly replicas: number
  readonly voterCount: number
  readonly ring: Ring
  /** The distinct nodes of each shard, in their current order. */
  readonly today: readonly (readonly number[])[]
  /** The nodes that must hold each shard. They satisfy the zone rule, and are at most `replicas`. */
  readonly pinned: ReadonlyMap<number, readonly number[]>
  /** Without any bytes yet; the table maintains them. Null balances by count alone. */
  readonly loads: ByteLoads | null
  /** The table maintains these too. Null if no load is recorded. */
  readonly nodeLoads: NodeLoads | null
}

export class ReplicaTable implements Replicas, LoadedReplicas {
  /** The nodes of each shard: retained nodes in their current order, then new ones. */
  readonly replicas: number[][]
  /** Null without sizes. */
  readonly relief: Relief | null
  readonly loadRelief: LoadRelief | null
  private readonly nodeLoads: NodeLoads | null
  private readonly replicaCount: number
  private readonly nodeCount: number
  private readonly shardCount: number
  private readonly ring: Ring
  private readonly today: readonly (readonly number[])[]
  private readonly pinned: ReadonlyMap<number, readonly number[]>
  private readonly bounds: Bounds
  private readonly load: Int32Array
  private readonly loads: ByteLoads | null
  /** Whether nothing but the zone rule restricts moves, so that the bounds can always be reached. */
  private readonly isExact: boolean
  private readonly shardsByNode: readonly Set<number>[]
  private readonly zoneOf: Int32Array
  private readonly zoneCount: number
  private readonly domainOf: Int32Array
  private readonly domainCount: number
  /** The most voters of a shard in one domain; null if the zone rule does not apply. */
  private readonly perZoneMax: number | null
  /** The number of replicas per shard that do not vote. They may exceed `perZoneMax`. */
  private readonly learnerCount: number
  /** 1 at shard × nodeCount + node if the node holds the shard. `heldToday` is the same for the current placement. */
  private readonly holds: Uint8Array
  private readonly heldToday: Uint8Array
  /** Replicas of the shard in the zone, at shard × zoneCount + zone. `domainUse` is the same for domains. */
  private readonly zoneUse: Uint16Array
  private readonly domainUse: Uint16Array
  /** Each shard's ring order and each node's rank in it. Computed lazily, since most shards never move. */
  private readonly walks: (Uint16Array | undefined)[]
  private readonly ranks: (Uint16Array | undefined)[]
  private moveCount = 0

  constructor(input: ReplicaTableInput) {
    this.replicaCount = input.replicas
    this.nodeCount = input.weights.length
    this.shardCount = input.today.length
    this.ring = input.ring
    this.today = input.today
    this.perZoneMax = votersPerZoneMax(input.domains, input.voterCount)
    this.learnerCount = input.replicas - input.voterCount
    const { shardCount } = this
    const limits = zoneLimitsFor(input.domains, shardCount, input.replicas, input.voterCount)
    this.loads = input.loads
    this.relief = input.loads && new Relief(this, input.loads)
    this.nodeLoads = input.nodeLoads
    this.loadRelief = input.nodeLoads && new LoadRelief(this, input.nodeLoads)
    this.isExact = input.pinned.size === 0 && input.loads === null && input.nodeLoads === null
    this.shardsByNode = input.weights.map(() => new Set())
    this.pinned = input.pinned
    const pinCounts = new Int32Array(this.nodeCount)
    for (const nodes of input.pinned.values()) for (const node of nodes) pinCounts[node]! += 1
    this.bounds = boundsFor(input.weights, shardCount * this.replicaCount, shardCount, limits, pinCounts)
    this.load = new Int32Array(this.nodeCount)
    const zones = [...new Set(input.zones)]
    this.zoneOf = Int32Array.from(input.zones, zone => zones.indexOf(zone))
    this.zoneCount = zones.length
    const domains = [...new Set(input.domains)]
    this.domainOf = Int32Array.from(input.domains, domain => domains.indexOf(domain))
    this.domainCount = domains.length
    this.holds = new Uint8Array(this.shardCount * this.nodeCount)
    this.heldToday = new Uint8Array(this.shardCount * this.nodeCount)
    this.zoneUse = new Uint16Array(this.shardCount * this.zoneCount)
    this.domainUse = new Uint16Array(this.shardCount * this.domainCount)
    this.walks = new Array(this.shardCount)
    this.ranks = new Array(this.shardCount)
    this.replicas = input.today.map(() => [])
    input.today.forEach((nodes, shard) => {
      for (const node of nodes) this.heldToday[shard * this.nodeCount + node] = 1
    })
  }

  /**
   * Takes over the current placement and the pins. A shard first drops the replicas that break the zone rule. If it still
   * has too many, it drops those that add no zone, and then those on the fullest nodes.
   */
  keep(): void {
    this.today.forEach((nodes, shard) => {
      for (const node of new Set([...nodes, ...(this.pinned.get(shard) ?? [])])) this.add(shard, node)
    })
    this.replicas.forEach((nodes, shard) => {
      const dropOneOf = (candidates: readonly number[]) =>
        this.remove(
          shard,
          candidates
            .filter(node => !this.isPinned(shard, node))
            .reduce((worst, node) => (this.dropsBefore(shard, node, worst) ? node : worst)),
        )
      while (this.zoneExcessOf(shard) > this.learnerCount)
        dropOneOf(nodes.filter(node => this.domainUseOf(shard, this.domainOf[node]!) > this.perZoneMax!))
      while (nodes.length > this.replicaCount) dropOneOf(nodes)
    })
  }

  /** Gives every shard its k replicas. */
  fill(): void {
    if (this.loads === null) this.fillByCount()
    else this.fillBySize(this.loads)
    this.loadRelief?.appointMissing()
  }

  /** Takes the first nodes of each shard's ring order that add a zone and are below their share. */
  private fillByCount(): void {
    for (let shard = 0; shard < this.shardCount; shard++) {
      while (this.replicas[shard]!.length < this.replicaCount) {
        const node = this.nodeToFill(shard)
        if (node !== -1) {
          this.add(shard, node)
          continue
        }
        const outside = this.nodesWhere(each => !this.has(shard, each) && this.fitsZones(shard, -1, each))
        if (this.perZoneMax !== null || !this.isExact) {
          // A path could move this shard as well and so break the zone rule, and pins may leave no path at all.
          // `balance` relieves the node afterwards.
          this.add(shard, this.byExcess(outside).at(-1)!)
          continue
        }
        // All other nodes are full. One of them takes this shard and passes on another.
        const path = this.pathTo(
          outside,
          this.nodesWhere(each => this.load[each]! < this.bounds.upper[each]!),
        )
        assert(path !== null, `shard ${shard} has no candidate node within the bounds`)
        this.follow(path)
        this.add(shard, path[0]!)
      }
    }
  }

  /** Places the largest shards first, each on the node that ends up emptiest among the most suitable ones. */
  private fillBySize(loads: ByteLoads): void {
    const { shardBytes } = loads
    const incomplete = [...shardBytes.keys()].filter(
      shard => this.replicas[shard]!.length < this.replicaCount,
    )
    for (const shard of incomplete.sort((a, b) => shardBytes[b]! - shardBytes[a]! || a - b)) {
      const bytes = shardBytes[shard]!
      // From worst to least: no space, too many bytes, too many replicas, no new zone, not below its share.
      const drawbackOf = (node: number) => {
        if (!loads.accepts(node, bytes, fills.tolerated)) return loads.hasSpace(node, bytes) ? 6 : 7
        const isZoneUsed = this.zoneUseOf(shard, this.zoneOf[node]!) > 0
        if (this.load[node]! >= this.bounds.upper[node]!) return isZoneUsed ? 5 : 4
        return (isZoneUsed ? 2 : 0) + (this.load[node]! < this.bounds.share[node]! ? 0 : 1)
      }
      const isBetter = (a: number, b: number) =>
        (drawbackOf(a) - drawbackOf(b) || loads.fillOf(a, bytes) - loads.fillOf(b, bytes)) < 0
      while (this.replicas[shard]!.length < this.replicaCount) {
        const outside = this.nodesWhere(each => !this.has(shard, each) && this.fitsZones(shard, -1, each))
        this.add(
          shard,
          outside.reduce((best, node) => (isBetter(node, best) ? node : best)),
        )
      }
    }
  }

  /**
   * Relieves, balances and spreads. If a node stays out of its bounds, any move may open a way for it, so this repeats. It
   * ends because no step undoes the progress of an earlier one.
   */
  settle(): void {
    const { relief, loadRelief } = this
    loadRelief?.moveLeaders()
    loadRelief?.moveReplicas()
    const round = () => {
      const isRelieved = relief?.run(this.zoneCount > 1) === true
      const before = this.moveCount
      this.balance()
      this.spread()
      return !this.isExact && (isRelieved || this.moveCount > before)
    }
    while (round()) {
      while (round());
      if (relief === null) break
      // The search prefers replicas that exist, so the next plan would try other moves than this one has.
      this.heldToday.set(this.holds)
    }
    loadRelief?.moveLeaders()
    if (relief === null && loadRelief === null) return
    // Moves that were undone have changed the order.
    this.replicas.forEach((nodes, shard) => {
      const retained = this.today[shard]!.filter(node => this.has(shard, node))
      this.replicas[shard] = [...new Set([...retained, ...nodes])]
    })
  }

  /** Brings every node within its bounds: drains overloaded nodes, then fills underloaded ones to their share. */
  private balance(): void {
    const { share, lower, upper } = this.bounds
    for (let node = 0; node < this.nodeCount; node++) {
      while (this.load[node]! > upper[node]!) {
        const below = this.nodesWhere(each => this.load[each]! < share[each]!)
        const found =
          this.moveOne([node], below) ||
          this.moveOne(
            [node],
            this.nodesWhere(each => this.load[each]! < upper[each]!),
          )
        if (found) continue
        assert(
          !this.isExact,
          `node ${node} of ${this.nodeCount} is overloaded, but no node can take a replica`,
        )
        break
      }
    }
    // Fill round-robin, so that nodes that join together are treated equally.
    const queue = this.nodesWhere(each => this.load[each]! < lower[each]!)
    for (const node of queue) {
      const donors = this.nodesWhere(each => this.load[each]! > share[each]!)
      if (!this.moveOne(donors, [node]))
        assert(
          !this.isExact,
          `node ${node} of ${this.nodeCount} is underloaded, but no node can spare a replica`,
        )
      else if (this.load[node]! < share[node]!) queue.push(node)
    }
  }

  /** Moves or swaps replicas to spread each shard over more zones, where the bounds allow it. */
  private spread(): void {
    const zonesWanted = Math.min(this.replicaCount, this.zoneCount)
    for (let sweep = 0; sweep < spreadSweepsMax; sweep++) {
      /** 1 at node × zoneCount + zone if none of the node's shards can move to that zone without losing a zone. */
      const isExhausted = new Uint8Array(this.nodeCount * this.zoneCount)
      let changed = false
      for (let shard = 0; shard < this.shardCount; shard++) {
        while (this.zonesOf(shard) < zonesWanted && this.spreadShard(shard, isExhausted)) changed = true
      }
      if (!changed) return
    }
  }

  private spreadShard(shard: number, isExhausted: Uint8Array): boolean {
    const { lower, upper } = this.bounds
    const walk = this.walkOf(shard)
    const doubled = this.replicas[shard]!.filter(
      node => this.zoneUseOf(shard, this.zoneOf[node]!) > 1 && !this.isPinned(shard, node),
    ).reverse()
    const unused = walk.filter(node => this.zoneUseOf(shard, this.zoneOf[node]!) === 0)
    for (const from of doubled) {
      if (this.load[from]! <= lower[from]!) continue
      for (const to of unused) {
        if (this.load[to]! >= upper[to]! || !this.accepts(to, shard)) continue
        if (!this.fitsZones(shard, from, to)) continue
        this.move(shard, from, to)
        return true
      }
    }
    for (const from of doubled) {
      for (const to of unused) {
        if (!this.fitsZones(shard, from, to)) continue
        const other = this.shardToSwap(shard, from, to, isExhausted)
        if (other === -1) continue
        this.move(shard, from, to)
        this.move(other, to, from)
        return true
      }
    }
    return false
  }

  /** A shard that `to` can hand to `from` without losing a zone, or -1. */
  private shardToSwap(shard: number, from: number, to: number, isExhausted: Uint8Array): number {
    const at = to * this.zoneCount + this.zoneOf[from]!
    if (isExhausted[at]) return -1
    let best = -1
    let bestCost = 0
    let hasCandidate = false
    for (const other of this.shardsOn(to)) {
      if (other === shard || this.zoneGain(other, to, from) < 0) continue
      if (this.isPinned(other, to)) continue
      // Another node of the same zone may be in a domain that the shard fits.
      hasCandidate = true
      if (!this.fitsZones(other, to, from)) continue
      if (this.has(other, from) || !this.accepts(to, shard, other) || !this.accepts(from, other, shard))
        continue
      const cost = this.moveCost(other, to, from) * this.shardCount + other
      if (best !== -1 && cost >= bestCost) continue
      best = other
      bestCost = cost
    }
    if (!hasCandidate) isExhausted[at] = 1
    return best
  }

  /** The node for the next replica of `shard`, or -1 if all candidates are at their upper bound. */
  private nodeToFill(shard: number): number {
    let best = -1
    let bestClass = 4
    for (const node of this.walkOf(shard)) {
      if (this.has(shard, node) || this.load[node]! >= this.bounds.upper[node]!) continue
      if (!this.fitsZones(shard, -1, node)) continue
      const addsZone = this.zoneUseOf(shard, this.zoneOf[node]!) === 0
      const isBelowShare = this.load[node]! < this.bounds.share[node]!
      const preference = (addsZone ? 0 : 2) + (isBelowShare ? 0 : 1)
      if (preference === 0) return node
      if (preference >= bestClass) continue
      best = node
      bestClass = preference
    }
    return best
  }

  /**
   * Moves one unit of load from `givers` to `takers`, trying the fullest and the emptiest first. Prefers a move that
   * gains a zone, then one that loses none, then a shortest path of moves. Returns false if there is none.
   */
  private moveOne(givers: readonly number[], takers: readonly number[]): boolean {
    const fullest = this.byExcess(givers)
    const emptiest = this.byExcess(takers).reverse()
    const gainsMin = this.zoneCount === 1 ? [0] : this.loads === null ? [1, 0] : [1, 0, -1]
    for (const gainMin of gainsMin) {
      for (const to of emptiest) {
        for (const from of fullest) {
          const shard = this.shardToMove(from, to, gainMin)
          if (shard === -1) continue
          this.move(shard, from, to)
          return true
        }
      }
    }
    // With sizes or loads, failures are common and a path is too costly to search for each time.
    const path = this.loads === null && this.nodeLoads === null ? this.pathTo(fullest, emptiest) : null
    if (path === null) return false
    this.follow(path)
    return true
  }

  /** A shortest path of moves from one of `sources` to one of `targets` (nodes, both ends included), or null. */
  private pathTo(sources: readonly number[], targets: readonly number[]): number[] | null {
    const isTarget = new Uint8Array(this.nodeCount)
    for (const node of targets) isTarget[node] = 1
    const cameFrom = new Int32Array(this.nodeCount).fill(-2)
    for (const node of sources) cameFrom[node] = -1
    const queue = [...sources]
    const others = this.byExcess(this.nodesWhere(node => cameFrom[node] === -2)).reverse()
    for (let at = 0; at < queue.length; at++) {
      const from = queue[at]!
      for (const to of others) {
        if (cameFrom[to] !== -2 || this.shardToMove(from, to, -1) === -1) continue
        cameFrom[to] = from
        if (isTarget[to]) return pathFrom(cameFrom, to)
        queue.push(to)
      }
    }
    return null
  }

  /** Applies a path from its far end, so that each node sheds a replica before it receives one. */
  private follow(path: readonly number[]): void {
    for (let i = path.length - 2; i >= 0; i--) {
      const shard = this.shardToMove(path[i]!, path[i + 1]!, -1)
      assert(shard !== -1, 'a path of moves is broken')
      this.move(shard, path[i]!, path[i + 1]!)
    }
  }

  /**
   * The best shard to move between two nodes, or -1. In order of priority, it loses no zone, is cheap to move, gains a
   * zone, and has `to` early in its ring order or, with sizes, suits the bytes that `to` lacks. Shards that gain fewer than
   * `gainMin` zones are excluded.
   */
  private shardToMove(from: number, to: number, gainMin: number): number {
    let best = -1
    let bestScore = 0
    let bestOrder = 0
    for (const shard of this.shardsOn(from)) {
      const gain = this.zoneGain(shard, from, to)
      if (gain < gainMin || !this.acceptsForCount(to, shard) || !this.mayMove(shard, from, to)) continue
      if (this.nodeLoads?.allows(shard, from, to) === false) continue
      const order = (gain < 0 ? 9 : 0) + (this.moveCost(shard, from, to) + 1) * 3 + (1 - Math.max(0, gain))
      const score = this.loads === null ? this.rankOf(shard, to) : this.misfitBytes(this.loads, shard, to)
      if (best !== -1 && (order - bestOrder || score - bestScore || shard - best) > 0) continue
      best = shard
      bestOrder = order
      bestScore = score
    }
    return best
  }

  /** How far the shard is from the size with which the node would reach its shares of replicas and of bytes together. */
  private misfitBytes(loads: ByteLoads, shard: number, node: number): number {
    const missing = this.bounds.share[node]! - this.load[node]!
    const wantedBytes = missing > 0 ? (loads.shareBytes[node]! - loads.bytes[node]!) / missing : 0
    return Math.abs(loads.shardBytes[shard]! - wantedBytes)
  }

  /** Whether the node's bytes allow it to take the shard, possibly in exchange for another. */
  private accepts(node: number, shard: number, given: number | null = null): boolean {
    const { loads } = this
    if (loads === null) return true
    const addedBytes = loads.shardBytes[shard]! - (given === null ? 0 : loads.shardBytes[given]!)
    return addedBytes <= 0 || loads.accepts(node, addedBytes)
  }

  /** Equal bytes on nearly empty disks do not justify an idle node. `mayRelieve` has the opposite rule, so neither undoes the other. */
  private acceptsForCount(node: number, shard: number): boolean {
    const { loads } = this
    if (loads === null || this.accepts(node, shard)) return true
    return this.load[node]! < this.bounds.lower[node]! && loads.isMinor(shard, node, loads.shardBytes[shard]!)
  }

  refillBytes(node: number): number {
    const loads = this.loads!
    const missing = this.bounds.lower[node]! - this.load[node]!
    return missing > 0 && loads.isNearlyEmpty(node) ? missing * loads.minorBytesMax : 0
  }

  mayRelieve(shard: number, from: number, to: number): boolean {
    const loads = this.loads!
    if (this.load[from]! <= this.bounds.lower[from]! && loads.isMinor(shard, from)) return false
    if (this.nodeLoads?.allows(shard, from, to) === false && !loads.isFilling(from)) return false
    return this.mayMove(shard, from, to)
  }

  mayMoveForLoad(shard: number, from: number, to: number): boolean {
    if (!this.mayMove(shard, from, to) || this.zoneGain(shard, from, to) < 0) return false
    const { loads } = this
    if (loads === null) return true
    const bytes = loads.shardBytes[shard]!
    return !loads.isFilling(to, bytes) || loads.accepts(to, bytes, fills.tolerated)
  }

  shardsOn(node: number): Iterable<number> {
    return this.shardsByNode[node]!
  }

  private mayMove(shard: number, from: number, to: number): boolean {
    return !this.has(shard, to) && this.fitsZones(shard, from, to) && !this.isPinned(shard, from)
  }

  hasData(shard: number, node: number): boolean {
    return this.heldToday[shard * this.nodeCount + node] === 1
  }

  movesOf(shard: number): number {
    let count = 0
    for (const node of this.replicas[shard]!) if (!this.hasData(shard, node)) count++
    return count
  }

  /** The number of data copies that the move adds to the plan: -1 cancels one, and 0 redirects a planned one. */
  private moveCost(shard: number, from: number, to: number): number {
    return Number(this.hasData(shard, from)) - Number(this.hasData(shard, to))
  }

  /** The change in the shard's number of zones: 1, 0 or -1. */
  zoneGain(shard: number, from: number, to: number): number {
    const leaves = this.zoneOf[from]!
    const enters = this.zoneOf[to]!
    if (leaves === enters) return 0
    return (this.zoneUseOf(shard, enters) === 0 ? 1 : 0) - (this.zoneUseOf(shard, leaves) === 1 ? 1 : 0)
  }

  /** Whether the shard satisfies the zone rule after a replica moves between the nodes. `from` is -1 for a new replica. */
  private fitsZones(shard: number, from: number, to: number): boolean {
    const { perZoneMax } = this
    const enters = this.domainOf[to]!
    if (perZoneMax === null || this.domainUseOf(shard, enters) < perZoneMax) return true
    const leaves = from === -1 ? null : this.domainOf[from]!
    if (leaves !== null && (leaves === enters || this.domainUseOf(shard, leaves) > perZoneMax)) return true
    return this.zoneExcessOf(shard) < this.learnerCount
  }

  /** The number of the shard's replicas that the zone rule does not allow to vote. */
  private zoneExcessOf(shard: number): number {
    if (this.perZoneMax === null) return 0
    let excess = 0
    for (let domain = 0; domain < this.domainCount; domain++)
      excess += Math.max(0, this.domainUseOf(shard, domain) - this.perZoneMax)
    return excess
  }

  private dropsBefore(shard: number, node: number, other: number): boolean {
    const isDoubled = (each: number) => (this.zoneUseOf(shard, this.zoneOf[each]!) > 1 ? 1 : 0)
    return isDoubled(node) !== isDoubled(other)
      ? isDoubled(node) > isDoubled(other)
      : this.excess(node) >= this.excess(other)
  }

  private byExcess(nodes: readonly number[]): number[] {
    return [...nodes].sort((a, b) => this.excess(b) - this.excess(a) || a - b)
  }

  /** Load relative to the fair share. 1 is balanced. */
  private excess(node: number): number {
    return this.load[node]! / this.bounds.mean[node]!
  }

  private nodesWhere(accepts: (node: number) => boolean): number[] {
    const nodes: number[] = []
    for (let node = 0; node < this.nodeCount; node++) if (accepts(node)) nodes.push(node)
    return nodes
  }

  private zonesOf(shard: number): number {
    let zones = 0
    for (let zone = 0; zone < this.zoneCount; zone++) if (this.zoneUseOf(shard, zone) > 0) zones++
    return zones
  }

  private zoneUseOf(shard: number, zone: number): number {
    return this.zoneUse[shard * this.zoneCount + zone]!
  }

  private domainUseOf(shard: number, domain: number): number {
    return this.domainUse[shard * this.domainCount + domain]!
  }

  private has(shard: number, node: number): boolean {
    return this.holds[shard * this.nodeCount + node] === 1
  }

  private isPinned(shard: number, node: number): boolean {
    return this.pinned.get(shard)?.includes(node) === true
  }

  private walkOf(shard: number): Uint16Array {
    let walk = this.walks[shard]
    if (walk === undefined) {
      walk = this.ring.walk(shard)
      this.walks[shard] = walk
    }
    return walk
  }

  private rankOf(shard: number, node: number): number {
    let ranks = this.ranks[shard]
    if (ranks === undefined) {
      ranks = new Uint16Array(this.nodeCount)
      for (const [rank, each] of this.walkOf(shard).entries()) ranks[each] = rank
      this.ranks[shard] = ranks
    }
    return ranks[node]!
  }

  move(shard: number, from: number, to: number): void {
    this.moveCount++
    this.remove(shard, from)
    this.add(shard, to)
  }

  private add(shard: number, node: number): void {
    const at = shard * this.nodeCount + node
    assert(this.holds[at] === 0, `node ${node} already holds shard ${shard}`)
    this.holds[at] = 1
    this.zoneUse[shard * this.zoneCount + this.zoneOf[node]!]! += 1
    this.domainUse[shard * this.domainCount + this.domainOf[node]!]! += 1
    this.load[node]! += 1
    this.shardsByNode[node]!.add(shard)
    if (this.loads !== null) this.loads.bytes[node]! += this.loads.shardBytes[shard]!
    if (this.nodeLoads !== null) this.nodeLoads.byNode[node]! += this.nodeLoads.of(shard, node)
    this.replicas[shard]!.push(node)
  }

  private remove(shard: number, node: number): void {
    const at = shard * this.nodeCount + node
    assert(this.holds[at] === 1, `node ${node} does not hold shard ${shard}`)
    this.holds[at] = 0
    this.zoneUse[shard * this.zoneCount + this.zoneOf[node]!]! -= 1
    this.domainUse[shard * this.domainCount + this.domainOf[node]!]! -= 1
    this.load[node]! -= 1
    this.shardsByNode[node]!.delete(shard)
    if (this.loads !== null) this.loads.bytes[node]! -= this.loads.shardBytes[shard]!
    if (this.nodeLoads !== null) this.nodeLoads.byNode[node]! -= this.nodeLoads.of(shard, node)
    const nodes = this.replicas[shard]!
    nodes.splice(nodes.indexOf(node), 1)
  }
}

function pathFrom(cameFrom: Int32Array, target: number): number[] {
  const path = [target]
  for (let at = cameFrom[target]!; at !== -1; at = cameFrom[at]!) path.unshift(at)
  return path
}
