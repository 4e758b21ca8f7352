import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { ByteColumn } from '../../../src/base/lib/byte-column.ts'
import { fromLatin1, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'

const lengths = [0, 1, 17, 138, 1023, 1024, 1025, 9000]

describe('a column of bytes', () => {
  it('returns the last value of each slot, and earlier views do not change', () => {
    const random = new Prng(1)
    const size = 16
    let column = new ByteColumn(size)
    const model = new Array<string | null>(size).fill(null)
    const views: [Uint8Array, string][] = []
    for (let step = 0; step < 2_000; step++) {
      const slot = random.below(size)
      const draw = random.next()
      const text = toLatin1(random.bytes(lengths[random.below(lengths.length)]!))
      model[slot] = draw < 0.9 ? text : null
      if (draw < 0.45) column.set(slot, fromLatin1(text))
      else if (draw < 0.9) column.setText(slot, text)
      else column.clear(slot)
      if (draw > 0.99) {
        const before = column
        column = new ByteColumn(size)
        for (let at = 0; at < size; at++) column.share(size - 1 - at, before, at)
        model.reverse()
      }
      const requested = random.below(size)
      const [bytes, expected] = [column.bytes(requested), model[requested]!]
      assert.equal(bytes && toLatin1(bytes), expected)
      assert.equal(column.length(requested), expected?.length ?? 0)
      if (bytes === null || bytes.length === 0) continue
      assert.equal(column.text(requested, 1), expected.slice(1))
      views.push([bytes, expected])
    }
    for (const [bytes, text] of views) assert.equal(toLatin1(bytes), text)
  })

  it('finds a text within one slot, not in the bytes after it', () => {
    const column = new ByteColumn(2)
    column.setText(0, 'k\xe9y')
    column.setText(1, 'more')
    const found = ['', '\xe9', '\xe9y', '\xe9ym', 'k'].filter(text => column.has(0, text, 1))
    assert.deepEqual(found, ['', '\xe9', '\xe9y'])
  })
})
