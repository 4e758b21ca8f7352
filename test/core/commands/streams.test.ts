import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { type Bytes, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { pack } from '../../../src/base/lib/packed.ts'
import { StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { decodeStored, encodeRecord } from '../../../src/core/keyspace/streams/record.ts'
import { Shard, sessionId } from './shard.ts'

const record = (text: string) => encodeRecord({ value: fromUtf8(text), key: null, headers: [], type: 0 })
const append = (shard: Shard, stream: number, text = 'one') =>
  shard.call('STREAM.APPEND', `s${stream}/0`, String(stream), '0', record(text))
const end = (shard: Shard, stream: number) =>
  Number((shard.call('STREAM.INFO', `s${stream}/0`, String(stream), '0') as string[])[1])

describe('a deleted stream', () => {
  it('loses the records of its partitions, and other streams keep theirs', () => {
    const shard = new Shard()
    for (const stream of [1, 2, 3, 5]) append(shard, stream)
    assert.equal(shard.call('STREAM.DROP', '4', '2'), 2)
    assert.deepEqual(
      [1, 2, 3, 5].map(each => end(shard, each)),
      [0, 1, 0, 1],
    )
  })

  it('rejects late writes, whether or not the shard ever held one of its records', () => {
    const shard = new Shard()
    append(shard, 1)
    shard.call('STREAM.DROP', '4', '2')
    for (const stream of [1, 3])
      assert.throws(() => append(shard, stream, 'late'), {
        code: 'NO_SUCH_STREAM',
        message: `ERR no such stream: s${stream}`,
      })
    assert.deepEqual([append(shard, 2), append(shard, 4)], [0, 0], 'those that are not gone')
  })

  it('rejects an entire multi-command entry that contains a late write', () => {
    const shard = new Shard()
    shard.call('STREAM.DROP', '2')
    const operations = [
      shard.operation('SET', 'k', 'v'),
      shard.operation('STREAM.APPEND', 's1/0', '1', '0', record('late')),
    ]
    const applied = shard.applyOperations(operations)
    assert.ok(applied.kind === 'rejected' && applied.error.code === 'NO_SUCH_STREAM')
    assert.equal(shard.call('EXISTS', 'k'), 0)
  })

  it('is never revived by a request with older information', () => {
    const shard = new Shard()
    shard.call('STREAM.DROP', '9', '4', '6')
    assert.equal(shard.call('STREAM.DROP', '6', '3', '4'), 0)
    assert.deepEqual(shard.call('STREAM.GONE'), ['9', '4', '6'])
    // Each request knows of a deletion that the other does not.
    shard.call('STREAM.DROP', '8', '6', '7')
    assert.deepEqual(shard.call('STREAM.GONE'), ['9', '6'])
    shard.call('STREAM.DROP', '12', '4', '6', '10')
    assert.deepEqual(shard.call('STREAM.GONE'), ['12', '6', '10'])
    for (const stream of [3, 4, 5, 7, 11]) assert.throws(() => append(shard, stream))
    for (const stream of [6, 10, 12]) assert.equal(append(shard, stream), 0)
  })

  it('still responds to a retry of an append that preceded the deletion', () => {
    const shard = new Shard()
    const session = { id: sessionId(shard.nowMs), sequence: 1, ackedBelow: 0 }
    const operation = shard.operation('STREAM.APPEND', 's1/0', '1', '0', record('one'))
    const first = shard.applyOperations([operation], session)
    shard.call('STREAM.DROP', '2')
    const again = shard.applyOperations([operation], session)
    assert.ok(first.kind === 'replies' && again.kind === 'replies' && again.isDuplicate)
    assert.deepEqual(again.replies, first.replies)
  })

  it('stays deleted on a replica that starts from the rows alone', () => {
    const shard = new Shard()
    append(shard, 2)
    shard.call('STREAM.DROP', '3')
    const rows = new MemoryRows()
    for (const [key, value] of shard.rows.range('', '\xff')) rows.put(key, value)
    const machine = new StateMachine(rows, commands)
    const applied = machine.apply(3, shard.entries[0]!)
    assert.ok(applied.kind === 'rejected' && applied.error.code === 'NO_SUCH_STREAM')
  })

  it('is recorded exactly by any mix of ranges and lists, in as few rows as possible', () => {
    const ids = Array.from({ length: 14 }, (_, i) => i + 1)
    const id = fc.constantFrom(...ids)
    const drop = fc.oneof(
      fc.tuple(id, fc.integer({ min: 1, max: 3 })).map(([from, length]) => ({
        words: ['RANGES', from, Math.min(15, from + length)],
        has: (each: number) => each >= from && each < from + length,
      })),
      fc.tuple(id, fc.subarray(ids, { minLength: 9 })).map(([next, alive]) => ({
        words: [next, ...alive],
        has: (each: number) => each < next && !alive.includes(each),
      })),
    )
    fc.assert(
      fc.property(fc.array(drop, { maxLength: 8 }), drops => {
        const shard = new Shard()
        for (const stream of ids) append(shard, stream)
        const dropped = drops.map(({ words }) => shard.call('STREAM.DROP', ...words.map(String)) as number)
        const gone = ids.filter(each => drops.some(({ has }) => has(each)))
        assert.equal(
          dropped.reduce((sum, each) => sum + each, 0),
          gone.length,
        )
        assert.deepEqual(
          ids.filter(each => end(shard, each) === 0),
          gone,
        )
        const bounds = (shard.call('STREAM.GONE', 'RANGES') as string[]).map(Number)
        assert.deepEqual(
          ids.filter(each => bounds.findLastIndex(bound => bound <= each) % 2 === 0),
          gone,
        )
        for (const stream of ids)
          if (gone.includes(stream)) assert.throws(() => append(shard, stream), { code: 'NO_SUCH_STREAM' })
          else assert.equal(append(shard, stream), 1)
        const inRanges = (each: number) => drops.some(({ words, has }) => words[0] === 'RANGES' && has(each))
        const runs = ids.filter(each => inRanges(each) && !inRanges(each - 1)).length
        assert.equal([...shard.rows.range('cgone', 'cgonf')].length, runs)
      }),
      { seed: 228, numRuns: 200 },
    )
  })

  it('changes the same rows beside any number of live streams', () => {
    const changedBeside = (streams: number) => {
      const shard = new Shard()
      for (let id = 1; id < 2 * streams; id += 2) shard.call('STREAM.DROP', 'RANGES', `${id}`, `${id + 1}`)
      const before = shard.dump()
      shard.call('STREAM.DROP', 'RANGES', '4', '5')
      return Object.entries(shard.dump())
        .filter(([row, value]) => before[row] !== value)
        .map(([row, value]) => [row, value.length])
    }
    assert.deepEqual(changedBeside(500), changedBeside(5))
  })

  it('cannot be named by an incomplete or empty range', () => {
    for (const bounds of [['3'], ['3', '3'], ['4', '2'], ['0', '2']])
      assert.throws(() => new Shard().call('STREAM.DROP', 'RANGES', ...bounds), { code: 'INVALID_ARGUMENT' })
  })

  it('is tracked in one row whose size depends only on the number of live streams', () => {
    const shard = new Shard()
    for (let next = 2; next < 200; next++) shard.call('STREAM.DROP', String(next))
    assert.equal([...shard.rows.range('cstreams', 'cstreamt')][0]![1].byteLength, 8)
  })
})

describe('a copy of a partition', () => {
  const partitionArgs = ['s1/0', '1', '0'] as const
  const copied = (
    shard: Shard,
    at: number,
    ...records: readonly (readonly [timeMs: number, text: string])[]
  ) =>
    shard.call(
      'STREAM.COPY',
      ...partitionArgs,
      String(at),
      ...records.flatMap(([timeMs, text]) => [String(timeMs), record(text)]),
    )
  const retained = (shard: Shard, from: number) => {
    const { records } = new Keyspace(shard.rows).partitions.read(
      { stream: 1, partition: 0 },
      from,
      100,
      1 << 20,
    )
    return records.views().map(each => {
      const { timestampMs, value } = decodeStored(each)
      return [timestampMs, toUtf8(value)]
    })
  }
  const info = (shard: Shard) =>
    (shard.call('STREAM.INFO', ...partitionArgs) as string[]).slice(0, 2).map(Number)

  it('holds the same records at the same offsets with the same times', () => {
    const shard = new Shard()
    assert.equal(copied(shard, 0, [100, 'a'], [100, 'b'], [250, 'c']), 3)
    assert.equal(copied(shard, 3, [300, 'd']), 4)
    assert.deepEqual(retained(shard, 0), [
      [100, 'a'],
      [100, 'b'],
      [250, 'c'],
      [300, 'd'],
    ])
    assert.equal(shard.call('STREAM.SEEK', ...partitionArgs, '101'), 2)
  })

  it('is applied once, however often it is sent', () => {
    const shard = new Shard()
    copied(shard, 0, [100, 'a'], [200, 'b'])
    for (const at of [0, 1, 3])
      assert.throws(() => copied(shard, at, [100, 'again']), { code: 'OFFSET_OUT_OF_RANGE' })
    assert.deepEqual(info(shard), [0, 2])
  })

  it('starts at the first offset of the source if the partition is empty', () => {
    const shard = new Shard()
    assert.equal(copied(shard, 70, [100, 'a'], [200, 'b']), 72)
    assert.deepEqual(
      [info(shard), retained(shard, 70)],
      [
        [70, 72],
        [
          [100, 'a'],
          [200, 'b'],
        ],
      ],
    )
    shard.call('STREAM.TRIM', ...partitionArgs, '72')
    assert.equal(copied(shard, 900, [300, 'c']), 901)
    assert.deepEqual([info(shard), retained(shard, 900)], [[900, 901], [[300, 'c']]])
    assert.throws(() => copied(shard, 72, [300, 'late']), { code: 'OFFSET_OUT_OF_RANGE' })
    assert.equal(append(shard, 1, 'own'), 901)
  })

  it('keeps times monotonic and never ahead of its own clock', () => {
    const shard = new Shard()
    copied(shard, 0, [500, 'a'], [400, 'b'], [shard.nowMs + 60_000, 'c'])
    append(shard, 1, 'own')
    assert.deepEqual(
      retained(shard, 0).map(([timeMs]) => timeMs),
      [500, 500, shard.nowMs, shard.nowMs],
    )
  })

  it('is rejected if its end offset would not be a safe integer', () => {
    const shard = new Shard()
    for (const at of [2 ** 52 + 1, 2 ** 53 - 1])
      assert.throws(() => copied(shard, at, [100, 'a']), { code: 'INVALID_ARGUMENT' })
    assert.equal(copied(shard, 2 ** 52, [100, 'a']), 2 ** 52 + 1)
    assert.equal(append(shard, 1, 'own'), 2 ** 52 + 1)
  })

  it('is rejected for a time without a record', () => {
    const shard = new Shard()
    assert.throws(() => shard.call('STREAM.COPY', ...partitionArgs, '0', '1', record('a'), '2'), {
      code: 'WRONG_ARITY',
    })
    assert.throws(() => shard.call('STREAM.COPY', ...partitionArgs, '0', 'soon', record('a')), {
      code: 'INVALID_ARGUMENT',
    })
  })
})

describe('STREAM.BATCH', () => {
  const packed = (...texts: string[]) => pack(texts.map(record)).bytes
  const batch = (shard: Shard, ...records: Bytes[]) =>
    shard.call('STREAM.BATCH', 's1/0', '1', '0', ...records)
  const rows = (shard: Shard) => [...shard.rows.range('', '\uffff')].map(([key, value]) => [key, [...value]])

  it('has the same effect as STREAM.APPEND of the same records', () => {
    const [one, other] = [new Shard(), new Shard()]
    assert.equal(batch(one, packed('a', 'b'), packed('c')), 0)
    assert.equal(batch(one, packed('d')), 3)
    other.call('STREAM.APPEND', 's1/0', '1', '0', ...['a', 'b', 'c'].map(record))
    other.call('STREAM.APPEND', 's1/0', '1', '0', record('d'))
    assert.deepEqual(rows(one), rows(other))
    const read = (shard: Shard) =>
      new Keyspace(shard.rows).partitions.read({ stream: 1, partition: 0 }, 0, 9, 9_999)
    assert.deepEqual(
      read(one)
        .records.views()
        .map(each => toUtf8(decodeStored(each).value)),
      ['a', 'b', 'c', 'd'],
    )
    assert.deepEqual(read(one), read(other))
  })

  it('rejects invalid packing, invalid records and oversized batches', () => {
    const shard = new Shard()
    const rejection = (records: Bytes, message: RegExp, code = 'INVALID_ARGUMENT') =>
      assert.throws(() => batch(shard, records), { code, message })
    rejection(Buffer.alloc(0), /records of 0 bytes: none/)
    rejection(packed('a').subarray(1), /each prefixed with its length/)
    rejection(packed('a', 'b').subarray(0, -1), /records of \d+ bytes: needs/)
    rejection(pack([fromUtf8('no record')]).bytes, /a record with its checksum/)
    rejection(packed('x'.repeat(2 ** 20)), /record/, 'TOO_LARGE')
    rejection(pack(Array(limits.argumentsMax + 1).fill(record(''))).bytes, /more than \d+ in a call/)
    rejection(Buffer.alloc(8_000_000), /a record with its checksum/)
    assert.equal(end(shard, 1), 0)
  })

  it('must be the only operation in its entry', () => {
    const operation = { command: 'STREAM.BATCH', args: [...['s1/0', '1', '0'].map(fromUtf8), packed('a')] }
    const applied = new Shard().applyOperations([operation, operation])
    assert.ok(applied.kind === 'rejected' && applied.error.code === 'INVALID_ARGUMENT')
  })
})
