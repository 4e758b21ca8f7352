import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import {
  computePlacement,
  fillsOf,
  type PlacementInput,
  type ShardPlacement,
} from '../../../src/core/ring/placement.ts'
import type { PlacementSizes } from '../../../src/core/ring/sizes.ts'
import { votersAcrossZones, votersPerZoneMax } from '../../../src/core/ring/zones.ts'
import { difference, hash64, leadersOn, member, members, replicasOn, zipfianBytes } from './cluster.ts'

type Cluster = PlacementInput & { readonly sizes: PlacementSizes }

const base = { shardCount: 64, replicationFactor: 3, today: [], hash64, vNodeCount: 8 }
const place = (input: PlacementInput) => computePlacement(input).shards
const nodesOf = (shards: readonly ShardPlacement[]) => shards.map(({ replicas }) => replicas)
const sum = (values: readonly number[]) => values.reduce((all, value) => all + value, 0)

/** A cluster that was placed by count. Together, the disks have `1 / use` times the size of the replicas. */
function clusterOf(input: PlacementInput, shardBytes: number[], disks: number[], use = 0.4): Cluster {
  const unit = (sum(shardBytes) * input.replicationFactor) / use / sum(disks)
  const capacityBytes = new Map(input.members.map(({ nodeId }, i) => [nodeId, disks[i]! * unit]))
  return { ...input, today: place(input), sizes: { shardBytes, capacityBytes } }
}

function zipfian(seed: number, nodeCount: number, zones = 1): Cluster {
  const random = new Prng(seed)
  const disks = Array.from({ length: nodeCount }, () => 1 + random.next())
  return clusterOf({ ...base, members: members(nodeCount, zones) }, zipfianBytes(random, 64, 0.8), disks)
}

const bytesOn = ({ sizes }: Cluster, shards: readonly ShardPlacement[], nodeId: string) =>
  sum(shards.map(({ replicas }, shard) => (replicas.includes(nodeId) ? sizes.shardBytes[shard]! : 0)))

const meanUseOf = ({ sizes, replicationFactor }: Cluster) =>
  (sum(sizes.shardBytes) * replicationFactor) / sum([...sizes.capacityBytes.values()])

/** The used part of the fullest disk, divided by that of all disks together. */
function fullest(cluster: Cluster, shards: readonly ShardPlacement[]): number {
  const uses = [...cluster.sizes.capacityBytes].map(([node, bytes]) => bytesOn(cluster, shards, node) / bytes)
  return Math.max(...uses) / meanUseOf(cluster)
}

const copiedBytes = (
  { sizes }: Cluster,
  before: readonly ShardPlacement[],
  after: readonly ShardPlacement[],
) => sum(after.map((shard, i) => difference([before[i]!], [shard]).added.length * sizes.shardBytes[i]!))

/** Tries every placement that satisfies the zone rule. */
function canStayWithin(cluster: Cluster, ratio: number): boolean {
  const { members, sizes, replicationFactor } = cluster
  const zones = members.map(({ zone }) => zone)
  const hasRule = votersPerZoneMax(zones, replicationFactor) !== null
  const sets = Array.from({ length: 2 ** members.length }, (_, bits) =>
    [...members.keys()].filter(node => bits & (1 << node)),
  ).filter(
    set =>
      set.length === replicationFactor &&
      (!hasRule || votersAcrossZones(set, node => zones[node]!, set.length)),
  )
  const left = members.map(({ nodeId }) => ratio * meanUseOf(cluster) * sizes.capacityBytes.get(nodeId)!)
  const fits = ([bytes, ...rest]: number[]): boolean =>
    bytes === undefined ||
    sets.some(set => {
      for (const node of set) left[node]! -= bytes
      const isPossible = set.every(node => left[node]! >= 0) && fits(rest)
      for (const node of set) left[node]! += bytes
      return isPossible
    })
  return fits(sizes.shardBytes.toSorted((a, b) => b - a))
}

/** Nodes and zones. Three zones are left out, because each then holds all data, however small its disks are. */
const layouts = [
  [4, 1],
  [5, 1],
  [6, 2],
  [8, 4],
  [12, 1],
  [16, 1],
] as const

function* zipfianClusters(): Iterable<[string, Cluster]> {
  for (const [nodeCount, zones] of layouts)
    for (let seed = 1; seed <= 10; seed++)
      yield [`${nodeCount} nodes, seed ${seed}`, zipfian(seed, nodeCount, zones)]
}

describe('placement by size', () => {
  it('stays within 1.2 times the mean in every small cluster in which any placement does', () => {
    let possible = 0
    for (let seed = 1; seed <= 300; seed++) {
      const random = new Prng(seed)
      const replicationFactor = seed % 3 === 0 ? 1 : 3
      const nodes = members(replicationFactor + 1 + random.below(3), 1 + random.below(4))
      const shardCount = 4 << random.below(2)
      const shardBytes = zipfianBytes(random, shardCount, 0.3 + random.next())
      const disks = nodes.map(() => 1 + random.next())
      // On fuller disks, two nodes may lack the space to exchange such large shards.
      const cluster = clusterOf(
        { ...base, members: nodes, shardCount, replicationFactor },
        shardBytes,
        disks,
        0.12,
      )
      if (!canStayWithin(cluster, 1.2)) continue
      possible++
      assert.ok(fullest(cluster, place(cluster)) <= 1.2, `seed ${seed}`)
    }
    assert.ok(possible > 200, `${possible} clusters`)
  })

  it('evens out Zipfian shards on unequal disks, and copies little more than the excess', () => {
    let uneven = 0
    for (const [name, cluster] of zipfianClusters()) {
      const { today, sizes } = cluster
      const shards = place(cluster)
      if (fullest(cluster, today) > 1.2) uneven++
      assert.deepEqual(nodesOf(place({ ...cluster, today: shards })), nodesOf(shards), name)
      assert.ok(fullest(cluster, shards) <= 1.15, name)
      const excesses = [...sizes.capacityBytes].map(
        ([node, bytes]) => bytesOn(cluster, today, node) - bytes * meanUseOf(cluster),
      )
      assert.ok(copiedBytes(cluster, today, shards) <= 1.25 * sum(excesses.filter(bytes => bytes > 0)), name)
    }
    assert.ok(uneven > 50, `${uneven} clusters`)
  })

  it('copies about the share of a node that joins', () => {
    const ratios = [...zipfianClusters()].map(([name, before]) => {
      const capacityBytes = sum([...before.sizes.capacityBytes.values()]) / before.members.length
      const cluster = {
        ...before,
        members: [...before.members, member('new', { zone: 'zone0' })],
        today: place(before),
        sizes: {
          ...before.sizes,
          capacityBytes: new Map([...before.sizes.capacityBytes, ['new', capacityBytes]]),
        },
      }
      const shards = place(cluster)
      assert.ok(fullest(cluster, shards) <= 1.2, name)
      return copiedBytes(cluster, cluster.today, shards) / (capacityBytes * meanUseOf(cluster))
    })
    assert.ok(sum(ratios) / ratios.length < 1.05, ratios.join())
    // The mean falls, so a node that holds little but the largest shard may have to exchange it.
    assert.ok(ratios.filter(ratio => ratio > 1.2).length <= 3 && Math.max(...ratios) < 1.8, ratios.join())
  })

  it('mixes old and new nodes if many join at once, so that leaders can be balanced', () => {
    const random = new Prng(1)
    const similar = Array.from({ length: 64 }, () => Math.round(1e6 * (1 + 0.4 * random.next())))
    const today = place({ ...base, members: members(3) })
    for (const shardBytes of [similar, zipfianBytes(random, 64, 0.8)])
      for (const count of [6, 9, 12, 16]) {
        const all = members(count)
        const shards = place({
          ...base,
          members: all,
          today,
          sizes: { shardBytes, capacityBytes: new Map() },
        })
        for (const { nodeId } of all) {
          const partners = new Set(nodesOf(shards).flatMap(nodes => (nodes.includes(nodeId) ? nodes : [])))
          assert.ok(partners.size > 3, `${nodeId} of ${count} shares all its shards with the same two nodes`)
          assert.ok(leadersOn(shards, nodeId) <= Math.ceil(64 / count), `${nodeId} of ${count}`)
        }
      }
  })

  it('balances the count as before if all shards have the same size', () => {
    const cluster = clusterOf({ ...base, members: members(5) }, new Array(64).fill(1e6), [1, 1, 1, 1, 1])
    assert.deepEqual(place(cluster), cluster.today)
    const { added } = difference(cluster.today, place({ ...cluster, members: members(6) }))
    assert.deepEqual(added, new Array(32).fill('node6'))
  })

  it('ignores the size of disks that are nearly empty', () => {
    const on = (use: number) =>
      replicasOn(
        place(clusterOf({ ...base, members: members(6) }, new Array(64).fill(1e6), [2, 1, 1, 1, 1, 1], use)),
        'node1',
      )
    assert.ok(Math.abs(on(0.01) - 32) <= 3, 'an equal share')
    assert.ok(on(0.4) >= 50, 'a share by capacity')
  })

  it('leaves a shard that is too large for any node where it is, and moves the others away from it', () => {
    const shardBytes = [1e9, ...new Array<number>(63).fill(1e7)]
    const cluster = clusterOf({ ...base, members: members(6) }, shardBytes, [1, 1, 1, 1, 1, 1], 0.2)
    const shards = place(cluster)
    assert.deepEqual(shards[0]!.replicas, cluster.today[0]!.replicas)
    for (const node of shards[0]!.replicas) assert.ok(bytesOn(cluster, shards, node) <= 1.06e9, node)
  })

  it('leaves no node idle for equal bytes while the disks are nearly empty, and refills one that is', () => {
    for (const largeBytes of [1e8, 1e9, 1e11]) {
      const shardBytes = [largeBytes, ...new Array<number>(63).fill(1e7)]
      const at = (use: number) =>
        clusterOf({ ...base, members: members(6) }, shardBytes, [1, 1, 1, 1, 1, 1], use)
      for (const today of [at(0.01).today, place(at(0.2))]) {
        const shards = place({ ...at(0.01), today })
        for (const { nodeId } of members(6))
          assert.ok(replicasOn(shards, nodeId) >= 29 && leadersOn(shards, nodeId) >= 10, nodeId)
        assert.deepEqual(nodesOf(place({ ...at(0.01), today: shards })), nodesOf(shards))
      }
    }
  })

  it('names the node that a move relieves', () => {
    const cluster = zipfian(1, 6)
    const fills = fillsOf(cluster, cluster.sizes, cluster.today)
    const [node, fill] = [...fills].sort(([, a], [, b]) => b - a)[0]!
    const relieving = place(cluster).filter(({ overload }) => overload?.node === node)
    assert.ok(relieving.length > 0, node)
    for (const { overload, replicas } of relieving)
      assert.ok(overload!.fill === fill && !replicas.includes(node), node)
  })

  it('keeps the zone rule and the pins in any cluster, whatever the order of the members', () => {
    for (let seed = 1; seed <= 100; seed++) {
      const random = new Prng(seed)
      const zoneCount = 1 + random.below(4)
      const nodes = members(1 + random.below(9)).map(each => ({
        ...each,
        zone: `z${random.below(zoneCount)}`,
      }))
      const shardCount = 2 ** random.below(7)
      const anySize = () => (random.below(4) === 0 ? 0 : random.below(2 ** random.below(31)))
      const common = { ...base, shardCount, replicationFactor: 1 + random.below(5) }
      const pin = { shard: 0, nodeId: 'node1', role: 'replica' } as const
      const cluster = {
        ...common,
        members: nodes,
        today: place({ ...common, members: members(1 + random.below(9)) }),
        pins: [pin],
        sizes: {
          shardBytes: Array.from({ length: shardCount }, anySize),
          capacityBytes: new Map(nodes.slice(random.below(3)).map(({ nodeId }) => [nodeId, 64 * anySize()])),
        },
      }
      const { shards, voterCount } = computePlacement(cluster)
      const zoneOf = (id: string) => nodes.find(each => each.nodeId === id)!.zone
      const hasRule =
        votersPerZoneMax(
          nodes.map(({ zone }) => zone),
          voterCount,
        ) !== null
      for (const { replicas } of shards) {
        assert.equal(new Set(replicas).size, Math.min(common.replicationFactor, nodes.length), `seed ${seed}`)
        assert.ok(!hasRule || votersAcrossZones(replicas, zoneOf, voterCount) !== null, `seed ${seed}`)
      }
      assert.ok(shards[0]!.replicas.includes('node1'), `seed ${seed}`)
      assert.deepEqual(
        nodesOf(place({ ...cluster, today: shards, isSettled: true })),
        nodesOf(shards),
        `seed ${seed}`,
      )
      assert.deepEqual(place({ ...cluster, members: nodes.toReversed() }), shards, `seed ${seed}`)
    }
  })
})
