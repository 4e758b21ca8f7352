import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { oneShard } from '../../../src/base/api/slot.ts'
import { levelMin, supportedLevel } from '../../../src/base/feature-levels.ts'
import { systemClock } from '../../../src/base/lib/clock.ts'
import type { RedisValue } from '../../../src/core/commands/redis/value.ts'
import type { RespClient } from '../../../src/wire/resp/client.ts'
import { clusterCommands } from '../../../src/wire/resp/cluster-commands.ts'
import { ClusterMap } from '../../../src/wire/resp/cluster-map.ts'
import type { NodeView } from '../../../src/wire/shared/options.ts'
import { ManualClock } from '../../support/manual-clock.ts'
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
      sharding: () => oneShard,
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
      sharding: () => oneShard,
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

  it('omits it also if this node is cut off, because the other may be dead', () => {
    const map = mapWith(false)
    assert.deepEqual(ownersIn(map), ['a'])
    assert.equal(map.elsewhere(0), null)
    assert.deepEqual(map.ownShards(), [0])
  })
})

describe('CLUSTER SLOTS', () => {
  /** The reply of `a`, which leads the only shard, as ranges with the ports of their nodes. `a` has port 1, `b` 2 and `c` 3. */
  const slotsWith = (down: string, isServing = true, name = '') => {
    const nodes = ['a', 'b', 'c'].map((nodeId, i) => ({
      ...someStatus.nodes[0]!,
      nodeId,
      state: 'alive' as const,
      redisClusterPort: i + 1,
      isUnreachable: down.includes(nodeId),
    }))
    const shards = [{ ...someStatus.shards[0]!, shardId: 0, slots: [0, 16_384] as const, leader: 'a' }]
    const node: Partial<NodeView> = {
      nodeId: 'a',
      sharding: () => oneShard,
      status: () => ({ ...someStatus, nodes, shards, shardCount: 1 }),
      isHealthy: () => true,
      isServing: () => isServing,
    }
    const map = new ClusterMap(node as NodeView, systemClock)
    const client = {
      mode: 'cluster',
      library: { name },
      dispatcher: { map },
      connection: { addressKind: 'peer' },
    }
    const numbersIn = (value: RedisValue): unknown[] =>
      value.kind === 'array' ? value.items.flatMap(numbersIn) : value.kind === 'integer' ? [value.value] : []
    const reply = clusterCommands[0]!.run(client as RespClient, [Buffer.from('SLOTS')]) as RedisValue
    assert.ok(reply.kind === 'array')
    return reply.items.map(range => numbersIn(range).join(' '))
  }

  it('lists the nodes without slots as replicas of the last slot, except those that are down', () => {
    assert.deepEqual(slotsWith(''), ['0 16382 1', '16383 16383 1 2 3'])
    assert.deepEqual(slotsWith('b'), ['0 16382 1', '16383 16383 1 3'])
  })

  it('lists every member once most are out of reach, because any of them may survive', () => {
    assert.deepEqual(slotsWith('bc'), ['0 16382 1', '16383 16383 1 2 3'])
    assert.deepEqual(slotsWith('bc', false), ['0 16382 1', '16383 16383 1 2 3'])
  })

  it('names no dead node to node-redis, which would wait for it as a replica', () => {
    assert.deepEqual(slotsWith('bc', false, 'node-redis'), ['0 16383 1'])
  })
})

describe('a node that leads no shard', () => {
  /** The map of `self`, with a letter for the leader of each shard. */
  function start(self: string, leaders: string, { down = '', level = supportedLevel } = {}) {
    const clock = new ManualClock()
    const state = { leaders }
    const nodes = [...'cab'].map(nodeId => ({
      ...someStatus.nodes[0]!,
      nodeId,
      redisClusterPort: 7001,
      isUnreachable: down.includes(nodeId),
    }))
    const shards = () =>
      [...state.leaders].map((leader, shardId) => ({ ...someStatus.shards[0]!, shardId, leader }))
    const node: Partial<NodeView> = {
      nodeId: self,
      sharding: () => oneShard,
      status: () => ({ ...someStatus, level, nodes, shards: shards(), shardCount: leaders.length }),
      isHealthy: () => true,
      isServing: () => true,
    }
    const map = new ClusterMap(node as NodeView, clock)
    return { clock, state, map, masters: () => [...leaders].map((_, shard) => map.masterOf(shard)).join('') }
  }

  it('borrows one, and all nodes agree on it', () => {
    const maps = { aaaa: 'abca', cccc: 'abcc', aabb: 'aacb', aaba: 'abca', cbac: 'cbac', aa: 'ab' }
    for (const [leaders, masters] of Object.entries(maps))
      for (const self of 'abc') assert.equal(start(self, leaders).masters(), masters)
  })

  it('borrows none while it is out of reach, or while the previous release may run', () => {
    assert.equal(start('a', 'aaaa', { down: 'b' }).masters(), 'aaca')
    assert.equal(start('a', 'aaaa', { level: levelMin }).masters(), 'aaaa')
  })

  it('sends no client back to the leader until that must know that the loan has ended', async () => {
    const { clock, state, map, masters } = start('b', 'aaaa')
    assert.equal(masters(), 'abca')
    state.leaders = 'aaab'
    await clock.pass(3_000)
    assert.deepEqual([masters(), map.elsewhere(4_096)], ['aacb', null])
    await clock.pass(10_000)
    assert.equal(map.elsewhere(4_096)?.nodeId, 'a')
  })
})
