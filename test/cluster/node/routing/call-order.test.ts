import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardCountMax } from '../../../../src/base/api/slot.ts'
import { CallOrder } from '../../../../src/cluster/node/routing/call-order.ts'

/** Whether each promise has settled. Null means that there is nothing to wait for. */
async function settled(...promises: readonly (Promise<void> | null)[]): Promise<boolean[]> {
  const seen = promises.map(promise => promise === null)
  for (const [i, promise] of promises.entries())
    void promise?.then(() => {
      seen[i] = true
    })
  await new Promise<void>(resolve => setImmediate(resolve))
  return seen
}

/** The number of shards that are tracked, which is zero when no call is in flight. */
function remembered(order: CallOrder): number {
  const { queues } = order as unknown as { readonly queues: { get(shard: number): unknown } }
  return Array.from({ length: shardCountMax }, (_, shard) => queues.get(shard)).filter(Boolean).length
}

/** The kinds of call: a write to a locally led shard, and any other call. */
const write = 1
const other = null

describe('the call order of a stream', () => {
  it('starts the first call of a shard at once', () => {
    assert.equal(new CallOrder().enter(1, other).previous, null)
  })

  it('runs calls of different shards concurrently', () => {
    const order = new CallOrder()
    order.enter(1, other)
    assert.equal(order.enter(2, other).previous, null)
  })

  it('keeps the queues of many shards apart, in whatever order they end', () => {
    const order = new CallOrder()
    const shards = [3, 67, 131, 4_035, 4]
    const turns = shards.map(shard => order.enter(shard, other))
    for (const [ended, at] of [1, 3, 0, 4, 2].entries()) {
      assert.equal(turns[at]!.previous, null)
      const behind = order.enter(shards[at]!, other)
      assert.notEqual(behind.previous, null)
      turns[at]!.leave()
      behind.leave()
      assert.equal(remembered(order), shards.length - ended - 1)
    }
  })

  it('holds a call until the one before it on its shard is settled', async () => {
    const order = new CallOrder()
    const first = order.enter(1, other)
    const second = order.enter(1, other)
    assert.deepEqual(await settled(second.previous), [false])
    first.leave()
    assert.deepEqual(await settled(second.previous), [true])
  })

  it('holds a call until all earlier ones are settled, even if they settle out of order', async () => {
    const order = new CallOrder()
    const first = order.enter(1, write)
    const second = order.enter(1, write)
    const third = order.enter(1, other)
    second.leave()
    assert.deepEqual(await settled(third.previous), [false])
    first.leave()
    assert.deepEqual(await settled(third.previous), [true])
  })

  it('pipelines writes to a locally led shard', () => {
    const order = new CallOrder()
    order.enter(1, write)
    assert.equal(order.enter(1, write).previous, null)
    assert.equal(order.enter(1, write).previous, null)
  })

  it('holds a read until the writes before it are settled', async () => {
    const order = new CallOrder()
    const before = order.enter(1, write)
    const read = order.enter(1, other)
    assert.deepEqual(await settled(read.previous), [false])
    before.leave()
    assert.deepEqual(await settled(read.previous), [true])
  })

  it('holds a write behind one from an earlier leadership, which may still be lost and retried', async () => {
    const order = new CallOrder()
    const earlier = order.enter(1, 1)
    const { previous } = order.enter(1, 2)
    assert.deepEqual(await settled(previous), [false])
    earlier.leave()
    assert.deepEqual(await settled(previous), [true])
  })

  it('runs reads concurrently, after the writes before them', async () => {
    const order = new CallOrder()
    const first = order.enter(1, write)
    const reads = [order.enter(1, other, true), order.enter(1, other, true)]
    assert.deepEqual(await settled(...reads.map(read => read.previous)), [false, false])
    first.leave()
    assert.deepEqual(await settled(...reads.map(read => read.previous)), [true, true])
    assert.equal(order.enter(1, other, true).previous, null)
    assert.deepEqual(await settled(order.enter(1, write).previous), [false])
  })

  it('holds reads behind one that is retried', async () => {
    const order = new CallOrder()
    const first = order.enter(1, other, true)
    void first.retry()
    const second = order.enter(1, other, true)
    assert.deepEqual(await settled(second.previous), [false])
    first.leave()
    assert.deepEqual(await settled(second.previous), [true])
  })

  it('holds a write until an earlier read is settled, because the read must not see it', async () => {
    const order = new CallOrder()
    const read = order.enter(1, other)
    const after = order.enter(1, write)
    assert.deepEqual(await settled(after.previous), [false])
    read.leave()
    assert.deepEqual(await settled(after.previous), [true])
  })

  it('lets no call overtake a waiting write', async () => {
    const order = new CallOrder()
    const read = order.enter(1, other)
    const waiting = order.enter(1, write)
    read.leave()
    await settled(waiting.previous)
    assert.notEqual(order.enter(1, write).previous, null)
  })

  it('lets no call overtake one that is retried', async () => {
    const order = new CallOrder()
    const first = order.enter(1, write)
    void first.retry()
    const second = order.enter(1, write)
    assert.equal(order.enter(2, write).previous, null, 'another shard has nothing to do with it')
    assert.deepEqual(await settled(second.previous), [false])
    first.leave()
    assert.deepEqual(await settled(second.previous), [true])
  })

  it('retries a call only after all earlier ones', async () => {
    const order = new CallOrder()
    const first = order.enter(1, write)
    const second = order.enter(1, write)
    const before = second.retry()
    assert.deepEqual(await settled(before), [false])
    first.leave()
    assert.deepEqual(await settled(before), [true])
  })

  it('pipelines writes again once the blocking call is settled', () => {
    const order = new CallOrder()
    const first = order.enter(1, write)
    void first.retry()
    void first.retry()
    const second = order.enter(1, write)
    first.leave()
    second.leave()
    assert.equal(order.enter(1, write).previous, null)
  })

  it('forgets a shard when all its calls are settled', async () => {
    const order = new CallOrder()
    const first = order.enter(1, write)
    const second = order.enter(1, write)
    first.leave()
    await settled()
    assert.equal(remembered(order), 1)
    second.leave()
    await settled()
    assert.equal(remembered(order), 0)
    assert.equal(order.enter(1, other).previous, null)
  })

  it('keeps tracking a call in flight when a later one settles first', async () => {
    const order = new CallOrder()
    const first = order.enter(1, write)
    const second = order.enter(1, write)
    second.leave()
    await settled()
    const third = order.enter(1, other)
    assert.deepEqual(await settled(third.previous), [false])
    first.leave()
    assert.deepEqual(await settled(third.previous), [true])
    third.leave()
    await settled()
    assert.equal(remembered(order), 0)
  })
})
