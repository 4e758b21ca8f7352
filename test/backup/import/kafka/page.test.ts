import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import { type AbortedTransaction, pageOf } from '../../../../src/backup/import/kafka/page.ts'
import { batchAt, batchAttributes } from '../../../../src/wire/kafka/records/batch-format.ts'
import { sealed } from '../../../wire/kafka/records/batches.ts'
import { batchAtOffset, compacted, inTransaction, marker, withTimes } from './logs.ts'

const read = (offset: number, batches: Buffer[], aborted: AbortedTransaction[] = []) =>
  pageOf(Buffer.concat(batches), aborted, { stream: 't', partition: 0, offset })

function summary(...args: Parameters<typeof read>) {
  const { next, areGapsAborted, batches, records } = read(...args)
  return {
    next,
    areGapsAborted,
    passed: batches?.map(({ from }) => from),
    records: Array.from(records(), ({ offset, value }) => `${offset} ${value}`),
  }
}

describe('a page of a Kafka partition', () => {
  it('omits markers and aborted records, also between committed ones of the same producer', () => {
    const log = [
      inTransaction(0, 1, 'a'),
      marker(1, 1, 'commit'),
      inTransaction(2, 1, 'x', 'x'),
      inTransaction(4, 2, 'b'),
      batchAtOffset(5, ['c']),
      inTransaction(6, 1, 'x'),
      marker(7, 1, 'abort'),
      inTransaction(8, 1, 'd'),
      marker(9, 2, 'commit'),
      marker(10, 1, 'commit'),
    ]
    const aborted = [{ producerId: 1, firstOffset: 2 }]
    const whole = {
      next: 11,
      areGapsAborted: true,
      passed: [0, 4, 5, 8],
      records: ['0 a', '4 b', '5 c', '8 d'],
    }
    assert.deepEqual(summary(0, log, aborted), whole)
    assert.deepEqual(summary(6, log.slice(5), aborted), { ...whole, passed: [8], records: ['8 d'] })
    assert.deepEqual(summary(6, log.slice(5, 7), aborted), { ...whole, next: 8, passed: [], records: [] })
  })

  it('ends before a truncated batch', () => {
    const last = batchAtOffset(1, ['b'])
    for (let length = 0; length < last.length; length++)
      assert.equal(read(0, [batchAtOffset(0, ['a']), last.subarray(0, length)]).next, 1)
  })

  it('is decoded if it starts within a batch or has been compacted', () => {
    const batch = batchAtOffset(5, ['a', 'b'], { attributes: 1, compress: gzipSync })
    const decoded = { next: 7, areGapsAborted: false, passed: undefined, records: ['5 a', '6 b'] }
    assert.deepEqual(summary(6, [batch]), { ...decoded, areGapsAborted: true, records: ['6 b'] })
    assert.deepEqual(summary(0, [batch]), decoded)
    assert.deepEqual(summary(5, [compacted(batch, 3)]), { ...decoded, next: 10 })
    assert.deepEqual(summary(0, [compacted(batchAtOffset(0, []), 4)]), { ...decoded, next: 4, records: [] })
  })

  it('gives the records of a LogAppendTime batch its time', () => {
    const batch = batchAtOffset(0, ['a'], { attributes: batchAttributes.appendTime })
    batch.writeBigInt64BE(77n, batchAt.maxTimestamp)
    const page = read(0, [sealed(batch)])
    const [record] = page.records()
    assert.deepEqual([record!.timestampMs, record!.producerTimestampMs], [77n, 77n])
  })

  it('drops only the timestamps that cannot be stored, and keeps the others in their batch exact', () => {
    const [validMs, nanoseconds, yearOneMs] = [
      1_800_000_000_123n,
      1_800_000_000_123_456_789n,
      -62_135_596_800_000n,
    ]
    for (const odd of [nanoseconds, yearOneMs, -2n, 2n ** 63n - 1n, -(2n ** 63n)])
      for (const times of [
        [odd, validMs, -1n],
        [validMs, odd, -1n],
      ]) {
        const named: number[] = []
        const at = { stream: 't', partition: 0, offset: 0 }
        const page = pageOf(withTimes(0, times), [], at, offset => named.push(offset))
        assert.deepEqual(
          Array.from(page.records(), each => each.producerTimestampMs),
          times.map(each => (each === validMs ? each : undefined)),
        )
        assert.deepEqual(named, [times.indexOf(odd)])
      }
  })

  it('names the batch that cannot be copied', () => {
    const changed = (at: number, byte: number) => batchAtOffset(3, ['a']).fill(byte, at, at + 1)
    for (const [batch, why] of [
      [changed(batchAt.magic, 1), 'has message format 1'],
      [changed(batchAt.records + 1, 9), 'does not match its checksum'],
      [
        batchAtOffset(3, [{ headers: new Array(10_001).fill(['h', '']) }]),
        'cannot be stored: record 3 has 10001 headers',
      ],
      [batchAtOffset(3, [{ headers: [['\xff', '']] }]), 'cannot be stored: a header name is not UTF-8'],
    ] as const)
      assert.throws(() => summary(3, [batch]), {
        code: 'MIRROR',
        message: new RegExp(`t/0 .*the batch at offset 3 ${why}`),
      })
  })
})
