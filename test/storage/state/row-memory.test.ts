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

  it('moves a large memtable rarely while it grows, but still drops its garbage', () => {
    const memory = new RowMemory()
    const mebibyte = 1024 * 1024
    const add = (i: number) => memory.add(fromLatin1(`${i}`.padEnd(8)), 8, 0, new Uint8Array(4_096).fill(i))
    const movedAt: number[] = []
    for (let i = 0; i < 7_000; i++) {
      const { bytes } = memory
      add(i)
      if (memory.bytes !== bytes) movedAt.push(i * 4_096)
    }
    assert.equal(movedAt.filter(bytes => bytes >= 4 * mebibyte).length, 1)
    for (let row = 1; row < 7_000; row++) memory.remove(row)
    for (let i = 0; i < 7_000; i++) memory.remove(add(i))
    assert.ok(memory.bytes.length < mebibyte, `${memory.bytes.length} bytes`)
    assert.deepEqual([memory.valueLength(0), memory.keyEnd(0) - memory.keyAt(0)], [4_096, 8])
  })
})
