import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { type Bytes, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { pack } from '../../../src/base/lib/packed.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { Producers, producerIdsPerMs, producerLimits } from '../../../src/core/keyspace/streams/producers.ts'
import {
  encodeRecord,
  encodeRecords,
  keepRecord,
  type RecordBody,
  recordStamp,
} from '../../../src/core/keyspace/streams/record.ts'
import { rejection, Shard } from './shard.ts'

const partitionArgs = ['s/0', '1', '0'] as const
const body = (more: Partial<RecordBody> = {}): RecordBody => ({
  value: fromUtf8(''),
  key: null,
  headers: [],
  type: 0,
  ...more,
})
const numbers = (reply: unknown) => (reply as unknown[]).map(Number)

function producerOf(shard: Shard, createdMs = shard.nowMs, partition = '0') {
  const id = String(createdMs * producerIdsPerMs)
  return (sequence: number, count = 1, epoch = 0) => {
    const { bytes } = encodeRecords(Array.from({ length: count }, () => body()))
    return numbers(
      shard.call('STREAM.PRODUCE.ONCE', 's/0', '1', partition, bytes, id, String(epoch), String(sequence)),
    )[0]
  }
}

const rowsFrom = (shard: Shard, prefix: string) => [...shard.rows.range(prefix, `${prefix}\xff`)].length

describe('an idempotent producer', () => {
  it('gets the original offset for each of its last five batches, and an error for an earlier one', () => {
    const send = producerOf(new Shard())
    for (let i = 0; i < 6; i++) assert.equal(send(2 * i, 2), 2 * i)
    for (let i = 1; i < 6; i++) assert.equal(send(2 * i, 2), 2 * i)
    assert.throws(() => send(0, 2), rejection('PRODUCER_SEQUENCE'))
    assert.throws(() => send(10, 1), rejection('PRODUCER_SEQUENCE'))
    assert.equal(send(12), 12)
  })

  it('cannot skip a batch, not even its first on a partition', () => {
    const shard = new Shard()
    const send = producerOf(shard)
    assert.throws(() => send(1), rejection('PRODUCER_UNKNOWN'))
    assert.equal(send(0), 0)
    assert.throws(() => send(2), rejection('PRODUCER_SEQUENCE'))
    assert.throws(() => producerOf(shard, shard.nowMs, '1')(1), rejection('PRODUCER_UNKNOWN'))
  })

  it('starts a new epoch at 0, which fences the old one', () => {
    const send = producerOf(new Shard())
    send(0)
    assert.throws(() => send(1, 1, 1), rejection('PRODUCER_SEQUENCE'))
    assert.equal(send(0, 1, 1), 1)
    assert.throws(() => send(1, 1, 0), rejection('PRODUCER_FENCED'))
  })

  it('may start anywhere below feature level 6 once its row could have expired, and wraps around to 0', () => {
    const shard = new Shard()
    shard.level = 5
    const send = producerOf(shard, shard.nowMs - producerLimits.youngMs)
    assert.equal(send(2 ** 31 - 2, 3), 0)
    assert.equal(send(1), 3)
  })

  it('loses its row below feature level 6 only after it has been idle', () => {
    const shard = new Shard()
    shard.level = 5
    const send = producerOf(shard)
    send(0)
    shard.nowMs += producerLimits.idleMs - 1
    send(1)
    shard.nowMs += producerLimits.idleMs - 1
    shard.sweep()
    assert.equal(send(1), 1)
    shard.nowMs += 1
    shard.sweep()
    assert.deepEqual([rowsFrom(shard, 'j'), rowsFrom(shard, 'e')], [0, 0])
    assert.equal(send(2), 2)
  })

  it('is not acknowledged by a deleted stream, even for a duplicate', () => {
    const shard = new Shard()
    const send = producerOf(shard)
    send(0)
    shard.call('STREAM.DROP', '2')
    assert.throws(() => send(0), rejection('NO_SUCH_STREAM'))
  })
})

describe('an idempotent producer from feature level 6', () => {
  const current = () => Object.assign(new Shard(), { level: 6 })

  it('cannot skip its first batch at any age', () => {
    const shard = current()
    const send = producerOf(shard, shard.nowMs - 10 * producerLimits.idleMs)
    assert.throws(() => send(1), rejection('PRODUCER_FORGOTTEN'))
    assert.deepEqual([send(0), send(1)], [0, 1])
  })

  it('keeps its row while it is idle, even one of an earlier level', () => {
    const shard = new Shard()
    const send = producerOf(shard)
    for (const [sequence, level] of [5, 6, 5].entries()) {
      shard.level = level
      assert.equal(send(sequence), sequence)
    }
    shard.nowMs += 10 * producerLimits.idleMs
    shard.sweep()
    assert.deepEqual([send(2), send(3), rowsFrom(shard, 'e')], [2, 3, 0])
  })

  it('loses its row to a new producer if it is the least recently used, and must then start over', () => {
    const keyspace = new Keyspace(new MemoryRows())
    const producers = new Producers(keyspace.keys, 3)
    const minuteMs = producerLimits.precisionMs
    let minute = 0
    const send = (createdMinute: number, sequence: number) => {
      keyspace.startEntry(++minute, minute * minuteMs, 1, 6)
      const batch = { producer: createdMinute * minuteMs * producerIdsPerMs, epoch: 0, sequence }
      return producers.appendOnce({ stream: 1, partition: 0 }, batch, 1, () => minute)
    }
    for (let i = 0; i < 20; i++) {
      send(0, i)
      send(minute, 0)
    }
    assert.equal([...keyspace.keys.rows.range('j', 'k')].length, 2 * 3 + 1)
    assert.throws(() => send(1, 1), rejection('PRODUCER_FORGOTTEN'))
    assert.throws(() => send(minute, 1), rejection('PRODUCER_UNKNOWN'))
    assert.equal(send(0, 19), 39)
  })
})

describe('record extensions', () => {
  const timed = (producerTimestampMs: number | undefined, count: number) =>
    pack(new Array<Bytes>(count).fill(encodeRecord(body({ producerTimestampMs })))).bytes

  function search(shard: Shard, timestampMs: number): number[] {
    for (let from = 0; ; ) {
      const result = shard.read(
        'STREAM.SEARCH',
        [...partitionArgs, String(timestampMs), String(from)],
        shard.nowMs,
      )
      assert.ok(result.kind === 'reply' && result.reply.kind === 'list')
      const found = result.reply.items.map(({ value }) => Number(toUtf8(value!)))
      if (found.length !== 1) return found
      from = found[0]!
    }
  }

  it("are searched by the producer's timestamp in any order, or else by the time of the append", () => {
    const runs = fc.array(
      fc.tuple(fc.option(fc.nat(8), { nil: undefined, freq: 3 }), fc.constantFrom(1, 2, 4_095, 4_096)),
      { maxLength: 5 },
    )
    fc.assert(
      fc.property(runs, fc.nat(), (all, trimmed) => {
        const shard = new Shard()
        const firstMs = shard.nowMs
        let times: number[] = []
        for (const [afterMs, count] of all) {
          shard.nowMs++
          const givenMs = afterMs === undefined ? undefined : firstMs + afterMs
          shard.call('STREAM.PRODUCE', ...partitionArgs, timed(givenMs, count))
          times = times.concat(new Array<number>(count).fill(givenMs ?? shard.nowMs))
        }
        const start = trimmed % (times.length + 1)
        shard.call('STREAM.TRIM', ...partitionArgs, String(start))
        for (let leastMs = firstMs; leastMs < firstMs + 10; leastMs++) {
          const offset = times.findIndex((time, i) => i >= start && time >= leastMs)
          assert.deepEqual(search(shard, leastMs), offset < 0 ? [] : [offset, times[offset]])
        }
      }),
      { numRuns: 20 },
    )
  })

  it('leave no index rows for truncated blocks or a deleted stream', () => {
    const shard = new Shard()
    shard.call('STREAM.PRODUCE', ...partitionArgs, timed(5, 9_000))
    shard.call('STREAM.TRIM', ...partitionArgs, '5000')
    assert.equal(rowsFrom(shard, 'n'), 2)
    shard.call('STREAM.DROP', '2')
    shard.sweep()
    assert.equal(rowsFrom(shard, 'n'), 0)
  })

  it('let compaction keep an empty value, and remove only a null or an unmarked one', () => {
    const shard = new Shard()
    const records = [false, true, undefined, false].map((isNull, i) =>
      encodeRecord(body({ key: fromUtf8(`k${i}`), isNull })),
    )
    shard.call('STREAM.APPEND', ...partitionArgs, ...records)
    const retained = records.flatMap((record, i) => [
      String(i),
      keepRecord(record, recordStamp(shard.nowMs, 1)),
    ])
    shard.call('STREAM.COMPACT', ...partitionArgs, '0', '4', '0', ...retained)
    shard.call('STREAM.COMPACT', ...partitionArgs, '4', '4', String(shard.nowMs + 1))
    const result = shard.read('STREAM.READ', [...partitionArgs, '0', '1000'], shard.nowMs)
    assert.ok(result.kind === 'reply' && result.reply.kind === 'list')
    assert.deepEqual(
      result.reply.items.map(({ key }) => toUtf8(key!)),
      ['0', '3'],
    )
  })
})
