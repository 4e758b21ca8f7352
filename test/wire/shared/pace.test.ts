import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Pace, paceTargetMs } from '../../../src/wire/shared/pace.ts'
import { ManualClock } from '../../support/manual-clock.ts'

/** Returns the size of each burst. A burst fills the window, and takes `msOf` its size. */
function bursts(count: number, msOf: (requests: number, burst: number) => number): number[] {
  const clock = new ManualClock()
  let nowMs = 0
  clock.now = () => nowMs
  const pace = new Pace(clock, 1_024)
  return Array.from({ length: count }, (_, burst) => {
    let inFlight = 0
    while (!pace.isFull(inFlight)) inFlight++
    nowMs += msOf(inFlight, burst)
    for (let i = 0; i < inFlight; i++) pace.ended()
    return inFlight
  })
}

describe('the requests that a client may have in flight', () => {
  it('stay at the maximum if only the round trip takes time', () => {
    assert.deepEqual(
      bursts(4, () => 50),
      [1_024, 1_024, 1_024, 1_024],
    )
  })

  it('settle at what finishes in the target time', () => {
    assert.deepEqual(
      bursts(3, requests => (requests * paceTargetMs) / 128),
      [1_024, 128, 128],
    )
  })

  it('stay above a minimum during a stall, and recover after it', () => {
    assert.deepEqual(
      bursts(5, (_, burst) => (burst < 2 ? 60_000 : 0)),
      [1_024, 64, 64, 256, 1_024],
    )
  })
})
