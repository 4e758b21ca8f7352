import assert from 'node:assert/strict'
import { it } from 'node:test'
import { BinaryWriter } from '@bufbuild/protobuf/wire'
import { ByteReader } from '../../../src/base/lib/byte-reader.ts'
import { varintBytes, writeVarint } from '../../../src/base/lib/varint.ts'
import { ByteSource } from '../../../src/wire/peer/byte-source.ts'

it('writes and reads the varints of protobuf around every power of two', () => {
  for (let bits = 0; bits <= 53; bits++)
    for (const value of [2 ** bits - 1, 2 ** bits, 2 ** bits + 1].filter(Number.isSafeInteger)) {
      const bytes = new Uint8Array(varintBytes(value))
      assert.equal(writeVarint(bytes, 0, value), bytes.length)
      assert.deepEqual(bytes, new BinaryWriter().uint64(value).finish())
      assert.equal(new ByteReader(bytes).varint(), value)
      assert.equal(new ByteSource(bytes).number(), value)
      assert.equal(new ByteSource(Uint8Array.of(...bytes, 0xff)).number(), value)
    }
})
