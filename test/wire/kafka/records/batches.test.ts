import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { gzipSync } from 'node:zlib'
import fc from 'fast-check'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { systemClock } from '../../../../src/base/lib/clock.ts'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { type Packed, unpack } from '../../../../src/base/lib/packed.ts'
import { runToEnd } from '../../../../src/base/lib/pausable.ts'
import { Slices } from '../../../../src/base/lib/slices.ts'
import { CallOrder } from '../../../../src/cluster/node/routing/call-order.ts'
import { Trace } from '../../../../src/cluster/node/slow-log/trace.ts'
import {
  compressLimits,
  compressRecords,
  compressWithPauses,
} from '../../../../src/cluster/node/streams/compress.ts'
import type { StreamService } from '../../../../src/cluster/node/streams/streams.ts'
import { asPackedRecords, hasBatch } from '../../../../src/core/keyspace/streams/compressed-batch.ts'
import { expandRun } from '../../../../src/core/keyspace/streams/expand.ts'
import {
  decodeRecord,
  decodeStored,
  encodeRecord,
  encodeRecords,
  keepRecord,
  recordStamp,
  sumAt,
} from '../../../../src/core/keyspace/streams/record.ts'
import { RecordPositions } from '../../../../src/core/keyspace/streams/record-positions.ts'
import { errorCodes, type KafkaErrorName } from '../../../../src/wire/kafka/errors.ts'
import { AppendLine } from '../../../../src/wire/kafka/records/append-line.ts'
import { decodeBatch } from '../../../../src/wire/kafka/records/decode-batch.ts'
import { encodeBatches } from '../../../../src/wire/kafka/records/encode-batch.ts'
import { batchOf, type KafkaRecord, kafkaRecord, recordsOf, sealed } from './batches.ts'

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
function encodeBatch(found: Parameters<typeof encodeBatches>[0], from: number, isCompacted: boolean) {
  const { batches, next } = runToEnd(encodeBatches(found, from, isCompacted ? { isCompacted } : {}, 0))
  return { bytes: Buffer.concat(batches), next }
}
const failure = (name: KafkaErrorName) => ({ errorCode: errorCodes[name] })

describe('a record batch', () => {
  it('becomes the records that every other protocol would store', () =>
    fc.assert(
      fc.property(batches, records => {
        const decoded = runToEnd(decodeBatch(batchOf(records)))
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
        const stored = unpack(runToEnd(decodeBatch(batchOf(records))).records.bytes).map(stamped)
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
    const stored = unpack(runToEnd(decodeBatch(batchOf(['a', 'b', 'c']))).records.bytes).map(stamped)
    const { bytes, next } = encodeBatch({ stored: Slices.of(stored), offsets: [5, 9, 2 ** 32] }, 0, true)
    assert.deepEqual([recordsOf(bytes).map(({ offset }) => offset), next], [[5, 9], 10])
  })

  it('has no producer timestamp if the producer sent -1', () => {
    const [record] = unpack(runToEnd(decodeBatch(batchOf([{ timestampMs: -1 }]))).records.bytes)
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
      ['INVALID_RECORD', batchOf(['a'], { attributes: 32 })],
      ['INVALID_RECORD', batchOf(['a'], { producer: 1 })],
      ['INVALID_RECORD', batchOf([{ headers: [['\xff', '']] }])],
      ['INVALID_RECORD', batchOf(['a'], { attributes: 1 })],
      ['INVALID_TIMESTAMP', batchOf([{ timestampMs: 2 ** 60 }])],
      ['INVALID_TIMESTAMP', batchOf([{ timestampMs: -2 }])],
      ['INVALID_TIMESTAMP', batchOf([{ timestampMs: 5 }, { timestampMs: -14e9 }])],
      ['INVALID_TIMESTAMP', batchOf([{ timestampMs: -14e9 }], { attributes: 1, compress: gzipSync })],
      ['UNKNOWN_PRODUCER_ID', batchOf(['a'], { producer: 2 ** 60, sequence: 0 })],
      ['UNSUPPORTED_COMPRESSION_TYPE', batchOf(['a'], { attributes: 5 })],
      ['MESSAGE_TOO_LARGE', batchOf(['a'.repeat(2 ** 23)])],
      [
        'MESSAGE_TOO_LARGE',
        batchOf(['a'], { attributes: 1, compress: () => gzipSync(Buffer.alloc(9 << 20)) }),
      ],
    ]
    for (const [i, [name, batch]] of cases.entries())
      assert.throws(() => runToEnd(decodeBatch(batch)), failure(name), `case ${i}`)
  })
})

describe('a compressed batch', () => {
  const padding = { value: 'x'.repeat(5_000) }
  const gzip = { attributes: 1, compress: gzipSync }
  const kept = (batch: Buffer) => runToEnd(decodeBatch(batch, { keepsCompression: true })).records
  const storedOf = (packed: Uint8Array) => Slices.of(unpack(packed).map(stamped))
  const fetched = (packed: Uint8Array, from = 0) =>
    encodeBatch({ stored: storedOf(packed), offsets: null }, from, false)
  const expanded = ({ bytes, count }: Packed) =>
    expandRun({ from: 0, to: count, items: storedOf(bytes) }, 0, count, 1 << 24).views()

  it('reaches a Kafka consumer with the same compressed bytes, and other consumers as the same records', () =>
    fc.assert(
      fc.property(batches, given => {
        const records = [...given, kafkaRecord(padding)]
        const batch = batchOf(records, gzip)
        const packed = kept(batch)
        const { bytes, next } = fetched(packed.bytes, 2 ** 40)
        assert.deepEqual([bytes.subarray(61), next], [batch.subarray(61), 2 ** 40 + records.length])
        assert.deepEqual(
          recordsOf(bytes),
          records.map((record, i) => ({ ...record, offset: 2 ** 40 + i })),
        )
        assert.deepEqual(expanded(packed), unpack(encodeRecords(records.map(bodyOf)).bytes).map(stamped))
      }),
    ))

  it('has the time of its append if its producer gave none', () => {
    const untimed = [{ ...padding, timestampMs: -1 }, { timestampMs: -1 }]
    const replaced = [{ ...padding, timestampMs: 5 }, { timestampMs: 9 }]
    for (const packed of [
      kept(batchOf(untimed, gzip)),
      kept(batchOf(replaced, { ...gzip, attributes: 9 })),
    ]) {
      assert.ok(hasBatch(packed.bytes))
      assert.deepEqual(
        recordsOf(fetched(packed.bytes).bytes).map(each => each.timestampMs),
        [77, 77],
      )
      assert.deepEqual(
        expanded(packed).map(each => decodeStored(each).producerTimestampMs),
        [undefined, undefined],
      )
    }
  })

  it('is converted if consumers would see other offsets or times in it, or if it is no smaller', () => {
    // The fifth byte is the offset delta of the first record.
    const misnumbered = { ...gzip, compress: (body: Buffer) => gzipSync(body.fill(8, 4, 5)) }
    for (const batch of [
      batchOf([padding], misnumbered),
      batchOf([padding, { timestampMs: -1 }], gzip),
      batchOf(['a'], gzip),
    ])
      assert.deepEqual(kept(batch), runToEnd(decodeBatch(batch)).records)
  })

  it('that a node builds gives back exactly its records', () => {
    const bodies = fc.array(
      fc.record({
        record: batches.map(([record]) => bodyOf(record!)),
        changes: fc.constantFrom(
          {},
          {},
          { type: 7 },
          { producerTimestampMs: undefined },
          { isNull: undefined },
        ),
      }),
      { minLength: 1, maxLength: 12 },
    )
    fc.assert(
      fc.property(bodies, fc.constantFrom('gzip', 'snappy'), (given, codec) => {
        const plain = encodeRecords(
          given.flatMap(({ record, changes }) => Array(9).fill({ ...record, ...changes })),
        )
        const packed = compressRecords(codec, [plain])
        assert.ok(packed.bytes.length <= plain.bytes.length)
        assert.equal(asPackedRecords(packed.bytes).count, plain.count)
        assert.deepEqual(expanded(packed), unpack(plain.bytes).map(stamped))
      }),
    )
  })
})

describe('the batches of a connection', () => {
  const target = { partition: 0, timeoutMs: 1_000 }
  function lineOf(
    produceEncoded: StreamService['produceEncoded'],
    compressing: StreamService['compressing'] = () => null,
  ) {
    const held = { bytes: 0 }
    const charge = (bytes: number) => {
      held.bytes += bytes
    }
    const line = new AppendLine(
      {
        order: new CallOrder(),
        newTrace: () => new Trace(),
        charge,
        rejectIfAbandoned: async () => {},
        get isOverBudget() {
          return held.bytes > 2_500_000
        },
      },
      systemClock,
    )
    const streams = {
      produceEncoded,
      keepsCompression: () => false,
      compressing,
      known: () => ({ name: 's', createdMs: 5 }),
    } as unknown as StreamService
    return {
      held,
      append: (batch: Buffer) => line.append(streams, () => ({ stream: 's', id: 0 }), target, batch),
    }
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
    const appended = Array.from({ length: 5 }, () => append(batch))
    while (started < 3) await setImmediate()
    for (let turn = 0; turn < 5; turn++) await setImmediate()
    assert.equal(started, 3)
    gate.resolve()
    assert.deepEqual(
      (await Promise.all(appended)).map(({ offset }) => offset),
      [...appended.keys()],
    )
    assert.equal(held.bytes, 0)
  })

  it('keep their order while a large one is compressed in increments', async () => {
    const counts: number[] = []
    let pauses = 0
    const { append } = lineOf(
      async ({ records, isFinal }) => {
        assert.ok(isFinal === true && hasBatch(records.bytes))
        return { offset: counts.push(records.count), start: 0 }
      },
      function* (_, records) {
        const work = compressWithPauses('gzip', [records])
        let next = work.next()
        for (; next.done !== true; next = work.next(), pauses++) yield
        return next.value
      },
    )
    const value = 'x'.repeat(compressLimits.bytesMax / 2)
    await Promise.all([append(batchOf(Array(8).fill(value))), append(batchOf([value]))])
    assert.deepEqual([counts, pauses], [[8, 1], 3])
  })

  it('let a producer that is older than the stream resume, but never past a failed batch', async () => {
    const stored: number[] = []
    let resumeError: Error | null = new RoundhouseError('NO_LEADER', { shard: 0 })
    const { append } = lineOf(async ({ sequence }) => {
      await setImmediate()
      if (sequence!.resumes && resumeError !== null) throw resumeError
      if (!sequence!.resumes && stored.length === 0) throw new RoundhouseError('PRODUCER_UNKNOWN', sequence!)
      return { offset: stored.push(sequence!.sequence), start: 0 }
    })
    const send = (sequence: number) => append(batchOf(['a'], { producer: 1, sequence }))
    await Promise.all([
      assert.rejects(send(5), { code: 'NO_LEADER' }),
      assert.rejects(send(6), failure('NOT_LEADER_OR_FOLLOWER')),
    ])
    resumeError = new RoundhouseError('NO_SUCH_STREAM', { stream: 's' })
    await assert.rejects(send(5), { code: 'NO_SUCH_STREAM' })
    resumeError = null
    await assert.rejects(send(7), failure('OUT_OF_ORDER_SEQUENCE_NUMBER'))
    for (const sequence of [5, 6]) await send(sequence)
    assert.deepEqual(stored, [5, 6])
  })

  describe('behind one with an unknown outcome', () => {
    const timeout = new RoundhouseError('DEADLINE', { afterMs: 1, what: 'the append' })
    const retriable = failure('NOT_LEADER_OR_FOLLOWER')

    /** A partition that expects `first`, whose first append ends with `outcome`. Producer 1 is older than its stream. */
    function partition(first: number, outcome: Promise<void>, isKnown = true) {
      const stored: number[] = []
      let held: Promise<void> | null = outcome
      const { append } = lineOf(async ({ sequence }) => {
        const wait = held
        held = null
        await wait
        if (!isKnown && !sequence!.resumes && stored.length === 0)
          throw new RoundhouseError('PRODUCER_UNKNOWN', sequence!)
        const expected = (first + stored.length) % 2 ** 31
        if (isKnown && sequence!.sequence !== expected)
          throw new RoundhouseError('PRODUCER_SEQUENCE', { ...sequence!, expected })
        return { offset: stored.push(sequence!.sequence), start: 0 }
      })
      const send = (n: number) => append(batchOf(['a'], { producer: 1, sequence: (first + n) % 2 ** 31 }))
      return { send, stored }
    }

    for (const [description, first, isKnown] of [
      ['in a partition that knows the producer', 3, true],
      ['where the sequence wraps around', 2 ** 31 - 1, true],
      ['in a stream that is newer than the producer', 3, false],
    ] as const)
      it(`get a retriable error, before and after it has timed out, ${description}`, async () => {
        const outcome = deferred<void>()
        const { send, stored } = partition(first, outcome.promise, isKnown)
        const timedOut = assert.rejects(send(0), timeout)
        await assert.rejects(send(1), retriable)
        outcome.reject(timeout)
        await timedOut
        await assert.rejects(send(2), retriable)
        for (const n of [0, 1, 2]) await send(n)
        assert.deepEqual(stored, [first, (first + 1) % 2 ** 31, (first + 2) % 2 ** 31])
      })

    it('are out of order once the producer has dropped that one', async () => {
      const outcome = Promise.reject(timeout)
      // The append may start in a later turn, and Node.js would report the rejection as unhandled before that.
      outcome.catch(() => {})
      const { send } = partition(3, outcome)
      await assert.rejects(send(0), timeout)
      await assert.rejects(send(1), retriable)
      await assert.rejects(send(1), { code: 'PRODUCER_SEQUENCE' })
      await assert.rejects(send(2), { code: 'PRODUCER_SEQUENCE' })
    })
  })
})
