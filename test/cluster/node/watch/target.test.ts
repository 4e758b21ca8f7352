import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { cursorText, parseCursor } from '../../../../src/base/api/watch-cursor.ts'
import { cursorFrom, positionsUnder } from '../../../../src/cluster/node/watch/target.ts'

/** It is in shard 0 of 2, 1 of 4, and 3 of 8. */
const slot = 7_000

/** Returns the cursor that a watch keeps and its start positions, after two shards have doubled twice. */
function resumed(text: string, slot: number | null): string[] {
  const from = new Map(Object.entries(parseCursor(text)!).map(([shard, index]) => [Number(shard), index]))
  const cursor = cursorFrom(from, slot, { shardCount: 8, shardEpoch: 2 })
  return [cursor, positionsUnder(cursor, slot, 8)].map(cursorText)
}

describe('a cursor from before a doubling', () => {
  it('gives each shard the position of its ancestor', () => {
    assert.equal(resumed('0:5,1:9', null)[1], '0:5,1:5,2:5,3:5,4:9,5:9,6:9,7:9')
    assert.equal(resumed('0:1,1:2,2:3,3:4', null)[1], '0:1,1:1,2:2,3:2,4:3,5:3,6:4,7:4')
  })

  it('of one key keeps its number', () => {
    for (const text of ['0:5', '1:5', '3:5']) assert.deepEqual(resumed(text, slot), [text, '3:5'])
  })

  it('of all keys also serves one key', () => {
    assert.deepEqual(resumed('0:5,1:9', slot), ['0:5', '3:5'])
    assert.deepEqual(resumed('0:1,1:2,2:3,3:4', slot), ['1:2', '3:2'])
  })

  it('is rejected unless it fits a count that the cluster has had', () => {
    for (const text of ['0:1', '0:1,2:1', '0:1,1:1,2:1', '8:1'])
      assert.throws(() => resumed(text, null), { code: 'INVALID_ARGUMENT' }, text)
    for (const text of ['2:1', '1:1,3:1'])
      assert.throws(() => resumed(text, slot), { code: 'INVALID_ARGUMENT' }, text)
  })
})
