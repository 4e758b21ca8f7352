import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { isError } from '../../../src/base/errors.ts'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { fromLatin1 } from '../../../src/base/lib/bytes.ts'
import { decodeEntry, type Envelope, encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { rejection } from './shard.ts'

const args = fc.array(fc.uint8Array({ maxLength: 300 }), { maxLength: 5 })
const plain = { noNullPrototype: true }
const id = fc.uint8Array({ minLength: 16, maxLength: 16 })
const session = fc.record({ id, sequence: fc.maxSafeNat(), ackedBelow: fc.maxSafeNat() }, plain)
const operation = fc.record({ command: fc.constantFrom('SET', 'HSET', 'X'), args }, plain)
const envelopes: fc.Arbitrary<Envelope> = fc.record(
  {
    timestampMs: fc.maxSafeNat(),
    session: fc.option(session),
    operations: fc.array(operation, { maxLength: 5 }),
    level: fc.constantFrom(1, 3, 4, 5, 6, 7),
    isIndependent: fc.boolean(),
  },
  plain,
)

/** Whether these bytes decode as an envelope. An unexpected kind of error fails the test. */
function decodes(bytes: Uint8Array): boolean {
  try {
    decodeEntry(bytes)
    return true
  } catch (error) {
    assert.ok(isError(error, 'CORRUPT') || isError(error, 'UNSUPPORTED_ENTRY'), String(error))
    return false
  }
}

describe('an envelope', () => {
  it('round-trips', () =>
    fc.assert(
      fc.property(envelopes, envelope => assert.deepEqual(decodeEntry(encodeEnvelope(envelope)), [envelope])),
    ))

  it('records a feature level above 6 as its version, at which an earlier release stops', () => {
    const bytes = encodeEnvelope({ timestampMs: 1, session: null, operations: [], level: 7 })
    assert.deepEqual([...bytes], [7, 0b1100_1010, 1, 0])
    assert.throws(() => decodeEntry(bytes.with(0, supportedLevel + 1)), rejection('UNSUPPORTED_ENTRY'))
    assert.throws(() => decodeEntry(bytes.with(1, 0b0100_1010)), rejection('CORRUPT'))
  })

  it('matches its documented byte layout', () => {
    const id = Uint8Array.from({ length: 16 }, (_, i) => i)
    const operations = [{ command: 'SET', args: [fromLatin1('k'), fromLatin1('vv')] }]
    const bytes = encodeEnvelope({
      timestampMs: 300,
      session: { id, sequence: 5, ackedBelow: 3 },
      operations,
    })
    assert.equal(
      Buffer.from(bytes).toString('hex'),
      '01' +
        '01' +
        'ac02' +
        '000102030405060708090a0b0c0d0e0f' +
        '05' +
        '03' +
        '01' +
        '03534554' +
        '02' +
        '016b' +
        '027676',
    )
  })

  it('has a canonical encoding: whatever decodes encodes to the same bytes', () =>
    fc.assert(
      fc.property(envelopes, fc.nat(), fc.nat(255), (envelope, at, byte) => {
        const bytes = encodeEnvelope(envelope)
        bytes[at % bytes.byteLength] = byte
        if (decodes(bytes)) assert.deepEqual(encodeEnvelope(decodeEntry(bytes)[0]!), bytes)
      }),
    ))

  it('is rejected if it is truncated or has trailing bytes', () =>
    fc.assert(
      fc.property(envelopes, fc.nat(), (envelope, at) => {
        const bytes = encodeEnvelope(envelope)
        assert.equal(decodes(bytes.subarray(0, at % bytes.byteLength)), false)
        assert.equal(decodes(Uint8Array.from([...bytes, 0])), false)
      }),
    ))

  it('reports an unknown version or flag', () => {
    const bytes = encodeEnvelope({ timestampMs: 1, session: null, operations: [] })
    assert.throws(
      () => decodeEntry(Uint8Array.from([2, ...bytes.subarray(1)])),
      rejection('UNSUPPORTED_ENTRY'),
    )
    assert.throws(
      () => decodeEntry(Uint8Array.from([1, 16, ...bytes.subarray(2)])),
      rejection('UNSUPPORTED_ENTRY'),
    )
  })

  it('costs no more than its actual size if its declared length is larger', () =>
    assert.throws(
      () => decodeEntry(Uint8Array.from([1, 0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x0f])),
      rejection('CORRUPT'),
    ))
})

describe('a batch', () => {
  const batchOf = (parts: readonly Envelope[]) =>
    Uint8Array.from([1, 0b101010, ...parts.flatMap(part => [...encodeEnvelope(part)])])

  it('decodes only if it has at least two envelopes, all of feature level 4 or above', () =>
    fc.assert(
      fc.property(fc.array(envelopes, { maxLength: 3 }), parts => {
        const current = parts.map(part => ({ ...part, level: 4 }))
        if (parts.length >= 2) assert.deepEqual(decodeEntry(batchOf(current)), current)
        assert.equal(decodes(batchOf(parts)), parts.length >= 2 && parts.every(({ level = 1 }) => level >= 4))
      }),
    ))

  it('cannot contain a batch', () => {
    const part = { timestampMs: 1, session: null, operations: [], level: 4 }
    const inner = batchOf([part, part])
    assert.throws(() => decodeEntry(Uint8Array.from([...inner, ...inner])), rejection('UNSUPPORTED_ENTRY'))
  })
})
