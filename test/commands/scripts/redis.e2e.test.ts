import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Prng } from '../../../src/lib/prng.ts'
import { randomParse } from '../../fuzz/script-families.ts'
import { RealRedis, RedisConnection } from '../redis/real-redis.ts'
import { scriptCases } from './cases.ts'
import { ScriptedNode } from './harness.ts'

it('scripts reply as they do in redis-server', async t => {
  const server = await RealRedis.start()
  if (server === null) return t.skip('redis-server is not installed')
  const redis = await RedisConnection.open(server.port)
  t.after(async () => {
    redis.close()
    await server.stop()
  })
  const node = new ScriptedNode()
  for (const words of scriptCases) {
    await Promise.all([redis, node].map(each => each.call(['FLUSHALL'])))
    assert.deepEqual(await node.call(words), await redis.call(words), words.join(' '))
  }
  const random = new Prng(1)
  for (let i = 0; i < 3_000; i++) {
    const words = randomParse(random)
    assert.deepEqual(await node.call(words), await redis.call(words), JSON.stringify(words))
  }
})
