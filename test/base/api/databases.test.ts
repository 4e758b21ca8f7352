import assert from 'node:assert/strict'
import { test } from 'node:test'
import { shardOfDatabase, singleShardDatabases, slotOfDatabase } from '../../../src/base/api/databases.ts'
import { shardCountMax, shardOfSlot } from '../../../src/base/api/slot.ts'

test('a database starts in the shard of its number, and each doubling moves it to a child of its shard', () => {
  for (let first = 1; first <= shardCountMax; first *= 2)
    for (const database of singleShardDatabases) {
      assert.equal(shardOfSlot(slotOfDatabase(database, first), first), database % first)
      for (let doublings = 1; first << doublings <= shardCountMax; doublings++)
        assert.equal(
          shardOfDatabase(database, { shardCount: first << doublings, shardEpoch: doublings }) >> 1,
          shardOfDatabase(database, { shardCount: first << (doublings - 1), shardEpoch: doublings - 1 }),
        )
    }
})

test('doublings spread the databases over as many shards as a new cluster of that size uses', () => {
  for (const first of [1, 2, 4, 8])
    for (let doublings = 0; doublings <= 5; doublings++) {
      const count = first << doublings
      const shards = new Set(
        singleShardDatabases.map(each => shardOfDatabase(each, { shardCount: count, shardEpoch: doublings })),
      )
      assert.equal(shards.size, Math.min(count, singleShardDatabases.length))
    }
})
