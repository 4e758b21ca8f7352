/** A pin is an operator's choice of a node for a shard. Balancing works around it. */
import { votersPerZoneMax } from './zones.ts'

export interface Pin {
  readonly shard: number
  readonly nodeId: string
  /** A pinned leader is also a pinned replica, and a voter. */
  readonly role: 'replica' | 'leader'
}

/** Pinned nodes, as indexes, by shard. */
export interface Pinned {
  readonly replicas: ReadonlyMap<number, readonly number[]>
  readonly leaders: ReadonlyMap<number, number>
}

interface Layout {
  /** The index of each eligible node. */
  readonly indexOf: ReadonlyMap<string, number>
  readonly zones: readonly string[]
  readonly shardCount: number
  /** Replicas per shard. */
  readonly replicas: number
  readonly voterCount: number
}

/** Selects the pins that can hold: on eligible nodes, within the number of replicas, and within the zone rule. */
export function pinsInEffect(pins: readonly Pin[], layout: Layout): Pinned {
  const { indexOf, zones, shardCount, voterCount } = layout
  const perZoneMax = votersPerZoneMax(zones, voterCount) ?? Number.POSITIVE_INFINITY
  const cannotVote = (node: number, at: number, nodes: readonly number[]) =>
    nodes.slice(0, at).filter(other => zones[other] === zones[node]).length >= perZoneMax
  const usable = pins.filter(pin => indexOf.has(pin.nodeId) && pin.shard < shardCount)
  const leaders = new Map<number, number>()
  for (const { shard, nodeId, role } of usable)
    if (role === 'leader' && !leaders.has(shard)) leaders.set(shard, indexOf.get(nodeId)!)
  const replicas = new Map([...leaders].map(([shard, node]) => [shard, [node]]))
  for (const { shard, nodeId } of usable) {
    const nodes = [...new Set([...(replicas.get(shard) ?? []), indexOf.get(nodeId)!])]
    if (nodes.length <= layout.replicas && nodes.filter(cannotVote).length <= layout.replicas - voterCount)
      replicas.set(shard, nodes)
  }
  return { replicas, leaders }
}
