import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromLatin1 } from '../../../src/base/lib/bytes.ts'
import { RowMemory } from '../../../src/storage/state/row-memory.ts'

describe('RowMemory', () => {
  it('visits a bounded number of rows per byte written when nearly all rows have been removed', () => {
    const memory = new RowMemory()
    const key = fromLatin1('key')
    const value = new Uint8Array(1_000)
    const writes = 20_000
    let visited = 0
    for (let i = 0; i < writes; i++) {
      const { bytes, count } = memory
      memory.remove(memory.add(key, key.length, 0, value))
      if (memory.bytes !== bytes) visited += count
    }
    assert.ok(visited < (writes * value.length) / 4, `${visited} rows were visited`)
  })
})
