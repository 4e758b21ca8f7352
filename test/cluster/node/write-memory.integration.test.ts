import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Redis } from 'ioredis'
import { connect } from '../../../src/client/entry.ts'
import { startCluster } from '../../../src/testing.ts'
import { setLimits } from '../../support/limits/shrink.ts'

it('the limits on one write grow with the memory that the members report', async t => {
  const settings = { memory: '1GiB', replication_factor: '1' }
  const cluster = await startCluster({ nodes: 2, shardCount: 4, settings })
  const redis = new Redis(`redis://${cluster.addresses[0]}`)
  const client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
  t.after(async () => {
    redis.disconnect()
    await client.close()
    await cluster.stop()
  })
  const value = 'x'.repeat(100_000)
  await redis.mset('{a}page', value, '{b}page', value)
  await redis.rpush('{a}list', value)
  const least = ['commandLimits.changedBytesMax', 'largestLimits.movedBytesMax', 'readLimits.movedBytesMax']
  t.after(setLimits(new Map(least.map(name => [`core/keyspace/limits:${name}`, 50_000]))))
  // The tags {a} and {b} are in different shards.
  const edit = "for _, key in ipairs(KEYS) do redis.call('setbit', key, 0, 1) end return 1"
  for (const other of ['{a}page', '{b}page']) {
    const replies = await redis
      .multi()
      .sort('{a}list', 'ALPHA', 'STORE', '{a}sorted')
      .expire(other, 900)
      .exec()
    assert.deepEqual(replies!.flat(), [null, 1, null, 1])
    assert.equal(await redis.del('{a}sorted'), 1)
    assert.equal(await redis.eval(edit, 2, '{a}page', other), 1)
  }
  assert.equal(await redis.expire('{a}page', 800), 1)
  assert.deepEqual(await client.stale.sortRo('{a}list', { alpha: true }), [value])
})
