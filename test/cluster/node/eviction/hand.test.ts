import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { hashOfName } from '../../../../src/base/lib/hashes.ts'
import { Hand } from '../../../../src/cluster/node/eviction/hand.ts'
import { Recency } from '../../../../src/cluster/node/eviction/recency.ts'
import { Shard } from '../../../core/commands/shard.ts'

for (const policy of ['allkeys-lru', 'volatile-lru'] as const)
  describe(`the hand of ${policy}`, () => {
    it('finds the keys beside a busy stream, and then reports that nothing is left', () => {
      const shard = Object.assign(new Shard(), { level: 10 })
      shard.call('XADD', 'stream', '*', 'a', '1')
      shard.call('EXPIRE', 'stream', '9')
      shard.call('SET', 'value', '1', 'EX', '10')
      const recency = new Recency(0)
      recency.fit(256, 256)
      recency.use(hashOfName('value'), 100)
      const hand = new Hand(policy, recency)
      const view = { rows: shard.rows, flushedBefore: 0, isLocked: () => false, bytesOfKey: () => 1 }
      const lap = (nowMs: number) => {
        recency.use(hashOfName('stream'), nowMs)
        return [hand.advance(view, 100).names, hand.state]
      }
      assert.deepEqual(lap(200), [[], 'moving'])
      assert.deepEqual(lap(300), [['value'], 'moving'])
      shard.call('DEL', 'value')
      assert.deepEqual(lap(400), [[], 'empty'])
    })
  })
