import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../../src/base/lib/prng.ts'
import type { ClusterChange } from '../../../../src/cluster/node/control/ports.ts'
import { previewChange } from '../../../../src/cluster/node/control/preview.ts'
import { planRebalance } from '../../../../src/cluster/node/control/rebalancer.ts'
import { membersOf, metaGroup } from '../../../../src/core/metadata/metadata.ts'
import { zipfianBytes } from '../../../core/ring/cluster.ts'
import { scale } from '../../../support/scale.ts'
import { PlannedCluster, zoneOf } from './planned-cluster.ts'

const sum = (values: readonly number[]) => values.reduce((all, value) => all + value, 0)

/** Its sizes are not recorded yet, and its disks are nearly empty. */
function skewed(seed: number, nodes = 'n1 n2 n3 n4 n5 n6'): PlannedCluster {
  const cluster = new PlannedCluster(nodes, { shardCount: 32, seed, layoutSeed: seed % 2 })
  cluster.shardBytes = zipfianBytes(new Prng(seed), 32, 1)
  cluster.created = []
  return cluster
}

function balanced(seed: number, nodes?: string): PlannedCluster {
  const cluster = skewed(seed, nodes)
  assert.ok(cluster.measure(), 'the first measurement is recorded')
  cluster.settle().created = []
  return cluster
}

const bytesOn = (cluster: PlannedCluster, node: string) =>
  sum(cluster.shardBytes.filter((_, shard) => cluster.nodesOf(shard).includes(node)))

function fullest(cluster: PlannedCluster): number {
  const bytes = cluster.meta.metadata.nodes.map(({ nodeId }) => bytesOn(cluster, nodeId))
  return (Math.max(...bytes) * bytes.length) / sum(bytes)
}

describe('recorded sizes', () => {
  it('exist from when a node holds the minimum until none holds half of it', () => {
    const cluster = skewed(1, 'n1 n2 n3')
    const isRecordedAt = (bytes: number) => {
      cluster.shardBytes = cluster.shards.map(() => bytes)
      cluster.measure()
      return cluster.settle().meta.metadata.sizes !== undefined
    }
    assert.deepEqual([31, 32, 16, 15, 31].map(isRecordedAt), [false, true, true, false, false])
    assert.equal(cluster.meta.metadata.target, undefined)
  })

  it('are removed when the setting is off, and the counts even out again', () => {
    const cluster = balanced(1)
    cluster.bytesMin = Number.POSITIVE_INFINITY
    assert.deepEqual([cluster.measure(), cluster.measure()], [true, false])
    cluster.settle()
    for (const { nodeId } of cluster.meta.metadata.nodes) {
      const count = cluster.shards.filter(shard => cluster.nodesOf(shard).includes(nodeId)).length
      assert.ok(Math.abs(count - 16) <= 1, `${nodeId} has ${count}`)
    }
  })

  it('change three times per doubling under steady growth, and nothing moves', () => {
    const cluster = balanced(1)
    let records = 0
    for (let step = 0; step < 70; step++) {
      cluster.shardBytes = cluster.shardBytes.map(bytes => Math.round(bytes * 1.01))
      if (cluster.measure()) records++
      cluster.settle()
    }
    assert.deepEqual([records, cluster.created], [3, []])
  })

  it('come to rest while every shard swings by a tenth', () => {
    for (let seed = 1; seed <= scale(3, 8); seed++) {
      const cluster = balanced(seed)
      const [random, usual] = [new Prng(seed), cluster.shardBytes]
      let records = 0
      for (let step = 0; step < 60; step++) {
        cluster.shardBytes = usual.map(bytes => Math.round(bytes * (0.9 + 0.2 * random.next())))
        if (cluster.measure()) records++
        cluster.settle()
      }
      assert.ok(records <= 2, `seed ${seed}: ${records}`)
      assert.equal(new Set(cluster.created).size, cluster.created.length, `seed ${seed}`)
    }
  })

  it('follow a growing shard closely enough to keep every node within 1.2 times the mean', () => {
    const cluster = balanced(2)
    for (let step = 0; step < 60; step++) {
      cluster.shardBytes = cluster.shardBytes.map((bytes, shard) => bytes + (shard === 5 ? 2 ** 25 : 0))
      cluster.measure()
      assert.ok(fullest(cluster.settle()) <= 1.205, `step ${step}`)
    }
    assert.notDeepEqual(cluster.created, [])
  })

  it('stay as they are while a node is down, until it is lost', () => {
    const cluster = skewed(1)
    cluster.down.add('n2')
    assert.equal(cluster.measure(), false)
    cluster.lost.add('n2')
    assert.equal(cluster.measure(), true)
  })

  it('are rejected if they do not fit the shards', () => {
    const { meta } = skewed(1, 'n1')
    for (const shardBytes of [[1], new Array(32).fill(-1), new Array(32).fill(0.5)])
      assert.throws(() => meta.run('META.SIZES', { sizes: { shardBytes, capacities: [] } }), {
        code: 'INVALID_ARGUMENT',
      })
  })
})

describe('a target by size', () => {
  for (const nodes of ['n1 n2 n3 n4 n5', 'a-1 b-1 c-1 a-2 b-2 c-2', 'a-1 b-1 a-2 b-2 a-3'])
    it(`is reached by exactly the previewed moves among ${nodes}`, () => {
      for (let seed = 1; seed <= 3; seed++) {
        const cluster = skewed(seed, nodes)
        const check = (change: Partial<ClusterChange>, act: () => void) => {
          const input = { ...cluster.input, survey: cluster.survey, bytesPerSecondMax: 1 }
          const { moves } = previewChange(input, { add: [], remove: [], replicationFactor: null, ...change })
          cluster.created = []
          act()
          const named = moves.flatMap(({ shard, to }) => (to === null ? [] : `${shard} ${to}`))
          assert.deepEqual(cluster.settle().created.sort(), named.sort(), JSON.stringify({ seed, change }))
        }
        check({}, () => cluster.measure())
        check({ add: [{ nodeId: 'a-9', zone: zoneOf('a-9') }] }, () => cluster.add('a-9'))
        for (const factor of [5, 3]) check({ replicationFactor: factor }, () => cluster.setFactor(factor))
        const [first] = nodes.split(' ') as [string]
        check({ remove: [first] }, () => cluster.remove(first))
      }
    })

  it('is abandoned if a lost node returns before its replicas have moved', () => {
    const cluster = balanced(1)
    cluster.lost.add('n2')
    cluster.meta.run('META.TARGET', planRebalance(cluster.input).target.unrecorded)
    assert.notDeepEqual(planRebalance(cluster.input).moves, [])
    cluster.lost.clear()
    assert.deepEqual(cluster.settle().created, [])
  })

  it('restores the replicas that a forced configuration has removed', () => {
    const cluster = balanced(1)
    for (const group of cluster.shards) {
      const voters = cluster.meta.metadata.shards.get(group)!.voters.slice(0, 1)
      cluster.meta.run('META.REPORT', { group, forcedAt: 1, voters, learners: [], index: 200 })
    }
    cluster.settle()
    for (const shard of cluster.shards) assert.equal(cluster.nodesOf(shard).length, 3)
    assert.ok(fullest(cluster) <= 1.2, 'within the limit')
  })

  it('makes space on a node before it sends more than fits', () => {
    for (let seed = 1; seed <= scale(6, 20); seed++) {
      const cluster = skewed(seed)
      const meanBytes = sum(cluster.shardBytes) / 2
      const nodes = cluster.meta.metadata.nodes.map(({ nodeId }) => nodeId)
      const before = nodes.map(node => bytesOn(cluster, node))
      for (const node of nodes) cluster.capacityBytes.set(node, meanBytes / 0.75)
      cluster.onOpened = () => {
        const records = [...cluster.meta.metadata.shards].filter(([group]) => group !== metaGroup)
        for (const [i, node] of nodes.entries()) {
          const held = records.filter(([, record]) =>
            [...membersOf(record), ...(record.operation?.voters ?? [])].some(member => member.node === node),
          )
          const bytes = sum(held.map(([shard]) => cluster.shardBytes[shard]!))
          assert.ok(bytes <= Math.max(before[i]!, (0.91 * meanBytes) / 0.75), `seed ${seed}, ${node}`)
        }
      }
      cluster.measure()
      cluster.settle()
    }
  })

  it('waits for space that no move can free, says so, and continues once there is some', () => {
    const cluster = new PlannedCluster('n1 n2 n3 n4')
    cluster.shardBytes = cluster.shards.map(() => 1_000)
    for (const node of ['n1', 'n2', 'n3', 'n4'])
      cluster.capacityBytes.set(node, node === 'n3' ? 17_000 : 100_000)
    cluster.measure()
    cluster.settle().remove('n4').settle()
    assert.equal(bytesOn(cluster, 'n3'), 15_000)
    assert.match(planRebalance(cluster.input).blockedBy!, /must move to n3, whose disk has no space for it/)
    cluster.capacityBytes.set('n3', 18_000)
    assert.ok(cluster.measure())
    assert.equal(bytesOn(cluster.settle(), 'n4'), 0)
  })

  it('fits into one request at the largest shard count', () => {
    const { meta } = skewed(1, 'n1')
    const nodes = [...'abcdefg'].map(letter => letter.repeat(64))
    const moves = Array.from({ length: 4096 }, (_, shard) => ({ shard, nodes }))
    meta.run('META.TARGET', { basis: 'b', moves })
    assert.equal(meta.metadata.target?.moves.length, 4096)
  })
})
