import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { equalBytes, fromLatin1, toUpperName } from '../../../src/base/lib/bytes.ts'

const options = { seed: 1, numRuns: 2_000 }
const latin1 = fc.string({
  unit: fc.constantFrom('a', 'A', 'z', '{', '`', '\0', '\xdf', '\xff'),
  maxLength: 80,
})

describe('bytes', () => {
  it('converts only ASCII letters of a name to upper case, whatever was converted before', () => {
    const property = fc.property(latin1, text => {
      const expected = text.replace(/[a-z]/g, letter => letter.toUpperCase())
      for (let i = 0; i < 2; i++) assert.equal(toUpperName(fromLatin1(text)), expected)
    })
    fc.assert(property, options)
  })

  it('compares short and long arrays by their contents', () => {
    for (const length of [0, 1, 64, 65]) {
      const bytes = new Uint8Array(length).fill(7)
      assert.ok(equalBytes(bytes, Buffer.from(bytes)))
      assert.ok(!equalBytes(bytes, new Uint8Array(length + 1).fill(7)))
      for (let at = 0; at < length; at++) assert.ok(!equalBytes(bytes, bytes.with(at, 8)))
    }
  })
})
