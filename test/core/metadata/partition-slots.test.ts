import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot, slotCount, slotOf, tagOfSlot } from '../../../src/base/api/slot.ts'
import { toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { StreamRecord } from '../../../src/core/metadata/metadata.ts'
import { chooseSlots, partitionKey } from '../../../src/core/metadata/partition-slots.ts'

const shardCount = 64
const leaders = ['node1', 'node2', 'node3']
const leaderOf = (shard: number) => leaders[Math.floor(shard / 7) % 3]!
const locate = (name: string, partitions: number, streams: readonly StreamRecord[] = []) =>
  chooseSlots(name, partitions, { shardCount, leaderOf, streams, random: new Prng(1) })
const shardsOf = (slots: readonly number[]) => slots.map(slot => shardOfSlot(slot, shardCount))
const streamOf = (name: string, slots: readonly number[]): StreamRecord => ({
  name,
  id: 1,
  partitions: slots.length,
  slots,
  retentionMs: null,
  retentionBytes: null,
  createdMs: 0,
  nonce: 0,
})
/** Returns the difference between the highest and the lowest count. */
const unevenness = (all: readonly unknown[], of: readonly unknown[]) => {
  const counts = of.map(each => all.filter(other => other === each).length)
  return Math.max(...counts) - Math.min(...counts)
}

describe('partitions of a new stream', () => {
  for (const partitions of [2, 8, 64, 200])
    it(`are spread evenly over shards and leaders when there are ${partitions}`, () => {
      for (const name of ['orders', 'audit', 'größe']) {
        const shards = shardsOf(locate(name, partitions)!)
        assert.equal(new Set(shards).size, Math.min(partitions, shardCount))
        assert.ok(unevenness(shards, [...Array(shardCount).keys()]) <= 1)
        if (partitions < shardCount) assert.ok(unevenness(shards.map(leaderOf), leaders) <= 1)
      }
    })

  it('use the default slots of their names if that is equally balanced', () => {
    const slots = locate('orders', 8)!
    const natural = slots.filter((slot, i) => slot === slotOf(partitionKey({ name: 'orders' }, i)))
    assert.ok(natural.length >= 2, `${natural.length}`)
    assert.deepEqual(locate('one', 1), [slotOf(partitionKey({ name: 'one' }, 0))])
  })

  it('avoid shards that already hold many partitions', () => {
    const first = streamOf('first', locate('first', 32)!)
    const second = locate('second', 32, [first])!
    assert.ok(new Set([...shardsOf(first.slots!), ...shardsOf(second)]).size > 50)
  })

  it('share the slot of the hash tag in the stream name', () => {
    assert.equal(locate('orders{u1}', 8), null)
  })
})

describe('the key of a partition', () => {
  it('is in the slot that the catalog assigns, or else in the slot of its name', () => {
    for (const slot of [0, 1, 4_711, slotCount - 1]) {
      const key = partitionKey({ name: 'a{b', slots: [5, slot] }, 1)
      assert.equal(slotOf(key), slot)
      assert.equal(toUtf8(key), `{${tagOfSlot(slot)}}a{b/1`)
    }
    assert.equal(toUtf8(partitionKey({ name: 'orders' }, 3)), 'orders/3')
  })
})
