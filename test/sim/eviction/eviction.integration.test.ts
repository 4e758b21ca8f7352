import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { wait } from '../by-hand.ts'
import { SimCluster } from '../sim-cluster.ts'
import { SimCache } from './cache.ts'

const value = 'v'.repeat(195)
const keys = (prefix: string, length: number) =>
  Array.from({ length }, (_, i) => prefix + String(i).padStart(4, '0'))

async function boot(database: number): Promise<SimCache> {
  const cluster = new SimCluster(1, { shardCount: 4 })
  assert.ok(await cluster.boot(4))
  const cache = new SimCache(cluster, database)
  cache.entry = cluster.machines.find(({ node }) => node!.host.group(2) === undefined)!
  return cache
}

/** Returns the distinct replies. */
async function fill(cache: SimCache, names: readonly string[], ...options: string[]) {
  const replies = await cache.all(names.map(name => ['SET', name, value, ...options]))
  await wait(cache.cluster, 500)
  return [...new Set(replies)]
}

const existing = async (cache: SimCache, names: readonly string[]) =>
  Number(await cache.call('EXISTS', ...names))

for (const database of [0, 2])
  describe(`database ${database} at its limit`, () => {
    it('keeps the keys that were read, also through a node without their shard, and logs no read', async () => {
      const cache = await boot(database)
      await cache.change(100_000, 'allkeys-lru')
      const script = "return redis.call('GET', KEYS[1])"
      const [hot, cold, fresh] = [keys('a', 50), keys('b', 440), keys('c', 150)]
      for (const names of [hot, cold]) await fill(cache, names)
      const lastIndexes = () => cache.cluster.machines.map(({ node }) => node!.host.group(2)?.raft.lastIndex)
      const before = lastIndexes()
      await cache.all([...hot.slice(0, 30).map(name => ['GET', name]), ['MGET', ...hot.slice(30, 40)]])
      await wait(cache.cluster, 500)
      assert.deepEqual(lastIndexes(), before)
      await cache.all(hot.slice(40).map(name => ['EVAL_RO', script, '1', name]))
      await wait(cache.cluster, 500)
      assert.deepEqual(await fill(cache, fresh), ['true'])
      assert.equal(await existing(cache, [...hot, ...fresh]), 200)
      const { bytes, keys: count, evictedKeys } = await cache.usage()
      assert.ok(bytes <= 100_000 && bytes > 92_000, `${bytes} bytes`)
      assert.equal(count + evictedKeys, 640)

      // One shard displaces the keys of all others, if those are clearly older.
      await wait(cache.cluster, 3_000)
      for (const prefix of 'defg') await fill(cache, keys(`{x}${prefix}`, 100))
      assert.ok(
        (await existing(
          cache,
          [...'defg'].flatMap(prefix => keys(`{x}${prefix}`, 100)),
        )) > 380,
      )
      await cache.change(1, 'allkeys-lru')
      assert.deepEqual(await fill(cache, keys('h', 50)), ['true'])
      await wait(cache.cluster, 3_000)
      assert.equal(await cache.call('DBSIZE'), '0')
    })

    it('rejects only writes that add data once nothing may be evicted', async () => {
      const cache = await boot(database)
      await fill(cache, keys('e', 50), 'EX', '9999')
      await fill(cache, keys('p', 250))
      for (const [policy, left] of [
        ['noeviction', 50],
        ['volatile-lru', 0],
      ] as const) {
        await cache.change(20_000, policy)
        await wait(cache.cluster, 500)
        assert.equal(await existing(cache, keys('e', 50)), left)
        assert.deepEqual(await fill(cache, keys('n', 20)), ['OOM'])
        assert.equal(await cache.call('MSET', ...keys('m', 20)), 'OOM')
        assert.match(
          (await cache.call('EVAL', "return redis.pcall('SET', KEYS[1], 1).err", '1', 'a'))!,
          /OOM command/,
        )
        assert.equal(await existing(cache, keys('p', 250)), 250)
        assert.deepEqual(await cache.all([['SET', 'a', 'b']], 6), ['true'])
      }
      assert.equal(await cache.call('DEL', ...keys('p', 10)), '10')
      await cache.call('FLUSHDB')
      await wait(cache.cluster, 50)
      assert.deepEqual(await fill(cache, keys('n', 20)), ['true'])
      assert.equal((await cache.usage()).bytes, 4_000)
    })
  })
