import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { crc32 as zlib } from 'node:zlib'
import fc from 'fast-check'
import { toLatin1 } from '../../../src/base/lib/bytes.ts'
import { crc32, crc32Combined, crc32OfView, crc32Short, rowChecksum } from '../../../src/base/lib/crc.ts'

describe('CRC-32', () => {
  const bytes = fc.uint8Array({ maxLength: 300 })
  const seeds = fc.nat(0xffff_ffff)

  it('matches the standard, and is the seed for empty input', () => {
    assert.equal(crc32(Buffer.from('123456789')), 0xcbf43926)
    assert.equal(crc32(new Uint8Array(0), 7), 7)
  })

  it('of a short range matches zlib', () =>
    fc.assert(
      fc.property(bytes, fc.nat(300), fc.nat(300), seeds, (all, from, to, seed) => {
        const part = all.subarray(from, Math.max(from, to))
        assert.equal(
          crc32Short(all, from, from + part.length, seed),
          part.length === 0 ? seed : zlib(part, seed),
        )
      }),
    ))

  it('of a range of a DataView matches zlib, for every length and alignment', () => {
    const bytes = Uint8Array.from({ length: 340 }, (_, i) => i * 151).subarray(3)
    const view = new DataView(bytes.buffer, bytes.byteOffset)
    for (let from = 0; from < 4; from++)
      for (let to = from + 1; to <= bytes.length; to++)
        assert.equal(crc32OfView(view, from, to, 0xfedc_ba98), zlib(bytes.subarray(from, to), 0xfedc_ba98))
  })

  it('of a row treats each character of its key as a byte', () =>
    fc.assert(
      fc.property(bytes, bytes, (key, value) => {
        assert.equal(rowChecksum(toLatin1(key), value), crc32(Buffer.concat([key, value]), key.length))
      }),
    ))

  it('of two parts combines into that of their concatenation', () =>
    fc.assert(
      fc.property(bytes, bytes, seeds, (first, second, seed) => {
        const started = crc32(first, seed)
        assert.equal(crc32Combined(started, crc32(second), second.length), crc32(second, started))
      }),
    ))

  it('is combined correctly for every length, on first and repeated use', () => {
    for (const length of [0, 1, 2, 3, 127, 4_095, 4_096, 4_097, 65_537, 1_048_576, 1, 4_095]) {
      const second = Buffer.alloc(length, 'x')
      for (const first of [0, 1, 0x8000_0000, 0xffff_ffff])
        assert.equal(crc32Combined(first, crc32(second), length), crc32(second, first), `${length} bytes`)
    }
  })
})
