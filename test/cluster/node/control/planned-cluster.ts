import assert from 'node:assert/strict'
import { levelMin } from '../../../../src/base/feature-levels.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { nextSizes, type Survey } from '../../../../src/cluster/node/control/next-sizes.ts'
import { pinsAfterMove } from '../../../../src/cluster/node/control/pins.ts'
import type { MoveRequest } from '../../../../src/cluster/node/control/ports.ts'
import { planRebalance, type RebalanceInput } from '../../../../src/cluster/node/control/rebalancer.ts'
import { membersOf } from '../../../../src/core/metadata/metadata.ts'
import { type PinsResponse, pinsOf } from '../../../../src/core/metadata/placement.ts'
import { hash64, joinRequest, MetaShard, settings } from '../meta-shard.ts'

interface Options {
  readonly replicationFactor?: number
  readonly shardCount?: number
  /** Decides the order in which operations complete. */
  readonly seed?: number
  /** The same while the cluster grows, and so decides where the replicas are at first. */
  readonly layoutSeed?: number
}

/** Growing a cluster node by node takes longer than most tests, so each is grown once and then copied. */
const grown = new Map<string, { readonly meta: MetaShard; readonly created: readonly string[] }>()

/** The meta shard and the controller's planner, without Raft. A node named `a-1` is in zone `a`. */
export class PlannedCluster {
  readonly meta: MetaShard
  readonly down = new Set<string>()
  readonly lost = new Set<string>()
  readonly full = new Set<string>()
  /** Every replica that an operation has created, as `shard node`. */
  created: string[] = []
  /** The true sizes, which `measure` records. */
  shardBytes: readonly number[] = []
  readonly capacityBytes = new Map<string, number>()
  bytesMin = 1_000
  /** Called whenever operations have been opened. */
  onOpened = () => {}
  private random: Prng

  constructor(nodes: string, options: Options = {}) {
    const { replicationFactor = 3, shardCount = 16, seed = 1, layoutSeed = seed } = options
    const name = `${nodes} ${replicationFactor} ${shardCount} ${layoutSeed}`
    const known = grown.get(name)
    this.meta = new MetaShard(known?.meta)
    if (known === undefined) {
      this.random = new Prng(layoutSeed)
      this.grow(nodes, replicationFactor, shardCount)
      grown.set(name, { meta: new MetaShard(this.meta), created: [...this.created] })
    } else this.created = [...known.created]
    this.random = new Prng(seed)
  }

  private grow(nodes: string, replicationFactor: number, shardCount: number): void {
    const [first, ...others] = nodes.split(' ') as [string, ...string[]]
    this.meta.level = levelMin
    this.meta.found({
      settings: { ...settings, shardCount, replicationFactor },
      node: {
        ...joinRequest(first, { zone: zoneOf(first), level: levelMin }),
        metaReplica: 1,
      },
    })
    for (const node of others) this.add(node).settle()
  }

  get input(): RebalanceInput {
    return {
      metadata: this.meta.metadata,
      isDown: node => this.down.has(node) || this.lost.has(node),
      isLost: node => this.lost.has(node),
      isFull: node => this.full.has(node),
      hash64,
      movesMax: 6,
    }
  }

  get survey(): Survey {
    const nodes = this.meta.metadata.nodes.filter(({ nodeId }) => !this.input.isDown(nodeId))
    const reportOf = (node: string) => ({
      shards: [...this.shardBytes.entries()].filter(([shard]) => this.nodesOf(shard).includes(node)),
      capacityBytes: this.capacityBytes.get(node) ?? null,
    })
    return {
      reports: new Map(nodes.map(({ nodeId }) => [nodeId, reportOf(nodeId)])),
      bytesMin: this.bytesMin,
      loadMin: Number.POSITIVE_INFINITY,
      leaders: [],
    }
  }

  /** Returns whether the record has changed. */
  measure(isJoin = false): boolean {
    const { input } = this
    const sizes = nextSizes(input, this.survey, isJoin)
    if (sizes === input.metadata.sizes) return false
    this.meta.run('META.SIZES', { sizes: sizes ?? null })
    return true
  }

  add(nodeId: string): this {
    this.meta.join(nodeId, { zone: zoneOf(nodeId), level: levelMin })
    this.measure(true)
    this.meta.run('META.STATE', { nodeId, state: 'member' })
    return this
  }

  remove(nodeId: string): this {
    this.meta.run('META.STATE', { nodeId, state: 'leaving' })
    return this
  }

  setFactor(factor: number, { allowLowering = true, allowUnderReplicated = false } = {}): this {
    this.meta.run('META.FACTOR', { factor, allowLowering, allowUnderReplicated })
    return this
  }

  move(shard: number, to: string, more: Partial<MoveRequest> = {}): this {
    const after = pinsAfterMove(this.input, { shard, to, role: 'replica', from: null, ...more })
    const before = pinsOf(this.meta.metadata.pins ?? [], shard)
    assert.ok(this.meta.run<PinsResponse>('META.PINS', { shard, before, after }).isApplied)
    return this
  }

  /** Completes operations in random order, and plans again after each one, as the controller does. */
  settle(): this {
    for (let round = 0; round < 5_000; round++) {
      const { target, operations } = planRebalance(this.input)
      if (target.unrecorded !== undefined) {
        this.meta.run('META.TARGET', target.unrecorded)
        continue
      }
      for (const request of operations) {
        this.meta.open(request)
        for (const { node, replica } of [...request.voters, ...request.learners])
          if (replica === null) this.created.push(`${request.group} ${node}`)
      }
      this.onOpened()
      const open = [...this.meta.metadata.shards].filter(([, { operation }]) => operation !== null)
      if (open.length === 0) return this
      this.meta.close(open[this.random.below(open.length)]![0])
    }
    assert.fail('the plan does not converge')
  }

  nodesOf(group: number): string[] {
    return membersOf(this.meta.metadata.shards.get(group)!)
      .map(({ node }) => node)
      .sort()
  }

  votersOf(group: number): string[] {
    return this.meta.metadata.shards.get(group)!.voters.map(({ node }) => node)
  }

  /** The members that have no replica of the shard. */
  outside(shard: number): string[] {
    const members = this.meta.metadata.nodes.filter(({ state }) => state === 'member')
    return members.map(({ nodeId }) => nodeId).filter(node => !this.nodesOf(shard).includes(node))
  }

  get shards(): number[] {
    return [...Array(this.meta.metadata.settings.shardCount).keys()]
  }
}

export const zoneOf = (node: string) => (node.includes('-') ? node.split('-')[0]! : '')
