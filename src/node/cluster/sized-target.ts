/**
 * The target placement while sizes are recorded. A search that started again after every move would find another target each
 * time: it could undo half of an exchange, or stop as soon as a node is barely within its limit. The meta leader therefore
 * records the target before it opens an operation, and all nodes follow that record until an input of the search changes.
 */
import {
  type ClusterMetadata,
  membersOf,
  type SizesRecord,
  type TargetMove,
  type TargetRecord,
} from '../../metadata/metadata.ts'
import { computePlacement, type Placement, type PlacementInput } from '../../ring/placement.ts'
import { type PlacementSizes, useMax } from '../../ring/sizes.ts'

export interface Target extends Placement {
  /** Set if the metadata does not have this target yet. */
  readonly unrecorded?: TargetRecord
}

export function placementSizes({ shardBytes, capacities }: SizesRecord): PlacementSizes {
  return { shardBytes, capacityBytes: new Map(capacities.map(({ nodeId, bytes }) => [nodeId, bytes])) }
}

export function sizedTarget(metadata: ClusterMetadata, sizes: SizesRecord, input: PlacementInput): Target {
  const eligible = input.members.filter(({ isEligible }) => isEligible)
  const basis = input
    .hash64(JSON.stringify([eligible, input.replicationFactor, input.pins, sizes]))
    .toString(36)
  const eligibleIds = new Set(eligible.map(({ nodeId }) => nodeId))
  /** Where the replicas will be when the open operations have closed. */
  const expected = input.today.map(({ replicas }, shard) => {
    const { voters = [], learners = [] } = metadata.shards.get(shard)?.operation ?? {}
    const nodes = [...voters, ...learners].map(({ node }) => node)
    return nodes.length > 0 && nodes.every(node => eligibleIds.has(node)) ? nodes : replicas
  })
  const placeFrom = (start: readonly (readonly string[])[], isSettled: boolean) => {
    const today = input.today.map((shard, i) => {
      // Voters come first.
      const retained = shard.replicas.filter(node => start[i]!.includes(node))
      return { ...shard, replicas: [...new Set([...retained, ...start[i]!])] }
    })
    return computePlacement({ ...input, today, sizes: placementSizes(sizes), isSettled })
  }

  if (metadata.target?.basis === basis) {
    const moves = new Map(metadata.target.moves.map(({ shard, nodes }) => [shard, nodes]))
    const recorded = expected.map((nodes, shard) => moves.get(shard) ?? nodes)
    const placement = placeFrom(recorded, true)
    // They differ if a forced configuration has removed replicas.
    if (placement.shards.every(({ replicas }, shard) => isSameSet(replicas, recorded[shard]!)))
      return placement
  }
  const placement = placeFrom(expected, false)
  const moves = placement.shards.flatMap(({ replicas: nodes, overload }, shard): TargetMove[] => {
    if (isSameSet(nodes, expected[shard]!) && isSameSet(nodes, input.today[shard]!.replicas)) return []
    if (overload === undefined) return [{ shard, nodes }]
    const percent = Math.min(Math.round(100 * overload.fill), Number.MAX_SAFE_INTEGER)
    return [{ shard, nodes, relieves: { nodeId: overload.node, percent } }]
  })
  return { ...placement, unrecorded: { basis, moves } }
}

function isSameSet(a: readonly string[], b: readonly string[]): boolean {
  return a.every(node => b.includes(node)) && b.every(node => a.includes(node))
}

/** The space that each node has left. A replica occupies both its old and its new node until its operation closes. */
export class SpaceLeft {
  private readonly shardBytes: readonly number[]
  private readonly leftBytes: Map<string, number>

  constructor({ sizes, shards }: ClusterMetadata) {
    this.shardBytes = sizes?.shardBytes ?? []
    this.leftBytes = new Map(sizes?.capacities.map(({ nodeId, bytes }) => [nodeId, useMax * bytes]))
    for (const shard of this.shardBytes.keys()) {
      const record = shards.get(shard)!
      const { voters = [], learners = [] } = record.operation ?? {}
      this.take(shard, new Set([...membersOf(record), ...voters, ...learners].map(({ node }) => node)))
    }
  }

  /** True where the size or the capacity is unknown. */
  fits(shard: number, nodes: readonly string[]): boolean {
    return nodes.every(
      node => (this.shardBytes[shard] ?? 0) <= (this.leftBytes.get(node) ?? Number.POSITIVE_INFINITY),
    )
  }

  take(shard: number, nodes: Iterable<string>): void {
    for (const node of nodes) {
      const bytes = this.leftBytes.get(node)
      if (bytes !== undefined) this.leftBytes.set(node, bytes - this.shardBytes[shard]!)
    }
  }
}
