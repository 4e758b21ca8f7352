import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { newShareCell, restMsMax, storeShare, Throttle } from '../../../../src/storage/state/lmdb/throttle.ts'

function cellOf(share: number): Int32Array {
  const cell = newShareCell()
  storeShare(cell, share)
  return cell
}

/** The pauses of a thread after steps of these durations, in milliseconds. */
function restsAfter(share: number, ...workMs: readonly number[]): number[] {
  let nowMs = 1_000
  const rests = new Throttle(cellOf(share), () => nowMs)
  rests.start()
  return workMs.map(ms => {
    nowMs += ms
    return rests.rest()
  })
}

describe('the pauses of a thread', () => {
  it('leave it its share of the time', () => {
    assert.deepEqual(restsAfter(0.25, 1, 0, 10, 3), [3, 0, 30, 9])
    assert.deepEqual(restsAfter(0.5, 4), [4])
    assert.deepEqual(restsAfter(1, 60_000), [0])
  })

  it('have a maximum', () => {
    assert.deepEqual(restsAfter(0.25, 60_000), [restMsMax])
  })

  it('do not count the time before a request', () => {
    let nowMs = 0
    const rests = new Throttle(cellOf(0.25), () => nowMs)
    nowMs = 60_000
    rests.start()
    assert.equal(rests.rest(), 0)
  })
})
