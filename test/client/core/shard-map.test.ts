import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { MapResponse } from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { parseAddresses } from '../../../src/client/core/addresses.ts'
import { ShardMap } from '../../../src/client/core/shard-map.ts'

const key = Buffer.from('k')
const node = (name: string, state = 'alive') => ({
  nodeId: name,
  address: `${name}.inside:1`,
  clientAddress: `${name}.outside:1`,
  state,
})
const mapOf = (leader: string, epoch = 1, states: readonly string[] = ['alive', 'alive', 'alive']) =>
  MapResponse.fromPartial({
    clusterId: 'c1',
    epoch: BigInt(epoch),
    shardCount: 2,
    nodes: ['a', 'b', 'c'].map((name, shard) => node(name, states[shard])),
    leaders: [leader, leader],
  })

describe("the client's shard map", () => {
  it('starts with only its seeds, and learns leaders slot by slot', () => {
    const map = new ShardMap(['a.outside:1'])
    assert.equal(map.isKnown, false)
    assert.deepEqual(map.addresses(), ['a.outside:1'])
    const slot = map.shardOf(key)
    assert.equal(slot, 7_629)
    assert.equal(map.leaderOf(slot), null)
    map.learn(slot, 'b.outside:1')
    assert.equal(map.leaderOf(slot), 'b.outside:1')
  })

  it('keeps the kind of address after its seeds have been replaced, and those and dead nodes as a last resort', () => {
    const map = new ShardMap(['a.inside:1'])
    map.take(mapOf('b'), map.mark())
    map.take({ ...mapOf('b', 2), nodes: mapOf('b', 2, ['left', 'alive', 'dead']).nodes.slice(1) }, map.mark())
    assert.deepEqual(map.addresses(), ['b.inside:1'])
    assert.deepEqual(map.lastResorts(), ['c.inside:1', 'a.inside:1'])
  })

  it('returns the leader of a shard by the kind of address that was dialed', () => {
    for (const kind of ['inside', 'outside']) {
      const map = new ShardMap([`a.${kind}:1`])
      assert.equal(map.take(mapOf('b'), map.mark()), true)
      assert.equal(map.leaderOf(map.shardOf(key)), `b.${kind}:1`)
      assert.equal(map.learn(0, 'c.outside:1'), `c.${kind}:1`)
      assert.deepEqual(
        map.addresses(),
        ['a', 'b', 'c'].map(name => `${name}.${kind}:1`),
      )
    }
  })

  it('keeps a hint that is newer than a map in flight', () => {
    const map = new ShardMap(['a.outside:1'])
    map.take(mapOf('a'), map.mark())
    const shard = map.shardOf(key)
    map.learn(shard, 'b.outside:1')
    const requestedAt = map.mark()
    map.take(mapOf('a'), requestedAt)
    assert.equal(map.leaderOf(shard), 'a.outside:1')
    map.learn(shard, 'c.outside:1')
    map.take(mapOf('a'), requestedAt)
    assert.equal(map.leaderOf(shard), 'c.outside:1')
  })

  it('rejects a map from an earlier epoch or from a node that has not joined', () => {
    const map = new ShardMap(['a.outside:1'])
    map.take(mapOf('b', 5), 0)
    assert.equal(map.take(mapOf('a', 4), 0), false)
    assert.equal(map.take(MapResponse.fromPartial({ epoch: 9n, shardCount: 0 }), 0), false)
    assert.equal(map.leaderOf(map.shardOf(key)), 'b.outside:1')
  })

  it('forgets only the leader that turned out to be stale', () => {
    const map = new ShardMap(['a.outside:1'])
    map.take(mapOf('b'), 0)
    const shard = map.shardOf(key)
    map.forget(shard, 'a.outside:1')
    assert.equal(map.leaderOf(shard), 'b.outside:1')
    map.forget(shard, 'b.outside:1')
    assert.equal(map.leaderOf(shard), null)
    assert.equal(map.leaderOf(1 - shard), 'b.outside:1')
  })

  it('does not query nodes that are gone', () => {
    const map = new ShardMap(['a.outside:1'])
    map.take(mapOf('a', 1, ['alive', 'dead', 'left']), 0)
    assert.deepEqual(map.addresses(), ['a.outside:1'])
  })
})

describe('addresses', () => {
  it('are an array or a comma-separated string, are deduplicated, and default to port 8080', () => {
    assert.deepEqual(parseAddresses('a:1, b:2,a:1'), ['a:1', 'b:2'])
    assert.deepEqual(parseAddresses(['a:1,b', '[::1]:9', '10.0.0.1']), [
      'a:1',
      'b:8080',
      '[::1]:9',
      '10.0.0.1:8080',
    ])
  })

  it('are rejected by name if they are invalid', () => {
    for (const text of ['', 'a:0', 'a:70000', 'http://a:1', 'a b', '::1', 'a:1,,b:2'])
      assert.throws(() => parseAddresses(text), {
        name: 'TypeError',
        message: /is not host:port, host or a port/,
      })
    assert.throws(() => parseAddresses([]), {
      name: 'TypeError',
      message: /at least one node address is required/,
    })
  })
})
