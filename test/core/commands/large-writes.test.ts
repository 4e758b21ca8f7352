import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { Shard } from './shard.ts'

const key = fromUtf8('k')
const mebibyte = new Uint8Array(2 ** 20)
const repeated = <Item>(count: number, item: Item) => new Array<Item>(count).fill(item)

describe('the limits of feature level 5', () => {
  it('apply to the replies of an entry only from that level on', () => {
    const shard = new Shard()
    shard.call('SET', 'k', mebibyte)
    const kindOf = (level: number, count: number) => {
      const gets = repeated(count, { command: 'GET', args: [key] })
      return [gets, [{ command: 'MGET', args: repeated(count, key) }]].map(
        operations =>
          shard.apply(encodeEnvelope({ timestampMs: shard.nowMs, session: null, operations, level })).kind,
      )
    }
    assert.deepEqual(kindOf(4, 9), ['rejected', 'rejected'])
    assert.deepEqual(kindOf(5, 64), ['replies', 'replies'])
    assert.deepEqual(kindOf(5, 66), ['rejected', 'rejected'])
  })
})
