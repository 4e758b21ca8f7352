import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { BatchPlanner, type CallSize } from '../../../src/base/api/batch-planner.ts'

const small: CallSize = { mayJoinBatch: true, units: 1, bytes: 1 }
const newPlanner = () => new BatchPlanner({ callsMax: 8, bytesMax: 100 }, 50)
const callsOf = (length: number) => Array.from({ length }, () => ({ mustRunAlone: false }))

/** Returns the length of the next batch. */
function plan(planner: BatchPlanner, size = small, calls = callsOf(20)): number {
  const length = calls.findIndex(call => !planner.admits(call, size))
  planner.noteStarted()
  return length
}

describe('a planned batch', () => {
  it('ends at the first limit that it reaches', () => {
    const planner = newPlanner()
    const sizes = [small, { ...small, units: 20 }, { ...small, bytes: 30 }, { ...small, mayJoinBatch: false }]
    assert.deepEqual(
      sizes.map(size => plan(planner, size)),
      [8, 2, 3, 0],
    )
  })

  it('is halved after a rejection, and then grows again', () => {
    const planner = newPlanner()
    planner.noteRejected(callsOf(8))
    assert.deepEqual(
      callsOf(6).map(() => plan(planner)),
      [4, 5, 6, 7, 8, 8],
    )
    planner.noteRejected(callsOf(2))
    planner.reset()
    assert.equal(plan(planner), 8)
  })

  it('ends in front of an isolated call', () => {
    const [planner, calls] = [newPlanner(), callsOf(20)]
    planner.isolate([calls[3]!])
    assert.equal(plan(planner, small, calls), 3)
  })
})
