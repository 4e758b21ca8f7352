import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { ConsumeResponse, ProduceRequest, ProduceResponse } from '../../../src/base/gen/log/v1/log.ts'
import { crc32 } from '../../../src/base/lib/crc.ts'
import { decodeMessage } from '../../../src/base/net/grpc/proto-io.ts'
import { encodeBatch, produceLimits } from '../../../src/cluster/node/streams/batch.ts'
import { encodeRecord, keepRecord, recordStamp } from '../../../src/core/keyspace/streams/record.ts'
import {
  encodeBatchResponse,
  encodeProduced,
  encodeRecordResponse,
  produceRequestType,
} from '../../../src/wire/grpc/log-codec.ts'

const plain = { noNullPrototype: true } as const
const bytes = fc.uint8Array({ maxLength: 40 }).map(each => Buffer.from(each))
const text = fc.string({ maxLength: 8, unit: 'binary' }).filter(each => !/[\ud800-\udfff]/.test(each))
const record = fc.record(
  {
    value: bytes,
    key: fc.option(bytes, { nil: undefined }),
    headers: fc.array(fc.record({ name: text, value: bytes }, plain), { maxLength: 3 }),
    type: fc.integer({ min: 0, max: 0xffff_ffff }),
  },
  plain,
)
const amount = fc.maxSafeNat()

describe('an acknowledgment', () => {
  it('has the same bytes as with the generated code', () => {
    fc.assert(
      fc.property(amount, fc.nat(1024), fc.nat(10_000), (offset, partition, count) => {
        const generated = ProduceResponse.encode({ offset: BigInt(offset), partition, count }).finish()
        assert.deepEqual(encodeProduced({ offset, partition, count }), Buffer.from(generated))
      }),
    )
  })
})

describe('log.v1 records', () => {
  it('are encoded according to the contract, as the generated code reads it', () => {
    const around = fc.record(
      { start: amount, end: amount, lagMs: fc.integer({ min: 0, max: 2 ** 31 }), streamId: amount },
      plain,
    )
    fc.assert(
      fc.property(
        fc.array(record, { maxLength: 5 }),
        amount,
        fc.nat(),
        around,
        (given, timestampMs, term, at) => {
          const encoded = given.map(each => encodeRecord({ ...each, key: each.key ?? null }))
          const stored = encoded.map(each => keepRecord(each, recordStamp(timestampMs, term)))
          const expected = given.map((each, i) => ({
            ...each,
            headers: each.headers.map(header => ({ ...header, isNull: undefined })),
            producerTimestampMs: undefined,
            isNull: undefined,
            offset: BigInt(1_000 + i),
            term: BigInt(term),
            timestampMs: BigInt(timestampMs),
            crc: crc32(encoded[i]!.subarray(4)),
          }))
          const head = {
            startOffset: BigInt(at.start),
            endOffset: BigInt(at.end),
            lagMs: at.lagMs,
            streamId: BigInt(at.streamId),
          }
          const read = decodeMessage(
            ConsumeResponse,
            encodeBatchResponse(stored, i => 1_000 + i, at),
          )
          assert.deepEqual(read, { ...head, record: undefined, records: expected })
          if (stored.length === 0) return
          const one = decodeMessage(ConsumeResponse, encodeRecordResponse(stored[0]!, 1_000, at))
          assert.deepEqual(one, { ...head, record: expected[0], records: [] })
        },
      ),
    )
  })

  it('carry timestamps and nulls in both directions, under the checksum of the other fields', () => {
    const empty = Buffer.alloc(0)
    const base = { value: empty, key: null, type: 0, headers: [{ name: 'h', value: empty }] }
    const crc = crc32(encodeRecord(base).subarray(4))
    for (const isNull of [true, false]) {
      const given = {
        ...base,
        headers: [{ name: 'h', value: empty, isNull: true }],
        isNull,
        producerTimestampMs: 0,
      }
      const stored = keepRecord(encodeRecord(given), recordStamp(1, 1))
      const { records } = decodeMessage(
        ConsumeResponse,
        encodeBatchResponse([stored], () => 0, { start: 0, end: 1, lagMs: 0, streamId: 1 }),
      )
      const request = Buffer.from(ProduceRequest.encode(ProduceRequest.fromPartial({ records })).finish())
      const arrived = decodeMessage(produceRequestType, request).records
      assert.deepEqual(arrived, [{ ...given, crc }])
      assert.deepEqual(encodeBatch(arrived), [encodeRecord(given)])
    }
  })

  it('are decoded as the generated code writes them', () => {
    const request = fc.record(
      {
        stream: text,
        partition: fc.option(fc.integer({ min: 0, max: 0xffff_ffff }), { nil: undefined }),
        records: fc.array(record, { maxLength: 4 }),
        acks: fc.constantFrom(0, 1, 2) as fc.Arbitrary<0 | 1 | 2>,
        session: bytes,
        sequence: fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }),
        ackedBelow: fc.bigInt({ min: 0n, max: 2n ** 64n - 1n }),
      },
      plain,
    )
    fc.assert(
      fc.property(request, given => {
        const message = ProduceRequest.fromPartial(given)
        const found = decodeMessage(produceRequestType, Buffer.from(ProduceRequest.encode(message).finish()))
        assert.deepEqual(
          { ...found, session: Buffer.from(found.session) },
          {
            ...given,
            partition: given.partition ?? null,
            records: given.records.map(each => ({ ...each, key: each.key ?? null })),
          },
        )
      }),
    )
  })

  it('are decoded only up to one more than the limit', () => {
    const { recordsMax, headersMax } = produceLimits
    const records = Buffer.from(Array.from({ length: recordsMax + 500 }, () => [0x92, 0x01, 0x00]).flat())
    assert.equal(decodeMessage(produceRequestType, records).records.length, recordsMax + 1)
    const headers = ProduceRequest.fromPartial({
      records: [{ headers: Array.from({ length: headersMax + 500 }, () => ({ name: '' })) }],
    })
    const [found] = decodeMessage(produceRequestType, ProduceRequest.encode(headers).finish()).records
    assert.equal(found!.headers.length, headersMax + 1)
  })

  it('are rejected if they are malformed', () => {
    const whole = ProduceRequest.encode(
      ProduceRequest.fromPartial({
        stream: 's',
        records: [{ value: Buffer.from('v'), key: Buffer.from('k'), headers: [{ name: 'h' }] }],
      }),
    ).finish()
    for (let length = 1; length < whole.length; length++) {
      let read: unknown = null
      try {
        read = decodeMessage(produceRequestType, whole.subarray(0, length))
      } catch {}
      // A request that is truncated between two fields is still valid.
      if (read !== null) assert.ok(length === 4, `${length} of ${whole.length} bytes are taken`)
    }
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 60 }), each => {
        try {
          decodeMessage(produceRequestType, each)
        } catch (error) {
          assert.ok(error instanceof Error)
        }
      }),
    )
  })
})
