import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type Cursor, cursorOf, pageOf, pageRecords, type ShownRecord } from '../../../src/tools/web/seek.ts'

describe('seeking in the web UI', () => {
  it('turns an age into a fixed time for every partition', () => {
    const time = '1970-01-01T00:45:00.000Z'
    assert.deepEqual(cursorOf(' 15m ', [0, 1], 3_600_000), { 0: time, 1: time })
  })

  it('accepts an offset only for one partition, and rejects other text', () => {
    assert.deepEqual(cursorOf('7', [3], 0), { 3: '7' })
    assert.throws(() => cursorOf('7', [0, 1], 0), /Select a partition/)
    for (const text of ['', 'latest', '-1', '2026-06-31'])
      assert.throws(() => cursorOf(text, [0], 0), /Enter an offset/)
  })

  it('pages through all partitions in order of time, and shows each record once', () => {
    // Partition 0 has equal timestamps, 1 has gaps in its offsets, and 2 starts after the first page.
    const logs = [() => 30, (i: number) => i, (i: number) => 100 + i].map((timeOf, partition) =>
      Array.from({ length: 120 }, (_, i) => ({
        partition,
        offset: partition === 1 ? 3 * i : i,
        timestamp: new Date(timeOf(i)).toISOString(),
        value: '',
      })),
    )
    const shown: ShownRecord[] = []
    let cursor: Cursor = { 0: '0', 1: '0', 2: '0' }
    for (let page = 0; page < 10; page++) {
      const found = logs.flatMap((log, partition) =>
        log.filter(({ offset }) => offset >= Number(cursor[partition])).slice(0, pageRecords),
      )
      const { records, next } = pageOf(cursor, found)
      shown.push(...records)
      cursor = next
    }
    assert.deepEqual(
      shown,
      logs.flat().toSorted((a, b) => a.timestamp.localeCompare(b.timestamp)),
    )
  })
})
