/**
 * Moves load off the busiest nodes: by transferring leaders, and by moving replicas if that is not enough. It is a bounded greedy
 * search. Where no single step helps, it tries pairs, in which the receiver passes other load on.
 *
 * All receivers end clearly below the load that the giver had, so the descending list of loads falls lexicographically, as in
 * relief.ts. The search therefore ends, and a shard that would overload any node stays where it is.
 */
import { ceilingOf, isRelief, type NodeLoads } from './loads.ts'
import type { Overload, Replicas } from './relief.ts'

export interface LoadedReplicas extends Omit<Replicas, 'mayRelieve'> {
  readonly replicas: readonly (readonly number[])[]
  /** Whether the pins, zones and disks allow the move. */
  mayMoveForLoad(shard: number, from: number, to: number): boolean
}

interface Change {
  readonly shard: number
  readonly leader: number
  /** The move of a replica, if any. */
  readonly move: { readonly from: number; readonly to: number } | null
}

/** A change, and what it would do to the present loads. */
interface Step extends Change {
  /** The distinct nodes that it affects, and what it adds to each. */
  readonly nodes: number[]
  readonly changes: number[]
  readonly copies: number
}

/** Nodes shed load down to this multiple of the mean. */
const goal = 1.03
/** Replicas move only for a node that leaders leave above this multiple of the mean, and only for this gain. */
const copying = { above: 1.08, gain: 1.04 }
/** The higher load of giver and receiver must fall by this part of the load that moves. */
const gainMin = 0.1
/** A replica is offered to this many of the idlest nodes. */
const takerCount = 4
/** A node offers this many of its busiest shards, and as many others. */
const offerCount = 8
/** The search blocks the event loop. Each descent tries no pairs after the first number of steps, and ends after the second. */
const stepBudget = { pairs: 20_000, all: 100_000 }

export class LoadRelief {
  /** For each shard that has changed, the overload that its first step relieved. */
  readonly overloads = new Map<number, Overload<number>>()
  private readonly table: LoadedReplicas
  private readonly loads: NodeLoads
  private idlest: readonly number[] = []
  private undos: (() => void)[] = []
  private tried = 0

  constructor(table: LoadedReplicas, loads: NodeLoads) {
    this.table = table
    this.loads = loads
  }

  /** Afterward, every busy shard has a leader among its replicas. */
  appointMissing(): void {
    const { loads } = this
    for (const [shard, leader] of loads.leaders) {
      const nodes = this.table.replicas[shard]!
      if (nodes.includes(leader)) continue
      const idlest = nodes.reduce((best, node) => (loads.byNode[node]! < loads.byNode[best]! ? node : best))
      loads.appoint(shard, idlest, nodes)
    }
  }

  moveLeaders(): void {
    this.appointMissing()
    this.descend(false)
  }

  moveReplicas(): void {
    const before = [...this.loads.byNode]
    const ceiling = ceilingOf(before, copying.above)
    if (!this.loads.mayCopy || Math.max(...before) <= ceiling) return
    this.descend(true)
    if (!isRelief(before, this.loads.byNode, ceiling, copying.gain))
      for (const undo of this.undos.reverse()) undo()
  }

  private descend(mayCopy: boolean): void {
    const { byNode } = this.loads
    this.undos = []
    this.tried = 0
    const stuck = new Set<number>()
    let hasMoved = false
    while (this.tried < stepBudget.all) {
      this.idlest = [...byNode.keys()].sort((a, b) => byNode[a]! - byNode[b]! || a - b)
      const ceiling = ceilingOf(byNode, goal)
      const node = this.idlest.findLast(each => byNode[each]! > ceiling && !stuck.has(each))
      if (node === undefined) {
        if (!hasMoved) return
        stuck.clear()
        hasMoved = false
        continue
      }
      const copies = mayCopy && this.loads.hasCostlyReplicas(node)
      const steps = this.bestSteps(node, copies, false) ?? this.bestSteps(node, copies, true)
      if (steps === null) stuck.add(node)
      else hasMoved = true
      const overload = { node, fill: byNode[node]! / this.loads.mean, isLoad: true } as const
      for (const step of steps ?? []) this.take(step, overload)
    }
  }

  private bestSteps(node: number, mayCopy: boolean, isPair: boolean): Step[] | null {
    const { byNode } = this.loads
    let best: Step[] | null = null
    let bestScore = 0
    const consider = (first: Step, second: Step | null, loadMax: number) => {
      const score = this.scoreOf(first, second, node, loadMax)
      if (score <= bestScore) return
      best = second === null ? [first] : [first, second]
      bestScore = score
    }
    /** By receiver. Nothing moves during this call, so its steps are the same after each first step. */
    const onward: { readonly steps: readonly Step[]; readonly cost: number }[] = []
    const stepsOnward = (receiver: number) => {
      const before = this.tried
      onward[receiver] ??= { steps: this.stepsOff(receiver, mayCopy, node), cost: this.tried - before }
      // Every use is charged. All releases must exhaust the budget at the same step, or they would choose different targets.
      this.tried = before + onward[receiver].cost
      return onward[receiver].steps
    }
    for (const first of this.stepsOff(node, mayCopy)) {
      const movedLoad = -changeOf(first, node)
      if (movedLoad <= 0) continue
      const loadMax = byNode[node]! - gainMin * movedLoad
      if (!isPair) consider(first, null, loadMax)
      else if (this.tried < stepBudget.pairs)
        for (const [i, receiver] of first.nodes.entries())
          for (const second of first.changes[i]! > 0 ? stepsOnward(receiver) : [])
            if (second.shard !== first.shard) consider(first, second, loadMax)
    }
    return best
  }

  /**
   * The fall of the sum of the squared loads, discounted for copies. It is 0 unless giver and receivers end within `loadMax`.
   * A search calls this for every pair of steps, so it allocates nothing.
   */
  private scoreOf(first: Step, second: Step | null, giver: number, loadMax: number): number {
    this.tried++
    const { byNode } = this.loads
    const count = first.nodes.length
    let fall = 0
    for (let i = 0; i < count + (second?.nodes.length ?? 0); i++) {
      const node = i < count ? first.nodes[i]! : second!.nodes[i - count]!
      if (i >= count && first.nodes.includes(node)) continue
      const change = (i < count ? first.changes[i]! : 0) + (second === null ? 0 : changeOf(second, node))
      const load = byNode[node]!
      if ((change > 0 || node === giver) && load + change > loadMax) return 0
      fall -= change * (2 * load + change)
    }
    return fall / (1 + 2 * (first.copies + (second?.copies ?? 0)))
  }

  private stepOf(shard: number, leader: number, move: Change['move']): Step {
    const { loads, table } = this
    const { followerLoad } = loads.busy.get(shard)!
    const before = loads.leaders.get(shard)!
    // Redirecting or canceling a planned replica copies nothing more.
    const isCopy = move !== null && table.hasData(shard, move.from) && !table.hasData(shard, move.to)
    const changes = [followerLoad - loads.asLeader(shard, before)]
    const step = { shard, leader, move, nodes: [before], changes, copies: Number(isCopy) }
    addChange(step, leader, loads.asLeader(shard, leader) - followerLoad)
    if (move === null) return step
    addChange(step, move.from, -followerLoad)
    addChange(step, move.to, followerLoad)
    return step
  }

  /** The steps that take a leadership or a replica from the node. `partner` is offered replicas however busy it is. */
  private stepsOff(node: number, mayCopy: boolean, partner = -1): Step[] {
    const { table, loads } = this
    const steps: Step[] = []
    for (const shard of this.offeredBy(node, mayCopy)) {
      const current = loads.leaders.get(shard)!
      const nodes = table.replicas[shard]!
      const successors = current === node ? nodes.filter(each => each !== node) : []
      for (const leader of successors) steps.push(this.stepOf(shard, leader, null))
      if (!mayCopy) continue
      for (const from of [node, ...successors])
        for (const to of this.takersOf(shard, from, partner)) {
          const leaders = current !== node ? [current] : from === node ? [to, ...successors] : [to]
          for (const leader of leaders) steps.push(this.stepOf(shard, leader, { from, to }))
        }
    }
    return steps
  }

  /** The node's busy shards. Of many, it returns some of every size, so that the budget is not spent on a few steps. */
  private offeredBy(node: number, mayCopy: boolean): number[] {
    const { loads } = this
    const held = [...this.table.shardsOn(node)]
    this.tried += held.length >> 3
    const shards = held
      .filter(shard => (mayCopy ? loads.busy.has(shard) : loads.leaders.get(shard) === node))
      .filter(shard => loads.pinnedLeaders.get(shard) !== node)
    if (shards.length <= 2 * offerCount) return shards
    const stride = Math.ceil(shards.length / offerCount)
    return shards
      .map(shard => ({ shard, load: loads.of(shard, node) }))
      .sort((a, b) => b.load - a.load || a.shard - b.shard)
      .filter((_, rank) => rank < offerCount || rank % stride === 0)
      .map(({ shard }) => shard)
  }

  private takersOf(shard: number, from: number, partner: number): number[] {
    const takers = partner !== -1 && this.table.mayMoveForLoad(shard, from, partner) ? [partner] : []
    for (const to of this.idlest)
      if (to !== partner && this.table.mayMoveForLoad(shard, from, to) && takers.push(to) >= takerCount) break
    return takers
  }

  private take(step: Step, overload: Overload<number>): void {
    const { shard, move } = step
    const reverse = {
      shard,
      leader: this.loads.leaders.get(shard)!,
      move: move && { from: move.to, to: move.from },
    }
    this.undos.push(() => this.apply(reverse))
    this.apply(step)
    if (this.overloads.has(shard)) return
    this.overloads.set(shard, overload)
    this.undos.push(() => this.overloads.delete(shard))
  }

  private apply({ shard, leader, move }: Change): void {
    if (move !== null) this.table.move(shard, move.from, move.to)
    this.loads.appoint(shard, leader, this.table.replicas[shard]!)
  }
}

function changeOf({ nodes, changes }: Step, node: number): number {
  for (let i = 0; i < nodes.length; i++) if (nodes[i] === node) return changes[i]!
  return 0
}

function addChange({ nodes, changes }: Step, node: number, load: number): void {
  const at = nodes.indexOf(node)
  if (at !== -1) changes[at]! += load
  else {
    nodes.push(node)
    changes.push(load)
  }
}
