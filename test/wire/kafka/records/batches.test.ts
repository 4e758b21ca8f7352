import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { gzipSync } from 'node:zlib'
import fc from 'fast-check'
import { RoundhouseError } from '../../../../src/errors.ts'
import {
  decodeRecord,
  encodeRecord,
  encodeRecords,
  keepRecord,
  recordStamp,
  sumAt,
} from '../../../../src/keyspace/streams/record.ts'
import { RecordPositions } from '../../../../src/keyspace/streams/record-positions.ts'
import { deferred } from '../../../../src/lib/deferred.ts'
import { unpack } from '../../../../src/lib/packed.ts'
import { Slices } from '../../../../src/lib/slices.ts'
import type { StreamService } from '../../../../src/node/ports.ts'
import { CallOrder } from '../../../../src/node/routing/call-order.ts'
import { errorCodes, type KafkaErrorName } from '../../../../src/wire/kafka/errors.ts'
import { AppendLine, appendLineLimits } from '../../../../src/wire/kafka/records/append-line.ts'
import { decompress, loadCodec } from '../../../../src/wire/kafka/records/compression.ts'
import { decodeBatch } from '../../../../src/wire/kafka/records/decode-batch.ts'
import { encodeBatch } from '../../../../src/wire/kafka/records/encode-batch.ts'
import { batchOf, type KafkaRecord, recordsOf, sealed } from './batches.ts'
import { compressedTexts, plainText } from './compressed.ts'

const text = fc.oneof(
  fc.constant(''),
  fc.uint8Array({ maxLength: 200, size: 'max' }).map(bytes => Buffer.from(bytes).toString('latin1')),
)
const nullable = fc.option(text, { freq: 3 })
const batches = fc.array(
  fc.record({
    key: nullable,
    value: nullable,
    headers: fc.array(fc.tuple(fc.string({ maxLength: 3 }), nullable), { maxLength: 18, size: 'max' }),
    timestampMs: fc.integer({ min: 0, max: 2 ** 52 - 1 }),
  }),
  { minLength: 1, maxLength: 4 },
)

const bytesOf = (given: string | null) => Buffer.from(given ?? '', 'latin1')
const bodyOf = ({ key, value, headers, timestampMs }: KafkaRecord) => ({
  type: 0,
  key: key === null ? null : bytesOf(key),
  value: bytesOf(value),
  isNull: value === null,
  headers: headers.map(([name, each]) => ({ name, value: bytesOf(each), isNull: each === null })),
  producerTimestampMs: timestampMs,
})
const stamped = (record: Uint8Array) => keepRecord(record, recordStamp(77, 1))
const failure = (name: KafkaErrorName) => ({ errorCode: errorCodes[name] })

describe('a record batch', () => {
  it('becomes the records that every other protocol would store', () =>
    fc.assert(
      fc.property(batches, records => {
        const decoded = decodeBatch(batchOf(records))
        assert.deepEqual(decoded.records, encodeRecords(records.map(bodyOf)))
        assert.equal(
          decoded.hasKeys,
          records.every(({ key }) => key !== null),
        )
        for (const record of unpack(decoded.records.bytes))
          assert.deepEqual(encodeRecord(decodeRecord(record)), record)
      }),
    ))

  it('is fetched with the timestamps, nulls and empty strings that were produced', () =>
    fc.assert(
      fc.property(batches, fc.boolean(), (records, isCompacted) => {
        const stored = unpack(decodeBatch(batchOf(records)).records.bytes).map(stamped)
        const { bytes, next } = encodeBatch(
          { stored: Slices.of(stored), offsets: null },
          2 ** 40,
          isCompacted,
        )
        assert.deepEqual(
          recordsOf(bytes),
          records.map((record, i) => ({ ...record, offset: 2 ** 40 + i })),
        )
        assert.equal(next, 2 ** 40 + records.length)
      }),
    ))

  it('leaves each record the checksum that a client of an earlier release computes', () =>
    fc.assert(
      fc.property(batches, ([record]) => {
        const { key, value, headers } = bodyOf(record!)
        const plain = encodeRecord({
          type: 0,
          key,
          value,
          headers: headers.map(({ name, value }) => ({ name, value })),
        })
        const stored = stamped(encodeRecord(bodyOf(record!)))
        assert.equal(new RecordPositions().of(stored).baseChecksum(stored), sumAt(plain, 0))
      }),
    ))

  it("shows another protocol's record with the time of its append, and its empty value as null only if compacted", () => {
    const stored = [stamped(encodeRecord({ type: 9, key: null, value: bytesOf(''), headers: [] }))]
    const fetched = (isCompacted: boolean) =>
      recordsOf(encodeBatch({ stored: Slices.of(stored), offsets: null }, 0, isCompacted).bytes)[0]!
    assert.deepEqual([fetched(false).value, fetched(true).value, fetched(true).timestampMs], ['', null, 77])
  })

  it('keeps the gaps of compaction, and ends before one that an offset delta cannot hold', () => {
    const stored = unpack(decodeBatch(batchOf(['a', 'b', 'c'])).records.bytes).map(stamped)
    const { bytes, next } = encodeBatch({ stored: Slices.of(stored), offsets: [5, 9, 2 ** 32] }, 0, true)
    assert.deepEqual([recordsOf(bytes).map(({ offset }) => offset), next], [[5, 9], 10])
  })

  it('has no producer timestamp if the producer sent -1', () => {
    const [record] = unpack(decodeBatch(batchOf([{ timestampMs: -1 }])).records.bytes)
    assert.equal(decodeRecord(record!).producerTimestampMs, undefined)
  })

  it('is rejected with the code that Kafka uses', () => {
    const changed = (at: number, byte: number) => batchOf(['a']).fill(byte, at, at + 1)
    const cases: readonly (readonly [KafkaErrorName, Buffer])[] = [
      ['UNSUPPORTED_FOR_MESSAGE_FORMAT', changed(16, 1)],
      ['CORRUPT_MESSAGE', changed(67, 0)],
      ['CORRUPT_MESSAGE', batchOf(['a']).subarray(0, 65)],
      ['INVALID_RECORD', Buffer.alloc(0)],
      ['INVALID_RECORD', batchOf([])],
      ['INVALID_RECORD', Buffer.concat([batchOf(['a']), batchOf(['b'])])],
      ['INVALID_RECORD', sealed(changed(61, 12))],
      ['INVALID_RECORD', batchOf(['a'], { attributes: 16 })],
      ['INVALID_RECORD', batchOf(['a'], { producer: 1 })],
      ['INVALID_RECORD', batchOf([{ headers: [['\xff', '']] }])],
      ['INVALID_RECORD', batchOf(['a'], { attributes: 1 })],
      ['INVALID_TIMESTAMP', batchOf([{ timestampMs: 2 ** 60 }])],
      ['UNKNOWN_PRODUCER_ID', batchOf(['a'], { producer: 2 ** 60, sequence: 0 })],
      ['UNSUPPORTED_COMPRESSION_TYPE', batchOf(['a'], { attributes: 5 })],
      ['MESSAGE_TOO_LARGE', batchOf(['a'.repeat(1024 * 1024)])],
      [
        'MESSAGE_TOO_LARGE',
        batchOf(['a'], { attributes: 1, compress: () => gzipSync(Buffer.alloc(9 << 20)) }),
      ],
    ]
    for (const [i, [name, batch]] of cases.entries())
      assert.throws(() => decodeBatch(batch), failure(name), `case ${i}`)
  })
})

describe('the batches of a connection', () => {
  const target = { stream: 's', partition: 0, timeoutMs: 1_000 }
  function lineOf(produceEncoded: StreamService['produceEncoded']) {
    const held = { bytes: 0 }
    const charge = (bytes: number) => {
      held.bytes += bytes
    }
    const line = new AppendLine({ order: new CallOrder(), charge })
    const streams = { produceEncoded, known: () => ({ name: 's', createdMs: 5 }) } as unknown as StreamService
    return { held, append: (batch: Buffer) => line.append(streams, target, batch) }
  }

  it('overlap until their expanded size reaches the limit', async () => {
    const gate = deferred<void>()
    let started = 0
    const { held, append } = lineOf(async () => {
      const offset = started++
      await gate.promise
      return { offset, start: 0 }
    })
    const batch = batchOf(['x'.repeat(1_000_000)], { attributes: 1, compress: gzipSync })
    const appended = Array.from({ length: 36 }, () => append(batch))
    while (held.bytes <= appendLineLimits.bytesMax) await setImmediate()
    for (let turn = 0; turn < 5; turn++) await setImmediate()
    assert.equal(started, 34)
    gate.resolve()
    assert.deepEqual(
      (await Promise.all(appended)).map(({ offset }) => offset),
      [...appended.keys()],
    )
    assert.equal(held.bytes, 0)
  })

  it('tell a producer to start over only if its first batch has not failed', async () => {
    const { append } = lineOf(async ({ sequence }) => {
      throw sequence!.sequence === 0
        ? new RoundhouseError('NO_LEADER', { shard: 0 })
        : new RoundhouseError('PRODUCER_UNKNOWN', sequence!)
    })
    const send = (sequence: number) => append(batchOf(['a'], { producer: 1, sequence }))
    await assert.rejects(send(1), failure('UNKNOWN_PRODUCER_ID'))
    await assert.rejects(send(0), { code: 'NO_LEADER' })
    await assert.rejects(send(1), { code: 'PRODUCER_UNKNOWN' })
  })
})

describe('decompression', () => {
  for (const [name, codec, bytes] of compressedTexts)
    it(`reads ${name} up to the limit, and rejects it if it is incomplete`, async () => {
      await loadCodec(codec)
      assert.ok(plainText.equals(decompress(codec, bytes, plainText.length)))
      assert.throws(() => decompress(codec, bytes, plainText.length - 1), failure('MESSAGE_TOO_LARGE'))
      assert.throws(() => decompress(codec, bytes.subarray(0, -5), 1 << 20), failure('INVALID_RECORD'))
    })
})
