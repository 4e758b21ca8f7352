import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { isError } from '../../../../src/base/errors.ts'
import { pack } from '../../../../src/base/lib/packed.ts'
import {
  decodeRecord,
  decodeStored,
  encodeRecord,
  encodeRecords,
  keepRecord,
  recordStamp,
  timestampOf,
  validateRecord,
} from '../../../../src/core/keyspace/streams/record.ts'
import { RecordPositions } from '../../../../src/core/keyspace/streams/record-positions.ts'

const bytes = fc.uint8Array({ maxLength: 30 })
const records = fc.record({
  value: bytes,
  key: fc.option(bytes),
  headers: fc.array(fc.record({ name: fc.string({ maxLength: 10 }), value: bytes }), { maxLength: 3 }),
  type: fc.nat(),
})

describe('a record', () => {
  it('round-trips with its time and term', () =>
    fc.assert(
      fc.property(records, fc.maxSafeNat(), fc.nat(), (record, timestampMs, term) => {
        const encoded = encodeRecord(record)
        assert.deepEqual(plain(decodeRecord(encoded)), plain(record))
        const retained = keepRecord(encoded, recordStamp(timestampMs, term))
        assert.deepEqual(plain(decodeStored(retained)), plain({ timestampMs, term, ...record }))
        assert.equal(timestampOf(retained), timestampMs)
      }),
    ))

  it('has its parts at the documented offsets', () =>
    fc.assert(
      fc.property(records, fc.maxSafeNat(), fc.nat(), (record, timestampMs, term) => {
        const retained = keepRecord(encodeRecord(record), recordStamp(timestampMs, term))
        const at = new RecordPositions().of(retained)
        const { value, key, headers, type } = record
        assert.deepEqual([at.timestampMs, at.term, at.type], [timestampMs, term, type])
        assert.deepEqual(plain(retained.subarray(at.value, at.valueEnd)), plain(value))
        assert.deepEqual(at.key < 0 ? null : plain(retained.subarray(at.key, at.keyEnd)), plain({ key }.key!))
        assert.equal(at.headerCount, headers.length)
        assert.throws(
          () => new RecordPositions().of(retained.subarray(0, at.headers - 1)),
          error => isError(error, 'CORRUPT'),
        )
      }),
    ))

  it('has the same encoding alone as in a batch', () =>
    fc.assert(
      fc.property(fc.array(records, { maxLength: 5 }), batch => {
        const alone = batch.map(encodeRecord)
        assert.deepEqual(plain(encodeRecords(batch)), plain(pack(alone)))
        for (const each of alone) validateRecord(each)
      }),
    ))

  it('is CORRUPT if a bit is flipped or it is truncated', () =>
    fc.assert(
      fc.property(records, fc.nat(), fc.nat(7), (record, at, bit) => {
        const encoded = encodeRecord(record)
        const broken = Uint8Array.from(encoded)
        broken[at % broken.length]! ^= 1 << bit
        for (const wrong of [broken, encoded.subarray(0, at % encoded.length)])
          assert.throws(
            () => decodeRecord(wrong),
            error => isError(error, 'CORRUPT'),
          )
        assert.throws(
          () => validateRecord(broken),
          error => isError(error, 'CORRUPT'),
        )
      }),
    ))
})

function plain(value: object): unknown {
  return JSON.parse(JSON.stringify(value, (_, each) => (each instanceof Uint8Array ? [...each] : each)))
}
