import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { votersFor } from '../../../../src/base/api/voters.ts'
import { levelMin } from '../../../../src/base/feature-levels.ts'
import { metaGroup } from '../../../../src/core/metadata/metadata.ts'
import { PlannedCluster, zoneOf } from './planned-cluster.ts'

describe('a change of the replication factor', () => {
  it('ends with that many replicas, and copies only the missing ones', () => {
    const cluster = new PlannedCluster('n1 n2 n3 n4 n5 n6 n7')
    for (const factor of [5, 7, 4, 1, 2, 3]) {
      const before = cluster.meta.metadata.settings.replicationFactor
      cluster.created = []
      cluster.setFactor(factor).settle()
      for (const shard of cluster.shards) {
        assert.equal(cluster.nodesOf(shard).length, factor)
        assert.equal(cluster.votersOf(shard).length, votersFor(factor, 7))
      }
      const missing = Math.max(0, factor - before) * cluster.shards.length
      // The bounds on a node's load can require a few more.
      assert.ok(cluster.created.length <= missing + 4, `${before} to ${factor}: ${cluster.created}`)
      assert.equal(cluster.votersOf(metaGroup).length, Math.max(5, factor))
    }
  })

  it('keeps the zone rule in both directions', () => {
    const cluster = new PlannedCluster('a-1 b-1 c-1 a-2 b-2 c-2')
    for (const factor of [5, 3]) {
      cluster.setFactor(factor).settle()
      for (const shard of cluster.shards)
        for (const zone of 'abc')
          assert.ok(cluster.votersOf(shard).filter(node => zoneOf(node) === zone).length < factor / 2)
    }
  })

  it('takes effect as nodes join, if it was allowed to exceed their number', () => {
    const cluster = new PlannedCluster('n1 n2 n3')
    assert.throws(() => cluster.setFactor(5), /from 3 to 5: the cluster has 3 members/)
    assert.equal(cluster.setFactor(5, { allowUnderReplicated: true }).settle().votersOf(0).length, 3)
    assert.equal(cluster.add('n4').add('n5').settle().votersOf(0).length, 5)
  })

  it('is rejected if it is out of range, lowers without consent, or contradicts pins', () => {
    const cluster = new PlannedCluster('n1 n2 n3 n4')
    for (const factor of [0, 8, 2.5])
      assert.throws(() => cluster.setFactor(factor), { code: 'INVALID_ARGUMENT' })
    assert.throws(() => cluster.setFactor(1, { allowLowering: false }), /must allow lowering/)
    cluster.move(3, cluster.outside(3)[0]!, { from: cluster.nodesOf(3)[0]! })
    assert.throws(() => cluster.setFactor(2), /shard 3 is pinned to 3 nodes/)
    assert.equal(cluster.setFactor(3).meta.metadata.hasFactorChanged, undefined)
  })

  it('lets a node join with any factor in its settings afterward, but not with another shard count', () => {
    const cluster = new PlannedCluster('n1 n2 n3')
    const join = (expected: object) => cluster.meta.join('n4', { expected, level: levelMin })
    assert.throws(() => join({ replicationFactor: 1 }), { code: 'SETTINGS_DIFFER' })
    cluster.setFactor(1)
    assert.throws(
      () => join({ replicationFactor: 3, shardCount: 2 }),
      /: shard_count is 2 here and 16 in the cluster \("roundhouse shard-count" changes it\)$/,
    )
    assert.equal(join({ replicationFactor: 3 }).state, 'joining')
  })
})
