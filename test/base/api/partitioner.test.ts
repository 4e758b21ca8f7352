import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  murmur2,
  parsePartitioner,
  partitionerField,
  partitionOfKey,
} from '../../../src/base/api/streams/partitioner.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { checkedPartitioner } from '../../../src/core/metadata/streams.ts'

test('murmur2 returns the hashes of Kafka for every length of the tail', () => {
  const hashes = {
    '21': -973932308,
    abc: 479470107,
    foobar: -790332482,
    'a-little-bit-long-string': -985981536,
    '': 275646681,
  }
  for (const [key, hash] of Object.entries(hashes)) assert.equal(murmur2(fromUtf8(key)), hash, key)
})

test("a key's partition follows the stream's partitioner, and murmur2 drops the sign bit", () => {
  const key = fromUtf8('21')
  assert.equal(
    partitionOfKey(() => 17n, key, { partitions: 7 }),
    3,
  )
  assert.equal(
    partitionOfKey(() => 17n, key, { partitions: 1000, partitioner: 'murmur2' }),
    340,
  )
})

test('a stream that records no partitioner has xxhash64, and an unknown one is rejected', () => {
  assert.equal(parsePartitioner(), 'xxhash64')
  assert.deepEqual(checkedPartitioner('xxhash64'), { partitioner: 'xxhash64' })
  assert.deepEqual(partitionerField('xxhash64'), {})
  assert.deepEqual(partitionerField('murmur2'), { partitioner: 'murmur2' })
  assert.throws(() => parsePartitioner('crc32'), /does not know/)
  assert.throws(() => checkedPartitioner('crc32'), /expected xxhash64 or murmur2/)
})
