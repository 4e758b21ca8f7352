import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Arena } from '../../../src/base/lib/arena.ts'

describe('arena', () => {
  it('returns zeroed bytes of the requested length, never the same ones twice', () => {
    const arena = new Arena()
    const lengths = [
      0,
      1,
      64,
      65,
      1024,
      1025,
      9000,
      ...Array.from({ length: 500 }, (_, i) => (i * 37) % 1200),
    ]
    const taken = lengths.map((length, i) => {
      const bytes = arena.take(length)
      assert.equal(bytes.byteLength, length)
      assert.ok(bytes.every(byte => byte === 0))
      return bytes.fill(i % 251)
    })
    for (const [i, bytes] of taken.entries()) assert.ok(bytes.every(byte => byte === i % 251))
  })

  it('copies a range of bytes at any offset in their buffer', () => {
    const arena = new Arena()
    const source = Uint8Array.from({ length: 3000 }, (_, i) => i % 251).subarray(7)
    const lengths = [0, 1, 64, 65, 1024, 1025, source.length - 3]
    const expected = lengths.map(length => source.slice(3, 3 + length))
    const copies = lengths.map(length => arena.copy(source, 3, 3 + length))
    source.fill(0)
    assert.deepEqual(copies, expected)
  })

  it('gives a large allocation its own array', () => {
    const arena = new Arena()
    arena.take(10)
    assert.equal(arena.take(5000).buffer.byteLength, 5000)
    assert.ok(arena.take(10).buffer.byteLength <= 8192)
  })
})
