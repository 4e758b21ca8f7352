import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Pin } from '../../../src/core/ring/pins.ts'
import { computePlacement, type PlacementInput } from '../../../src/core/ring/placement.ts'
import { votersAcrossZones, votersPerZoneMax } from '../../../src/core/ring/zones.ts'
import { difference, hash64, leadersOn, member, members, replicasOn } from './cluster.ts'

const base = { shardCount: 64, replicationFactor: 3, today: [], hash64, vNodeCount: 8 }
const place = (input: Partial<PlacementInput>) =>
  computePlacement({ ...base, members: members(5), ...input }).shards
const pin = (shard: number, nodeId: string, role: Pin['role'] = 'replica'): Pin => ({ shard, nodeId, role })

describe('a pin', () => {
  it('moves one replica, which stays when the pin is released', () => {
    const today = place({})
    const shard = today.findIndex(each => !each.replicas.includes('node1'))
    const pinned = place({ today, pins: [pin(shard, 'node1')] })
    assert.deepEqual(difference(today, pinned).added, ['node1'])
    assert.deepEqual(place({ today: pinned }), pinned)
  })

  it('makes a learner a voter and the leader', () => {
    const today = place({ replicationFactor: 4 })
    const learner = today[7]!.replicas[3]!
    const shard = place({ replicationFactor: 4, today, pins: [pin(7, learner, 'leader')] })[7]!
    assert.equal(shard.leader, learner)
    assert.ok(shard.isLeaderPinned && shard.replicas.indexOf(learner) < 3)
  })

  it('is ignored on a node that is not eligible', () => {
    const nodes = [...members(5), member('gone', { isEligible: false })]
    assert.deepEqual(place({ members: nodes, pins: [pin(0, 'gone', 'leader'), pin(1, 'never')] }), place({}))
  })

  it('is ignored if it would break the zone rule', () => {
    const [shard] = place({ members: members(6, 3), pins: [pin(0, 'node1'), pin(0, 'node4', 'leader')] })
    assert.ok(shard!.replicas.includes('node4') && !shard!.replicas.includes('node1'))
  })

  it('leaves the other nodes equal shares of the rest, also a node that joins', () => {
    const pins = Array.from({ length: 64 }, (_, shard) => pin(shard, 'node1', 'leader'))
    const shards = place({ members: members(9), pins, today: place({ members: members(8), pins }) })
    assert.equal(leadersOn(shards, 'node1'), 64)
    for (const { nodeId } of members(9).slice(1))
      assert.ok(Math.abs(replicasOn(shards, nodeId) - 16) <= 1, nodeId)
  })

  it('holds in any cluster, within the zone rule, and the result is a fixed point', () => {
    for (let seed = 1; seed <= 400; seed++) {
      const random = new Prng(seed)
      const zoneCount = 1 + random.below(4)
      const nodes = members(1 + random.below(9)).map(each => ({
        ...each,
        zone: `z${random.below(zoneCount)}`,
      }))
      const shardCount = 2 ** random.below(7)
      const favorites = 1 + random.below(nodes.length)
      const pins = Array.from({ length: random.below(2 ** random.below(9)) }, () =>
        pin(
          random.below(shardCount),
          nodes[random.below(favorites)]!.nodeId,
          random.below(3) ? 'replica' : 'leader',
        ),
      )
      const cluster = { ...base, shardCount, replicationFactor: 1 + random.below(5) }
      const today = place({ ...cluster, members: members(1 + random.below(9)) })
      const { shards, voterCount } = computePlacement({ ...cluster, members: nodes, today, pins })
      const zoneOf = (id: string) => nodes.find(each => each.nodeId === id)!.zone
      const hasRule =
        votersPerZoneMax(
          nodes.map(each => each.zone),
          voterCount,
        ) !== null
      for (const [shard, { replicas, leader }] of shards.entries()) {
        const what = `seed ${seed}, shard ${shard}`
        assert.equal(new Set(replicas).size, Math.min(cluster.replicationFactor, nodes.length), what)
        assert.ok(!hasRule || votersAcrossZones(replicas, zoneOf, voterCount) !== null, what)
        assert.ok(replicas.slice(0, voterCount).includes(leader!), what)
        const own = pins.filter(each => each.shard === shard)
        assert.equal(leader, own.find(each => each.role === 'leader')?.nodeId ?? leader, what)
        const wanted = [...new Set(own.map(each => each.nodeId))]
        if (wanted.length > replicas.length || (hasRule && new Set(wanted.map(zoneOf)).size < wanted.length))
          continue
        assert.deepEqual(
          wanted.filter(node => !replicas.includes(node)),
          [],
          what,
        )
      }
      assert.deepEqual(place({ ...cluster, members: nodes, today: shards, pins }), shards, `seed ${seed}`)
    }
  })
})
