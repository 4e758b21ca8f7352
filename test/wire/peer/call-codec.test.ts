import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { CommandRequest, CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { decodeMessage, encodeMessage } from '../../../src/base/net/grpc/proto-io.ts'
import type { CallResult } from '../../../src/cluster/node/ports.ts'
import { decodeRequest, encodeResponse, writeResponse } from '../../../src/wire/peer/call-codec.ts'
import { readResponse } from './caller-codec.ts'

type Reply = CallResult['reply']

const bytes = fc.uint8Array({ maxLength: 300 })
const safe = fc.oneof(fc.nat(), fc.maxSafeNat(), fc.constantFrom(0, 1, 127, 128, 2 ** 32, 2 ** 53 - 1))
const facts = fc.record({
  type: fc.constantFrom('string', 'zset'),
  revision: safe,
  expiresAtMs: fc.option(safe),
})
const key = fc.oneof(bytes, fc.string({ unit: 'grapheme' }).map(fromUtf8)).filter(each => each.length > 0)
const reply: fc.Arbitrary<Reply> = fc.oneof(
  fc.constant<Reply>({ kind: 'nil' }),
  bytes.map((value): Reply => ({ kind: 'value', value })),
  fc.boolean().map((success): Reply => ({ kind: 'success', success })),
  fc.tuple(fc.boolean(), safe).map(([success, integer]): Reply => ({ kind: 'success', success, integer })),
  safe.map((count): Reply => ({ kind: 'count', count })),
  fc.maxSafeInteger().map((count): Reply => ({ kind: 'count', count })),
  fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n).map((count): Reply => ({ kind: 'count', count })),
  fc
    .array(fc.record({ key, value: bytes, facts }, { requiredKeys: ['key', 'facts'] }), { maxLength: 3 })
    .map((items): Reply => ({ kind: 'list', items, cursor: fromUtf8('0') })),
  fc.array(bytes, { maxLength: 4 }).map(
    (items): Reply => ({
      kind: 'list',
      items: items.map(value => ({ key: fromUtf8('k'), value })),
      cursor: fromUtf8('7'),
    }),
  ),
)

describe('an encoded response', () => {
  it('matches the generated writer on every encoding path', () => {
    const id = fc.oneof(safe.map(BigInt), fc.bigInt(0n, 2n ** 64n - 1n))
    const lag = fc.oneof(safe, fc.constantFrom(0, 0.3, 2 ** 40))
    fc.assert(
      fc.property(reply, safe, lag, id, (given, revision, lagMs, callId) => {
        const result = { reply: given, revision, lagMs }
        const written = encodeResponse(result, callId)
        assert.deepEqual(written, encodeMessage(CommandResponse, writeResponse(result, callId)))
      }),
      { numRuns: 3_000 },
    )
  })

  it('decodes to the original response', () => {
    for (const given of [
      { kind: 'nil' },
      { kind: 'value', value: Buffer.from('v') },
      { kind: 'success', success: false },
      { kind: 'count', count: 0 },
      { kind: 'count', count: 2 ** 53 - 1 },
    ] as const) {
      const response = CommandResponse.decode(encodeResponse({ reply: given, revision: 9, lagMs: 2 }, 5n))
      assert.deepEqual(readResponse(response), { reply: given, revision: 9, lagMs: 2 })
      assert.equal(response.id, 5n)
    }
  })
})

describe('a long request', () => {
  const long = Buffer.alloc(64 * 1024, 7)
  const encoded = (fields: Partial<CommandRequest>) =>
    encodeMessage(CommandRequest, CommandRequest.fromPartial(fields))

  it('has arguments that are views of it', () => {
    const request = encoded({ command: 'SET', key: 'k', args: [long] })
    assert.equal(decodeRequest(request).args[0]!.buffer, request.buffer)
  })

  it('is not kept alive by arguments that are a small part of it', () => {
    const request = encoded({ command: 'SET', keyBytes: long, args: [Buffer.from('v')] })
    assert.notEqual(decodeRequest(request).args[0]!.buffer, request.buffer)
  })

  it('is decoded as by the generated code, or rejected if it is corrupt', () => {
    const buffer = bytes.map(each => Buffer.from(each))
    const fields = fc.record(
      { command: fc.string(), args: fc.array(buffer, { maxLength: 3 }), session: buffer, shard: fc.nat() },
      { requiredKeys: [] },
    )
    const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 2 })
    const part = fc.tuple(fields, damage).map(([given, changes]) => {
      const whole = encoded(given)
      for (const [at, byte] of changes) whole[at % whole.length] = byte
      return { whole, isDamaged: changes.length > 0 }
    })
    const outcome = (decode: () => CommandRequest) => {
      try {
        return decode()
      } catch {
        return 'rejected'
      }
    }
    const middle = encoded({ args: [long] })
    fc.assert(
      fc.property(part, part, (before, after) => {
        const request = Buffer.concat([before.whole, middle, after.whole])
        const read = outcome(() => decodeRequest(request))
        // The generated code treats a stray end-group tag as the end of the message.
        if (read === 'rejected' && (before.isDamaged || after.isDamaged)) return
        assert.deepEqual(read, decodeMessage(CommandRequest, request))
      }),
      { numRuns: 1_000 },
    )
  })
})
