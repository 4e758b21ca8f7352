import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { CallOrder, publishInOrder } from '../../../../src/cluster/node/routing/call-order.ts'

describe('the messages of a client', () => {
  function client(signal?: AbortSignal) {
    const order = new CallOrder()
    const published: string[] = []
    const publish = (text: string) =>
      publishInOrder({ order, ...(signal && { signal }) }, () => {
        published.push(text)
        // The subscribers are never counted.
        return new Promise<never>(() => {})
      })
    return { order, published, publish }
  }

  it('leave at once if no call is in flight', () => {
    const { published, publish } = client()
    void publish('a')
    void publish('b')
    assert.deepEqual(published, ['a', 'b'])
  })

  it('wait for the earlier calls in every shard, keep their order, and hold up no later call', async () => {
    const { order, published, publish } = client()
    const first = [1, 2].map(shard => order.enter(shard, null))
    void publish('a')
    const second = order.enter(3, null)
    void publish('b')
    const third = order.enter(4, null)
    assert.deepEqual([second.previous, third.previous], [null, null])
    for (const ticket of [second, first[1]!]) ticket.leave()
    await setImmediate()
    assert.deepEqual(published, [])
    first[0]!.leave()
    await setImmediate()
    assert.deepEqual(published, ['a', 'b'])
  })

  it('wait for an earlier script, which may publish too', async () => {
    const { order, published, publish } = client()
    const script = order.enterPublish()
    void publish('a')
    await setImmediate()
    assert.deepEqual(published, [])
    script.leave()
    await setImmediate()
    assert.deepEqual(published, ['a'])
  })

  it('are dropped like the writes before them if the client has gone', async () => {
    const caller = new AbortController()
    const { order, published, publish } = client(caller.signal)
    const ticket = order.enter(1, null)
    const publishing = publish('a')
    caller.abort()
    ticket.leave()
    await assert.rejects(publishing, { code: 'NOT_READY' })
    assert.deepEqual(published, [])
  })
})
