import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { pack } from '../../../src/base/lib/packed.ts'
import { fillArguments, fillersPerEntry, inRuns } from '../../../src/core/commands/streams/stream-fill.ts'
import { encodeRecord } from '../../../src/core/keyspace/streams/record.ts'
import { linesOf } from '../../backup/one-shard.ts'
import { Shard } from './shard.ts'

const partition = ['s/0', '1', '0']

function callsFor(from: number, offsets: readonly number[], to: number) {
  const records = offsets.map(offset =>
    encodeRecord({ value: fromUtf8(`${offset}`), key: null, headers: [], type: 0 }),
  )
  return fillArguments(
    inRuns({ from, to, offsets, records, timesMs: offsets.map(() => 5) }, run => pack(run).bytes),
  )
}

describe('a copy with aborted records', () => {
  it('keeps the offsets across a gap that is too long for one entry, and applies once', () => {
    const shard = Object.assign(new Shard(), { level: supportedLevel })
    const offsets = [8, 9, 11, fillersPerEntry + 20]
    const calls = callsFor(7, offsets, fillersPerEntry + 30)
    const ends = calls.map(args => Number(shard.call('STREAM.FILL', ...partition, ...args)))
    assert.deepEqual(ends, [fillersPerEntry + 10, fillersPerEntry + 30])
    assert.throws(() => shard.call('STREAM.FILL', ...partition, ...calls[1]!), {
      code: 'OFFSET_OUT_OF_RANGE',
    })
    const [{ start, end }, ...records] = linesOf(shard.rows).map(line => JSON.parse(line))
    assert.deepEqual([start, end], [7, fillersPerEntry + 21])
    assert.deepEqual(
      records.map(({ offset, value }) => [offset, value]),
      offsets.map(offset => [offset, `${offset}`]),
    )
  })

  it('rejects offsets that are out of order or range, and a gap beyond the limit', () => {
    for (const [offsets, to] of [
      [[4], 9],
      [[7, 6], 9],
      [[6, 6], 9],
      [[8, 9], 9],
      [[], 4],
      [[], 2 ** 40],
    ] as const)
      assert.throws(() => callsFor(5, offsets, to), { code: 'INVALID_ARGUMENT' })
    const shard = Object.assign(new Shard(), { level: supportedLevel })
    assert.throws(() => shard.call('STREAM.FILL', ...partition, '0', `${fillersPerEntry + 1}`, '0', ''), {
      code: 'INVALID_ARGUMENT',
    })
  })
})
