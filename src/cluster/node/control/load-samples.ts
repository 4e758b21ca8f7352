/** The load of the whole cluster, as one survey or the mean of several shows it. */

import type { PlacementLoads } from '../../../base/api/loads.ts'
import { sum } from '../../../base/lib/lists.ts'
import type { ShardPlacement } from '../../../core/ring/placement.ts'
import type { Survey } from './next-sizes.ts'

export interface LoadSample {
  /** By shard. */
  readonly leader: readonly number[]
  readonly follower: readonly number[]
  /** By node. */
  readonly fixed: ReadonlyMap<string, number>
}

/** A load is even if the shards differ from their mean by at most this part of it, on average. Counting balances such a load. */
const evenSpread = 0.25
/** Nor may one shard exceed this multiple of the mean. */
const evenPeak = 2
/** A shard with less than this part of the mean counts as idle. */
const idleShare = 1 / 8

export function sampleOf(shardCount: number, reports: Survey['reports']): LoadSample {
  const leader = new Array<number>(shardCount).fill(0)
  const follower = [...leader]
  const fixed = new Map<string, number>()
  for (const [node, { load }] of reports) {
    fixed.set(node, load?.fixed ?? 0)
    for (const [shard, leaderLoad, followerLoad] of load?.shards ?? []) {
      leader[shard]! += leaderLoad
      follower[shard]! += followerLoad
    }
  }
  return { leader, follower, fixed }
}

export function meanOf(samples: readonly LoadSample[]): LoadSample {
  const mean = (of: (sample: LoadSample) => number) => sum(samples.map(of)) / samples.length
  const nodes = new Set(samples.flatMap(({ fixed }) => [...fixed.keys()]))
  return {
    leader: samples[0]!.leader.map((_, shard) => mean(each => each.leader[shard]!)),
    follower: samples[0]!.follower.map((_, shard) => mean(each => each.follower[shard]!)),
    fixed: new Map([...nodes].map(node => [node, mean(each => each.fixed.get(node) ?? 0)])),
  }
}

/** The load that each of `nodes` has in a placement. */
export function nodeLoads(
  sample: LoadSample,
  shards: readonly ShardPlacement[],
  nodes: readonly string[],
): number[] {
  const loads = new Map(sample.fixed)
  for (const [shard, { replicas, leader }] of shards.entries())
    for (const node of replicas)
      loads.set(node, (loads.get(node) ?? 0) + (node === leader ? sample.leader : sample.follower)[shard]!)
  return nodes.map(node => loads.get(node) ?? 0)
}

export function isEven({ leader }: LoadSample): boolean {
  const total = sum(leader)
  if (Math.max(...leader) * leader.length > evenPeak * total) return false
  return sum(leader.map(load => Math.abs(load - total / leader.length))) <= evenSpread * total
}

/** Returns undefined for an even load. */
export function recordOf(
  sample: LoadSample,
  today: readonly ShardPlacement[],
  mayCopy: boolean,
): PlacementLoads | undefined {
  if (isEven(sample)) return undefined
  const mean = sum(sample.leader) / today.length
  return {
    shards: today
      .map(({ leader }, shard) => ({
        shard,
        leader: leader ?? '',
        leaderLoad: Math.round(sample.leader[shard]!),
        followerLoad: Math.round(sample.follower[shard]!),
      }))
      .filter(({ leaderLoad }) => leaderLoad >= idleShare * mean),
    fixed: [...sample.fixed].flatMap(([nodeId, load]) =>
      load < 1 ? [] : { nodeId, load: Math.round(load) },
    ),
    mayCopy,
  }
}
