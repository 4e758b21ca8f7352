import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { RealRedis, RedisConnection } from '../redis/real-redis.ts'
import { scriptDifferences } from './compare.ts'

it('scripts reply as they do in redis-server 7.0', async t => {
  const server = await RealRedis.start()
  if (server === null) return t.skip('redis-server is not installed')
  const redis = await RedisConnection.open(server.port)
  t.after(async () => {
    redis.close()
    await server.stop()
  })
  if (!String(await redis.call(['INFO', 'server'])).includes('redis_version:7.0.'))
    return t.skip('other versions of Redis word some errors differently')
  assert.deepEqual(await scriptDifferences(redis, new Prng(1), 3_000), [])
})
