/**
 * The target placement while sizes or loads are recorded. A search that started again after every move would find another target each
 * time: it could undo half of an exchange, or stop as soon as a node is barely within its limit. The meta leader therefore
 * records the target before it opens an operation, and all nodes follow that record until an input of the search changes.
 */

import {
  type ClusterMetadata,
  membersOf,
  type SizesRecord,
  type TargetMove,
  type TargetRecord,
} from '../../../core/metadata/metadata.ts'
import { computePlacement, type Placement, type PlacementInput } from '../../../core/ring/placement.ts'
import type { Overload } from '../../../core/ring/relief.ts'
import { type PlacementSizes, useMax } from '../../../core/ring/sizes.ts'

export interface Target extends Placement {
  /** Set if the metadata does not have this target yet. */
  readonly unrecorded?: TargetRecord
}

export function placementSizes({ shardBytes, capacities }: SizesRecord): PlacementSizes {
  return { shardBytes, capacityBytes: new Map(capacities.map(({ nodeId, bytes }) => [nodeId, bytes])) }
}

export function sizedTarget(metadata: ClusterMetadata, input: PlacementInput): Target {
  const { sizes, loads, target } = metadata
  const led = loads && {
    ...loads,
    shards: loads.shards.map((each, i) => ({ ...each, leader: target?.leaders?.[i] ?? each.leader })),
  }
  const eligible = input.members.filter(({ isEligible }) => isEligible)
  const basis = input
    .hash64(JSON.stringify([eligible, input.replicationFactor, input.pins, sizes, ...(loads ? [loads] : [])]))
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
    return computePlacement({ ...input, today, sizes: sizes && placementSizes(sizes), loads: led, isSettled })
  }

  if (target?.basis === basis) {
    const moves = new Map(target.moves.map(({ shard, nodes }) => [shard, nodes]))
    const recorded = expected.map((nodes, shard) => moves.get(shard) ?? nodes)
    const placement = placeFrom(recorded, true)
    // They differ if a forced configuration has removed replicas.
    if (placement.shards.every(({ replicas }, shard) => isSameSet(replicas, recorded[shard]!)))
      return placement
  }
  const placement = placeFrom(expected, false)
  const moves = placement.shards.flatMap(({ replicas: nodes, overload }, shard): TargetMove[] => {
    if (isSameSet(nodes, expected[shard]!) && isSameSet(nodes, input.today[shard]!.replicas)) return []
    return [{ shard, nodes, ...(overload && { relieves: reliefOf(overload) }) }]
  })
  const leaders = loads?.shards.map(({ shard }) => placement.shards[shard]!.leader ?? '')
  return { ...placement, unrecorded: { basis, moves, ...(leaders && { leaders }) } }
}

export function reliefOf({ node, fill, isLoad }: Overload<string>): NonNullable<TargetMove['relieves']> {
  const percent = Math.min(Math.round(100 * fill), Number.MAX_SAFE_INTEGER)
  return { nodeId: node, percent, ...(isLoad && { isLoad }) }
}

function isSameSet(a: readonly string[], b: readonly string[]): boolean {
  return a.every(node => b.includes(node)) && b.every(node => a.includes(node))
}

/** The space that each node has left. A replica occupies both its old and its new node until its operation closes. */
export class SpaceLeft {
  private readonly shardBytes: readonly number[]
  private readonly capacityBytes: ReadonlyMap<string, number>
  private readonly usedBytes = new Map<string, number>()

  constructor({ sizes, shards }: ClusterMetadata) {
    this.shardBytes = sizes?.shardBytes ?? []
    this.capacityBytes = new Map(sizes?.capacities.map(({ nodeId, bytes }) => [nodeId, bytes]))
    for (const shard of this.shardBytes.keys()) {
      const record = shards.get(shard)!
      const { voters = [], learners = [] } = record.operation ?? {}
      // The data of an unfit replica is lost, or is not part of its node's capacity.
      const fit = [...membersOf(record), ...voters, ...learners].filter(
        ({ replica }) => !record.unfit.includes(replica),
      )
      this.take(shard, new Set(fit.map(({ node }) => node)))
    }
  }

  /**
   * Returns one of the nodes that lacks space for the shard, or null. An unknown size or capacity is no obstacle. A shard that
   * lacks replicas may use the whole capacity, which ends where the disk is nearly full.
   */
  lacking(shard: number, nodes: readonly string[], isRepair: boolean): string | null {
    const lacks = (node: string) =>
      (this.usedBytes.get(node) ?? 0) + (this.shardBytes[shard] ?? 0) >
      (isRepair ? 1 : useMax) * (this.capacityBytes.get(node) ?? Number.POSITIVE_INFINITY)
    return nodes.find(lacks) ?? null
  }

  take(shard: number, nodes: Iterable<string>): void {
    for (const node of nodes)
      this.usedBytes.set(node, (this.usedBytes.get(node) ?? 0) + (this.shardBytes[shard] ?? 0))
  }
}

/** Whether a move of the recorded target waits because the recorded sizes leave no space for it. */
export function waitsForSpace(metadata: ClusterMetadata): boolean {
  const space = new SpaceLeft(metadata)
  return (metadata.target?.moves ?? []).some(({ shard, nodes }) => {
    const record = metadata.shards.get(shard)!
    const added = nodes.filter(node => !membersOf(record).some(member => member.node === node))
    return space.lacking(shard, added, false) !== null
  })
}
