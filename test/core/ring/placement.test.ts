import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { votersFor } from '../../../src/base/api/voters.ts'
import { boundsFor } from '../../../src/core/ring/bounds.ts'
import {
  computePlacement,
  type Placement,
  type PlacementMember,
  type ShardPlacement,
} from '../../../src/core/ring/placement.ts'
import { Ring, vNodeCountDefault } from '../../../src/core/ring/ring.ts'
import { votersAcrossZones, votersPerZoneMax } from '../../../src/core/ring/zones.ts'
import { scale } from '../../support/scale.ts'
import { difference, hash64, leadersOn, member, members, replicasOn } from './cluster.ts'

interface Cluster {
  members: PlacementMember[]
  readonly shardCount: number
  readonly replicationFactor: number
  readonly level?: number
}

function checkedPlacement(cluster: Cluster, today: readonly ShardPlacement[] = []): Placement {
  return computePlacement({ ...cluster, today, hash64 })
}

/** Checks the invariants of every placement. */
function checkPlacement(cluster: Cluster, placement: Placement): void {
  const { shardCount, replicationFactor } = cluster
  const nodes = cluster.members.filter(each => each.isEligible)
  const weights = nodes.map(each => each.weight)
  const replicas = Math.min(replicationFactor, nodes.length)
  assert.equal(placement.voterCount, votersFor(replicationFactor, nodes.length))
  assert.equal(placement.shards.length, shardCount)
  for (const [shard, { replicas: on, leader }] of placement.shards.entries()) {
    assert.equal(on.length, replicas, `shard ${shard} has all its replicas`)
    assert.equal(new Set(on).size, replicas, `shard ${shard} stands on distinct nodes`)
    assert.ok(
      on.every(nodeId => nodes.some(each => each.nodeId === nodeId)),
      `shard ${shard} stands on eligible nodes`,
    )
    assert.ok(on.slice(0, placement.voterCount).includes(leader!), `shard ${shard} is led by a voter`)
  }
  const { voterCount } = placement
  const zones = nodes.map(each => each.zone)
  const max = votersPerZoneMax(zones, voterCount)
  const zoneOf = (id: string) => nodes.find(each => each.nodeId === id)!.zone
  for (const [shard, { replicas: on }] of max === null ? [] : placement.shards.entries())
    assert.notEqual(votersAcrossZones(on, zoneOf, voterCount), null, `one zone dominates shard ${shard}`)
  const spare = shardCount * (replicas - voterCount)
  const limits = max === null ? null : { zones, perZoneMax: shardCount * max, spare }
  const forReplicas = boundsFor(weights, shardCount * replicas, shardCount, limits)
  const forLeaders = boundsFor(weights, shardCount, shardCount)
  nodes.forEach(({ nodeId }, i) => {
    const held = replicasOn(placement.shards, nodeId)
    assert.ok(held <= forReplicas.upper[i]! && held >= forReplicas.lower[i]!, `${nodeId} holds ${held}`)
    // Learners do not lead, which can put the bounds for leaders out of reach.
    if (voterCount < replicas) return
    const led = leadersOn(placement.shards, nodeId)
    assert.ok(led <= forLeaders.upper[i]! && led >= forLeaders.lower[i]!, `${nodeId} leads ${led}`)
  })
}

type Event =
  | { readonly kind: 'join'; readonly zone: number; readonly weight: number }
  | { readonly kind: 'leave' | 'die'; readonly which: number }
  | { readonly kind: 'weigh'; readonly which: number; readonly weight: number }

const weight = fc.constantFrom(1, 1, 1, 0.5, 2, 5)
const event: fc.Arbitrary<Event> = fc.oneof(
  { weight: 4, arbitrary: fc.record({ kind: fc.constant('join' as const), zone: fc.nat(3), weight }) },
  {
    weight: 2,
    arbitrary: fc.record({ kind: fc.constantFrom('leave' as const, 'die' as const), which: fc.nat(19) }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('weigh' as const), which: fc.nat(19), weight }) },
)
const shape = fc.record({
  shardCount: fc.integer({ min: 0, max: 8 }).map(power => 2 ** power),
  replicationFactor: fc.integer({ min: 1, max: 5 }),
})

/** The members after `event`. The first node never leaves, and there are at most 20. */
function after(now: readonly PlacementMember[], event: Event, nodeId: string): PlacementMember[] {
  const rest = now.filter(each => each.isEligible)
  if (event.kind === 'join') {
    const joined = member(nodeId, { zone: `zone${event.zone}`, weight: event.weight })
    return rest.length < 20 ? [...rest, joined] : rest
  }
  const which = event.which % rest.length
  if (event.kind === 'weigh') return rest.with(which, { ...rest[which]!, weight: event.weight })
  if (which === 0) return rest
  if (event.kind === 'die') return rest.toSpliced(which, 1)
  return rest.with(which, { ...rest[which]!, isEligible: false })
}

describe('place', () => {
  it('holds its bounds and strands no shard, whatever joins, leaves, dies or changes its weight', () => {
    fc.assert(
      fc.property(shape, fc.array(event, { maxLength: 14 }), (sizes, events) => {
        const cluster: Cluster = { ...sizes, members: [member('node0')] }
        let today = checkedPlacement(cluster)
        checkPlacement(cluster, today)
        for (const [i, each] of events.entries()) {
          cluster.members = after(cluster.members, each, `node${i + 1}`)
          today = checkedPlacement(cluster, today.shards)
          checkPlacement(cluster, today)
        }
      }),
      { numRuns: 150 },
    )
  })

  it('repairs any placement, however unbalanced, and leaves a repaired one alone', () => {
    fc.assert(
      fc.property(
        shape,
        fc.array(fc.record({ zone: fc.nat(3), weight }), { minLength: 1, maxLength: 20 }),
        fc.array(fc.array(fc.nat(22), { maxLength: 7 }), { maxLength: 256 }),
        (sizes, nodes, found) => {
          const cluster: Cluster = {
            ...sizes,
            members: nodes.map((each, i) => member(`node${i}`, { ...each, zone: `zone${each.zone}` })),
          }
          const today = found.slice(0, sizes.shardCount).map(each => {
            const replicas = [...new Set(each.map(i => `node${i}`))]
            return { replicas, leader: replicas[0] ?? null }
          })
          const repaired = checkedPlacement(cluster, today)
          checkPlacement(cluster, repaired)
          assert.deepEqual(checkedPlacement(cluster, repaired.shards), repaired)
        },
      ),
      { numRuns: 150 },
    )
  })

  it('depends on nothing but its input, and not on the order of the members', () => {
    const shuffled = fc.shuffledSubarray(members(9, 3), { minLength: 9 })
    const today = checkedPlacement({ members: members(7, 2), shardCount: 64, replicationFactor: 3 })
    const expected = computePlacement({
      members: members(9, 3),
      shardCount: 64,
      replicationFactor: 3,
      today: today.shards,
      hash64,
    })
    fc.assert(
      fc.property(shuffled, order => {
        const cluster = { members: order, shardCount: 64, replicationFactor: 3 }
        assert.deepEqual(checkedPlacement(cluster, today.shards), expected)
      }),
      { numRuns: 20 },
    )
  })

  it('gives a joining node its share with the fewest copies, and moves nothing else', () => {
    for (const shardCount of [1, 16, 64, scale(128, 1024)]) {
      let today = checkedPlacement({ members: members(1), shardCount, replicationFactor: 3 })
      for (let count = 2; count <= 20; count++) {
        const target = checkedPlacement(
          { members: members(count), shardCount, replicationFactor: 3 },
          today.shards,
        )
        const share = Math.floor((shardCount * Math.min(3, count)) / count)
        const { added } = difference(today.shards, target.shards)
        assert.equal(replicasOn(target.shards, `node${count}`), share)
        assert.equal(added.length, share, `${count - 1} → ${count} nodes, ${shardCount} shards`)
        assert.ok(added.every(node => node === `node${count}`))
        today = target
      }
    }
  })

  it('gives a joining node the shards that reach it early on the ring', () => {
    const sizes = { shardCount: 1024, replicationFactor: 3 }
    const nodes = members(9)
    const today = checkedPlacement({ ...sizes, members: nodes.slice(0, 8) })
    const target = checkedPlacement({ ...sizes, members: nodes }, today.shards)
    const ring = new Ring(nodes, vNodeCountDefault, hash64)
    const meanRank = (isTaken: boolean) => {
      const ranks = target.shards.flatMap(({ replicas }, shard) =>
        replicas.includes('node9') === isTaken ? ring.walk(shard).indexOf(8) : [],
      )
      return ranks.reduce((sum, rank) => sum + rank, 0) / ranks.length
    }
    assert.ok(meanRank(true) < meanRank(false) / 2, `${meanRank(true)} and ${meanRank(false)}`)
  })

  it('moves at most 1.15 × the minimum when nodes of unequal weight join', () => {
    const random = [1, 2, 1, 0.5, 2, 1, 1, 0.5, 2, 1, 1, 2]
    let nodes: PlacementMember[] = []
    let today: Placement | null = null
    for (const [i, each] of random.entries()) {
      nodes = [...nodes, member(`node${i}`, { weight: each })]
      const target: Placement = checkedPlacement(
        { members: nodes, shardCount: 256, replicationFactor: 3 },
        today?.shards ?? [],
      )
      if (today !== null && i >= 3) {
        const copies = difference(today.shards, target.shards).added.length
        const gained = replicasOn(target.shards, `node${i}`)
        assert.ok(copies <= 1.15 * gained, `node ${i}: ${copies} copies for ${gained}`)
      }
      today = target
    }
  })

  it('moves only what a leaving node held', () => {
    for (const shardCount of [64, 1024]) {
      for (let count = 4; count <= 20; count++) {
        const today = checkedPlacement({ members: members(count), shardCount, replicationFactor: 3 })
        const nodes = members(count).with(1, member('node2', { isEligible: false }))
        const target = checkedPlacement({ members: nodes, shardCount, replicationFactor: 3 }, today.shards)
        const { added, removed } = difference(today.shards, target.shards)
        assert.ok(removed.every(node => node === 'node2'))
        assert.equal(added.length, replicasOn(today.shards, 'node2'))
      }
    }
  })

  it('keeps the leaders that are within their bound', () => {
    const today = checkedPlacement({ members: members(5), shardCount: 64, replicationFactor: 3 })
    const target = checkedPlacement(
      { members: members(6), shardCount: 64, replicationFactor: 3 },
      today.shards,
    )
    // The new node's share takes ten transfers. Moving a leading replica is one of them or adds one.
    const transfers = target.shards.filter(({ leader }, i) => leader !== today.shards[i]!.leader)
    const displaced = today.shards.filter(
      (each, i) => !target.shards[i]!.replicas.includes(each.leader!),
    ).length
    assert.ok(transfers.length <= 10 + displaced, `${transfers.length} transfers, ${displaced} displaced`)
  })

  it('spreads every shard over as many zones as it has replicas where the zones are equally large', () => {
    for (const [zones, count] of [
      [3, 3],
      [3, 6],
      [3, 9],
      [4, 8],
      [5, 15],
    ] as const) {
      const cluster = { members: members(count, zones), shardCount: 256, replicationFactor: 3 }
      for (const placement of [checkedPlacement(cluster), grown(cluster)]) {
        checkPlacement(cluster, placement)
        for (const { replicas } of placement.shards) {
          const zonesOf = replicas.map(id => cluster.members.find(each => each.nodeId === id)!.zone)
          assert.equal(new Set(zonesOf).size, 3, `${count} nodes in ${zones} zones`)
        }
      }
    }
  })

  it('gives the only node of a third zone every shard, and balances the other zones internally', () => {
    const cluster = {
      members: [...members(8, 2), member('z', { zone: 'z' })],
      shardCount: 64,
      replicationFactor: 3,
    }
    for (const { shards } of [checkedPlacement(cluster), grown(cluster)]) {
      assert.equal(replicasOn(shards, 'z'), 64)
      for (const { nodeId } of members(8, 2))
        assert.ok(Math.abs(replicasOn(shards, nodeId) - 16) <= 1, nodeId)
    }
  })

  it('with two zones, puts two replicas in one zone rather than overload a node', () => {
    const nodes = [member('a', { zone: 'x' }), member('b', { zone: 'x' }), member('c', { zone: 'y' })]
    const cluster = { members: nodes, shardCount: 64, replicationFactor: 2 }
    const placement = checkedPlacement(cluster)
    checkPlacement(cluster, placement)
    // c may hold ⌊1.1 × 42.67⌋ = 46 of the 64 shards.
    assert.ok(replicasOn(placement.shards, 'c') <= 46)
    const inOneZone = placement.shards.filter(each => !each.replicas.includes('c')).length
    assert.equal(inOneZone, 64 - replicasOn(placement.shards, 'c'))
  })

  it('prefers a voter that has the data to one that must copy it', () => {
    const today = { replicas: ['node1', 'node2', 'node3', 'node4'], leader: 'node1' }
    const nodes = [...members(5)].with(0, member('node1', { isEligible: false }))
    const target = checkedPlacement({ members: nodes, shardCount: 1, replicationFactor: 4 }, [today])
    assert.deepEqual(target.shards[0]!.replicas, ['node2', 'node3', 'node4', 'node5'])
    assert.equal(target.voterCount, 3)
  })

  it('changes nothing if no member is eligible', () => {
    const today = checkedPlacement({ members: members(3), shardCount: 4, replicationFactor: 3 })
    const gone = members(3).map(each => ({ ...each, isEligible: false }))
    const target = checkedPlacement({ members: gone, shardCount: 4, replicationFactor: 3 }, today.shards)
    assert.deepEqual(target.shards, today.shards)
  })

  it('rejects invalid input', () => {
    const cluster = { members: members(3), shardCount: 64, replicationFactor: 3 }
    assert.throws(() => checkedPlacement({ ...cluster, shardCount: 60 }), /power of two/)
    assert.throws(() => checkedPlacement({ ...cluster, replicationFactor: 0 }), /replication factor/)
    assert.throws(
      () => checkedPlacement({ ...cluster, members: [member('a'), member('a')] }),
      /duplicate node id/,
    )
    assert.throws(() => checkedPlacement({ ...cluster, members: [member('a', { weight: 0 })] }), /weight/)
  })
})

/** The placement that results from adding the cluster's nodes one at a time. */
function grown(cluster: Cluster): Placement {
  let today: Placement | null = null
  for (let count = 1; count <= cluster.members.length; count++) {
    const some: Cluster = { ...cluster, members: cluster.members.slice(0, count) }
    today = checkedPlacement(some, today?.shards ?? [])
  }
  return today!
}

describe('votersFor', () => {
  it('is the largest odd number that replication factor and members allow, or two', () => {
    const table = [1, 2, 3, 4, 5, 6].map(count => [1, 2, 3, 4, 5].map(factor => votersFor(factor, count)))
    assert.deepEqual(table, [
      [1, 1, 1, 1, 1],
      [1, 2, 2, 2, 2],
      [1, 2, 3, 3, 3],
      [1, 2, 3, 3, 3],
      [1, 2, 3, 3, 5],
      [1, 2, 3, 3, 5],
    ])
    assert.equal(votersFor(3, 0), 0)
  })
})
