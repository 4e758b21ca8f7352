import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { slotCount } from '../../../src/base/api/slot.ts'
import { sum } from '../../../src/base/lib/lists.ts'
import { inPath } from '../../../src/tools/bench/own-process.ts'
import { RealRedis, RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { assertSpread, SpreadLoad, shardCount } from './suites/spread-load.ts'

const skip = inPath('redis-server') === null && 'redis-server is not installed'
const gets = { command: 'GET', pipeline: 16 } as const

async function startCluster(t: TestContext) {
  const nodes = await RealRedis.cluster()
  const connections = await Promise.all(nodes.map(({ port }) => RedisConnection.open(port)))
  t.after(() => {
    for (const connection of connections) connection.close()
    return Promise.all(nodes.map(node => node.stop()))
  })
  const callAll = (...words: string[]) => Promise.all(connections.map(each => each.call(words)))
  return { port: nodes[0]!.port, callAll }
}

describe('the load of the comparison with Redis Cluster', () => {
  it('writes to every slot, counts the calls that Redis counts, and accepts no wrong reply', {
    skip,
  }, async t => {
    const { port, callAll } = await startCluster(t)
    const [load, target] = [new SpreadLoad(t.signal, 1), { port, isCluster: true }]
    await assert.rejects(load.measure(target, gets, 100), /unexpected reply: "\$-1/)
    await assert.rejects(load.fill({ port, isCluster: false }), /unexpected reply: -MOVED/)

    await load.fill(target)
    const counts = await Promise.all(
      Array.from({ length: slotCount }, (_, slot) => callAll('CLUSTER', 'COUNTKEYSINSLOT', `${slot}`)),
    )
    assert.deepEqual(new Set(counts.map(each => sum(each.map(Number)))), new Set([1]))

    await callAll('CONFIG', 'RESETSTAT')
    const { callsByShard } = await load.measure(target, gets, 500)
    const hits = (await callAll('INFO', 'stats')).map(info =>
      Number(/keyspace_hits:(\d+)/.exec(String(info))![1]),
    )
    assert.equal(sum(callsByShard), sum(hits))
  })

  it('fails if it has missed a shard, or has sent nearly all calls to a few', () => {
    const callsOf = (count: (shard: number) => number) =>
      Array.from({ length: shardCount }, (_, i) => count(i))
    assertSpread(callsOf(shard => 100 + shard))
    assert.throws(() => assertSpread(callsOf(shard => (shard === 7 ? 0 : 100))), /only 63 of 64 shards/)
    assert.throws(() => assertSpread(callsOf(shard => (shard < 3 ? 10_000 : 1))), /only 3 of 64 shards/)
  })
})
