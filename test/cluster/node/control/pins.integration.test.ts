import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { pinStatus } from '../../../../src/cluster/node/control/pins.ts'
import { planRebalance } from '../../../../src/cluster/node/control/rebalancer.ts'
import type { PinsResponse } from '../../../../src/core/metadata/placement.ts'
import { PlannedCluster, zoneOf } from './planned-cluster.ts'

/** Moves a replica of shard 0 in a cluster of five nodes, without completing the move. */
function moved() {
  const cluster = new PlannedCluster('n1 n2 n3 n4 n5')
  const [from, ...kept] = cluster.nodesOf(0) as [string, string, string]
  const [to, spare] = cluster.outside(0) as [string, string]
  cluster.move(0, to, { from })
  return { cluster, from, kept, to, spare, wanted: [...kept, to].sort() }
}

function stateOf({ input }: PlannedCluster, node: string) {
  const pin = input.metadata.pins!.find(({ nodeId }) => nodeId === node)!
  return pinStatus(pin, input.metadata, planRebalance(input).target, null).state
}

describe('a manual move', () => {
  it('replaces exactly the named replica, and holds while the cluster grows', () => {
    const { cluster, to, wanted } = moved()
    assert.equal(stateOf(cluster, to), 'pending')
    assert.deepEqual(cluster.settle().nodesOf(0), wanted)
    assert.equal(stateOf(cluster, to), 'placed')
    for (const node of ['n6', 'n7', 'n8']) assert.deepEqual(cluster.add(node).settle().nodesOf(0), wanted)
  })

  it('can be repeated before and after it completes', () => {
    const { cluster, from, to } = moved()
    const { pins } = cluster.meta.metadata
    assert.deepEqual(cluster.move(0, to, { from }).meta.metadata.pins, pins)
    assert.deepEqual(cluster.settle().move(0, to, { from }).meta.metadata.pins, pins)
  })

  it('can be redirected or reversed before it starts', () => {
    const { cluster, from, kept, to, spare } = moved()
    cluster.move(0, spare, { from: to }).move(0, from, { from: spare })
    assert.deepEqual(cluster.settle().nodesOf(0), [from, ...kept])
  })

  it('makes a pinned leader a voter, and replaces the earlier one', () => {
    const cluster = new PlannedCluster('n1 n2 n3 n4 n5', { replicationFactor: 2 })
    for (const node of ['n1', 'n2', 'n3', 'n4', 'n5']) {
      const voters = cluster.move(5, node, { role: 'leader' }).settle().votersOf(5)
      assert.ok(voters.length === 2 && voters.includes(node), voters.join())
      assert.deepEqual(cluster.meta.metadata.pins, [{ shard: 5, nodeId: node, role: 'leader' }])
    }
  })

  it('is rejected with the reason if it is impossible', () => {
    const { cluster, from, kept, to, spare } = moved()
    cluster.settle()
    assert.throws(() => cluster.move(16, to), /shard 16.*0 to 15/)
    assert.throws(() => cluster.move(0, 'n9'), { code: 'UNKNOWN_NODE' })
    assert.throws(() => cluster.move(0, spare, { from: 'n9' }), { code: 'UNKNOWN_NODE' })
    assert.throws(() => cluster.move(0, spare, { from: spare }), { code: 'INVALID_ARGUMENT' })
    assert.throws(() => cluster.move(0, spare, { from: to, role: 'leader' }), { code: 'INVALID_ARGUMENT' })
    assert.throws(() => cluster.move(0, spare, { from }), /has no replica of it/)
    assert.throws(() => cluster.move(0, to, { from: kept[0] }), /already has a replica/)
    assert.throws(() => cluster.move(0, spare), /all its replicas are pinned/)
    cluster.full.add(spare)
    assert.throws(() => cluster.move(0, spare, { from: to }), /is full/)
    cluster.down.add(spare)
    assert.throws(() => cluster.move(0, spare, { from: to }), /is down/)
    assert.throws(() => cluster.remove(spare).move(0, spare, { from: to }), /is leaving/)
  })

  it('is rejected if it breaks the zone rule', () => {
    const cluster = new PlannedCluster('a-1 b-1 c-1 a-2 b-2 c-2')
    const inZone = (nodes: string[], zone: string) => nodes.find(node => zoneOf(node) === zone)!
    const [a, b, otherA] = [
      inZone(cluster.nodesOf(0), 'a'),
      inZone(cluster.nodesOf(0), 'b'),
      inZone(cluster.outside(0), 'a'),
    ]
    assert.throws(() => cluster.move(0, otherA, { from: b }), /one zone would hold a majority/)
    cluster.move(0, a)
    assert.throws(() => cluster.move(0, otherA), /one zone would hold a majority/)
    assert.throws(() => cluster.move(0, otherA, { role: 'leader' }), /one zone would hold a majority/)
    assert.ok(cluster.move(0, otherA, { from: a }).settle().nodesOf(0).includes(otherA))
  })

  it('does not overwrite a concurrent one', () => {
    const { cluster, spare } = moved()
    const request = { shard: 0, before: [], after: [{ nodeId: spare, role: 'leader' }] }
    assert.equal(cluster.meta.run<PinsResponse>('META.PINS', request).isApplied, false)
  })
})

describe('a pin', () => {
  it('does not prevent repair while its node is lost, and holds again when the node returns', () => {
    const { cluster, to, wanted } = moved()
    cluster.settle().lost.add(to)
    assert.equal(
      cluster
        .settle()
        .nodesOf(0)
        .filter(node => node !== to).length,
      3,
    )
    assert.equal(stateOf(cluster, to), 'ignored')
    cluster.lost.clear()
    assert.deepEqual(cluster.settle().nodesOf(0), wanted)
  })

  for (const failure of ['full', 'down'] as const)
    it(`does not prevent repair while its node is ${failure} and has no replica yet`, () => {
      const cluster = new PlannedCluster('n1 n2 n3 n4 n5')
      const [from, lost, kept] = cluster.nodesOf(0) as [string, string, string]
      const { replicas } = planRebalance({ ...cluster.input, isLost: node => node === lost }).target
        .shards[0]!
      const to = cluster.outside(0).find(node => !replicas.includes(node))!
      cluster.move(0, to, { from })[failure].add(to)
      cluster.lost.add(lost)
      assert.deepEqual(cluster.settle().nodesOf(0), replicas.toSorted())
      assert.ok(replicas.includes(from) && replicas.includes(kept))
    })

  it('is removed when its node leaves', () => {
    const { cluster, kept, to } = moved()
    assert.ok(!cluster.settle().remove(to).settle().nodesOf(0).includes(to))
    assert.deepEqual(
      cluster.meta.metadata.pins!.map(({ nodeId }) => nodeId),
      kept,
    )
  })

  it('is removed with those of its shard, or with all', () => {
    const { meta } = moved().cluster.move(1, 'n1').move(2, 'n1')
    meta.run('META.UNPIN', { shard: 0 })
    assert.deepEqual(
      meta.metadata.pins!.map(({ shard }) => shard),
      [1, 2],
    )
    meta.run('META.UNPIN', { shard: null })
    assert.deepEqual(meta.metadata.pins, [])
  })
})
