import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Tally } from '../../src/backup/dump/tally.ts'
import { ProgressMeter } from '../../src/backup/progress.ts'
import { byteProgressText } from '../../src/base/api/byte-progress.ts'
import { Jobs } from '../../src/cluster/node/backup/jobs.ts'

it('shows the bytes, rate and time left of a backup, whose total is estimated until every shard is copied', () => {
  const shown: string[] = []
  let nowMs = 0
  const meter = new ProgressMeter(
    progress => shown.push(byteProgressText(progress)),
    () => nowMs,
  )
  const tally = new Tally(2, meter.set)
  const afterSecond = (bytes: number) => {
    nowMs += 1_000
    tally.advance(bytes)
    meter.sample()
  }
  tally.start([{ name: 'rows.0', bytes: 400, crc: 0 }])
  afterSecond(100)
  afterSecond(0)
  tally.start([{ name: 'rows.0', bytes: 200, crc: 0 }])
  afterSecond(200)
  tally.advance(300)
  meter.stop()
  meter.stop()
  assert.deepEqual(shown, [
    '100 B of about 800 B, 100 B/s, 7s left',
    '100 B of about 800 B, 50 B/s, 14s left',
    '300 B of 600 B, 100 B/s, 3s left',
    '600 B of 600 B, 200 B/s',
  ])
})

it('a node keeps a bounded number of jobs, each until it falls silent', () => {
  let nowMs = 0
  const jobs = new Jobs({ now: () => nowMs })
  const job = { kind: 'backup', doneBytes: 1, totalBytes: 2, isEstimate: false, bytesPerSecond: 1 } as const
  for (let i = 0; i < 100; i++) jobs.report({ ...job, id: String(i) })
  assert.equal(jobs.running().length, 16)
  nowMs = 4_000
  jobs.report({ ...job, id: '3', doneBytes: 2 })
  nowMs = 6_000
  assert.deepEqual(jobs.running(), [{ ...job, id: '3', doneBytes: 2 }])
})
