import assert from 'node:assert/strict'
import { levelMin } from '../../../../src/base/feature-levels.ts'
import { sum } from '../../../../src/base/lib/lists.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import {
  busyLoadMin,
  LoadHistory,
  loadsForChange,
  withLoads,
} from '../../../../src/cluster/node/control/next-loads.ts'
import { type Survey, surveyIntervalMs } from '../../../../src/cluster/node/control/next-sizes.ts'
import { targetPlacement } from '../../../../src/cluster/node/control/rebalancer.ts'
import { type ClusterMetadata, memberIdsOf } from '../../../../src/core/metadata/metadata.ts'
import type { ShardPlacement } from '../../../../src/core/ring/placement.ts'
import { hash64, MetaShard } from '../meta-shard.ts'

/** What a shard costs its leader at a time. */
export type Demand = (shard: number, minute: number) => number

const never = () => false
const followerShare = 0.4

/** The production survey rules and planner, on a model of the load. Moves take no time. */
export class LoadedCluster {
  metadata: ClusterMetadata
  shards: ShardPlacement[] = []
  demand: Demand = () => 0
  shardBytes = 0
  /** A node serves at most this load, and so reports no more. */
  capacity = Number.POSITIVE_INFINITY
  loadMin = busyLoadMin
  readonly fixed = new Map<string, number>()
  /** By shard: the node that its clients stay at, and what forwarding their calls costs as a part of the demand. */
  readonly callers = new Map<number, { readonly node: string; readonly share: number }>()
  /** Transfers after a restart do not count. */
  moved = { plans: 0, transfers: 0, copies: 0 }
  readonly random: Prng
  private minute = 0
  private history = new LoadHistory()
  private restarted = ''
  private readonly seed: number
  private readonly zones: number
  private readonly founded = new MetaShard().found().metadata

  constructor(nodes: number, { shardCount = 64, seed = 1, zones = 1, replicationFactor = 3 } = {}) {
    this.seed = seed
    this.zones = zones
    this.random = new Prng(seed)
    const settings = { shardCount, replicationFactor, vNodeCount: 4 }
    this.metadata = { ...this.founded, settings, level: levelMin, nodes: [], shards: new Map() }
    this.add(nodes)
    this.moved = { plans: 0, transfers: 0, copies: 0 }
  }

  get nodes(): string[] {
    return memberIdsOf(this.metadata.nodes)
  }

  /** Distinct random shards. */
  draw(count: number): number[] {
    const left = [...this.shards.keys()]
    return Array.from({ length: count }, () => left.splice(this.random.below(left.length), 1)[0]!)
  }

  add(count: number): void {
    const nodes = [...this.metadata.nodes]
    for (let i = 0; i < count; i++)
      nodes.push({
        ...this.founded.nodes[0]!,
        nodeId: `s${this.seed}n${nodes.length}`,
        zone: `z${nodes.length % this.zones}`,
      })
    this.change(nodes)
  }

  remove(node: string): void {
    this.change(this.metadata.nodes.filter(({ nodeId }) => nodeId !== node))
  }

  /** At the next survey, others lead the node's shards, and it has no measurement. The first node leads the meta shard. */
  restart(node: string): void {
    if (node === this.nodes[0]) this.history = new LoadHistory()
    this.restarted = node
    this.shards = this.shards.map(each =>
      each.leader === node ? { ...each, leader: each.replicas.find(other => other !== node)! } : each,
    )
  }

  run(minutes: number): this {
    for (const end = this.minute + minutes; this.minute < end; this.minute += surveyIntervalMs / 60_000) {
      const { metadata } = this
      const loads = this.history.next({
        metadata,
        survey: this.survey(),
        isDown: never,
        isLost: never,
        hash64,
        bytesPerSecondMax: 2 ** 30,
      })
      if (loads !== metadata.loads) {
        this.metadata = withLoads(metadata, loads)
        this.moved.plans++
        this.settle()
      } else if (this.restarted !== '') {
        const { transfers } = this.moved
        this.settle()
        this.moved.transfers = transfers
      }
      this.restarted = ''
    }
    return this
  }

  /** The demand on the busiest node, divided by the mean. */
  get ratio(): number {
    const loads = [...this.loadsOf(this.demands()).values()]
    return (Math.max(...loads) * loads.length) / sum(loads)
  }

  /** Records the target and carries it out. */
  settle(): void {
    const plan = () =>
      targetPlacement(
        this.metadata,
        never,
        hash64,
        this.shards.map(({ leader }) => leader),
      )
    const { unrecorded } = plan()
    if (unrecorded !== undefined) this.metadata = { ...this.metadata, target: unrecorded }
    const target = plan()
    assert.equal(target.unrecorded, undefined)
    const shards = new Map(this.metadata.shards)
    for (const [shard, { replicas, leader }] of target.shards.entries()) {
      const before = this.shards[shard]
      this.moved.copies += replicas.filter(node => !before?.replicas.includes(node)).length
      if (leader !== before?.leader) this.moved.transfers++
      shards.set(shard, {
        ...this.founded.shards.get(0)!,
        voters: replicas.map(node => ({ node, replica: 0 })),
      })
    }
    this.shards = [...target.shards]
    this.metadata = { ...this.metadata, shards }
  }

  survey(): Survey {
    const demands = this.demands()
    const wanted = this.loadsOf(demands)
    const reportOf = (node: string) => ({
      shards: [] as [number, number][],
      capacityBytes: null,
      load: {
        shards: [] as [number, number, number][],
        fixed: this.fixed.get(node) ?? 0,
        forwarding: this.forwardingOf(node, demands),
        isComplete: node !== this.restarted,
      },
    })
    const reports = new Map(this.nodes.map(node => [node, reportOf(node)]))
    for (const [shard, { leader }] of this.shards.entries()) {
      const served = demands[shard]! * Math.min(1, this.capacity / wanted.get(leader!)!)
      reports.get(leader!)!.shards.push([shard, this.shardBytes])
      reports.get(leader!)!.load.shards.push([shard, served, followerShare * served])
    }
    return {
      reports,
      bytesMin: Number.POSITIVE_INFINITY,
      loadMin: this.loadMin,
      leaders: this.shards.map(({ leader }) => leader),
    }
  }

  private change(nodes: ClusterMetadata['nodes']): void {
    this.metadata = { ...withLoads(this.metadata, loadsForChange(this.metadata, this.survey())), nodes }
    this.history = new LoadHistory()
    this.settle()
  }

  private forwardingOf(node: string, demands: readonly number[]): [shard: number, load: number][] {
    const own = [...this.callers].filter(([, caller]) => caller.node === node)
    return own.map(([shard, { share }]) => [shard, share * demands[shard]!])
  }

  private demands(): number[] {
    return this.shards.map((_, shard) => this.demand(shard, this.minute))
  }

  private loadsOf(demands: readonly number[]): Map<string, number> {
    const loads = new Map(this.nodes.map(node => [node, this.fixed.get(node) ?? 0]))
    for (const [shard, { replicas, leader }] of this.shards.entries())
      for (const node of replicas)
        loads.set(node, loads.get(node)! + demands[shard]! * (node === leader ? 1 : followerShare))
    for (const [shard, { node, share }] of this.callers)
      if (this.shards[shard]!.leader !== node) loads.set(node, loads.get(node)! + share * demands[shard]!)
    return loads
  }
}

/** Each of these shards costs its leader a tenth of a core. */
export const on =
  (shards: readonly number[]): Demand =>
  shard =>
    100_000 * shards.filter(each => each === shard).length
