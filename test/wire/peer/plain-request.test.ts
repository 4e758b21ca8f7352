import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { CommandRequest } from '../../../src/base/gen/clusterpb/cluster.ts'
import { decodeMessage, encodeMessage } from '../../../src/base/net/grpc/proto-io.ts'
import { decodePlainRequest } from '../../../src/wire/peer/plain-request.ts'

const buffer = fc.uint8Array({ maxLength: 150, size: 'max' }).map(each => Buffer.from(each))
const number = fc.oneof(fc.nat(), fc.maxSafeNat()).map(BigInt)
const plain = {
  command: fc.string(),
  key: fc.string(),
  keyBytes: buffer,
  args: fc.array(buffer, { maxLength: 3 }),
  id: number,
  session: buffer,
  sequence: number,
  ackedBelow: number,
  noForward: fc.boolean(),
  chain: fc.nat(4096),
  continuesChain: fc.boolean(),
}
const unusual = { key: fc.string({ unit: 'grapheme' }), id: fc.bigInt(0n, 2n ** 64n - 1n), shard: fc.nat() }
const encoded = (fields: Partial<CommandRequest>) =>
  encodeMessage(CommandRequest, CommandRequest.fromPartial(fields))

describe('the decoder of plain requests', () => {
  it('returns what the generated decoder does, without views of its input', () => {
    fc.assert(
      fc.property(fc.record(plain, { requiredKeys: [] }), fields => {
        const bytes = encoded(fields)
        const [decoded, expected] = [decodePlainRequest(bytes), decodeMessage(CommandRequest, bytes)]
        bytes.fill(0xff)
        assert.deepEqual(decoded, expected)
      }),
    )
  })

  it('agrees with it or declines for any other input', () => {
    const fields = fc.record({ ...plain, ...unusual }, { requiredKeys: [] })
    const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 2 })
    fc.assert(
      fc.property(fields, damage, (given, changes) => {
        const bytes = encoded(given)
        for (const [at, byte] of changes) bytes[at % bytes.length] = byte
        const decoded = decodePlainRequest(bytes)
        if (decoded !== null) assert.deepEqual(decoded, decodeMessage(CommandRequest, bytes))
      }),
      { numRuns: 2_000 },
    )
  })
})
