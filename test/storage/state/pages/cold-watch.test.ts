import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { ColdWatch, coldWatchLimits } from '../../../../src/storage/state/pages/cold-watch.ts'

function watched() {
  const reads = { majorFaults: 7, sectors: 2 ** 32 - 8 }
  let nowMs = 0
  const watch = new ColdWatch(
    () => ({ ...reads }),
    () => nowMs++,
  )
  /** Whether reads and writes are checked, after the next sample. */
  const state = () => {
    for (let i = 0; i < coldWatchLimits.callsBetweenSamples; i++) watch.isCold('read')
    return [watch.isCold('read'), watch.isCold('write')]
  }
  return { reads, watch, state }
}

describe('the checks of the page cache', () => {
  it('start for all calls after a major fault, and end after many have found their data cached', () => {
    const { reads, watch, state } = watched()
    assert.deepEqual(state(), [false, false])
    reads.majorFaults++
    assert.deepEqual(state(), [true, true])
    for (let i = 0; i < coldWatchLimits.trialChecksMax; i++) watch.noteCheck()
    assert.deepEqual(state(), [false, false])
    watch.noteMissing('rows')
    for (let i = 1; i < coldWatchLimits.cachedChecksMax; i++) watch.noteCheck()
    assert.deepEqual(state(), [true, true])
    watch.noteCheck()
    assert.deepEqual(state(), [false, false])
  })

  it('start only for reads after a file was read from the disk, and not for a single block', () => {
    const { reads, state } = watched()
    reads.sectors = 0
    assert.deepEqual(state(), [false, false])
    reads.sectors += 256
    assert.deepEqual(state(), [true, false])
  })
})
