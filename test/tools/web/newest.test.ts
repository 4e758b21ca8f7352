import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { newestRecords, tailRecords } from '../../../src/tools/web/newest.ts'
import type { ShownRecord } from '../../../src/tools/web/seek.ts'

/** A burst goes to one partition, `afterMs` after the one before. Its offsets are `stride` apart, as after compaction. */
type Burst = readonly [partition: number, count: number, afterMs: number, stride: number]

function logsOf(bursts: readonly Burst[]): Map<number, ShownRecord[]> {
  const logs = new Map<number, ShownRecord[]>()
  let timeMs = 0
  for (const [partition, count, afterMs, stride] of bursts) {
    timeMs += afterMs
    const log = logs.get(partition) ?? logs.set(partition, []).get(partition)!
    const timestamp = new Date(timeMs).toISOString()
    for (let i = 0; i < count; i++)
      log.push({ partition, offset: (log.at(-1)?.offset ?? -1) + stride, timestamp, value: '' })
  }
  return logs
}

/** Returns the tail, and the number of records that were transferred for it. */
async function tailOf(logs: ReadonlyMap<number, readonly ShownRecord[]>, pageMax: number) {
  let readCount = 0
  const unread = [...logs].map(([partition, log]) => {
    const { offset, timestamp } = log.at(-1)!
    return { partition, start: 0, end: offset + 1, records: log.length, lastMs: Date.parse(timestamp) }
  })
  const { records } = await newestRecords([], unread, async (partition, from, max) => {
    const rest = logs.get(partition)!.filter(({ offset }) => offset >= from)
    const page = rest.slice(0, Math.min(max, pageMax))
    readCount += page.length
    return page
  })
  return { records, readCount }
}

describe('the tail of a stream', () => {
  it('has its newest records, however they are spread, and whatever fits in a page', async () => {
    const burst = fc.tuple(fc.nat(30), fc.integer({ min: 1, max: 120 }), fc.nat(2), fc.constantFrom(1, 1, 9))
    const property = fc.asyncProperty(
      fc.array(burst, { size: 'medium', maxLength: 40 }),
      fc.constantFrom(3, 1_000),
      async (bursts, pageMax) => {
        const logs = logsOf(bursts)
        const all = [...logs.values()].flat()
        all.sort(
          (a, b) =>
            Date.parse(b.timestamp) - Date.parse(a.timestamp) ||
            b.offset - a.offset ||
            b.partition - a.partition,
        )
        assert.deepEqual((await tailOf(logs, pageMax)).records, all.slice(0, tailRecords))
      },
    )
    await fc.assert(property, { seed: 1, numRuns: 150 })
  })

  it('takes few reads, even of 1,024 busy partitions', async () => {
    const bursts = Array.from({ length: 20_480 }, (_, i): Burst => [i % 1_024, 1, 1, 1])
    const { records, readCount } = await tailOf(logsOf(bursts), 1_000)
    assert.deepEqual([records[0]!.partition, records.at(-1)!.partition], [1_023, 924])
    assert.ok(readCount <= 1_100, `${readCount} records`)
  })
})
