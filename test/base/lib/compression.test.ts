import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import snappy from 'snappyjs'
import xxhash from 'xxhash-wasm'
import { Malformed } from '../../../src/base/lib/byte-reader.ts'
import { compress, decompress, inspect } from '../../../src/base/lib/compression/codecs.ts'
import { DecompressedCache } from '../../../src/base/lib/compression/decompressed-cache.ts'
import { decoderLimits } from '../../../src/base/lib/compression/limits.ts'
import { xxh32 } from '../../../src/base/lib/compression/xxh32.ts'
import { runToEnd } from '../../../src/base/lib/pausable.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { setLimits } from '../../support/limits/shrink.ts'
import { compressedTexts, plainText } from './compressed-texts.ts'

const hex = (text: string) => Buffer.from(text.replaceAll(' ', ''), 'hex')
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

  it('pauses in LZ4 and Snappy, within a block and between empty ones', t => {
    t.after(setLimits(new Map([['base/lib/compression/limits:decoderLimits.incrementBytes', 64]])))
    const header = compress('snappy', Buffer.alloc(0))
    const repeated = (text: string) => hex(text.repeat(200))
    const cases = [
      ...compressedTexts.flatMap(([, codec, bytes]) =>
        codec === 'lz4' || codec === 'snappy' ? [[codec, bytes, plainText] as const] : [],
      ),
      ['lz4', repeated('04224d1860408200000000'), Buffer.alloc(0)],
      ['snappy', Buffer.concat([header, repeated('0000000100')]), Buffer.alloc(0)],
    ] as const
    for (const [codec, bytes, expected] of cases) {
      const work = inspect(codec, bytes, 1 << 20)
      let [next, pauses] = [work.next(), 0]
      for (; next.done !== true; pauses++) next = work.next()
      assert.ok(expected.equals(next.value!.output))
      // No element is divided, and one can be longer than an increment.
      assert.ok(pauses >= bytes.length / (4 * decoderLimits.incrementBytes), `${codec}: ${pauses} pauses`)
    }
  })

  it('decodes a damaged Snappy block only as the library does, which earlier releases use', () => {
    const random = new Prng(1)
    const valid = snappy.compress(Buffer.concat([random.bytes(70), plainText.subarray(0, 300)]))
    let accepted = 0
    for (let round = 0; round < 2_000; round++) {
      const damaged = Buffer.from(valid)
      damaged[random.below(damaged.length)] = random.below(256)
      let output: Uint8Array | null = null
      try {
        output = decompress('snappy', damaged, 1 << 20)
      } catch (error) {
        assert.ok(error instanceof Malformed)
      }
      if (output === null) continue
      assert.ok(snappy.uncompress(damaged).equals(output))
      accepted++
    }
    assert.ok(accepted > 100 && accepted < 2_000)
    const negativeDistance = Buffer.from('0300610700000080', 'hex')
    assert.ok(snappy.uncompress(negativeDistance).equals(decompress('snappy', negativeDistance, 3)!))
  })

  it('tells the forms that some Kafka clients cannot read', () => {
    const gzip = gzipSync('ab')
    const framed = compress('snappy', Buffer.from('ab'))
    const zstd = hex('28b52ffd 00 58 110000 6162')
    const twice = (bytes: Buffer) => Buffer.concat([bytes, bytes])
    const cases = [
      ['gzip', gzip, true],
      ['gzip', twice(gzip), false],
      ['gzip', Buffer.concat([gzipSync(''), gzip]), false],
      ['gzip', Buffer.concat([gzip, Buffer.of(0), gzip.subarray(-8)]), false],
      ['snappy', framed, true],
      ['snappy', Buffer.from(framed).fill(0, 8, 16), false],
      ['zstd', zstd, true],
      ['zstd', twice(zstd), false],
      // Its window is 16 MiB.
      ['zstd', hex('28b52ffd 00 70 110000 6162'), false],
      // Two frames that fill their windows.
      ['zstd', twice(hex('28b52ffd 00 00 032000 61')), false],
      // The last match starts 9 bytes before the end.
      ['lz4', hex('04224d18604082 0a000000 10610100 506161616161 00000000'), false],
      ['lz4', hex('04224d18604082 00000080 02000080 6162 00000000'), false],
      ['lz4', plainLz4, true],
      ['lz4', twice(plainLz4), false],
      ['lz4', linkedLz4, false],
    ] as const
    for (const [codec, bytes, expected] of cases)
      assert.equal(
        runToEnd(inspect(codec, bytes, 1 << 20))!.portable,
        expected ? bytes : null,
        Buffer.from(bytes).toString('hex'),
      )
  })

  it('keeps a zstd frame that is longer than its window, with a window that holds it', () => {
    // Three blocks of 1 KiB, in a window of 1 KiB.
    const frameOf = (window: string) => hex(`28b52ffd 00 ${window} 022000 61 022000 61 032000 61`)
    const sent = frameOf('00')
    const { output, portable } = runToEnd(inspect('zstd', sent, 1 << 20))!
    assert.deepEqual([output, portable, sent], [Buffer.alloc(3_072, 'a'), frameOf('10'), frameOf('00')])
  })

  for (const [name, codec, bytes, length] of [
    ['an LZ4 block that ends with a match', 'lz4', '04224d18604082 05000000 1061010000 00000000', 5],
    ['the reserved flag of LZ4', 'lz4', '04224d186240f0 02000080 6162 00000000', 2],
    ['a Snappy copy from 2 GiB away', 'snappy', '0300610700000080', 3],
    ['a zstd block that exceeds its window', 'zstd', '28b52ffd 00 00 034000 61', 2_048],
    ['a zstd window of 256 MiB', 'zstd', '28b52ffd 00 90 110000 6162', 2],
  ] as const)
    it(`rejects ${name} from a producer, and reads it if an earlier release has stored it`, () => {
      assert.throws(() => runToEnd(inspect(codec, hex(bytes), 1 << 20)), Malformed)
      assert.equal(decompress(codec, hex(bytes), 1 << 20)!.length, length)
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
