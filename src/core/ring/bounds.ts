/**
 * Per-node load bounds. Bounded loads (Mirrokni, Thorup, Zadimoghaddam 2018) keep every node at or below 1.10 × its
 * fair share, so that small imbalances cause no moves. A lower bound has the same slack. Without it, the eleventh node
 * of a cluster would stay empty, because ten nodes with 1/10 of the data each are all below 1.10/11.
 */
import { assert } from '../../base/lib/assert.ts'

/** A node sheds load above `(1 + slack) × mean` and receives load below `(1 - slack) × mean`. */
const slack = 0.1
/** Absorbs floating-point error: a mean this close to an integer counts as that integer. */
const epsilon = 1e-9

/** One entry per node. All values except `mean` are whole numbers of replicas or leaders. */
export interface Bounds {
  /** Positive, so that loads can be divided by it. */
  readonly mean: Float64Array
  /** ⌊mean⌋. A receiving node is filled to this level, and no donor drops below it. */
  readonly share: Int32Array
  /** min(share, ⌈0.90 × mean⌉). */
  readonly lower: Int32Array
  /** max(⌈mean⌉, ⌊1.10 × mean⌋), never more than `perNodeMax`. */
  readonly upper: Int32Array
}

/** Limits on what the nodes of a zone hold together. */
export interface ZoneLimits {
  /** The zone of each node. */
  readonly zones: readonly string[]
  readonly perZoneMax: number
  /** The total by which zones may exceed `perZoneMax`. */
  readonly spare: number
}

/**
 * Bounds for distributing `total` items by `weights`. What a node or a zone cannot take because of its limit goes to the
 * others. The limits must leave enough capacity, so `mean` sums to `total`. A node's share is at least the number of items
 * that are `pinned` to it.
 */
export function boundsFor(
  weights: readonly number[],
  total: number,
  perNodeMax: number,
  limits: ZoneLimits | null = null,
  pinned: ArrayLike<number> = [],
): Bounds {
  assert(total <= perNodeMax * weights.length, `${total} can't be held by ${weights.length} × ${perNodeMax}`)
  const mean = new Float64Array(weights.length)
  const distribute = (nodes: readonly number[], amount: number): void => {
    const shares = fairShares(
      nodes.map(node => weights[node]!),
      amount,
      perNodeMax,
    )
    for (const [i, node] of nodes.entries()) mean[node] = Math.max(shares[i]!, pinned[node] ?? 0, epsilon / 2)
    const raised = nodes.filter((node, i) => (pinned[node] ?? 0) > Math.max(0, shares[i]!))
    if (raised.length === 0) return
    distribute(
      nodes.filter(node => !raised.includes(node)),
      raised.reduce((left, node) => left - mean[node]!, amount),
    )
  }
  distribute([...weights.keys()], total)
  if (limits !== null) limitZones(mean, total, limits, distribute)
  return {
    mean,
    share: Int32Array.from(mean, floor),
    lower: Int32Array.from(mean, each => Math.min(floor(each), ceil(each * (1 - slack)))),
    upper: Int32Array.from(mean, each =>
      Math.min(perNodeMax, Math.max(ceil(each), floor(each * (1 + slack)))),
    ),
  }
}

/** Lowers each zone that exceeds its limit and redistributes the excess, until all zones are within their limits. */
function limitZones(
  mean: Float64Array,
  total: number,
  { zones, perZoneMax, spare }: ZoneLimits,
  distribute: (nodes: readonly number[], amount: number) => void,
): void {
  const sum = (nodes: readonly number[]) => nodes.reduce((all, node) => all + mean[node]!, 0)
  const groups = [...new Set(zones)].map(zone => [...zones.keys()].filter(node => zones[node] === zone))
  const excessOf = (nodes: readonly number[]) => Math.max(0, sum(nodes) - perZoneMax)
  const excess = groups.reduce((all, nodes) => all + excessOf(nodes), 0)
  if (excess <= spare + epsilon) return
  // Zones share the spare capacity in proportion to their excess.
  let open = groups.map(nodes => ({ nodes, max: perZoneMax + (spare * excessOf(nodes)) / excess }))
  let left = total
  for (;;) {
    const over = open.filter(({ nodes, max }) => sum(nodes) > max + epsilon)
    if (over.length === 0) return
    for (const { nodes, max } of over) {
      distribute(nodes, max)
      left -= Math.max(max, sum(nodes) - epsilon)
    }
    open = open.filter(zone => !over.includes(zone))
    distribute(
      open.flatMap(({ nodes }) => nodes),
      left,
    )
  }
}

/** Distributes `total` by weight. Caps nodes at the maximum and redistributes the rest until none exceeds it. */
function fairShares(weights: readonly number[], total: number, perNodeMax: number): Float64Array {
  const mean = new Float64Array(weights.length)
  const isFull = new Uint8Array(weights.length)
  for (;;) {
    let left = total
    let weightLeft = 0
    weights.forEach((weight, node) => {
      if (isFull[node]) left -= perNodeMax
      else weightLeft += weight
    })
    let overflowed = false
    weights.forEach((weight, node) => {
      mean[node] = isFull[node] ? perNodeMax : (left * weight) / weightLeft
      if (mean[node]! <= perNodeMax + epsilon) return
      isFull[node] = 1
      overflowed = true
    })
    if (!overflowed) return mean
  }
}

function floor(value: number): number {
  return Math.floor(value + epsilon)
}

function ceil(value: number): number {
  return Math.ceil(value - epsilon)
}
