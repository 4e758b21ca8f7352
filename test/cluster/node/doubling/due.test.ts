import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels, supportedLevel } from '../../../../src/base/feature-levels.ts'
import type { ClusterChange, RebalanceStatus } from '../../../../src/cluster/node/control/ports.ts'
import { automaticDoubling, dueDoubling } from '../../../../src/cluster/node/doubling/due.ts'
import { rulesBrokenByCount } from '../../../../src/cluster/node/doubling/needs.ts'
import { previewDoubling } from '../../../../src/cluster/node/doubling/preview.ts'
import { shardCountAdvice, withDoubling } from '../../../../src/cluster/node/doubling/status.ts'
import { rangeStarts } from '../../../../src/core/metadata/fence-ranges.ts'
import { PlannedCluster } from '../control/planned-cluster.ts'

const gibibyte = 1024 ** 3

function clusterOf(nodeCount: number, shardCount = 8, isAuto = true): PlannedCluster {
  const nodes = Array.from({ length: nodeCount }, (_, i) => `n${i + 1}`)
  const cluster = new PlannedCluster(nodes.join(' '), { shardCount })
  cluster.meta.level = supportedLevel
  if (isAuto) cluster.meta.run('META.SHARD_COUNT', { count: 'auto', cause: 'test' })
  return cluster
}

function sized(
  cluster: PlannedCluster,
  gibibytes: (shard: number) => number,
  capacity = 10_000,
): PlannedCluster {
  cluster.shardBytes = cluster.shards.map(shard => gibibytes(shard) * gibibyte)
  for (const { nodeId } of cluster.meta.metadata.nodes) cluster.capacityBytes.set(nodeId, capacity * gibibyte)
  cluster.measure()
  return cluster
}

const dueCount = ({ meta }: PlannedCluster) => dueDoubling(meta.metadata)?.shardCount ?? null

function start({ meta }: PlannedCluster): void {
  const { cause } = automaticDoubling(meta.metadata)!
  meta.run('META.DOUBLING.START', { doublings: meta.metadata.doublings ?? 0, cause })
}

function double(cluster: PlannedCluster): void {
  const { meta } = cluster
  const { doublings = 0 } = meta.metadata
  start(cluster)
  meta.run('META.DOUBLING.DECIDE', meta.run('META.DOUBLING.HOLD', { doublings }))
  meta.run('META.DOUBLING.FINISH', { doublings: doublings + 1 })
}

function addFence({ meta }: PlannedCluster, partitions: number): void {
  const settings = { nonce: 1, ifMissing: true, retentionMs: null, retentionBytes: null }
  meta.run('META.STREAM.PLACE', { name: 'events', partitions, slots: rangeStarts(partitions), ...settings })
  const fence = { namespace: 'cars', name: 'depot', shape: {}, detect: [], isInitial: false }
  meta.run('META.FENCE.CREATE', {
    ...fence,
    stream: 'events',
    streamId: meta.metadata.streams.get('events')!.id,
  })
}

describe('a doubling', () => {
  it('is due with fewer than two shards per member', () => {
    assert.deepEqual(
      [1, 4, 5, 8, 9].map(nodes => dueCount(clusterOf(nodes))),
      [null, null, 16, 16, 32],
    )
    assert.equal(dueCount(clusterOf(5).remove('n5')), null)
  })

  it('is due when most shards take long to move, up to a count that the nodes can afford', () => {
    const counts = [1.9, 2.5, 5, 100].map(size => dueCount(sized(clusterOf(3), () => size)))
    assert.deepEqual(counts, [null, 16, 32, 128])
  })

  it('is not due for a few huge keys, partitions or databases', () => {
    assert.equal(dueCount(sized(clusterOf(3), shard => (shard < 4 ? 500 : 0.1))), null)
  })

  it('is due while the disks still have space for it, if the shards would be too large once they are full', () => {
    assert.equal(dueCount(sized(clusterOf(3), () => 0.5, 24)), null)
    assert.equal(dueCount(sized(clusterOf(3), () => 0.7, 24)), 16)
    assert.equal(dueCount(sized(clusterOf(3), () => 1, 24)), 16)
    assert.equal(dueCount(sized(clusterOf(3), () => 1, 12)), null)
  })

  it('waits for the sizes of the children before the next one is due', () => {
    const cluster = sized(clusterOf(3), () => 50)
    double(cluster)
    assert.equal(dueCount(cluster), null)
    cluster.shardBytes = []
    cluster.measure()
    assert.equal(dueCount(cluster), null)
    assert.equal(dueCount(sized(cluster, () => 25)), 128)
    double(cluster)
    assert.equal(dueCount(sized(cluster, shard => (shard % 2) * 25)), null)
  })

  it('does not make the data of a fifth node move twice', () => {
    const cluster = clusterOf(4)
    cluster.created = []
    const parents = cluster.add('n5').settle().created
    double(cluster)
    cluster.created = []
    const children = cluster.settle().created
    assert.deepEqual(
      [...parents, ...children].filter(each => !each.endsWith(' n5')),
      [],
    )
    assert.ok(2 * parents.length + children.length <= Math.ceil((16 * 3) / 5))
  })

  it('is only advised for a fixed count, and not for the sake of nodes that all hold every shard', () => {
    const { metadata } = clusterOf(5, 8, false).meta
    assert.equal(automaticDoubling(metadata), null)
    assert.deepEqual(shardCountAdvice(metadata), {
      shardCount: 16,
      cause: 'the cluster has 8 shards for 5 nodes, fewer than 2 per node',
    })
    assert.equal(shardCountAdvice(clusterOf(5).meta.metadata), undefined)
    assert.equal(shardCountAdvice(clusterOf(3, 1, false).meta.metadata), undefined)
    assert.equal(shardCountAdvice(sized(clusterOf(3, 1, false), () => 3).meta.metadata)?.shardCount, 2)
  })

  it('is automatic up to the ranges of every fence, and only advised beyond them', () => {
    const cluster = clusterOf(9)
    addFence(cluster, 16)
    assert.equal(automaticDoubling(cluster.meta.metadata)?.shardCount, 16)
    assert.equal(shardCountAdvice(cluster.meta.metadata), undefined)
    double(cluster)
    assert.equal(automaticDoubling(cluster.meta.metadata), null)
    assert.match(
      shardCountAdvice(cluster.meta.metadata)!.cause,
      /per node, but with more shards, fence depot/,
    )
    cluster.meta.run('META.DOUBLING.START', { doublings: 1, cause: 'an outdated plan' })
    assert.equal(cluster.meta.metadata.doubling, undefined)
  })

  it('does not reorder the events of a fence that is created meanwhile, unless it is forced', () => {
    const cluster = clusterOf(5)
    const { meta } = cluster
    const hold = () => meta.run<{ hold: number }>('META.DOUBLING.HOLD', { doublings: 0 }).hold
    start(cluster)
    const first = hold()
    assert.throws(() => addFence(cluster, 8), { code: 'DOUBLING' })
    meta.run('META.DOUBLING.RELEASE', { hold: first, waitsFor: 'the test' })
    addFence(cluster, 8)
    assert.equal(hold(), 0)
    meta.run('META.SHARD_COUNT', { count: 16, cause: 'test', isForced: true })
    assert.notEqual(hold(), 0)
  })

  it('does not reorder the events of a fence of the previous level', () => {
    const cluster = clusterOf(3)
    cluster.meta.level = featureLevels.fenceRanges - 1
    addFence(cluster, 64)
    cluster.meta.level = supportedLevel
    assert.throws(() => cluster.meta.run('META.SHARD_COUNT', { count: 16, cause: 'test' }), /fence depot/)
  })

  it('breaks a rule if the replicas would outgrow the memory of a node, even of one that is down', () => {
    const cluster = sized(clusterOf(3), () => 0)
    const reportOf = (memoryBytes: number) => ({ ...cluster.survey.reports.get('n1')!, memoryBytes })
    const reports = new Map([
      ['n1', reportOf(gibibyte / 4)],
      ['n2', reportOf(gibibyte)],
    ])
    const broken = (count: number) =>
      rulesBrokenByCount(cluster.meta.metadata, { ...cluster.survey, reports }, count)
    assert.deepEqual(broken(512), [])
    assert.deepEqual(
      broken(2_048)
        .map(({ rule, message }) => `${rule}: ${message}`)
        .sort(),
      ['n1', 'n3'].map(
        node => `memory: ${node} would need 1.0 GiB of memory for 2048 replicas, but has 256 MiB`,
      ),
    )
  })

  it('keeps the rebalancing from being idle as soon as it is due, and says what it waits for', () => {
    const cluster = clusterOf(5)
    const shown = (state: RebalanceStatus['state'] = 'idle') => {
      const status = withDoubling({ state, blockedBy: null } as RebalanceStatus, cluster.meta.metadata)
      return [status.state, status.doubling?.phase, status.blockedBy]
    }
    assert.deepEqual(shown(), ['running', 'due', null])
    start(cluster)
    assert.deepEqual(shown('paused'), ['paused', 'preparing', null])
    cluster.meta.run('META.DOUBLING.REPORT', { doublings: 0, percent: 3, waitsFor: 'space on n2' })
    assert.deepEqual(shown(), ['blocked', 'preparing', 'the doubling of the shards waits for space on n2'])
  })

  it('is part of the plan for a fifth node, with the space that it needs', () => {
    const preview = (cluster: PlannedCluster, change: Partial<ClusterChange>) => {
      const { survey } = sized(cluster, () => 0.5, 4)
      const reports = new Map(
        [...survey.reports].map(([node, report]) => [
          node,
          { ...report, rowBytes: (node === 'n2' ? 0.5 : 0.25) * gibibyte },
        ]),
      )
      const input = { ...cluster.input, survey: { ...survey, reports }, bytesPerSecondMax: gibibyte }
      return previewDoubling(input, { add: [], remove: [], replicationFactor: null, ...change })
    }
    const add = [{ nodeId: 'n5', zone: '' }]
    const { shardCountAfter, nodes, brokenRules } = preview(clusterOf(4), { add })
    assert.equal(shardCountAfter, 16)
    assert.deepEqual(
      nodes.map(node => [node.replicasBefore, node.doublingBytes! / gibibyte]),
      [
        [6, 0.625],
        [6, 1.25],
        [6, 0.625],
        [6, 0.625],
        [0, 0],
      ],
    )
    assert.ok(nodes.every(({ replicasAfter }) => replicasAfter === 9 || replicasAfter === 10))
    assert.deepEqual(brokenRules, [
      { rule: 'disk_space', message: 'n2 needs 1.3 GiB for the doubling, but has space for 1.0 GiB' },
    ])
    assert.equal(preview(clusterOf(4, 8, false), { add }).shardCountAfter, 8)
  })
})
