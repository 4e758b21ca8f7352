import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { type Bytes, emptyBytes, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { crc32 } from '../../../src/base/lib/crc.ts'
import { RecordBlock, recordHeaderBytes } from '../../../src/storage/log/record-block.ts'

describe('a block of records', () => {
  const data = fc.uint8Array({ maxLength: 40 })

  it('returns the added records, except skipped ones', () =>
    fc.assert(
      fc.property(data, fc.array(data, { maxLength: 20 }), fc.nat(20), (ahead, rest, skipped) => {
        const block = blockOf(ahead, rest)
        block.skip(Math.min(skipped, rest.length))
        const left = rest.slice(skipped).map(each => Buffer.concat([ahead, each]))
        assert.deepEqual(allOf(block), left.map(plain))
        assert.equal(
          block.dataBytes,
          left.reduce((sum, each) => sum + each.length, 0),
        )
        assert.equal(block.freeBytes, 0)
      }),
    ))

  it('is written as records with their headers, one after another', () => {
    const block = blockOf(fromUtf8('-'), ['gone', 'a', 'bcd'].map(fromUtf8))
    block.skip(1)
    const encoded = Buffer.from(block.finish(index => 7 + index))
    const sums = [crc32(fromUtf8('-a'), 7), crc32(fromUtf8('-bcd'), 8)]
    const parts = [[2], sums.slice(0, 1)].map(words => Buffer.from(Uint32Array.from(words).buffer))
    const others = [[4], sums.slice(1)].map(words => Buffer.from(Uint32Array.from(words).buffer))
    assert.deepEqual(encoded, Buffer.concat([...parts, fromUtf8('-a'), ...others, fromUtf8('-bcd')]))
    assert.deepEqual([block.position(0), block.position(1), block.position(2)], [0, 10, encoded.length])
  })

  it('has the same checksums if those of the records’ tails are precomputed', () =>
    fc.assert(
      fc.property(
        data,
        fc.array(data, { minLength: 1, maxLength: 9 }),
        fc.nat(40),
        fc.nat(),
        (ahead, rest, tail, seed) => {
          const [plainly, knowing] = [blockOf(ahead, rest), blockOf(ahead, rest, tail)]
          assert.deepEqual(plain(knowing.finish(i => seed + i)), plain(plainly.finish(i => seed + i)))
        },
      ),
    ))

  it('does not give a valid checksum to data that has changed since', () => {
    const [record, sum] = [Buffer.from('intact'), crc32(fromUtf8('tact'))]
    record[4]! ^= 1
    const block = new RecordBlock(100)
    block.add(emptyBytes, record, 0, 6, 4, sum)
    const encoded = Buffer.from(block.finish(() => 3))
    assert.notEqual(encoded.readUInt32LE(4), crc32(block.data(0), 3))
    assert.equal(encoded.readUInt32LE(4), crc32(fromUtf8('intact'), 3))
  })

  it('keeps its data in place when it is rewritten at another position', () => {
    const block = blockOf(emptyBytes, [fromUtf8('one'), emptyBytes])
    const before = block.data(0)
    block.finish(() => 1)
    block.finish(() => 2)
    assert.equal(toUtf8(before), 'one')
    assert.deepEqual(allOf(block), [plain(fromUtf8('one')), []])
  })
})

/** The last `tailBytes` of each record have a precomputed checksum. */
function blockOf(ahead: Bytes, rest: readonly Bytes[], tailBytes = 0): RecordBlock {
  const sizes = rest.map(each => recordHeaderBytes + ahead.length + each.length)
  const block = new RecordBlock(sizes.reduce((sum, each) => sum + each, 0))
  for (const each of rest) {
    const tail = each.subarray(Math.max(0, each.length - tailBytes))
    block.add(ahead, each, 0, each.length, tail.length, crc32(tail))
  }
  return block
}

const plain = (bytes: Bytes) => [...bytes]
const allOf = (block: RecordBlock) => Array.from({ length: block.count }, (_, i) => plain(block.data(i)))
