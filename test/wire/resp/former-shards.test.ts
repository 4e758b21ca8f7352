import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { oneShard } from '../../../src/base/api/slot.ts'
import { ClusterMap } from '../../../src/wire/resp/cluster-map.ts'
import { formerShardLimits } from '../../../src/wire/resp/former-shards.ts'
import type { NodeView } from '../../../src/wire/shared/options.ts'
import { ManualClock } from '../../support/manual-clock.ts'
import { someStatus } from '../grpc/fake-service.ts'

const { checkMs, scanMs, msPerKey } = formerShardLimits

/** Starts the map of `a`. `leaders` has a letter for each shard. With `keys` null, they cannot be counted. */
async function start(leaders: string, keys: number | null) {
  const cluster = { leaders, keys }
  const clock = new ManualClock()
  const nodes = ['a', 'b'].map(nodeId => ({ ...someStatus.nodes[0]!, nodeId, redisClusterPort: 7001 }))
  const shards = () =>
    [...cluster.leaders].map((leader, shardId) => ({ ...someStatus.shards[0]!, shardId, leader }))
  const node: Partial<NodeView> = {
    nodeId: 'a',
    sharding: () => oneShard,
    status: () => ({ ...someStatus, nodes, shards: shards(), shardCount: leaders.length }),
    isHealthy: () => true,
    isServing: () => true,
  }
  const map = new ClusterMap(node as NodeView, clock)
  map.followLeaders(async () => cluster.keys ?? Promise.reject(new Error('no leader')))
  const scannedAfter = async (ms: number) => {
    for (let passedMs = 0; passedMs < ms; passedMs += checkMs) await clock.pass(checkMs)
    return map.scannedShards()
  }
  await scannedAfter(checkMs)
  return { cluster, map, scannedAfter }
}

describe('SCAN on a cluster port', () => {
  it('covers a shard that the node has lost while idle, for longer if there are more keys', async () => {
    const { cluster, map, scannedAfter } = await start('aab', 0)
    Object.assign(cluster, { leaders: 'abb', keys: 20_000 / msPerKey })
    assert.deepEqual(await scannedAfter(scanMs + 19_000), [0, 1])
    assert.deepEqual(map.ownShards(), [0])
    assert.deepEqual(await scannedAfter(3_000), [0])
  })

  it('covers every shard after a restart', async () => {
    const { scannedAfter } = await start('bbb', 1)
    assert.deepEqual(await scannedAfter(3_000), [0, 1, 2])
  })

  it('covers no shard that moved while the cluster was empty, once that is known', async () => {
    const { cluster, scannedAfter } = await start('aab', null)
    cluster.leaders = 'abb'
    assert.deepEqual(await scannedAfter(3_000), [0, 1, 2])
    cluster.keys = 0
    assert.deepEqual(await scannedAfter(3_000), [0])
  })
})
