import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { ClusterMap } from '../../../src/wire/resp/cluster-map.ts'
import type { NodeView } from '../../../src/wire/shared/options.ts'
import { someStatus } from '../grpc/fake-service.ts'

describe('the slot map while a node stops', () => {
  /** The map of `a`. `b` leads the only shard. */
  const mapWith = (stopping: ReadonlySet<string>, unreachable = '') => {
    const nodes = ['a', 'b', 'c'].map(nodeId => ({
      ...someStatus.nodes[0]!,
      nodeId,
      redisClusterPort: 7001,
      isUnreachable: nodeId === unreachable,
    }))
    const shards = [{ ...someStatus.shards[0]!, shardId: 0, leader: 'b', voters: ['a', 'b', 'c'] }]
    const node: Partial<NodeView> = {
      nodeId: 'a',
      status: () => ({ ...someStatus, nodes, shards, shardCount: 1 }),
      isHealthy: () => true,
      isServing: () => true,
    }
    return new ClusterMap(node as NodeView, systemClock, nodeId => stopping.has(nodeId))
  }

  it('redirects nothing from the moment that another node announces its stop until it is gone', () => {
    const stopping = new Set<string>()
    const map = mapWith(stopping)
    assert.equal(map.elsewhere(0)?.nodeId, 'b')
    stopping.add('c')
    assert.equal(map.elsewhere(0), null)
    assert.equal(mapWith(stopping, 'c').elsewhere(0)?.nodeId, 'b')
  })

  it('redirects only in the last step of its own stop, even if another node stops too', () => {
    const map = mapWith(new Set(['a', 'c']))
    assert.equal(map.elsewhere(0), null)
    map.leave('announcing')
    assert.equal(map.elsewhere(0), null)
    map.leave('redirecting')
    assert.equal(map.elsewhere(0)?.nodeId, 'b')
  })
})

describe('the slot map of a node that cannot reach another', () => {
  const mapWith = (isServing: boolean) => {
    const nodes = ['a', 'b'].map(nodeId => ({
      ...someStatus.nodes[0]!,
      nodeId,
      redisClusterPort: 7001,
      isUnreachable: nodeId === 'b',
    }))
    const shards = [{ ...someStatus.shards[0]!, shardId: 0, leader: null, voters: ['a', 'b'] }]
    const node: Partial<NodeView> = {
      nodeId: 'a',
      status: () => ({ ...someStatus, nodes, shards, shardCount: 1 }),
      isHealthy: () => true,
      isServing: () => isServing,
    }
    return new ClusterMap(node as NodeView, systemClock)
  }
  const ownersIn = (map: ClusterMap) => map.all().flatMap(({ nodeId, ranges }) => ranges.map(() => nodeId))

  it('omits the other while this node has a quorum', () => {
    assert.deepEqual(ownersIn(mapWith(true)), ['a'])
  })

  it('names the other if this node is cut off, but redirects nothing and omits no shard from scans', () => {
    const map = mapWith(false)
    assert.deepEqual(ownersIn(map), ['b'])
    assert.equal(map.elsewhere(0), null)
    assert.deepEqual(map.ownShards(), [0])
  })
})
