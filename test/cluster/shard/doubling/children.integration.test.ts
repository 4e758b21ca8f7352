import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { describe, it } from 'node:test'
import { childLimits } from '../../../../src/cluster/shard/doubling/children.ts'
import { openEnvironment, rowSalt, rowsName } from '../../../../src/storage/state/lmdb/lmdb-env.ts'
import { BlockAppender } from '../../../../src/storage/state/lmdb/row-blocks.ts'
import { packedBytes, packRow, RowDigest } from '../../../../src/storage/state/row-codec.ts'
import { ChunkCursor, openHandle } from '../../../../src/storage/state/row-ranges.ts'
import { temporaryDirectory } from '../../../support/cluster-node.ts'

describe('an increment of a doubling', () => {
  it('reads few rows from the disk beyond those that it copies', async t => {
    const directory = temporaryDirectory()
    const root = openEnvironment(directory, 1, false, true)
    t.after(async () => {
      await root.close()
      rmSync(directory, { recursive: true, force: true })
    })
    const keys = Array.from({ length: 2_000 }, (_, i) => `k${10_000 + i}`)
    const value = new Uint8Array(10)
    const block = Buffer.alloc(keys.length * packedBytes(keys[0]!, value))
    keys.reduce((position, key) => packRow(block, position, key, value), 0)
    root.transactionSync(() =>
      new BlockAppender(root, rowsName(1, 1)).append(block, rowSalt(1, 1), new RowDigest(), Error),
    )
    let rowsRead = 0
    const cursor = new ChunkCursor(openHandle(root, 1, 1), 'k', 'l', (_from, _to, rowsMax, read) => {
      rowsRead += rowsMax
      read()
    })
    // The scan also reads the row at which it stops.
    for (let i = 0; i <= childLimits.stepRows; i++) assert.notEqual(cursor.next(), null)
    assert.ok(rowsRead < 1.1 * childLimits.stepRows, `${rowsRead} rows`)
  })
})
