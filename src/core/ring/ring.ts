/**
 * A consistent hashing ring (Karger et al. 1997). Every node places tokens on a circle of 64-bit values, and a shard
 * walks clockwise from its own point. Many tokens per node (virtual nodes) even out the arcs. The ring gives each shard
 * a preference order over the nodes that barely changes when a node joins or leaves. `place` decides how far down that
 * order a shard must go to respect the bounds.
 *
 * The caller supplies the hash (xxHash64 in production), because it loads asynchronously and this folder is pure.
 */
import { assert } from '../../base/lib/assert.ts'
import { firstWhere } from '../../base/lib/bisect.ts'

/** Hashes `text` to an unsigned 64-bit integer. */
export type Hash64 = (text: string) => bigint

export interface RingNode {
  readonly nodeId: string
  /** Share of the data relative to the other nodes; > 0. */
  readonly weight: number
}

export const vNodeCountDefault = 128
/** A node has v_node_count × weight tokens, clamped between 1 and this limit. */
export const tokensPerNodeMax = 4096

/** The number of values of a token's upper 32 bits. */
const circle = 2 ** 32

export class Ring {
  readonly nodeCount: number
  /** Tokens in ring order: the upper and lower halves of the value, and the index of the owning node. */
  private readonly high: Uint32Array
  private readonly low: Uint32Array
  private readonly owner: Uint16Array
  private readonly hash64: Hash64

  /** `nodes` must be sorted by node id, which breaks ties between equal tokens. */
  constructor(nodes: readonly RingNode[], vNodeCount: number, hash64: Hash64) {
    assert(
      Number.isInteger(vNodeCount) && vNodeCount >= 1,
      `v_node_count ${vNodeCount} is not a positive integer`,
    )
    this.nodeCount = nodes.length
    this.hash64 = hash64
    const counts = nodes.map(node => tokenCount(node.weight, vNodeCount))
    const total = counts.reduce((sum, count) => sum + count, 0)
    const high = new Uint32Array(total)
    const low = new Uint32Array(total)
    const owner = new Uint16Array(total)
    let at = 0
    nodes.forEach((node, index) => {
      for (let token = 0; token < counts[index]!; token++) {
        const value = hash64(`node/${node.nodeId}/${token}`)
        high[at] = Number(value >> 32n)
        low[at] = Number(value & 0xffffffffn)
        owner[at++] = index
      }
    })
    const order = Uint32Array.from({ length: total }, (_, i) => i)
    order.sort((a, b) => high[a]! - high[b]! || low[a]! - low[b]! || owner[a]! - owner[b]!)
    this.high = order.map(i => high[i]!)
    this.low = order.map(i => low[i]!)
    this.owner = Uint16Array.from(order, i => owner[i]!)
  }

  /** All node indexes in the order in which `shard` meets them, walking clockwise from its point. */
  walk(shard: number): Uint16Array {
    const order = new Uint16Array(this.nodeCount)
    const seen = new Uint8Array(this.nodeCount)
    const total = this.owner.length
    let found = 0
    let at = this.firstAt(this.hash64(`shard/${shard}`))
    while (found < this.nodeCount) {
      if (at === total) at = 0
      const node = this.owner[at++]!
      if (seen[node]) continue
      seen[node] = 1
      order[found++] = node
    }
    return order
  }

  /** The shard's position on the circle, from 0 to 1. */
  pointOf(shard: number): number {
    return Number(this.hash64(`shard/${shard}`) >> 32n) / circle
  }

  /** Tokens in ring order, for display: the position on the circle, from 0 to 1, and the node index. */
  tokens(): (readonly [at: number, node: number])[] {
    return Array.from(this.high, (high, i) => [high / circle, this.owner[i]!] as const)
  }

  /** Position of the first token at or after `value`, or the number of tokens when there is none. */
  private firstAt(value: bigint): number {
    const high = Number(value >> 32n)
    const low = Number(value & 0xffffffffn)
    const isBefore = (at: number) => this.high[at]! < high || (this.high[at] === high && this.low[at]! < low)
    return firstWhere(0, this.owner.length, at => !isBefore(at))
  }
}

/** By hash function. A rebalancing computes the placement of the same nodes after every change of the metadata. */
const latestRings = new WeakMap<Hash64, { readonly key: string; readonly ring: Ring }>()

/** Like the constructor, but reuses the latest ring if it has the same tokens. */
export function ringOf(nodes: readonly RingNode[], vNodeCount: number, hash64: Hash64): Ring {
  const key = JSON.stringify([vNodeCount, nodes.map(({ nodeId, weight }) => [nodeId, weight])])
  if (latestRings.get(hash64)?.key !== key)
    latestRings.set(hash64, { key, ring: new Ring(nodes, vNodeCount, hash64) })
  return latestRings.get(hash64)!.ring
}

function tokenCount(weight: number, vNodeCount: number): number {
  assert(Number.isFinite(weight) && weight > 0, `weight ${weight} is not a positive number`)
  return Math.min(tokensPerNodeMax, Math.max(1, Math.round(vNodeCount * weight)))
}
