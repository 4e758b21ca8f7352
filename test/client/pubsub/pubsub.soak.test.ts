import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { connect } from '../../../src/client/entry.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { Cluster, eventually, fastFlags } from '../../support/cluster-harness.ts'

const timeoutMs = 60_000

describe('pub/sub on real nodes', () => {
  it('counts the subscribers of all nodes, and loses no popped element when a leader is killed', async () => {
    await Cluster.with({ shardCount: 2, flags: fastFlags }, async cluster => {
      const client = await connect({ addresses: cluster.nodes.map(node => node.address), timeout: timeoutMs })
      const victim = await cluster.busiestLeader()
      const survivor = cluster.nodes.find(node => node !== victim)!
      const redis = await RedisConnection.open(Number(survivor.address.split(':')[1]))
      const call = (line: string) => redis.call(line.split(' '))
      try {
        // A client picks nodes round-robin, so each node gets one of these.
        let reconnects = 0
        const received: string[] = []
        const subscriptions = [1, 2, 3].map(() =>
          client.subscribe('news', { onReconnect: () => reconnects++ }),
        )
        await Promise.all(subscriptions.map(each => each.ready()))
        const listening = subscriptions.map(async subscription => {
          for await (const { message } of subscription) received.push(message)
        })
        assert.deepEqual(await call('PUBSUB NUMSUB news'), ['news', 3])
        assert.equal(await call('PUBLISH news before'), 3)
        await eventually('the message arrives', timeoutMs, () => received.length === 3)

        const keys = ['a', 'b', 'c']
        const popped: number[] = []
        const stop = new AbortController()
        const workers = [keys, keys, ['a'], ['b']].map(async own => {
          for (;;) popped.push(Number((await client.blpop(own, { signal: stop.signal }))!.value))
        })
        const ended = workers.map(each => assert.rejects(each, { code: 'ABORTED', outcome: 'refused' }))
        const numbers = [...Array(300).keys()]
        await Promise.all(numbers.slice(0, 250).map(i => client.rpush(keys[i % 3]!, i)))
        await victim.kill()
        await Promise.all(numbers.slice(250).map(i => client.rpush(keys[i % 3]!, i)))
        await eventually('all elements are popped', timeoutMs, () => popped.length >= numbers.length)
        stop.abort()
        await Promise.all(ended)
        assert.deepEqual(
          popped.sort((a, b) => a - b),
          numbers,
        )

        await eventually('the subscription moves', timeoutMs, () => reconnects === 1)
        assert.deepEqual(await call('PUBSUB NUMSUB news'), ['news', 3])
        assert.equal(await call('PUBLISH news after'), 3)
        await eventually('the message arrives', timeoutMs, () => received.length === 6)
        await client.close()
        await Promise.all(listening)
      } finally {
        redis.close()
        await client.destroy()
      }
    })
  })
})
