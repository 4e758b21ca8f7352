import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { isError, RoundhouseError } from '../../../src/base/errors.ts'
import type { ListItem, Reply } from '../../../src/core/commands/command.ts'
import {
  decodeResult,
  type EntryResult,
  encodeResult,
} from '../../../src/core/commands/shared/entry-result.ts'
import { countOf } from '../../../src/core/commands/shared/integer.ts'

const bytes = fc.uint8Array({ maxLength: 20 })
const items: fc.Arbitrary<ListItem[]> = fc.array(
  fc.record({ key: bytes, value: bytes }, { requiredKeys: [], noNullPrototype: true }),
)
const int64 = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n })
const replies: fc.Arbitrary<Reply> = fc.oneof(
  fc.constant<Reply>({ kind: 'nil' }),
  bytes.map((value): Reply => ({ kind: 'value', value })),
  fc.boolean().map((success): Reply => ({ kind: 'success', success })),
  fc
    .tuple(fc.boolean(), fc.nat())
    .map(([success, integer]): Reply => ({ kind: 'success', success, integer })),
  fc.oneof(int64, fc.bigInt(-5n, 5n)).map((value): Reply => ({ kind: 'count', count: countOf(value) })),
  items.map((items): Reply => ({ kind: 'list', items })),
  fc.tuple(items, bytes).map(([items, cursor]): Reply => ({ kind: 'list', items, cursor })),
)

describe('a stored response', () => {
  it('round-trips its replies', () =>
    fc.assert(
      fc.property(fc.array(replies, { maxLength: 4 }), fc.maxSafeNat(), (replies, revision) => {
        const response: EntryResult = { kind: 'replies', replies, revision }
        assert.deepEqual(decodeResult(encodeResult(response)), response)
      }),
    ))

  it('fails only with CORRUPT when its bytes are damaged', () =>
    fc.assert(
      fc.property(replies, fc.nat(), fc.nat(255), (reply, at, byte) => {
        const whole = encodeResult({ kind: 'replies', replies: [reply], revision: 7 })
        const broken = Uint8Array.from(whole)
        broken[at % broken.byteLength] = byte
        try {
          decodeResult(broken)
        } catch (error) {
          assert.ok(isError(error, 'CORRUPT'), String(error))
        }
        assert.throws(() => decodeResult(whole.subarray(0, at % whole.byteLength)), { code: 'CORRUPT' })
      }),
    ))

  it('round-trips an error with its details', () => {
    const error = new RoundhouseError('WRONG_TYPE', { actual: 'hash', wanted: 'string' })
    const back = decodeResult(encodeResult({ kind: 'rejected', error, operation: 2, revision: 9 }))
    assert.ok(back.kind === 'rejected' && isError(back.error, 'WRONG_TYPE'))
    assert.deepEqual(
      [back.operation, back.revision, back.error.facts, back.error.message],
      [2, 9, error.facts, error.message],
    )
  })

  it('over 4 KiB is replaced by one success per reply', () => {
    const large: Reply = { kind: 'value', value: new Uint8Array(4096) }
    const bytes = encodeResult({ kind: 'replies', replies: [large, large], revision: 300 })
    assert.equal(bytes.byteLength, 4)
    const success: Reply = { kind: 'success', success: true }
    assert.deepEqual(decodeResult(bytes), { kind: 'replies', replies: [success, success], revision: 300 })
  })
})
