import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { ClusterChange } from '../../../../src/cluster/node/control/ports.ts'
import { previewChange } from '../../../../src/cluster/node/control/preview.ts'
import { PlannedCluster, zoneOf } from './planned-cluster.ts'

const mebibyte = 1024 * 1024

function preview(cluster: PlannedCluster, change: Partial<ClusterChange>, bytesPerSecondMax = 2 ** 30) {
  if (cluster.shardBytes.length === 0) {
    cluster.shardBytes = cluster.shards.map(() => 64 * mebibyte)
    cluster.bytesMin = Number.POSITIVE_INFINITY
  }
  const input = { ...cluster.input, survey: cluster.survey, bytesPerSecondMax }
  return previewChange(input, { add: [], remove: [], replicationFactor: null, ...change })
}

const adding = (nodeId: string) => ({ add: [{ nodeId, zone: zoneOf(nodeId) }] })

/** The controller plans again after every move, and can then choose otherwise for this many of 32 shards. */
const differencesMax = 5

/** Checks that `act` creates the previewed replicas, and leaves each node with the previewed number. */
function check(cluster: PlannedCluster, change: Partial<ClusterChange>, act: () => void): void {
  const { moves, nodes } = preview(cluster, change)
  const named = moves.flatMap(({ shard, to }) => (to === null ? [] : `${shard} ${to}`))
  cluster.created = []
  act()
  const { created } = cluster.settle()
  const message = JSON.stringify({ change, named, created })
  assert.ok(named.filter(each => !created.includes(each)).length <= differencesMax, message)
  assert.ok(created.filter(each => !named.includes(each)).length <= differencesMax, message)
  for (const { nodeId, replicasAfter } of nodes) {
    const replicas = cluster.shards.filter(shard => cluster.nodesOf(shard).includes(nodeId)).length
    assert.ok(Math.abs(replicas - replicasAfter) <= 2, `${nodeId} has ${replicas}, not ${replicasAfter}`)
  }
}

describe('a preview', () => {
  for (const nodes of ['n1 n2 n3 n4 n5 n6', 'a-1 b-1 c-1 a-2 b-2 c-2', 'a-1 b-1 a-2 b-2 a-3 c-1'])
    it(`names nearly all moves that then happen among ${nodes}`, () => {
      const [first, ...others] = nodes.split(' ') as [string, ...string[]]
      const cluster = new PlannedCluster(first, { shardCount: 32 })
      for (const node of others) check(cluster, adding(node), () => cluster.add(node))
      for (const factor of [5, 3])
        check(cluster, { replicationFactor: factor }, () => cluster.setFactor(factor))
      for (const node of others.slice(0, 3)) check(cluster, { remove: [node] }, () => cluster.remove(node))
    })

  it('adds up the bytes, and derives the time from the node that receives the most', () => {
    const cluster = new PlannedCluster('n1 n2 n3')
    const plan = preview(cluster, adding('n4'))
    assert.deepEqual(plan.nodes.at(-1), {
      nodeId: 'n4',
      replicasBefore: 0,
      replicasAfter: 12,
      bytesBefore: 0,
      bytesAfter: 768 * mebibyte,
      loadPercentBefore: 0,
      loadPercentAfter: 0,
    })
    assert.deepEqual([plan.bytes, plan.seconds, plan.busySeconds], [768 * mebibyte, 2 + 24, 2 + 96])
    const slow = preview(cluster, adding('n4'), mebibyte)
    assert.deepEqual([slow.seconds, slow.busySeconds], [770, 770])
    assert.deepEqual([preview(cluster, {}).moves, preview(cluster, {}).seconds], [[], 0])
  })

  it('names each placement rule that the change would break', () => {
    const broken = (cluster: PlannedCluster, change: Partial<ClusterChange>) =>
      preview(cluster, change).brokenRules.map(({ rule, message }) => `${rule}: ${message}`)
    const cluster = new PlannedCluster('a-1 b-1 c-1 a-2')
    assert.deepEqual([broken(cluster, {}), broken(cluster, { remove: ['a-2'] })], [[], []])
    assert.match(broken(cluster, { remove: ['c-1'] }).join(), /^zones: one zone would hold a majority[^:]+$/)
    assert.deepEqual(broken(cluster, { remove: ['c-1'], ...adding('c-2') }), [])
    assert.match(broken(cluster, { remove: ['a-1', 'a-2'] }).join(), /^replication_factor: 2 members[^:]+$/)
    assert.match(broken(cluster, { replicationFactor: 5 }).join(), /^replication_factor: the cluster has 4/)

    cluster.capacityBytes.set('a-1', 1_024 * mebibyte)
    const noSpace = ['disk_space: a-1 would hold 1.0 GiB, but has space for 922 MiB']
    assert.deepEqual(broken(cluster, { remove: ['a-2'] }), noSpace)
    assert.deepEqual(broken(cluster, { replicationFactor: 4 }), noSpace)
    cluster.capacityBytes.clear()
    cluster.full.add('a-1')
    assert.deepEqual(broken(cluster, { remove: ['a-2'] }), [
      'disk_space: the disk of a-1 is full or nearly full',
    ])
    cluster.full.clear()

    cluster.move(3, 'a-2').move(3, 'c-1').settle()
    assert.deepEqual(broken(cluster, { remove: ['a-2'] }), ['pins: shard 3 is pinned to a-2'])
    assert.deepEqual(broken(cluster, { replicationFactor: 1 }), [
      'pins: shard 3 is pinned to more than 1 node',
    ])
    cluster.down.add('c-1')
    assert.deepEqual(broken(cluster, { remove: ['c-1'] }), [], 'a dead node protects no zone and no pin')
    assert.deepEqual(broken(cluster, { replicationFactor: 2 }), ['nodes_up: c-1 is down'])
  })

  it('rejects a change that cannot happen', () => {
    const cluster = new PlannedCluster('n1 n2')
    assert.throws(() => preview(cluster, { remove: ['n3'] }), { code: 'UNKNOWN_NODE' })
    const twice = { add: [...adding('n3').add, ...adding('n3').add] }
    for (const change of [
      adding('n1'),
      adding(''),
      adding('n 3'),
      twice,
      { remove: ['n1', 'n2'] },
      { replicationFactor: 0 },
    ])
      assert.throws(() => preview(cluster, change), { code: 'INVALID_ARGUMENT' })
  })
})
