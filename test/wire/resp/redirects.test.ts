import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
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
    doublings: () => 0,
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
  const connect = (library = 'ioredis') => {
    const [redirects, connectedMs] = [new Redirects(), clock.now()]
    redirects.hasPipelined = true
    return {
      call: (shard: number) => redirects.targetOf(shard * slotsPerShard, map, library)?.nodeId ?? 'served',
      listed: () => new Set([...map.ownShards(), ...redirects.strandedShards(map, library, connectedMs)]),
    }
  }
  return { move, connect }
}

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
    await move('abcb')
    assert.deepEqual(client.listed(), new Set([0, 2]))
    assert.equal(other.call(2), 'c')
    assert.deepEqual(other.listed(), new Set([0]))
  })

  it('covers those that have moved to a node which has had no slots in between', async () => {
    const { move, connect } = await start('aabc')
    const client = connect()
    await move('aaba')
    await move('aabc')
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
