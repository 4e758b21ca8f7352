import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { restoredRetention } from '../../../src/backup/restore/streams/retention.ts'

const dayMs = 86_400_000
const started = '2027-01-01T00:00:00Z'
function daysOf(days: number | null, ageDays: number, extendsAges = false): number | null {
  const stream = { retention_ms: days && days * dayMs, retention_bytes: 2 ** 30 }
  const nowMs = Date.parse(started) + ageDays * dayMs
  const { retentionMs, retentionBytes } = restoredRetention(stream, { started }, extendsAges, nowMs)
  assert.equal(retentionBytes, 2 ** 30)
  return retentionMs && retentionMs / dayMs
}

describe('the retention of a restored stream', () => {
  it('is that of the backup', () => assert.deepEqual([daysOf(7, 6.5), daysOf(null, 100, true)], [7, null]))

  it('grows by the age of a backup whose records it would all delete', () =>
    assert.deepEqual([daysOf(7, 7), daysOf(7, 29.5)], [14, 37]))

  it('grows on request, also if this clock is behind that of the backup', () =>
    assert.deepEqual([daysOf(7, 1.5, true), daysOf(7, -2, true)], [9, 8]))
})
