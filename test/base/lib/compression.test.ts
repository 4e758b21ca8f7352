import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import xxhash from 'xxhash-wasm'
import { Malformed } from '../../../src/base/lib/byte-reader.ts'
import { decompress, isPortable } from '../../../src/base/lib/compression/codecs.ts'
import { DecompressedCache } from '../../../src/base/lib/compression/decompressed-cache.ts'
import { xxh32 } from '../../../src/base/lib/compression/xxh32.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { compressedTexts, plainText } from './compressed-texts.ts'

const linkedLz4 = compressedTexts.find(([, codec]) => codec === 'lz4')![2]
/** One uncompressed block, `ab`, in a frame of independent blocks. */
const plainLz4 = Buffer.from('04224d1860408202000080616200000000', 'hex')

describe('decompression', () => {
  for (const [name, codec, bytes] of compressedTexts)
    it(`reads ${name} up to the limit, and rejects it if it is incomplete`, () => {
      assert.ok(plainText.equals(decompress(codec, bytes, plainText.length)!))
      assert.equal(decompress(codec, bytes, plainText.length - 1), null)
      assert.throws(() => decompress(codec, bytes.subarray(0, -5), 1 << 20), Malformed)
    })

  it("verifies the checksums of an LZ4 frame's header, blocks and content", () => {
    for (const at of [14, 25, linkedLz4.length - 1]) {
      const damaged = Buffer.from(linkedLz4).fill(linkedLz4[at]! ^ 1, at, at + 1)
      assert.throws(() => decompress('lz4', damaged, 1 << 20), Malformed, `byte ${at}`)
    }
  })

  it('tells the forms that some Kafka clients cannot read', () => {
    const gzip = gzipSync('ab')
    const twice = (bytes: Buffer) => Buffer.concat([bytes, bytes])
    const cases = [
      ['gzip', gzip, true],
      ['gzip', twice(gzip), false],
      ['lz4', plainLz4, true],
      ['lz4', twice(plainLz4), false],
      ['lz4', linkedLz4, false],
    ] as const
    for (const [codec, bytes, expected] of cases)
      assert.equal(isPortable(codec, bytes, decompress(codec, bytes, 1 << 20)!.length), expected)
  })
})

describe('XXH32', () => {
  it('agrees with the library', async () => {
    const { h32Raw } = await xxhash()
    const random = new Prng(1)
    for (let length = 0; length < 200; length++) {
      const bytes = random.bytes(length)
      assert.equal(xxh32(bytes), h32Raw(bytes))
    }
  })
})

describe('the cache of decompressed bytes', () => {
  it('is not misled by a checksum, and forgets the oldest entry', () => {
    const cache = new DecompressedCache(250_000)
    const output = new Uint8Array(100_000)
    for (const checksum of [1, 2, 3]) cache.put(checksum, Uint8Array.of(checksum), output)
    assert.equal(cache.take(1, Uint8Array.of(1)), undefined)
    assert.equal(cache.take(2, Uint8Array.of(9)), undefined)
    assert.equal(cache.take(3, Uint8Array.of(3)), output)
  })
})
