import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { array, bulk } from '../../../src/wire/resp/values.ts'
import { RespWriter } from '../../../src/wire/resp/writer.ts'
import { joinSmall, referencedBytesMin, sizeOf } from '../../../src/wire/shared/response-parts.ts'

const writerOf = (values: readonly Buffer[]) => new RespWriter(2).value(array(values.map(bulk)))
const sentFor = (values: readonly Buffer[]) => joinSmall([writerOf(values).finishParts()].flat())

describe('a reply with large values', () => {
  it('has the same bytes, whole or in parts', () => {
    const random = new Prng(1)
    const sizes = [0, 5, referencedBytesMin - 1, referencedBytesMin, 2 * referencedBytesMin]
    for (let round = 0; round < 100; round++) {
      const values = Array.from({ length: random.below(6) }, (_, i) =>
        Buffer.alloc(1 + sizes[random.below(sizes.length)]!, `ab${i}`).subarray(1),
      )
      const expected = Buffer.from(
        `*${values.length}\r\n${values.map(value => `$${value.length}\r\n${value}\r\n`).join('')}`,
      )
      assert.ok(writerOf(values).finish().equals(expected))
      assert.ok(Buffer.concat(sentFor(values)).equals(expected))
      assert.equal(sizeOf(writerOf(values).finishParts()), expected.length)
    }
  })

  it('does not copy them', () => {
    const value = Buffer.alloc(referencedBytesMin)
    assert.equal(sentFor([value, value]).filter(({ buffer }) => buffer === value.buffer).length, 2)
  })

  it('does not keep a much larger buffer', () => {
    const value = Buffer.alloc(3 * referencedBytesMin).subarray(0, referencedBytesMin)
    assert.ok(sentFor([value]).every(({ buffer }) => buffer !== value.buffer))
  })
})
