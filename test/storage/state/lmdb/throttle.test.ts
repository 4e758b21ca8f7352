import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { restFactor, restMsMax, Throttle } from '../../../../src/storage/state/lmdb/throttle.ts'

function urgentFlag(): Int32Array {
  return new Int32Array(new SharedArrayBuffer(4)).fill(1)
}

/** The pauses of a thread after steps of these durations, in milliseconds. The test records them without waiting. */
function restsAfter(...workMs: readonly number[]): number[] {
  let nowMs = 1_000
  const rests = new Throttle(urgentFlag(), () => nowMs)
  rests.start()
  return workMs.map(ms => {
    nowMs += ms
    return rests.rest()
  })
}

describe('the pauses of a thread', () => {
  it('are a multiple of the preceding work', () => {
    assert.deepEqual(
      restsAfter(1, 0, 10, 3),
      [1, 0, 10, 3].map(ms => ms * restFactor),
    )
  })

  it('have a maximum', () => {
    assert.deepEqual(restsAfter(60_000), [restMsMax])
  })

  it('do not count the time before a request', () => {
    let nowMs = 0
    const rests = new Throttle(urgentFlag(), () => nowMs)
    nowMs = 60_000
    rests.start()
    assert.equal(rests.rest(), 0)
  })

  it('end when the work becomes urgent', () => {
    const rests = new Throttle(urgentFlag(), () => performance.now() * 1_000)
    rests.start()
    const startedMs = performance.now()
    for (let i = 0; i < 50; i++) rests.rest()
    assert.ok(performance.now() - startedMs < restMsMax, 'it rested')
  })
})
