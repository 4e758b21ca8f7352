import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { grpcFrame } from '../../../../src/base/net/grpc/frame.ts'
import { GrpcReader, type Unreadable } from '../../../../src/base/net/grpc/reader.ts'
import { scale } from '../../../support/scale.ts'

class Rejected extends Error {
  readonly reason: Unreadable

  constructor(reason: Unreadable) {
    super('refused')
    this.reason = reason
  }
}

const reader = (bytesMax = 100_000) => new GrpcReader(bytesMax, reason => new Rejected(reason))

/** Splits `bytes` into chunks, cycling through `lengths`. */
function* pieces(bytes: Buffer, lengths: readonly number[]): Generator<Buffer> {
  for (let at = 0, i = 0; at < bytes.byteLength; i++) {
    const length = lengths[i % lengths.length]!
    // Each chunk gets its own buffer, as from a socket, so that retained data cannot be a view of another chunk.
    yield Buffer.from(bytes.subarray(at, at + length))
    at += length
  }
}

describe('gRPC messages', () => {
  it('round-trip however they are split, whether they are read after each chunk or only occasionally', () => {
    fc.assert(
      fc.property(
        fc.array(fc.uint8Array({ maxLength: 3000 }), { maxLength: 12 }),
        fc.array(fc.oneof(fc.integer({ min: 1, max: 9 }), fc.integer({ min: 1, max: 6000 })), {
          minLength: 1,
        }),
        fc.integer({ min: 1, max: 40 }),
        (messages, lengths, every) => {
          const all = Buffer.concat(messages.map(each => grpcFrame(each)))
          const read = reader()
          const found: Buffer[] = []
          const check = () => {
            for (let next = read.next(); next !== null; next = read.next()) found.push(next)
          }
          let count = 0
          for (const piece of pieces(all, lengths)) {
            read.push(piece)
            if (++count % every === 0) check()
          }
          check()
          assert.deepEqual(
            found.map(each => each.toString('hex')),
            messages.map(each => Buffer.from(each).toString('hex')),
          )
          assert.equal(read.isEmpty, true)
        },
      ),
    )
  })

  it('are rejected as soon as their prefix is invalid', () => {
    const large = reader(10)
    large.push(grpcFrame(Buffer.alloc(11)).subarray(0, 5))
    assert.throws(() => large.next(), { reason: { bytes: 11, max: 10 } })
    const compressed = reader()
    compressed.push(Buffer.from([1, 0, 0, 0, 9]))
    assert.throws(() => compressed.next(), { reason: 'compressed' })
  })

  it('take about their own length in memory, even if they arrive byte by byte', () => {
    const length = scale(50_000, 1_000_000)
    const read = reader(length)
    const message = grpcFrame(Buffer.alloc(length, 7))
    for (const piece of pieces(message.subarray(0, -1), [1])) read.push(piece)
    const parts = (read as unknown as { parts: readonly unknown[] }).parts.length
    assert.ok(parts <= message.byteLength / 4096 + 2, `${parts} parts`)
    read.push(message.subarray(-1))
    assert.equal(read.next()?.byteLength, length)
  })
})
