import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Intervals } from '../../../src/base/lib/intervals.ts'
import { ManualClock } from '../../support/manual-clock.ts'

describe('intervals', () => {
  it('run each task at its own period, with one timer per period', async () => {
    const clock = new ManualClock()
    const intervals = new Intervals(clock)
    const ran: string[] = []
    for (const [name, ms] of Object.entries({ a: 50, b: 120, c: 50 }))
      intervals.every(ms, () => ran.push(`${name}${clock.now()}`))
    assert.equal(clock.pending, 2)
    await clock.pass(150)
    assert.equal(ran.join(' '), 'a50 c50 a100 c100 b120 a150 c150')
  })

  it('share a timer if one period divides the other, and do not drift with its late rounds', async () => {
    const clock = new ManualClock()
    const intervals = new Intervals({
      now: () => clock.now(),
      wall: () => 0,
      after: (ms, run) => clock.after(ms + 5, run),
    })
    const ran: number[] = []
    intervals.every(50, () => {})
    intervals.every(1_000, () => ran.push(clock.now()))
    assert.equal(clock.pending, 1)
    await clock.pass(5_100)
    assert.deepEqual(ran, [990, 1_980, 3_025, 4_015, 5_005])
  })

  it('wait until a given time, which a later call can bring forward', async () => {
    const clock = new ManualClock()
    const intervals = new Intervals(clock)
    const ran: string[] = []
    for (const [name, ms] of Object.entries({ a: 50, b: 230 }))
      intervals.every(ms, () => ran.push(`${name}${clock.now()}`))
    intervals.waitUntil(500)
    await clock.pass(120)
    intervals.waitUntil(150)
    await clock.pass(130)
    assert.equal(ran.join(' '), 'a150 a200 b230 a250')
  })

  it('run nothing once they are stopped, not even the rest of a round, and leave no timer', async () => {
    const clock = new ManualClock()
    const intervals = new Intervals(clock)
    const ran: string[] = []
    intervals.every(50, () => intervals.stop())
    intervals.every(50, () => ran.push('behind it'))
    intervals.every(70, () => ran.push('later'))
    await clock.pass(60)
    intervals.every(10, () => ran.push('added afterwards'))
    assert.equal(clock.pending, 0)
    await clock.pass(200)
    assert.deepEqual(ran, [])
  })
})
