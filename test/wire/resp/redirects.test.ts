import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { oneShard } from '../../../src/base/api/slot.ts'
import { ClusterMap } from '../../../src/wire/resp/cluster-map.ts'
import { formerShardLimits } from '../../../src/wire/resp/former-shards.ts'
import { Redirects } from '../../../src/wire/resp/redirects.ts'
import type { NodeView } from '../../../src/wire/shared/options.ts'
import { ManualClock } from '../../support/manual-clock.ts'
import { someStatus } from '../grpc/fake-service.ts'

const slotsPerShard = 4_096

/** Starts the map of `a`. `leaders` has a letter for each of four shards. */
async function start(leaders: string) {
  const clock = new ManualClock()
  const nodes = ['a', 'b', 'c'].map(nodeId => ({ ...someStatus.nodes[0]!, nodeId, redisClusterPort: 7001 }))
  const shards = () => [...leaders].map((leader, shardId) => ({ ...someStatus.shards[0]!, shardId, leader }))
  const node: Partial<NodeView> = {
    nodeId: 'a',
    sharding: () => oneShard,
    status: () => ({ ...someStatus, nodes, shards: shards(), shardCount: leaders.length }),
    isHealthy: () => true,
    isServing: () => true,
  }
  const map = new ClusterMap(node as NodeView, clock)
  map.followLeaders(async () => 1)
  const move = async (next: string) => {
    leaders = next
    for (let i = 0; i < 10; i++) await clock.pass(formerShardLimits.checkMs)
  }
  await move(leaders)
  /** A connection that has sent a pipeline. */
  const connect = (name = 'ioredis', version = '5.11.1') => {
    const redirects = new Redirects({ name, version }, clock)
    redirects.hasPipelined = true
    const call = (shard: number, isAlone = false) => {
      redirects.isCommandAlone = isAlone
      return redirects.targetOf(shard * slotsPerShard, map)?.nodeId ?? 'served'
    }
    return { call, listed: () => new Set([...map.ownShards(), ...redirects.strandedShards(map)]) }
  }
  return { move, connect }
}

describe('ioredis, once it has sent a pipeline,', () => {
  it('is not redirected to a master that it knows', async () => {
    const { move, connect } = await start('aabc')
    const clients = [connect(), connect('ioredis', '6.2.0')]
    await move('abbc')
    for (const { call } of clients) assert.equal(call(1, true), 'served')
  })

  for (const [event, maps] of Object.entries({
    joined: ['aaab', 'aacb'],
    returned: ['aacb', 'aaab', 'aacb'],
  }))
    it(`is redirected to a node that has ${event}, before 6.2 only outside a pipeline`, async () => {
      const { move, connect } = await start(maps[0]!)
      const recent = ['6.2.0', '6.10.1', '7.0.0'].map(version => connect('ioredis(bullmq)', version))
      const old = [connect(), connect('ioredis', '6.1.9'), connect('', ''), connect('iovalkey', '7.0.0')]
      for (const map of maps.slice(1)) await move(map)
      for (const { call } of recent) assert.equal(call(2), 'c')
      for (const { call } of old) assert.deepEqual([call(2), call(2, true), call(2)], ['served', 'c', 'c'])
      for (const { listed } of [...recent, ...old]) assert.deepEqual(listed(), new Set([0, 1]))
      await move(maps.at(-1)!)
      for (const { call } of old) assert.equal(call(2), 'served')
    })

  it('is redirected to a master whose connection it has lost, and whose calls it sends to any node', async () => {
    const { connect } = await start('aabc')
    assert.equal(connect('ioredis', '6.2.0').call(3), 'c')
  })
})

describe('KEYS on a connection that is not redirected', () => {
  it('leaves a shard to its new node if the client knows that as a master', async () => {
    const { move, connect } = await start('aabc')
    const client = connect()
    await move('abbc')
    assert.equal(client.call(1), 'served')
    assert.deepEqual(client.listed(), new Set([0]))
  })

  it('covers the shards that have moved to a new master, also those that the client has not used', async () => {
    const { move, connect } = await start('aaab')
    const [client, other] = [connect(), connect('node-redis')]
    await move('cbcb')
    assert.equal(client.call(0), 'served')
    assert.deepEqual(client.listed(), new Set([0, 2]))
    assert.equal(other.call(2), 'c')
    assert.deepEqual(other.listed(), new Set())
  })

  it('covers those that have moved to a node which has had no slots in between', async () => {
    const { move, connect } = await start('aabc')
    const client = connect()
    await move('aaba')
    await move('aabc')
    assert.equal(client.call(3), 'served')
    assert.deepEqual(client.listed(), new Set([0, 1, 3]))
  })

  it('covers what the client expects here if its map is older than the connection', async () => {
    const { move, connect } = await start('aabb')
    await move('acbb')
    const client = connect()
    assert.equal(client.call(1), 'served')
    assert.deepEqual(client.listed(), new Set([0, 1]))
  })
})
