import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { MoveEstimate } from '../../../../src/cluster/node/control/move-estimate.ts'

/** Returns the estimate after each second, for 10,000 bytes in 10 moves. */
function estimates(bytesPerSecond: readonly number[]): (number | null)[] {
  const estimate = new MoveEstimate()
  let bytesDone = 0
  return [0, ...bytesPerSecond].map((bytes, second) => {
    bytesDone += bytes
    const movesDone = Math.floor(bytesDone / 1_000)
    estimate.add({ atMs: 1_000 * second, movesDone, bytesDone })
    return estimate.secondsLeft(10 - movesDone, 10_000 - bytesDone)
  })
}

const repeated = (seconds: number, bytes: number) => Array<number>(seconds).fill(bytes)

describe('the time left of a rebalancing', () => {
  it('does not count the time before the first progress', () => {
    assert.equal(estimates([...repeated(600, 0), 1_000, 1_000]).at(-1), 8)
  })

  it('is not extrapolated from a slow start or from a short stall', () => {
    const shown = estimates([8, 8, 8, ...repeated(5, 1_000), ...repeated(6, 1), ...repeated(4, 1_000)])
    assert.deepEqual(shown.slice(0, 4), [null, null, null, null])
    assert.ok(shown.slice(4).every(seconds => seconds !== null && seconds < 40))
  })

  it('is shown for a long job once its rate is steady, and not during a long stall', () => {
    assert.equal(estimates(repeated(40, 10)).at(-1), 960)
    assert.equal(estimates([...repeated(40, 10), ...repeated(40, 0)]).at(-1), null)
  })
})
