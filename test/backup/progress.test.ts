import assert from 'node:assert/strict'
import { it } from 'node:test'
import { byteProgressText } from '../../src/api/byte-progress.ts'
import { Tally } from '../../src/backup/dump/tally.ts'
import { metered } from '../../src/backup/progress.ts'

it('shows the bytes, rate and time left of a backup, whose total is estimated until every shard is copied', () => {
  const shown: string[] = []
  let nowMs = 0
  const tally = new Tally(
    2,
    metered(
      progress => shown.push(byteProgressText(progress)),
      () => nowMs,
    ),
  )
  const after = (ms: number, bytes: number) => {
    nowMs += ms
    tally.advance(bytes)
  }
  tally.start([{ name: 'rows.0', bytes: 400, crc: 0 }])
  after(1_000, 100)
  after(10, 300)
  tally.start([{ name: 'rows.0', bytes: 200, crc: 0 }])
  after(990, 100)
  after(10, 100)
  assert.deepEqual(shown.slice(1), [
    '100 B of about 800 B, 100 B/s, 7s left',
    '500 B of 600 B, 250 B/s, 1s left',
    '600 B of 600 B, 299 B/s',
  ])
})
