/** Members, placements and their loads, for the tests in this folder. */
import xxhash from 'xxhash-wasm'
import type { Prng } from '../../../src/base/lib/prng.ts'
import type { PlacementMember, ShardPlacement } from '../../../src/core/ring/placement.ts'
import type { Hash64 } from '../../../src/core/ring/ring.ts'

const { h64 } = await xxhash()
export const hash64: Hash64 = text => h64(text)

export function member(nodeId: string, changed: Partial<PlacementMember> = {}): PlacementMember {
  return { nodeId, zone: '', weight: 1, isEligible: true, ...changed }
}

/** Returns node1 … nodeN, assigned to the zones in round-robin order. */
export function members(count: number, zones = 1): PlacementMember[] {
  return Array.from({ length: count }, (_, i) => member(`node${i + 1}`, { zone: `zone${i % zones}` }))
}

export function replicasOn(shards: readonly ShardPlacement[], nodeId: string): number {
  return shards.filter(shard => shard.replicas.includes(nodeId)).length
}

export function leadersOn(shards: readonly ShardPlacement[], nodeId: string): number {
  return shards.filter(shard => shard.leader === nodeId).length
}

/** The nodes that gain and lose replicas between two placements, listed once per replica. */
export function difference(before: readonly ShardPlacement[], after: readonly ShardPlacement[]) {
  const missing = (from: readonly ShardPlacement[], of: readonly ShardPlacement[]) =>
    of.flatMap(({ replicas }, shard) => replicas.filter(node => !from[shard]?.replicas.includes(node)))
  return { added: missing(before, after), removed: missing(after, before) }
}

/** Shard sizes in random order. The k-th largest has `largestBytes / k^exponent`. */
export function zipfianBytes(
  random: Prng,
  count: number,
  exponent: number,
  largestBytes = 2 ** 30,
): number[] {
  const sizes = Array.from({ length: count }, (_, rank) => Math.round(largestBytes / (rank + 1) ** exponent))
  return Array.from({ length: count }, () => sizes.splice(random.below(sizes.length), 1)[0]!)
}
