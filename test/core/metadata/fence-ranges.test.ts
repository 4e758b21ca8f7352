import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot, slotCount } from '../../../src/base/api/slot.ts'
import { featureLevels } from '../../../src/base/feature-levels.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import {
  hasRanges,
  keepsPartitions,
  markedSlots,
  partitionsOfRanges,
  rangeCountOf,
  rangeStarts,
} from '../../../src/core/metadata/fence-ranges.ts'

const level = featureLevels.fenceRanges
const counts = [1, 2, 4, 8, 16, 64, 128]

/** The slots of a stream that has gained a partition in every shard, after `others` in any shards. */
function spreadSlots(random: Prng, shardCount: number, others: number): number[] {
  const width = slotCount / shardCount
  const slots = Array.from({ length: others }, () => random.below(slotCount))
  return [...slots, ...rangeStarts(shardCount).map(from => from + random.below(width))]
}

describe('the ranges of a fence', () => {
  it('stay when its stream gains partitions', () => {
    const slots = [...rangeStarts(64), ...spreadSlots(new Prng(1), 256, 0)]
    assert.equal(rangeCountOf(slots, 8), 64)
    assert.deepEqual(partitionsOfRanges(slots, 64), [...Array(64).keys()])
  })

  it('are the shards in a stream without the mark, and stay so in a copy with at most as many shards', () => {
    const random = new Prng(1)
    for (const shardCount of counts)
      for (const others of [0, 3, 300]) {
        const slots = spreadSlots(random, shardCount, others)
        assert.deepEqual([hasRanges(slots), rangeCountOf(slots, shardCount)], [false, shardCount])
        const firstIn = (shard: number) => slots.findIndex(slot => shardOfSlot(slot, shardCount) === shard)
        const marked = markedSlots(slots, shardCount)
        assert.deepEqual(
          partitionsOfRanges(marked, rangeCountOf(marked, 1)),
          [...Array(shardCount).keys()].map(firstIn),
        )
        for (const count of counts) {
          const copy = { slots: marked, shardCount: count }
          assert.equal(keepsPartitions(marked, { ...copy, level }), count <= shardCount)
          assert.equal(keepsPartitions(marked, { ...copy, level: level - 1 }), count === shardCount)
        }
      }
  })

  it('differ in a copy whose partitions are in other ranges', () => {
    const slots = rangeStarts(8)
    assert.ok(!keepsPartitions(slots, { slots: slots.toReversed(), shardCount: 8, level }))
  })
})
