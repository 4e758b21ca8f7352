import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { BulkReader } from '../../../../src/base/net/grpc/bulk-reader.ts'
import { grpcFrame } from '../../../../src/base/net/grpc/frame.ts'

const newReader = () => new BulkReader(10, reason => new Error(JSON.stringify(reason)))

describe('BulkReader', () => {
  it('assembles messages from chunks of any size, and keeps no view of them', () => {
    const texts = ['0123456789', '', 'a']
    const input = Buffer.concat(texts.map(text => grpcFrame(Buffer.from(text))))
    for (let size = 1; size <= input.length; size++) {
      const reader = newReader()
      for (let at = 0; at < input.length; at += size) {
        const chunk = Buffer.from(input.subarray(at, at + size))
        reader.push(chunk)
        chunk.fill(0xff)
        assert.equal(reader.isEmpty, false)
      }
      assert.deepEqual([reader.next(), reader.next(), reader.next()].map(String), texts)
      assert.deepEqual([reader.next(), reader.isEmpty], [null, true])
    }
  })

  it('rejects a compressed or oversized message at its prefix', () => {
    for (const [prefix, reason] of [
      ['0100000001', /compressed/],
      ['00ffffffff', /"max":10/],
    ] as const) {
      const reader = newReader()
      reader.push(Buffer.from(prefix, 'hex'))
      assert.throws(() => reader.next(), reason)
    }
  })
})
